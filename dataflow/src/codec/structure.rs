//! Digests of the structure of types. The wire form stores only positions, so it would misread a changed type.
//!
//! A digest covers the requests of a type's deserializer in all its variants, with the names of fields and variants.
//! It ignores the names of types, and cannot see a changed meaning, such as another unit.

use serde::{Deserialize, Serialize};
use tidemill_model::key::KeyBytes;

use super::inventor::{STYLES, SampleGenerator};
use super::texts::SampleStrings;
use super::trial::{VALUES_MAX, catching};
use crate::erased::{ErasedDeserializer, Error};

/// A hash of the structure of one or more types. Snapshots store it, so its computation must not change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct StructureDigest([u8; 8]);

impl StructureDigest {
    /// Combines the digests of a state's parts. Returns `None` if a part has none.
    pub(crate) fn of_parts<const N: usize>(parts: [Option<Self>; N]) -> Option<Self> {
        let mut bytes = KeyBytes::default();
        for part in parts {
            bytes.write(&part?.0);
        }
        Some(Self::of_bytes(&bytes))
    }

    fn of_bytes(bytes: &KeyBytes) -> Self {
        Self(bytes.hash().0.to_le_bytes())
    }
}

/// Reads a value of some type from a format, and drops it.
pub(super) type ValueGenerator<'a> = &'a dyn Fn(&mut dyn ErasedDeserializer<'static>) -> Result<(), Error>;

/// Traces the type whose values `generate` makes. Returns `None` unless all its parts were reached.
pub(super) fn trace(generate: ValueGenerator<'_>) -> Option<StructureDigest> {
    let texts = SampleStrings::default();
    STYLES.into_iter().find_map(|style| {
        let (mut inventor, mut all) = (SampleGenerator::new(style, &texts), KeyBytes::default());
        for _ in 0..VALUES_MAX {
            inventor.begin();
            inventor.trace = Some(KeyBytes::default());
            match catching(|| generate(&mut inventor)) {
                Ok(()) => {
                    all.write(&StructureDigest::of_bytes(inventor.trace.as_ref()?).0);
                    if !inventor.made() {
                        return inventor.is_complete().then(|| StructureDigest::of_bytes(&all));
                    }
                }
                Err(_) if !inventor.asks && inventor.learn() => {}
                Err(_) => break,
            }
        }
        None
    })
}
