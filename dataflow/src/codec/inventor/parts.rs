//! Access to the elements, fields and variants of a generated value.

use super::SampleGenerator;
use crate::codec::requests::Room;
use crate::erased::{
    ErasedDeserializer, ErasedEnumAccess, ErasedMapAccess, ErasedSeed, ErasedSeqAccess, ErasedVisitor, Error, Item,
    RequestedKind, TypeLayout,
};

/// The elements of a list, or the keys and values of a map.
pub(super) struct ElementAccess<'a, 'b> {
    pub(super) inventor: &'a mut SampleGenerator<'b>,
    pub(super) next: usize,
    pub(super) count: usize,
}

impl ErasedSeqAccess<'static> for ElementAccess<'_, '_> {
    fn announce(&mut self, element: TypeLayout) {
        self.inventor.room = (self.next < self.count).then_some(Room::Field(element));
    }

    fn next(&mut self, seed: &mut dyn ErasedSeed<'static>) -> Result<bool, Error> {
        if self.next >= self.count {
            return Ok(false);
        }
        self.next += 1;
        self.inventor.part(self.next, seed)?;
        Ok(true)
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.count - self.next)
    }
}

impl ErasedMapAccess<'static> for ElementAccess<'_, '_> {
    fn next_key(&mut self, seed: &mut dyn ErasedSeed<'static>) -> Result<bool, Error> {
        ErasedSeqAccess::next(self, seed)
    }

    fn announce(&mut self, value: TypeLayout) {
        ErasedSeqAccess::announce(self, value);
    }

    fn next_value(&mut self, seed: &mut dyn ErasedSeed<'static>) -> Result<(), Error> {
        ErasedSeqAccess::next(self, seed).map(|_| ())
    }

    fn size_hint(&self) -> Option<usize> {
        Some((self.count - self.next) / 2)
    }
}

pub(super) struct SampleFieldAccess<'a, 'b> {
    pub(super) inventor: &'a mut SampleGenerator<'b>,
    pub(super) names: &'static [&'static str],
    /// Index of the current field, plus one.
    pub(super) next: usize,
    pub(super) taken: Vec<&'static str>,
}

impl ErasedMapAccess<'static> for SampleFieldAccess<'_, '_> {
    fn next_key(&mut self, seed: &mut dyn ErasedSeed<'static>) -> Result<bool, Error> {
        while let Some(name) = self.names.get(self.next) {
            self.next += 1;
            let mut path = self.inventor.path.clone();
            path.push(self.next);
            if !self.inventor.doubled.contains(&path) {
                seed.read(&mut IdentifierDeserializer(name))?;
                self.inventor.named = Some(path);
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn announce(&mut self, value: TypeLayout) {
        self.inventor.room = Some(Room::Field(value));
    }

    fn next_value(&mut self, seed: &mut dyn ErasedSeed<'static>) -> Result<(), Error> {
        let name = self.next.checked_sub(1).and_then(|index| self.names.get(index)).copied().unwrap_or_default();
        let field = std::mem::replace(&mut self.inventor.field, name);
        self.inventor.part(self.next, seed)?;
        self.inventor.field = field;
        self.taken.push(name);
        Ok(())
    }

    fn size_hint(&self) -> Option<usize> {
        None
    }
}

pub(super) struct SampleEnumAccess<'a, 'b> {
    pub(super) inventor: &'a mut SampleGenerator<'b>,
    pub(super) name: &'static str,
    pub(super) index: usize,
}

impl ErasedEnumAccess<'static> for SampleEnumAccess<'_, '_> {
    fn name(&mut self, seed: &mut dyn ErasedSeed<'static>) -> Result<(), Error> {
        // By name, an alias would pass for a variant, although it takes no number in the wire form.
        if self.inventor.trace.is_some() {
            let read = seed.read(&mut VariantNumber(self.index as u64));
            if read.is_err() {
                let place = self.inventor.path.split_last().map(|(_, place)| place.to_vec());
                self.inventor.refused_variant = place.map(|place| (place, self.index));
            }
            return read;
        }
        seed.read(&mut IdentifierDeserializer(self.name))
    }

    fn unit(&mut self) -> Result<(), Error> {
        Ok(())
    }

    fn newtype(&mut self, seed: &mut dyn ErasedSeed<'static>) -> Result<(), Error> {
        self.inventor.part(0, seed)
    }

    fn fields(&mut self, wanted: RequestedKind, into: &mut dyn ErasedVisitor<'static>) -> Result<(), Error> {
        self.inventor.read(wanted, into)
    }
}

/// The name of a field or variant.
struct IdentifierDeserializer(&'static str);

impl ErasedDeserializer<'static> for IdentifierDeserializer {
    fn read(&mut self, _wanted: RequestedKind, into: &mut dyn ErasedVisitor<'static>) -> Result<(), Error> {
        into.visit(Item::Str(self.0))
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}

struct VariantNumber(u64);

impl ErasedDeserializer<'static> for VariantNumber {
    fn read(&mut self, _wanted: RequestedKind, into: &mut dyn ErasedVisitor<'static>) -> Result<(), Error> {
        into.visit(Item::VariantNumber(self.0))
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}
