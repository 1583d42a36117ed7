//! Counts the elements of all lists, sets and maps in a value that is stored by position.
//!
//! A set or a map drops a repeated element without an error, so only the format knows how many it has handed over.

use std::cell::Cell;
use std::fmt;

use serde::de::{DeserializeSeed, Deserializer};

use super::{
    ErasedDeserializer, ErasedEnumAccess, ErasedMapAccess, ErasedSeed, ErasedSeqAccess, ErasedVisitor, Error,
    FieldNameRequest, Item, RequestedKind, SeedAdapter, VisitedType,
};

/// Reads a value, and returns the number of its stored elements.
pub(crate) fn count_elements<'de, D: Deserializer<'de>>(
    from: D,
    value: &mut dyn ErasedSeed<'de>,
) -> Result<usize, D::Error> {
    let elements = Cell::new(0);
    let mut seed = Counter { inner: value, elements: &elements, wanted: RequestedKind::Any };
    SeedAdapter(&mut seed, FieldNameRequest::Own).deserialize(from)?;
    Ok(elements.get())
}

/// Passes the count on to the parts of a value.
struct Counter<'a, T: ?Sized> {
    inner: &'a mut T,
    elements: &'a Cell<usize>,
    /// The innermost request.
    wanted: RequestedKind,
}

impl<'a, T: ?Sized> Counter<'a, T> {
    fn around<'b, U: ?Sized>(&self, inner: &'b mut U) -> Counter<'b, U>
    where
        'a: 'b,
    {
        Counter { inner, elements: self.elements, wanted: self.wanted }
    }

    fn add(&self, is_found: bool) -> bool {
        let is_element = matches!(self.wanted, RequestedKind::Seq | RequestedKind::Map);
        self.elements.update(|count| count + usize::from(is_found && is_element));
        is_found
    }
}

impl<'de, T: ErasedSeed<'de> + ?Sized> ErasedSeed<'de> for Counter<'_, T> {
    fn read(&mut self, from: &mut dyn ErasedDeserializer<'de>) -> Result<(), Error> {
        self.inner.read(&mut self.around(from))
    }
}

impl<'de, T: ErasedDeserializer<'de> + ?Sized> ErasedDeserializer<'de> for Counter<'_, T> {
    fn read(&mut self, wanted: RequestedKind, into: &mut dyn ErasedVisitor<'de>) -> Result<(), Error> {
        self.inner.read(wanted, &mut Counter { wanted, ..self.around(into) })
    }

    fn is_human_readable(&self) -> bool {
        self.inner.is_human_readable()
    }
}

impl<'de, T: ErasedVisitor<'de> + ?Sized> ErasedVisitor<'de> for Counter<'_, T> {
    fn value_type(&self) -> VisitedType {
        self.inner.value_type()
    }

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.inner.expecting(f)
    }

    fn visit(&mut self, item: Item<'_, 'de>) -> Result<(), Error> {
        match (self.wanted, item) {
            (RequestedKind::Identifier, Item::U32(number)) => self.inner.visit(Item::VariantNumber(number.into())),
            (RequestedKind::Struct(..), Item::Seq(fields)) => self.inner.visit(Item::Fields(&mut self.around(fields))),
            (_, Item::Seq(elements)) => self.inner.visit(Item::Seq(&mut self.around(elements))),
            (_, Item::Map(entries)) => self.inner.visit(Item::Map(&mut self.around(entries))),
            (_, Item::Some(value)) => self.inner.visit(Item::Some(&mut self.around(value))),
            (_, Item::Newtype(value)) => self.inner.visit(Item::Newtype(&mut self.around(value))),
            (_, Item::Enum(variant)) => self.inner.visit(Item::Enum(&mut self.around(variant))),
            (_, item) => self.inner.visit(item),
        }
    }
}

impl<'de, T: ErasedSeqAccess<'de> + ?Sized> ErasedSeqAccess<'de> for Counter<'_, T> {
    fn next(&mut self, seed: &mut dyn ErasedSeed<'de>) -> Result<bool, Error> {
        let is_found = self.inner.next(&mut self.around(seed))?;
        Ok(self.add(is_found))
    }

    fn size_hint(&self) -> Option<usize> {
        self.inner.size_hint()
    }
}

impl<'de, T: ErasedMapAccess<'de> + ?Sized> ErasedMapAccess<'de> for Counter<'_, T> {
    fn next_key(&mut self, seed: &mut dyn ErasedSeed<'de>) -> Result<bool, Error> {
        let is_found = self.inner.next_key(&mut self.around(seed))?;
        Ok(self.add(is_found))
    }

    fn next_value(&mut self, seed: &mut dyn ErasedSeed<'de>) -> Result<(), Error> {
        self.inner.next_value(&mut self.around(seed))
    }

    fn size_hint(&self) -> Option<usize> {
        self.inner.size_hint()
    }
}

impl<'de, T: ErasedEnumAccess<'de> + ?Sized> ErasedEnumAccess<'de> for Counter<'_, T> {
    fn name(&mut self, seed: &mut dyn ErasedSeed<'de>) -> Result<(), Error> {
        self.inner.name(&mut self.around(seed))
    }

    fn unit(&mut self) -> Result<(), Error> {
        self.inner.unit()
    }

    fn newtype(&mut self, seed: &mut dyn ErasedSeed<'de>) -> Result<(), Error> {
        self.inner.newtype(&mut self.around(seed))
    }

    fn fields(&mut self, wanted: RequestedKind, into: &mut dyn ErasedVisitor<'de>) -> Result<(), Error> {
        self.inner.fields(wanted, &mut Counter { wanted, ..self.around(into) })
    }
}
