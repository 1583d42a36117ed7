//! Finds what a changed type has lost of a value in the named form.
//!
//! serde reads tagged and flattened types from a buffer of its own, where the [usual checks](crate::erased::LosslessSeed)
//! see nothing. So the restored value is encoded again, and both encodings are counted, place by place. All elements
//! of a list share one place, because a set may have changed their order. A field that is gone has moved by an alias
//! if a new field has as many values, with the same checksum.

use std::collections::{BTreeMap, BTreeSet};

use xxhash_rust::xxh3::xxh3_64;

use super::outline::Outline;
use crate::codec::{decode_list, is_named};
use crate::erased::{SuspectedRename, report_renamed, rounding, warn_of_replaced};
use crate::record::Error;

/// The values at one place.
#[derive(Default)]
struct Census {
    /// The number of values other than `None`.
    values: usize,
    nones: usize,
    /// For each set of field names, those that have had a value. It tells the structs of a tuple or an enum apart.
    filled: BTreeMap<Vec<String>, BTreeSet<String>>,
    /// Sums up the texts, flags and numbers, in a way that rounding does not change.
    checksum: u64,
    /// How often each integer occurs.
    integers: BTreeMap<i128, usize>,
    /// How often the bits of each float occur.
    floats: BTreeMap<u64, usize>,
    fields: BTreeMap<String, Self>,
    /// The elements of lists, and the keys of maps that are no fields.
    elements: Option<Box<Self>>,
    /// The values of such maps.
    mapped: Option<Box<Self>>,
}

/// Compares stored bytes with `again`, the named form of what the type `owner` has made of them. Reports the suspicions
/// that concern an `Option`: any other new field has declared its default. `has_gaps`: `again` leaves fields out.
pub(super) fn check(
    owner: &'static str,
    stored: &[u8],
    again: &[u8],
    suspicions: &BTreeSet<SuspectedRename>,
    has_gaps: &dyn Fn() -> bool,
) -> Result<(), Error> {
    if stored == again || suspicions.is_empty() && byte_counts(stored) == byte_counts(again) {
        return Ok(());
    }
    let read = Census::of(again);
    let has_gaps = has_gaps();
    let mut reported = BTreeSet::new();
    for SuspectedRename { owner, ignored, missing } in suspicions {
        if missing.iter().any(|name| read.is_ever_empty(name).unwrap_or(has_gaps)) {
            report_renamed(owner, ignored);
            reported.extend(ignored.iter().cloned());
        } else {
            warn_of_replaced(owner, ignored);
        }
    }
    if is_named(stored) {
        let mut renamed = Vec::new();
        let compared = Census::of(stored).compare(&read, has_gaps, &mut renamed);
        compared.map_err(|reason| Error::Decode { record_type: owner, reason })?;
        renamed.retain(|name| !reported.contains(name));
        report_renamed(owner, &renamed);
    }
    Ok(())
}

/// Equal counts mean that only the order of a hash map or set has changed, as it does at each read from RocksDB.
fn byte_counts(bytes: &[u8]) -> [usize; 256] {
    let mut counts = [0; 256];
    for byte in bytes {
        counts[usize::from(*byte)] += 1;
    }
    counts
}

#[expect(clippy::cast_possible_truncation, reason = "the casts repeat serde's rounding")]
impl Census {
    fn of(bytes: &[u8]) -> Self {
        let mut census = Self::default();
        census.add(decode_list(bytes).unwrap_or(Outline::Other));
        census
    }

    fn add(&mut self, value: Outline) {
        self.values += usize::from(!matches!(value, Outline::Null));
        match value {
            Outline::Whole(number) => {
                *self.integers.entry(number).or_default() += 1;
                self.sum_up(&(number as f32).to_le_bytes());
            }
            Outline::Float(number) => {
                *self.floats.entry(number.to_bits()).or_default() += 1;
                self.sum_up(&(number as f32).to_le_bytes());
            }
            Outline::Text(text) => self.sum_up(text.as_bytes()),
            Outline::Flag(flag) => self.sum_up(&[flag.into()]),
            Outline::List(elements) => {
                for element in elements {
                    self.elements.get_or_insert_default().add(element);
                }
            }
            Outline::Entries(entries) => {
                for (key, value) in entries {
                    self.elements.get_or_insert_default().add(key);
                    self.mapped.get_or_insert_default().add(value);
                }
            }
            Outline::Fields(fields) => {
                let filled = self.filled.entry(fields.keys().cloned().collect()).or_default();
                for (name, field) in fields {
                    if !matches!(field, Outline::Null) && !filled.contains(&name) {
                        filled.insert(name.clone());
                    }
                    self.fields.entry(name).or_default().add(field);
                }
            }
            Outline::Null => self.nones += 1,
            Outline::Other => {}
        }
    }

    fn sum_up(&mut self, bytes: &[u8]) {
        self.checksum = self.checksum.wrapping_add(xxh3_64(bytes));
    }

    /// Returns whether a field of this name is always `None` in some struct. `None`: no struct has such a field.
    fn is_ever_empty(&self, name: &str) -> Option<bool> {
        let below = self.fields.values().chain(self.elements.as_deref()).chain(self.mapped.as_deref());
        let owners = self.filled.iter().filter(|(names, _)| names.iter().any(|it| it == name));
        let here = owners.map(|(_, filled)| !filled.contains(name));
        below.filter_map(|place| place.is_ever_empty(name)).chain(here).max()
    }

    /// Refuses numbers that have become rarer, while their rounded form has become more frequent.
    fn compare_numbers(&self, read: &Self) -> Result<(), String> {
        let has_risen = |number: f64| read.floats.get(&number.to_bits()) > self.floats.get(&number.to_bits());
        for (&whole, count) in &self.integers {
            let became = [whole as f64, (whole as f32).into()].into_iter().find(|float| has_risen(*float));
            if read.integers.get(&whole) < Some(count) && became.is_some_and(|float| float as i128 != whole) {
                return Err(rounding(&whole));
            }
        }
        for (bits, count) in &self.floats {
            let number = f64::from_bits(*bits);
            if read.floats.get(bits) < Some(count) && !number.is_nan() && has_risen((number as f32).into()) {
                return Err(rounding(&number));
            }
        }
        Ok(())
    }

    /// Adds the fields that seem renamed to `renamed`. Returns whether a field is gone at this place or below it.
    fn compare(&self, read: &Self, has_gaps: bool, renamed: &mut Vec<String>) -> Result<bool, String> {
        self.compare_numbers(read)?;
        let new = read.fields.iter().filter(|(name, _)| !self.fields.contains_key(*name));
        let new: Vec<&Self> = new.map(|(_, field)| field).collect();
        let gains_only_nones = |(name, field): (&String, &Self)| match self.fields.get(name) {
            Some(before) => field.nones > before.nones && field.values == before.values,
            None => field.values == 0,
        };
        let has_new_option = has_gaps || read.fields.iter().any(gains_only_nones);
        let gains_values =
            |(name, field): (&String, &Self)| field.values > self.fields.get(name).map_or(0, |it| it.values);
        let only_loses = read.fields.iter().any(gains_only_nones) && !read.fields.iter().any(gains_values);
        let mut has_lost_field = false;
        for (name, field) in self.fields.iter().filter(|(_, field)| field.values > 0) {
            let is_alias = |other: &&Self| other.values == field.values && other.checksum == field.checksum;
            match read.fields.get(name).or_else(|| new.iter().copied().find(is_alias)) {
                Some(successor) => {
                    has_lost_field |= field.compare(successor, has_gaps, renamed)?;
                    // Another struct at this place may still have a field of that name.
                    let is_rarer = successor.values < field.values && read.values == self.values;
                    if is_rarer && only_loses {
                        renamed.push(name.clone());
                    }
                }
                None => {
                    has_lost_field = true;
                    renamed.extend(has_new_option.then(|| name.clone()));
                }
            }
        }
        if let Some((before, after)) = self.mapped.as_ref().zip(read.mapped.as_ref()) {
            has_lost_field |= before.compare(after, has_gaps, renamed)?;
        }
        if let Some((before, after)) = self.elements.as_ref().zip(read.elements.as_ref())
            && before.compare(after, has_gaps, renamed)?
        {
            if after.values < before.values && read.values == self.values {
                return Err("keys of a map or set differ only in a removed field; keep that field".to_owned());
            }
            has_lost_field = true;
        }
        Ok(has_lost_field)
    }
}

#[cfg(test)]
mod tests;
