//! Generates sample values of a type, in all its variants, by answering its deserializer's requests.

mod parts;

use std::collections::{BTreeMap, BTreeSet};

use serde::de::Error as _;
use tidemill_model::key::KeyBytes;

use self::parts::{ElementAccess, SampleEnumAccess, SampleFieldAccess};
use super::requests::{RequestFindings, Room};
use super::texts::{SampleStrings, lengths};
use crate::erased::{ErasedDeserializer, ErasedSeed, ErasedVisitor, Error, Item, RequestedKind};

/// Styles in trial order. Distinct numbers come first, to detect swapped fields. Later styles suit types that validate
/// values.
pub(super) const STYLES: [SampleSettings; 5] = [
    SampleSettings { most: 100, truth: true, is_filled: true, has_options: true },
    SampleSettings { most: 100, truth: false, is_filled: true, has_options: true },
    SampleSettings { most: 12, truth: true, is_filled: true, has_options: true },
    SampleSettings { most: 1, truth: true, is_filled: true, has_options: true },
    SampleSettings { most: 0, truth: false, is_filled: true, has_options: true },
];

/// Minimal values, which may cause fields to be skipped.
pub(super) const EMPTY: SampleSettings = SampleSettings { most: 0, truth: false, is_filled: false, has_options: false };

/// Lists and maps whose elements are minimal.
pub(super) const HOLLOW: SampleSettings = SampleSettings { is_filled: true, ..EMPTY };

#[derive(Debug, Clone, Copy)]
pub(super) struct SampleSettings {
    /// Upper bound at which generated numbers wrap around.
    most: u8,
    truth: bool,
    /// Whether options, lists and maps are non-empty.
    is_filled: bool,
    /// Whether options may be non-empty.
    has_options: bool,
}

/// Coverage of a variant at one position.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum VariantCoverage {
    Nothing,
    /// Generated in a value that is still incomplete.
    Made,
    /// Generated in a complete value.
    Whole,
    /// Cannot be generated.
    Impossible,
    /// No variant has this number. The enum lists more names than variants, because some are aliases.
    Absent,
}

/// Position in a value, as nested field indices.
type Path = Vec<usize>;

/// A part that can be omitted if its generation fails.
#[derive(Debug, Clone)]
enum OmittableSamplePart {
    /// Contents of an option, list or map.
    Filled(Path),
    Variant(Path, usize),
}

/// A format that generates the values that a type requests.
pub(super) struct SampleGenerator<'a> {
    style: SampleSettings,
    texts: &'a SampleStrings,
    /// Index of the string or length to use at each position. Defaults to 0.
    tried: BTreeMap<Path, usize>,
    /// Options, lists and maps that stay empty.
    empty: BTreeSet<Path>,
    /// Field names to skip because they alias another field.
    doubled: BTreeSet<Path>,
    /// Variant coverage of each enum. From the third level of a recursive enum, only one variant is generated.
    variants: BTreeMap<Path, Vec<VariantCoverage>>,
    /// First completed variant of each enum. This variant ends the recursion.
    ends: BTreeMap<&'static str, usize>,
    /// Whether the type requires a self-describing format.
    pub(super) asks: bool,
    /// Whether such a type is offered texts, which suit decimals and JSON values.
    pub(super) offers_texts: bool,
    /// The fields that each struct has taken, by its Rust name. An alias may stand for its field.
    pub(super) taken_fields: BTreeMap<&'static str, Vec<&'static str>>,
    pub(super) requests: RequestFindings,
    /// Where the value of the next request goes. `None`: serde has not told it.
    pub(super) room: Option<Room>,
    /// Whether a list has zero-sized elements, whose number the codec limits.
    pub(super) is_thin: bool,
    /// The requests for the current value. `None` unless a digest is being computed.
    pub(super) trace: Option<KeyBytes>,
    /// Number of requests for values of non-zero size.
    asked: usize,
    path: Path,
    count: u8,
    field: &'static str,
    /// Last position with a choice of strings or lengths, and the number of alternatives.
    last: Option<(Path, usize)>,
    /// Last field named, until its value is requested.
    named: Option<Path>,
    /// The enum's position and the variant's number, if the enum has just refused that number.
    refused_variant: Option<(Path, usize)>,
    choices: Vec<OmittableSamplePart>,
    /// Enums under construction, with their variants.
    enums: Vec<(&'static str, usize)>,
    /// Whether the current value is at least three levels deep in a recursive enum.
    is_deep: bool,
    /// Option, list and map types under construction. Recursive occurrences stay empty.
    open: Vec<&'static str>,
}

impl<'a> SampleGenerator<'a> {
    pub(super) fn new(style: SampleSettings, texts: &'a SampleStrings) -> Self {
        Self {
            style,
            texts,
            tried: BTreeMap::new(),
            empty: BTreeSet::new(),
            doubled: BTreeSet::new(),
            variants: BTreeMap::new(),
            ends: BTreeMap::new(),
            asks: false,
            offers_texts: false,
            taken_fields: BTreeMap::new(),
            requests: RequestFindings::default(),
            room: None,
            is_thin: false,
            trace: None,
            asked: 0,
            path: Path::new(),
            count: 0,
            field: "",
            last: None,
            named: None,
            refused_variant: None,
            choices: Vec::new(),
            enums: Vec::new(),
            is_deep: false,
            open: Vec::new(),
        }
    }

    pub(super) fn begin(&mut self) {
        self.count = 0;
        self.field = "";
        self.last = None;
        self.named = None;
        self.refused_variant = None;
        self.is_deep = false;
        self.path.clear();
        self.choices.clear();
        self.enums.clear();
        self.open.clear();
        self.settle(VariantCoverage::Nothing);
    }

    /// Records a completed value. Returns whether uncovered variants remain.
    pub(super) fn made(&mut self) -> bool {
        self.settle(VariantCoverage::Whole);
        self.variants.values().flatten().any(|known| *known == VariantCoverage::Nothing)
    }

    /// Returns whether no part had to be omitted.
    pub(super) fn is_complete(&self) -> bool {
        self.empty.is_empty() && self.variants.values().flatten().all(|known| *known != VariantCoverage::Impossible)
    }

    fn settle(&mut self, made: VariantCoverage) {
        for known in self.variants.values_mut().flatten() {
            *known = match *known {
                VariantCoverage::Made => made,
                VariantCoverage::Nothing
                | VariantCoverage::Whole
                | VariantCoverage::Impossible
                | VariantCoverage::Absent => *known,
            };
        }
    }

    /// Selects another alternative after a failure. Returns `false` if none remains.
    pub(super) fn learn(&mut self) -> bool {
        if let Some((place, index)) = self.refused_variant.take() {
            let Some(known) = self.variants.get_mut(&place).and_then(|variants| variants.get_mut(index)) else {
                return false;
            };
            return std::mem::replace(known, VariantCoverage::Absent) == VariantCoverage::Nothing;
        }
        if let Some(name) = self.named.take() {
            return self.doubled.insert(name);
        }
        if let Some((place, count)) = self.last.take() {
            let tried = self.tried.entry(place.clone()).or_default();
            *tried += 1;
            if *tried < count {
                return true;
            }
            self.tried.remove(&place);
        }
        let below: Path = match self.choices.pop() {
            Some(OmittableSamplePart::Filled(place)) => {
                self.empty.insert(place.clone());
                place
            }
            Some(OmittableSamplePart::Variant(place, index)) => {
                if let Some(known) = self.variants.get_mut(&place).and_then(|variants| variants.get_mut(index)) {
                    *known = VariantCoverage::Impossible;
                }
                place.into_iter().chain([index]).collect()
            }
            None => return false,
        };
        // Positions below the omitted part are now unreachable.
        self.variants.retain(|place, _| !place.starts_with(&below));
        true
    }

    /// Adds a step at the current position to the trace.
    fn note(&mut self, step: impl FnOnce() -> String) {
        if let Some(trace) = &mut self.trace {
            trace.write_delimited(format!("{:?} {}", self.path, step()).as_bytes());
        }
    }

    fn number(&mut self) -> u8 {
        self.count = if self.count >= self.style.most { 1 } else { self.count + 1 };
        self.count.min(self.style.most)
    }

    /// Selects one of `count` alternatives for the current position.
    fn alternative(&mut self, count: usize) -> usize {
        self.last = Some((self.path.clone(), count));
        self.tried.get(&self.path).copied().unwrap_or_default()
    }

    fn text(&mut self) -> String {
        let alternative = self.alternative(self.texts.count(self.field) + 1);
        match alternative.checked_sub(1) {
            // Numbering makes strings as distinct as numbers.
            None => format!("text {}", self.number()),
            Some(index) => self.texts.get(self.field, index).to_owned(),
        }
    }

    fn part(&mut self, index: usize, seed: &mut dyn ErasedSeed<'static>) -> Result<(), Error> {
        self.named = None;
        self.path.push(index);
        seed.read(self)?;
        self.path.pop();
        Ok(())
    }

    /// Generates an option, list or map.
    fn filled(
        &mut self,
        into: &mut dyn ErasedVisitor<'static>,
        fill: impl FnOnce(&mut Self, &mut dyn ErasedVisitor<'static>, bool) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let of = into.value_type().name;
        let recursion = self.open.iter().position(|open| *open == of);
        recursion.into_iter().for_each(|level| self.note(|| format!("as at level {level}")));
        if !self.style.is_filled || recursion.is_some() || self.empty.contains(&self.path) {
            return fill(self, into, false);
        }
        self.open.push(of);
        self.choices.push(OmittableSamplePart::Filled(self.path.clone()));
        fill(self, into, true)?;
        self.choices.pop();
        self.open.pop();
        Ok(())
    }

    /// Returns the next variant for the current position, and whether it is new.
    fn next_variant(&mut self, count: usize) -> Option<(usize, bool)> {
        let known =
            self.variants.entry(self.path.clone()).or_insert_with(|| vec![VariantCoverage::Nothing; count]).clone();
        if let Some(new) = known.iter().position(|known| *known == VariantCoverage::Nothing) {
            return Some((new, true));
        }
        let is_unfinished = |index: &usize| {
            let below: Path = self.path.iter().copied().chain([*index]).collect();
            let mut places = self.variants.range(below.clone()..).take_while(|(place, _)| place.starts_with(&below));
            places.any(|(_, known)| known.contains(&VariantCoverage::Nothing))
        };
        let possible = || {
            (0..count).filter(|index| !matches!(known[*index], VariantCoverage::Impossible | VariantCoverage::Absent))
        };
        possible().find(is_unfinished).or_else(|| possible().next()).map(|index| (index, false))
    }

    /// Returns a variant known to end the recursion, or else a variant that is not under construction.
    fn last_variant(&self, of: &'static str, count: usize) -> Option<usize> {
        let is_open = |index: &usize| self.enums.contains(&(of, *index));
        self.ends.get(of).copied().or_else(|| (0..count).find(|index| !is_open(index)))
    }

    fn choose(&mut self, names: &'static [&'static str], into: &mut dyn ErasedVisitor<'static>) -> Result<(), Error> {
        let of = into.value_type().name;
        let is_deep = self.is_deep || self.enums.iter().filter(|(open, _)| *open == of).count() > 1;
        let next = if is_deep {
            self.last_variant(of, names.len()).map(|index| (index, false))
        } else {
            self.next_variant(names.len())
        };
        let (index, is_new) = next.ok_or_else(|| Error::custom("no variant of the type can be made"))?;
        let place = self.path.clone();
        if is_new {
            self.choices.push(OmittableSamplePart::Variant(place.clone(), index));
        }
        self.enums.push((of, index));
        self.path.push(index);
        let before = (self.is_deep, self.field);
        self.is_deep = is_deep;
        self.field = names[index];
        self.note(String::new);
        into.visit(Item::Enum(&mut SampleEnumAccess { inventor: self, name: names[index], index }))?;
        (self.is_deep, self.field) = before;
        self.path.pop();
        self.enums.pop();
        self.ends.entry(of).or_insert(index);
        if is_new {
            self.choices.pop();
            if let Some(variants) = self.variants.get_mut(&place) {
                variants[index] = VariantCoverage::Made;
            }
        }
        Ok(())
    }
}

impl ErasedDeserializer<'static> for SampleGenerator<'_> {
    fn read(&mut self, wanted: RequestedKind, into: &mut dyn ErasedVisitor<'static>) -> Result<(), Error> {
        self.note(|| without_type_name(wanted));
        self.requests.see(self.field, wanted, into, self.room.take());
        let has_no_room = matches!(
            wanted,
            RequestedKind::Unit
                | RequestedKind::UnitStruct(_)
                | RequestedKind::NewtypeStruct(_)
                | RequestedKind::Struct(..)
        );
        self.asked += usize::from(!has_no_room);
        match wanted {
            RequestedKind::Any if self.offers_texts => into.visit(Item::String(self.text())),
            RequestedKind::Any | RequestedKind::Ignored | RequestedKind::Identifier => {
                self.asks = true;
                Err(Error::custom("the type asks what there is"))
            }
            RequestedKind::Bool => into.visit(Item::Bool(self.style.truth)),
            RequestedKind::I8 => into.visit(Item::I8(i8::try_from(self.number()).unwrap_or_default())),
            RequestedKind::I16 => into.visit(Item::I16(self.number().into())),
            RequestedKind::I32 => into.visit(Item::I32(self.number().into())),
            RequestedKind::I64 => into.visit(Item::I64(self.number().into())),
            RequestedKind::I128 => into.visit(Item::I128(self.number().into())),
            RequestedKind::U8 => into.visit(Item::U8(self.number())),
            RequestedKind::U16 => into.visit(Item::U16(self.number().into())),
            RequestedKind::U32 => into.visit(Item::U32(self.number().into())),
            RequestedKind::U64 => into.visit(Item::U64(self.number().into())),
            RequestedKind::U128 => into.visit(Item::U128(self.number().into())),
            RequestedKind::F32 => into.visit(Item::F32(self.number().into())),
            RequestedKind::F64 => into.visit(Item::F64(self.number().into())),
            RequestedKind::Char => into.visit(Item::Char(char::from(b'a' + self.number() % 26))),
            RequestedKind::Str | RequestedKind::String => into.visit(Item::String(self.text())),
            RequestedKind::Bytes | RequestedKind::ByteBuf => {
                let length = lengths().nth(self.alternative(lengths().count())).unwrap_or_default();
                into.visit(Item::ByteBuf(vec![self.number(); length]))
            }
            RequestedKind::Option if !self.style.has_options => into.visit(Item::None),
            RequestedKind::Option => self.filled(into, |inventor, into, is_filled| {
                inventor.room = is_filled.then(|| Room::Optional(into.value_type().layout));
                into.visit(if is_filled { Item::Some(inventor) } else { Item::None })
            }),
            RequestedKind::Unit | RequestedKind::UnitStruct(_) => into.visit(Item::Unit),
            RequestedKind::NewtypeStruct(_) => {
                self.room = Some(Room::Field(into.value_type().layout));
                into.visit(Item::Newtype(self))
            }
            RequestedKind::Seq => self.filled(into, |inventor, into, is_filled| {
                let asked = inventor.asked;
                into.visit(Item::Seq(&mut ElementAccess { inventor, next: 0, count: usize::from(is_filled) }))?;
                inventor.is_thin |= is_filled && inventor.asked == asked;
                Ok(())
            }),
            RequestedKind::Tuple(count) | RequestedKind::TupleStruct(_, count) => {
                into.visit(Item::Seq(&mut ElementAccess { inventor: self, next: 0, count }))
            }
            RequestedKind::Map => self.filled(into, |inventor, into, is_filled| {
                into.visit(Item::Map(&mut ElementAccess { inventor, next: 0, count: 2 * usize::from(is_filled) }))
            }),
            RequestedKind::Struct(_, names) => {
                let mut fields = SampleFieldAccess { inventor: self, names, next: 0, taken: Vec::new() };
                into.visit(Item::Map(&mut fields))?;
                let taken = fields.taken;
                self.taken_fields.insert(into.value_type().name, taken);
                Ok(())
            }
            RequestedKind::Enum(_, names) => self.choose(names, into),
        }
    }

    fn is_human_readable(&self) -> bool {
        // Matches the wire codec.
        false
    }
}

/// Describes a request for a trace.
#[expect(clippy::wildcard_enum_match_arm, reason = "the other requests contain no names")]
fn without_type_name(wanted: RequestedKind) -> String {
    match wanted {
        RequestedKind::UnitStruct(_) => "Unit".to_owned(),
        RequestedKind::NewtypeStruct(_) => "Newtype".to_owned(),
        RequestedKind::TupleStruct(_, count) => format!("Tuple({count})"),
        RequestedKind::Struct(_, fields) => format!("Struct{fields:?}"),
        RequestedKind::Enum(_, variants) => format!("Enum{variants:?}"),
        other => format!("{other:?}"),
    }
}
