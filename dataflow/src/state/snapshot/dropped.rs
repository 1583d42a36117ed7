//! Names the stored values that a changed type drops.
//!
//! The restored value is encoded again, and both forms are [counted](Census) place by place. A field or a variant that has
//! become rarer was either dropped, or taken under an alias. An experiment tells which: the stored value is read once
//! more with that name replaced by nonsense. If the result is the same, then the type makes no use of the name.
//!
//! A dropped field counts as *removed* if the type has gained nothing that could have been meant to replace it, and has
//! given up no part of the value. All other losses need the user's consent in an upgrade.
//!
//! Values that are stored by position have their digest. It lets a list become a set, and keys become equal, so their
//! elements are counted instead.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeSet;
use std::marker::PhantomData;
use std::sync::{Mutex, PoisonError};

use crate::codec::{AnyType, AnyValue, Census, Outline, census_after_reading, has_same_bytes, leaves_out};
use crate::engine::snapshot::ValueEncoding;
use crate::erased::ReadReport;
use crate::record::Error;

/// A name that no type has.
const NONSENSE: &str = "\0";

/// Each experiment reads the value again. More would only be needed for maps with many keys, or for rewritten texts.
const EXPERIMENTS_MAX: usize = 64;
const TEXTS_PER_PLACE_MAX: usize = 8;

/// A stored field or variant whose values a type has dropped.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct DroppedValue {
    owner: &'static str,
    name: String,
    /// Whether the type has plainly removed the field.
    pub(crate) is_removed: bool,
    pub(crate) finding: String,
}

/// How the values that a thread has restored differ from their stored form.
#[derive(Debug, Default)]
pub(crate) struct TypeChanges {
    pub(crate) dropped: BTreeSet<DroppedValue>,
    /// Whether a value would be stored in another way than it was, or was stored without its names.
    pub(crate) is_rewritten: bool,
}

impl TypeChanges {
    /// Lists the losses that need the user's consent. Returns `None` if there are none.
    pub(crate) fn unexpected_losses(&self) -> Option<String> {
        self.findings(false)
    }

    /// Lists the fields that are plainly removed. Returns `None` if there are none.
    pub(crate) fn removals(&self) -> Option<String> {
        self.findings(true)
    }

    fn findings(&self, is_removed: bool) -> Option<String> {
        let wanted = self.dropped.iter().filter(|dropped| dropped.is_removed == is_removed);
        let findings: Vec<&str> = wanted.map(|dropped| dropped.finding.as_str()).collect();
        (!findings.is_empty()).then(|| findings.join("; "))
    }
}

thread_local! {
    static CHANGES: RefCell<TypeChanges> = RefCell::default();
}

/// Returns the changes in this thread's reads since the last call.
pub(crate) fn take_type_changes() -> TypeChanges {
    CHANGES.take()
}

thread_local! {
    static IS_SAMPLING: Cell<bool> = const { Cell::new(false) };
}

/// Runs a check that reads only a sample, and returns its changes. It can afford to compare every value, which shows
/// even a change that leaves the digest alone, such as keys that have become equal.
pub(crate) fn with_sample<R>(check: impl FnOnce() -> R) -> (R, TypeChanges) {
    drop(take_type_changes());
    IS_SAMPLING.set(true);
    let result = check();
    IS_SAMPLING.set(false);
    (result, take_type_changes())
}

thread_local! {
    static FOREIGN_READS: Cell<usize> = const { Cell::new(0) };
}

/// Exists while its thread reads values that another program may have written. Other reads skip the count of elements.
pub(crate) struct ForeignRead(PhantomData<*const ()>);

impl ForeignRead {
    pub(crate) fn begin() -> Self {
        FOREIGN_READS.set(FOREIGN_READS.get() + 1);
        Self(PhantomData)
    }
}

impl Drop for ForeignRead {
    fn drop(&mut self) {
        FOREIGN_READS.set(FOREIGN_READS.get() - 1);
    }
}

/// Reports the elements that a type drops of a value `stored` by position, during a [`ForeignRead`].
pub(super) fn check_elements(owner: &'static str, of: AnyType, stored: &[u8]) {
    const NAME: &str = "merged elements";
    if FOREIGN_READS.get() > 0 && !is_reported(owner, NAME, true) && of.drops_elements(stored) {
        let finding = format!(
            "{owner} drops stored elements, because a list has become a set or keys have become equal; keep its earlier \
             type, and the way that its keys compare"
        );
        report(DroppedValue { owner, name: NAME.to_owned(), is_removed: false, finding });
    }
}

pub(super) fn note_rewritten() {
    CHANGES.with_borrow_mut(|changes| changes.is_rewritten = true);
}

fn is_reported(owner: &str, name: &str, only_unexpected: bool) -> bool {
    CHANGES.with_borrow(|changes| {
        changes.dropped.iter().any(|it| it.owner == owner && it.name == name && !(only_unexpected && it.is_removed))
    })
}

fn report(dropped: DroppedValue) {
    static WARNED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    if WARNED.lock().unwrap_or_else(PoisonError::into_inner).insert(dropped.finding.clone()) {
        tracing::warn!("{}", dropped.finding);
    }
    CHANGES.with_borrow_mut(|changes| changes.dropped.insert(dropped));
}

/// A value that was read from a form with names.
pub(super) struct RestoredValue<'a> {
    /// The type that messages name.
    pub(super) owner: &'static str,
    pub(super) of: AnyType,
    pub(super) value: &'a dyn AnyValue,
    pub(super) stored: &'a [u8],
    /// Whether `stored` is in the named form, and so in serde's human-readable representation.
    pub(super) is_named: bool,
    pub(super) read: &'a ReadReport,
    /// Whether the type has met an error on its way to the value.
    pub(super) has_given_up: bool,
}

impl RestoredValue<'_> {
    /// Reports what the type has dropped. `rewrite` encodes the value in the form of the stored bytes.
    ///
    /// # Errors
    /// A number was rounded, or keys have merged.
    pub(super) fn check(&self, rewrite: &dyn Fn() -> Result<Vec<u8>, Error>) -> Result<(), Error> {
        for name in &self.read.unknown_variants {
            self.report_variant(name);
        }
        let mut unknown = self.read.unknown_fields.iter();
        let is_explained = self.is_watched() && unknown.all(|name| is_reported(self.owner, name, false));
        // Without a digest, only the comparison shows that the type is unchanged.
        let is_sampled = IS_SAMPLING.get() && self.of.is_of_program();
        if is_explained && self.of.digest().is_some() && !is_sampled {
            return Ok(());
        }
        let again = rewrite()?;
        if again == self.stored || has_same_bytes(&again, self.stored) {
            return Ok(());
        }
        let outline: Outline = ValueEncoding::Described.decode(self.stored)?;
        let stored = Census::of(&outline);
        let read = Census::of(&ValueEncoding::Described.decode(&again)?);
        if self.is_named && stored == read {
            return Ok(());
        }
        note_rewritten();
        let mut comparison = Comparison {
            restored: self,
            outline: &outline,
            undisturbed: OnceCell::new(),
            experiments: Cell::new(0),
            path: Vec::new(),
            fields: BTreeSet::new(),
            variants: BTreeSet::new(),
            changes: BTreeSet::new(),
            has_gained: false,
        };
        comparison.compare(&stored, &read).map_err(|reason| Error::Decode { record_type: self.owner, reason })?;
        self.report(&comparison);
        Ok(())
    }

    /// Returns whether the read has shown exactly which fields the type ignores.
    fn is_watched(&self) -> bool {
        !self.is_named && !self.read.is_buffered && !self.has_given_up
    }

    fn report_variant(&self, name: &str) {
        let owner = self.owner;
        let finding = format!(
            "{owner} drops the stored variant `{name}`; if you have renamed it, add #[serde(alias = {name:?})]"
        );
        report(DroppedValue { owner, name: name.to_owned(), is_removed: false, finding });
    }

    fn report(&self, comparison: &Comparison<'_>) {
        let owner = self.owner;
        let is_removed = !comparison.has_gained && !self.has_given_up && !leaves_out(self.value);
        for name in &comparison.fields {
            let finding = if is_removed {
                format!("{owner} no longer has the stored field `{name}`")
            } else if self.has_given_up {
                format!(
                    "{owner} drops the stored field `{name}`; if you have renamed it, add #[serde(alias = {name:?})], \
                     and give each new field beside it #[serde(default)]"
                )
            } else {
                format!(
                    "{owner} drops the stored field `{name}`; if you have renamed it, add #[serde(alias = {name:?})]"
                )
            };
            report(DroppedValue { owner, name: name.clone(), is_removed, finding });
        }
        for name in &comparison.variants {
            self.report_variant(name);
        }
        for (name, change) in &comparison.changes {
            let place = if name.is_empty() { "value".to_owned() } else { format!("field `{name}`") };
            let finding = format!("{owner} {change} the stored {place}; keep its earlier type");
            report(DroppedValue { owner, name: format!("{change} {name}"), is_removed: false, finding });
        }
    }
}

struct Comparison<'a> {
    restored: &'a RestoredValue<'a>,
    outline: &'a Outline,
    /// What the type makes of the outline. `None`: the outline is too coarse for it.
    undisturbed: OnceCell<Option<Census>>,
    experiments: Cell<usize>,
    /// The stored names that lead to the current place.
    path: Vec<String>,
    /// The dropped fields.
    fields: BTreeSet<String>,
    variants: BTreeSet<String>,
    /// The fields whose values have changed, each with what the type does to them.
    changes: BTreeSet<(String, &'static str)>,
    /// Whether the type writes a field that was not stored.
    has_gained: bool,
}

impl Comparison<'_> {
    /// Returns whether the result stays the same if `disguise` changes the current place. `None`: that is unknown.
    fn is_unused(&self, disguise: &mut dyn FnMut(&mut Outline)) -> Option<bool> {
        if self.experiments.replace(self.experiments.get() + 1) >= EXPERIMENTS_MAX {
            return None;
        }
        let read = |outline: &Outline| census_after_reading(outline, self.restored.is_named, self.restored.of);
        let undisturbed = self.undisturbed.get_or_init(|| read(self.outline)).as_ref()?;
        let mut disguised = self.outline.clone();
        disguised.change_at(&self.path, disguise);
        Some(read(&disguised).as_ref() == Some(undisturbed))
    }

    fn is_field_unused(&self, name: &str) -> Option<bool> {
        if self.restored.is_watched() {
            return Some(self.restored.read.unknown_fields.contains(name));
        }
        if self.fields.contains(name) || is_reported(self.restored.owner, name, true) {
            return Some(true);
        }
        self.is_unused(&mut |place| {
            if let Outline::Fields(fields) = place
                && let Some(field) = fields.remove(name)
            {
                fields.insert(NONSENSE.to_owned(), field);
            }
        })
    }

    fn is_text_unused(&self, name: &str) -> Option<bool> {
        self.is_unused(&mut |place| {
            if matches!(place, Outline::Text(text) if text == name) {
                *place = Outline::Text(NONSENSE.to_owned());
            }
        })
    }

    /// Returns whether a field is gone at this place or below it.
    fn compare(&mut self, stored: &Census, read: &Census) -> Result<bool, String> {
        stored.compare_numbers(read)?;
        let mut has_lost_field = self.compare_fields(stored, read)?;
        if let Some((before, after)) = stored.mapped.as_ref().zip(read.mapped.as_ref()) {
            has_lost_field |= self.compare(before, after)?;
        }
        if let Some((before, after)) = stored.elements.as_ref().zip(read.elements.as_ref())
            && self.compare(before, after)?
        {
            if after.values < before.values && read.values == stored.values {
                return Err("keys of a map or set differ only in a removed field; keep that field".to_owned());
            }
            has_lost_field = true;
        }
        let field = self.path.last().cloned().unwrap_or_default();
        let elements = |census: &Census| census.elements.as_ref().map(|elements| elements.count());
        if read.values == stored.values && elements(read).is_some_and(|count| Some(count) < elements(stored)) {
            self.changes.insert((field, "drops elements of"));
        } else if stored.has_other_digits(read) {
            self.changes.insert((field, "rounds"));
        }
        // Free text that a type rewrites, such as a date, has too many values to try them all.
        let rarer = stored.texts.iter().filter(|(text, count)| read.texts.get(*text) < Some(*count));
        for (text, _) in rarer.take(TEXTS_PER_PLACE_MAX) {
            if !is_reported(self.restored.owner, text, true) && self.is_text_unused(text) == Some(true) {
                self.variants.insert(text.clone());
            }
        }
        Ok(has_lost_field)
    }

    fn compare_fields(&mut self, stored: &Census, read: &Census) -> Result<bool, String> {
        let count = |census: &Census, name: &str| census.fields.get(name).map_or(0, Census::count);
        let values = |census: &Census, name: &str| census.fields.get(name).map_or(0, |field| field.values);
        let mut gained: Vec<&Census> =
            read.fields.iter().filter(|(name, field)| field.count() > count(stored, name)).map(|it| it.1).collect();
        let gains_values = read.fields.iter().any(|(name, field)| field.values > values(stored, name));
        let mut has_lost_field = false;
        for (name, field) in &stored.fields {
            let namesake = read.fields.get(name);
            let mut successor = namesake;
            if namesake.is_none() {
                let moved = gained.iter().position(|other| other.has_contents_of(field));
                successor = moved.map(|index| gained.swap_remove(index));
            }
            // In the described form, a variant without data looks like `None`.
            let may_be_variant = !self.restored.is_named && field.nones > 0;
            // A type that writes the field itself, and does not read it, loses it in each restore, as its warning says.
            let is_written = count(read, name) >= field.count() && !self.restored.has_given_up;
            let is_changed = may_be_variant || field.values > 0 && successor.is_none_or(|it| !it.has_scalars_of(field));
            // An experiment would also disturb another struct at this place that has a field of that name.
            let has_vanished = namesake.is_some_and(|it| it.values > 0 && it.values < field.values)
                && read.values == stored.values
                && !gains_values;
            if is_changed && !is_written && (has_vanished || self.is_field_unused(name).unwrap_or(successor.is_none()))
            {
                self.has_gained |= namesake.is_none() && successor.is_some();
                self.fields.insert(name.clone());
                has_lost_field = true;
                continue;
            }
            if successor.is_none() && field.values > 0 {
                // The field has an alias, and its values have changed too.
                let moved = gained.iter().position(|other| other.values == field.values);
                successor = moved.map(|index| gained.swap_remove(index));
                // The key of a map has become equal to another.
                if successor.is_none() && gained.is_empty() {
                    self.changes.insert((self.path.last().cloned().unwrap_or_default(), "drops elements of"));
                }
            }
            if let Some(successor) = successor {
                self.path.push(name.clone());
                has_lost_field |= self.compare(field, successor)?;
                self.path.pop();
            }
        }
        self.has_gained |= !gained.is_empty();
        Ok(has_lost_field)
    }
}

#[cfg(test)]
mod tests;
