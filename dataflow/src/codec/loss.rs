//! Looks for evidence that a type's values do not return whole from their encoding.
//!
//! Each generated value, and some real ones, are written, read and written again. Both forms must be equal. So must those
//! of each value that is stored by name, although it is then too late to do more than warn. serde does
//! not mention a skipped field, but while it reads, it names the Rust type of each struct and of each field. A struct
//! with more room than its fields and their padding has a further one. A skipped field that fits into the padding, or
//! into an enum's variant, leaves no evidence. Nor does what a type never writes, but its [requests](super::requests)
//! may raise a doubt.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, OnceLock, PoisonError};

use tidemill_model::config::STATE_RESET_SKIPPED_FIELDS;

use super::census::Census;
use super::inventor::{EMPTY, HOLLOW, STYLES, SampleGenerator};
use super::requests::Room;
use super::texts::SampleStrings;
use super::trial::{VALUES_MAX, catching, leaves_out, serialize};
use super::type_names::{is_of_whole_crates, outer_name};
use super::typed::{AnyType, AnyValue};
use super::{TypeEncoding, named};
use crate::erased::StructRead;

/// So many real values of a type are examined, and from then on one in so many.
const EXAMINED_VALUES: usize = 64;

/// A larger real value is passed over, because its copies could exhaust the memory.
const EXAMINED_BYTES_MAX: usize = 256 * 1024;

/// How bad a finding is. Of several, the highest counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum LossKind {
    /// There is no evidence, but room for a skipped field.
    Possible,
    /// There is no evidence, but a field can hold more than it stores.
    Unwritten,
    /// A field returns as its default.
    Reset,
    /// A field returns with another value.
    Altered,
}

/// What the values of a type lose in their encoding.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Loss {
    pub(super) kind: LossKind,
    /// Names the type, and the field if serde tells it.
    pub(super) finding: String,
}

impl Loss {
    /// Returns whether such state must not go to disk, under the job's `state.reset-skipped-fields`.
    pub(crate) fn holds_state(&self, resets: Option<bool>) -> bool {
        match self.kind {
            LossKind::Possible | LossKind::Unwritten => resets == Some(false),
            LossKind::Reset => resets != Some(true),
            LossKind::Altered => true,
        }
    }

    /// Returns whether such records must not spill. The option does not concern them.
    pub(crate) fn holds_records(&self) -> bool {
        self.kind >= LossKind::Reset
    }

    pub(crate) fn finding(&self) -> &str {
        &self.finding
    }

    /// Explains why such state stays in memory, and how to release it.
    pub(crate) fn advice(&self) -> String {
        let option = STATE_RESET_SKIPPED_FIELDS.key();
        let remedy = match self.kind {
            LossKind::Possible => format!("if it has none, do not set {option} = false"),
            LossKind::Unwritten => format!(
                "let the type store all of it, or set {option}: to true if the job loses nothing by that, or to false to \
                 keep such state in memory"
            ),
            LossKind::Reset => format!("serialize the field, or set {option} = true if the job can do without it"),
            LossKind::Altered => "let the type read back what it writes, and convert values in a `map`".to_owned(),
        };
        format!("{}; {remedy}", self.finding)
    }

    /// Warns once in each process, unless the job has accepted the loss.
    pub(crate) fn warn(&self, resets: Option<bool>) {
        static WARNED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
        let effect = match self.kind {
            LossKind::Possible => return,
            LossKind::Unwritten | LossKind::Reset if resets == Some(true) => return,
            LossKind::Unwritten => "may change in a restore, on disk and between processes",
            LossKind::Reset | LossKind::Altered => {
                "change in a restore, in RocksDB and between processes, and do not spill"
            }
        };
        if WARNED.lock().unwrap_or_else(PoisonError::into_inner).insert(self.finding.clone()) {
            tracing::warn!("values {effect}: {}", self.advice());
        }
    }
}

/// The findings about one type.
#[derive(Debug, Default)]
pub(super) struct LossFindings {
    generated: OnceLock<GeneratedFindings>,
    real: OnceLock<Loss>,
    real_values: AtomicUsize,
}

#[derive(Debug, Default)]
struct GeneratedFindings {
    loss: Option<Loss>,
    may_merge: bool,
}

thread_local! {
    static IN_STATE: Cell<Option<&'static Loss>> = const { Cell::new(None) };
}

/// Returns the worst finding in these types, and in the values that this thread's task has shown to
/// [`AnyType::examine_stored`].
pub(crate) fn worst_in_state(types: &[AnyType]) -> Option<&'static Loss> {
    worst(types.iter().filter_map(|of| of.loss()).chain(IN_STATE.get()))
}

fn worst(losses: impl IntoIterator<Item = &'static Loss>) -> Option<&'static Loss> {
    losses.into_iter().max_by_key(|loss| loss.kind)
}

/// The fields that each struct takes, by its Rust name.
type TakenFields = BTreeMap<&'static str, Vec<&'static str>>;

impl AnyType {
    /// Returns the worst finding in generated values, and in the real ones so far.
    pub(crate) fn loss(self) -> Option<&'static Loss> {
        worst(self.loss_findings().real.get().into_iter().chain(&self.generated_findings().loss))
    }

    /// Returns whether the type may drop elements that an earlier version with the same name and digest has stored.
    pub(crate) fn may_merge(self) -> bool {
        self.generated_findings().may_merge
    }

    /// Returns whether the type reads fewer elements than are `stored` by position.
    pub(crate) fn drops_elements(self, stored: &[u8]) -> bool {
        let is_shortened = || {
            let again = serialize(&*(self.from_position)(stored).ok()?)?;
            // Counting is slow, and mostly nothing but the order of a hash set has changed.
            let is_same = again == stored || named::has_same_bytes(&again, stored);
            Some(!is_same && self.count_elements(&again)? < self.count_elements(stored)?)
        };
        self.may_merge() && is_shortened() == Some(true)
    }

    fn generated_findings(self) -> &'static GeneratedFindings {
        self.loss_findings().generated.get_or_init(|| self.examine_generated())
    }

    /// Returns whether the type has a part of which nothing is known beforehand.
    pub(crate) fn is_of_program(self) -> bool {
        !is_of_whole_crates(self.name)
    }

    /// Examines a real value, if it is its turn.
    pub(crate) fn examine_real(self, value: &dyn AnyValue) {
        let findings = self.loss_findings();
        let number = findings.real_values.fetch_add(1, Ordering::Relaxed);
        if (number < EXAMINED_VALUES || number.is_multiple_of(EXAMINED_VALUES))
            && findings.real.get().is_none()
            && self.is_of_program()
            && let Ok(Some(loss)) = catching(|| Ok(self.examine(value, None)))
            && loss.kind > self.loss().map_or(LossKind::Possible, |known| known.kind)
        {
            findings.real.get_or_init(|| loss);
        }
    }

    /// Examines a value of this thread's keyed state. A table's type wraps those that its operator has declared.
    pub(crate) fn examine_stored(self, value: &dyn AnyValue) {
        self.examine_real(value);
        IN_STATE.set(worst(self.loss_findings().real.get().into_iter().chain(IN_STATE.get())));
    }

    /// Warns if a stored value, which was `written` by name, is altered in `back`. Samples miss rare values.
    pub(super) fn examine_written(self, written: &[u8], back: &dyn AnyValue) {
        let findings = self.loss_findings();
        if findings.real.get().is_some() || self.loss().is_none_or(|known| known.kind >= LossKind::Reset) {
            return;
        }
        let Ok(again) = named::encode(back, Vec::with_capacity(written.len())) else { return };
        if again == written || named::has_same_bytes(written, &again) {
            return;
        }
        let again = Census::of_named(&again);
        if let Some(field) = Census::of_named(written).changed_field(&again, "", &|_| false) {
            findings.real.get_or_init(|| altered(field, self.name)).warn(None);
        }
    }

    fn examine_generated(self) -> GeneratedFindings {
        if !self.is_of_program() {
            return GeneratedFindings::default();
        }
        let mut may_merge = false;
        // Only the values of a type with a digest cover all its parts.
        let mut found = self.digest().is_none().then(|| possible(self.name));
        let texts = SampleStrings::default();
        let mut covered = 0;
        // Empty parts are those that `skip_serializing_if` leaves out.
        for (number, style) in [EMPTY, HOLLOW].into_iter().chain(STYLES).enumerate() {
            let mut inventor = SampleGenerator::new(style, &texts);
            inventor.offers_texts = true;
            let mut is_covered = false;
            for _ in 0..VALUES_MAX {
                inventor.begin();
                inventor.room = Some(Room::Field(self.layout));
                let examined = catching(|| {
                    let value = (self.from_format)(&mut inventor)?;
                    Ok(self.examine(&*value, Some(&inventor.taken_fields)))
                });
                let Ok(loss) = examined else {
                    if inventor.learn() {
                        continue;
                    }
                    break;
                };
                found = loss.into_iter().chain(found).max_by_key(|loss| loss.kind);
                is_covered = !inventor.made();
                if is_covered {
                    break;
                }
            }
            may_merge |= inventor.requests.may_merge;
            let doubt = inventor.requests.unwritten.map(|(field, reason)| unwritten(field, self.name, reason));
            found = doubt.into_iter().chain(found).max_by_key(|loss| loss.kind);
            // The second of `STYLES` inverts the booleans, which may be tested too.
            covered += usize::from(is_covered && number >= 2);
            if covered == 2 {
                break;
            }
        }
        GeneratedFindings { loss: found, may_merge }
    }

    /// Examines one value. `taken` is `None` for a real one.
    fn examine(self, value: &dyn AnyValue, taken: Option<&TakenFields>) -> Option<Loss> {
        let encoding = self.known_encoding();
        if encoding == Some(TypeEncoding::PositionOnly) {
            return None;
        }
        let is_human_readable = encoding == Some(TypeEncoding::Name);
        let written = named::encode_within(value, is_human_readable, EXAMINED_BYTES_MAX).ok()?;
        let (again, report) = match named::rewrite(&written, is_human_readable, self) {
            Ok(rewritten) => rewritten,
            // A job may never have a generated value, and other types may still be read by position.
            Err(_) if taken.is_some() || !is_human_readable => return None,
            Err(error) => {
                let finding = format!("{} cannot be read as it was written ({error})", self.name);
                return Some(Loss { kind: LossKind::Altered, finding });
            }
        };
        let census = Census::of_named(&written);
        if written != again
            && let Some(field) =
                census.changed_field(&Census::of_named(&again), "", &|name| report.unknown_fields.contains(name))
        {
            return Some(altered(field, self.name));
        }
        let has_gaps = leaves_out(value);
        let structs = report.structs.iter().flatten();
        let own = structs.filter(|read| !is_of_whole_crates(outer_name(read.owner.name)));
        own.filter_map(|read| examine_struct(read, &written, has_gaps, taken)).max_by_key(|loss| loss.kind)
    }
}

/// Looks for a field that a struct has, and was not given. `has_gaps`: `skip_serializing_if` may have left one out.
fn examine_struct(read: &StructRead, written: &[u8], has_gaps: bool, taken: Option<&TakenFields>) -> Option<Loss> {
    let name = read.owner.name;
    let layout = read.owner.layout;
    let filled: usize = read.filled.iter().map(|field| field.bytes).sum();
    if read.is_struct && filled == layout.bytes {
        return None;
    }
    if !read.is_struct || has_gaps && read.found.len() < read.declared.len() {
        return Some(possible(name));
    }
    let reset = |finding| Some(Loss { kind: LossKind::Reset, finding });
    let is_tag = |ignored: &str| {
        let mut is_tag = false;
        named::texts(written, &mut |field, text| is_tag |= field == ignored && text == read.serde_name);
        is_tag
    };
    if let Some(field) = read.ignored.iter().find(|field| !is_tag(field)) {
        return reset(format!("the field `{field}` of {name} is written but not read, so it returns as its default"));
    }
    let taken = taken.and_then(|taken| taken.get(name)).filter(|taken| taken.len() > read.found.len());
    if let Some(field) = taken.and_then(|taken| taken.iter().rfind(|field| !read.found.contains(field))) {
        return reset(format!("the field `{field}` of {name} is not written, so it returns as its default"));
    }
    let has_hidden_niche = layout.has_niche && read.filled.iter().all(|field| !field.has_niche);
    if has_hidden_niche || filled.next_multiple_of(layout.align) < layout.bytes {
        return reset(format!("{name} has a field that serde skips, which returns as its default"));
    }
    Some(possible(name))
}

fn altered(field: &str, name: &str) -> Loss {
    Loss {
        kind: LossKind::Altered,
        finding: format!("{} is read as another value than was written", part(field, name)),
    }
}

fn unwritten(field: &str, name: &str, reason: &str) -> Loss {
    let part = if field.is_empty() { format!("a value in {name}") } else { part(field, name) };
    Loss { kind: LossKind::Unwritten, finding: format!("{part} {reason}") }
}

fn part(field: &str, name: &str) -> String {
    if field.is_empty() { name.to_owned() } else { format!("the field `{field}` of {name}") }
}

fn possible(name: &str) -> Loss {
    Loss { kind: LossKind::Possible, finding: format!("{name} may have a field with #[serde(skip)]") }
}
