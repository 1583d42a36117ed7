//! Counts the elements in a value's encoding by position, with code that all types share.

use std::cell::Cell;

use serde::{Deserialize, Deserializer};

use super::named::AnyTypeSeed;
use super::typed::AnyType;
use crate::erased;

thread_local! {
    /// The type that the next [`ElementCount`] reads. bitcode takes no seed, which could pass it.
    static COUNTED: Cell<Option<AnyType>> = const { Cell::new(None) };
}

struct ElementCount(usize);

impl<'de> Deserialize<'de> for ElementCount {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let of = COUNTED.take().expect("the type is set before each count");
        erased::count_elements(from, &mut AnyTypeSeed { of, value: None }).map(Self)
    }
}

impl AnyType {
    /// Returns `None` if the bytes are no value of this type.
    pub(super) fn count_elements(self, bytes: &[u8]) -> Option<usize> {
        COUNTED.set(Some(self));
        bitcode::deserialize::<ElementCount>(bytes).ok().map(|count| count.0)
    }
}
