//! Adapters for serde formats, compiled once per format.

use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, EnumAccess, Error as _, MapAccess, SeqAccess, VariantAccess, Visitor};

use super::{
    ErasedDeserializer, ErasedEnumAccess, ErasedMapAccess, ErasedSeed, ErasedSeqAccess, ErasedVisitor, Error, Item,
    RequestedKind,
};

/// How a format is asked for the name of a field or variant.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FieldNameRequest {
    /// With `deserialize_identifier`.
    Own,
    /// With `deserialize_str`. Some formats reject strings, such as enum tags, as identifiers.
    Text,
}

pub(crate) struct SeedAdapter<'a, 'de>(pub(crate) &'a mut dyn ErasedSeed<'de>, pub(crate) FieldNameRequest);

impl<'de> DeserializeSeed<'de> for SeedAdapter<'_, 'de> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        self.0.read(&mut SingleUseDeserializer(Some(deserializer), self.1)).map_err(D::Error::custom)
    }
}

struct SingleUseDeserializer<D>(Option<D>, FieldNameRequest);

impl<D> SingleUseDeserializer<D> {
    fn take(&mut self) -> Result<D, Error> {
        self.0.take().ok_or_else(|| Error::custom("a value is read twice"))
    }
}

fn plain(error: impl fmt::Display) -> Error {
    Error::custom(error)
}

impl<'de, D: Deserializer<'de>> ErasedDeserializer<'de> for SingleUseDeserializer<D> {
    fn read(&mut self, wanted: RequestedKind, into: &mut dyn ErasedVisitor<'de>) -> Result<(), Error> {
        let format = self.take()?;
        let into = VisitorAdapter(into, self.1);
        let read = match wanted {
            RequestedKind::Any => format.deserialize_any(into),
            RequestedKind::Ignored => format.deserialize_ignored_any(into),
            RequestedKind::Bool => format.deserialize_bool(into),
            RequestedKind::I8 => format.deserialize_i8(into),
            RequestedKind::I16 => format.deserialize_i16(into),
            RequestedKind::I32 => format.deserialize_i32(into),
            RequestedKind::I64 => format.deserialize_i64(into),
            RequestedKind::I128 => format.deserialize_i128(into),
            RequestedKind::U8 => format.deserialize_u8(into),
            RequestedKind::U16 => format.deserialize_u16(into),
            RequestedKind::U32 => format.deserialize_u32(into),
            RequestedKind::U64 => format.deserialize_u64(into),
            RequestedKind::U128 => format.deserialize_u128(into),
            RequestedKind::F32 => format.deserialize_f32(into),
            RequestedKind::F64 => format.deserialize_f64(into),
            RequestedKind::Char => format.deserialize_char(into),
            RequestedKind::Str => format.deserialize_str(into),
            RequestedKind::String => format.deserialize_string(into),
            RequestedKind::Bytes => format.deserialize_bytes(into),
            RequestedKind::ByteBuf => format.deserialize_byte_buf(into),
            RequestedKind::Identifier if self.1 == FieldNameRequest::Text => format.deserialize_str(into),
            RequestedKind::Identifier => format.deserialize_identifier(into),
            RequestedKind::Option => format.deserialize_option(into),
            RequestedKind::Unit => format.deserialize_unit(into),
            RequestedKind::UnitStruct(name) => format.deserialize_unit_struct(name, into),
            RequestedKind::NewtypeStruct(name) => format.deserialize_newtype_struct(name, into),
            RequestedKind::Seq => format.deserialize_seq(into),
            RequestedKind::Tuple(len) => format.deserialize_tuple(len, into),
            RequestedKind::TupleStruct(name, len) => format.deserialize_tuple_struct(name, len, into),
            RequestedKind::Map => format.deserialize_map(into),
            RequestedKind::Struct(name, fields) => format.deserialize_struct(name, fields, into),
            RequestedKind::Enum(name, variants) => format.deserialize_enum(name, variants, into),
        };
        read.map_err(plain)
    }

    fn is_human_readable(&self) -> bool {
        self.0.as_ref().is_some_and(Deserializer::is_human_readable)
    }
}

struct VisitorAdapter<'a, 'de>(&'a mut dyn ErasedVisitor<'de>, FieldNameRequest);

macro_rules! pass {
    ($($method:ident($type:ty) => $item:ident;)*) => {
        $(fn $method<E: serde::de::Error>(self, value: $type) -> Result<(), E> {
            self.0.visit(Item::$item(value)).map_err(E::custom)
        })*
    };
}

impl<'de> Visitor<'de> for VisitorAdapter<'_, 'de> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.expecting(f)
    }

    pass! {
        visit_bool(bool) => Bool;
        visit_i8(i8) => I8;
        visit_i16(i16) => I16;
        visit_i32(i32) => I32;
        visit_i64(i64) => I64;
        visit_i128(i128) => I128;
        visit_u8(u8) => U8;
        visit_u16(u16) => U16;
        visit_u32(u32) => U32;
        visit_u64(u64) => U64;
        visit_u128(u128) => U128;
        visit_f32(f32) => F32;
        visit_f64(f64) => F64;
        visit_char(char) => Char;
        visit_str(&str) => Str;
        visit_string(String) => String;
        visit_bytes(&[u8]) => Bytes;
        visit_byte_buf(Vec<u8>) => ByteBuf;
    }

    fn visit_none<E: serde::de::Error>(self) -> Result<(), E> {
        self.0.visit(Item::None).map_err(E::custom)
    }

    fn visit_unit<E: serde::de::Error>(self) -> Result<(), E> {
        self.0.visit(Item::Unit).map_err(E::custom)
    }

    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        self.0.visit(Item::Some(&mut SingleUseDeserializer(Some(deserializer), self.1))).map_err(D::Error::custom)
    }

    fn visit_newtype_struct<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        self.0.visit(Item::Newtype(&mut SingleUseDeserializer(Some(deserializer), self.1))).map_err(D::Error::custom)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, elements: A) -> Result<(), A::Error> {
        self.0.visit(Item::Seq(&mut CompoundAccess(elements, self.1))).map_err(A::Error::custom)
    }

    fn visit_map<A: MapAccess<'de>>(self, entries: A) -> Result<(), A::Error> {
        self.0.visit(Item::Map(&mut CompoundAccess(entries, self.1))).map_err(A::Error::custom)
    }

    fn visit_enum<A: EnumAccess<'de>>(self, variant: A) -> Result<(), A::Error> {
        self.0
            .visit(Item::Enum(&mut EnumAccessAdapter(VariantReadState::Unnamed(variant), self.1)))
            .map_err(A::Error::custom)
    }
}

/// A compound value.
struct CompoundAccess<A>(A, FieldNameRequest);

impl<'de, A: SeqAccess<'de>> ErasedSeqAccess<'de> for CompoundAccess<A> {
    fn next(&mut self, seed: &mut dyn ErasedSeed<'de>) -> Result<bool, Error> {
        Ok(self.0.next_element_seed(SeedAdapter(seed, self.1)).map_err(plain)?.is_some())
    }

    fn size_hint(&self) -> Option<usize> {
        self.0.size_hint()
    }
}

impl<'de, A: MapAccess<'de>> ErasedMapAccess<'de> for CompoundAccess<A> {
    fn next_key(&mut self, seed: &mut dyn ErasedSeed<'de>) -> Result<bool, Error> {
        Ok(self.0.next_key_seed(SeedAdapter(seed, self.1)).map_err(plain)?.is_some())
    }

    fn next_value(&mut self, seed: &mut dyn ErasedSeed<'de>) -> Result<(), Error> {
        self.0.next_value_seed(SeedAdapter(seed, self.1)).map_err(plain)
    }

    fn size_hint(&self) -> Option<usize> {
        self.0.size_hint()
    }
}

/// A variant, and how far it was read.
struct EnumAccessAdapter<A, V>(VariantReadState<A, V>, FieldNameRequest);

/// The name of a variant is read first.
enum VariantReadState<A, V> {
    Unnamed(A),
    Named(V),
    Read,
}

impl<A, V> EnumAccessAdapter<A, V> {
    fn content(&mut self) -> Result<V, Error> {
        match std::mem::replace(&mut self.0, VariantReadState::Read) {
            VariantReadState::Named(content) => Ok(content),
            VariantReadState::Unnamed(_) | VariantReadState::Read => {
                Err(Error::custom("a variant is read out of turn"))
            }
        }
    }
}

impl<'de, A: EnumAccess<'de>> ErasedEnumAccess<'de> for EnumAccessAdapter<A, A::Variant> {
    fn name(&mut self, seed: &mut dyn ErasedSeed<'de>) -> Result<(), Error> {
        let VariantReadState::Unnamed(variant) = std::mem::replace(&mut self.0, VariantReadState::Read) else {
            return Err(Error::custom("the name of a variant is read twice"));
        };
        let ((), content) = variant.variant_seed(SeedAdapter(seed, self.1)).map_err(plain)?;
        self.0 = VariantReadState::Named(content);
        Ok(())
    }

    fn unit(&mut self) -> Result<(), Error> {
        self.content()?.unit_variant().map_err(plain)
    }

    fn newtype(&mut self, seed: &mut dyn ErasedSeed<'de>) -> Result<(), Error> {
        self.content()?.newtype_variant_seed(SeedAdapter(seed, self.1)).map_err(plain)
    }

    fn fields(&mut self, wanted: RequestedKind, into: &mut dyn ErasedVisitor<'de>) -> Result<(), Error> {
        let content = self.content()?;
        let into = VisitorAdapter(into, self.1);
        let read = match wanted {
            RequestedKind::Struct(_, fields) => content.struct_variant(fields, into),
            RequestedKind::Tuple(len) => content.tuple_variant(len, into),
            _ => return Err(Error::custom("a variant has fields or elements")),
        };
        read.map_err(plain)
    }
}
