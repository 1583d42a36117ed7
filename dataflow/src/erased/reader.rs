//! Presents erased formats as serde deserializers. Kept small because it is compiled per type.

use std::fmt;

use serde::de::{
    DeserializeOwned, DeserializeSeed, Deserializer, EnumAccess, Error as _, MapAccess, SeqAccess, VariantAccess,
    Visitor,
};

use super::{
    ErasedDeserializer, ErasedEnumAccess, ErasedMapAccess, ErasedSeed, ErasedSeqAccess, ErasedVisitor, Error,
    HasLayout, Item, RequestedKind, VisitedType,
};

pub(crate) fn read<T: DeserializeOwned>(from: &mut dyn ErasedDeserializer<'_>) -> Result<T, Error> {
    T::deserialize(Reader(from))
}

impl<'de, T: DeserializeOwned> ErasedSeed<'de> for Option<T> {
    fn read(&mut self, from: &mut dyn ErasedDeserializer<'de>) -> Result<(), Error> {
        *self = Some(read(from)?);
        Ok(())
    }
}

/// Returns the value that a format was asked for.
pub(crate) fn filled<T>(value: Option<T>) -> Result<T, Error> {
    match value {
        Some(value) => Ok(value),
        None => Err(missing()),
    }
}

struct SeedWithResult<S, T> {
    seed: Option<S>,
    value: Option<T>,
}

impl<S, T> SeedWithResult<S, T> {
    fn new(seed: S) -> Self {
        Self { seed: Some(seed), value: None }
    }

    fn take(self) -> Result<T, Error> {
        filled(self.value)
    }
}

#[cold]
fn missing() -> Error {
    Error::custom("a value is missing")
}

#[cold]
fn unexpected() -> Error {
    Error::custom("the format has another value than it was asked for")
}

impl<'de, S: DeserializeSeed<'de>> ErasedSeed<'de> for SeedWithResult<S, S::Value> {
    fn read(&mut self, from: &mut dyn ErasedDeserializer<'de>) -> Result<(), Error> {
        let Some(seed) = self.seed.take() else { return Err(unexpected()) };
        self.value = Some(seed.deserialize(Reader(from))?);
        Ok(())
    }
}

/// Passes an item to a visitor, accepting only the requested kind.
type KindVisitor<'de, V> = for<'i> fn(V, Item<'i, 'de>) -> Result<<V as Visitor<'de>>::Value, Error>;

struct VisitorWithResult<'de, V: Visitor<'de>> {
    visitor: Option<V>,
    hand: KindVisitor<'de, V>,
    value: Option<V::Value>,
}

impl<'de, V: Visitor<'de>> ErasedVisitor<'de> for VisitorWithResult<'de, V> {
    fn value_type(&self) -> VisitedType {
        VisitedType { name: std::any::type_name::<V::Value>(), layout: <V::Value as HasLayout>::LAYOUT }
    }

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(visitor) = &self.visitor { visitor.expecting(f) } else { Ok(()) }
    }

    fn visit(&mut self, item: Item<'_, 'de>) -> Result<(), Error> {
        let Some(visitor) = self.visitor.take() else { return Err(unexpected()) };
        self.value = Some((self.hand)(visitor, item)?);
        Ok(())
    }
}

fn number<'de, V: Visitor<'de>>(visitor: V, item: Item<'_, 'de>) -> Result<V::Value, Error> {
    match item {
        Item::I8(value) => visitor.visit_i8(value),
        Item::I16(value) => visitor.visit_i16(value),
        Item::I32(value) => visitor.visit_i32(value),
        Item::I64(value) => visitor.visit_i64(value),
        Item::I128(value) => visitor.visit_i128(value),
        Item::U8(value) => visitor.visit_u8(value),
        Item::U16(value) => visitor.visit_u16(value),
        Item::U32(value) => visitor.visit_u32(value),
        Item::U64(value) => visitor.visit_u64(value),
        Item::U128(value) => visitor.visit_u128(value),
        Item::F32(value) => visitor.visit_f32(value),
        Item::F64(value) => visitor.visit_f64(value),
        _ => Err(unexpected()),
    }
}

fn text<'de, V: Visitor<'de>>(visitor: V, item: Item<'_, 'de>) -> Result<V::Value, Error> {
    match item {
        Item::Char(value) => visitor.visit_char(value),
        Item::Str(value) => visitor.visit_str(value),
        Item::String(value) => visitor.visit_string(value),
        Item::Bytes(value) => visitor.visit_bytes(value),
        Item::ByteBuf(value) => visitor.visit_byte_buf(value),
        _ => Err(unexpected()),
    }
}

fn identifier<'de, V: Visitor<'de>>(visitor: V, item: Item<'_, 'de>) -> Result<V::Value, Error> {
    if let Item::VariantNumber(number) = item { visitor.visit_u64(number) } else { text(visitor, item) }
}

/// Some formats have lists of numbers in place of bytes.
fn bytes<'de, V: Visitor<'de>>(visitor: V, item: Item<'_, 'de>) -> Result<V::Value, Error> {
    if matches!(item, Item::Seq(_)) { elements(visitor, item) } else { text(visitor, item) }
}

fn elements<'de, V: Visitor<'de>>(visitor: V, item: Item<'_, 'de>) -> Result<V::Value, Error> {
    match item {
        Item::Seq(elements) => visitor.visit_seq(ElementReader(elements)),
        _ => Err(unexpected()),
    }
}

fn entries<'de, V: Visitor<'de>>(visitor: V, item: Item<'_, 'de>) -> Result<V::Value, Error> {
    match item {
        Item::Map(entries) => visitor.visit_map(EntryReader(entries)),
        _ => Err(unexpected()),
    }
}

fn fields<'de, V: Visitor<'de>>(visitor: V, item: Item<'_, 'de>) -> Result<V::Value, Error> {
    match item {
        Item::Map(entries) => visitor.visit_map(EntryReader(entries)),
        Item::Fields(fields) => visitor.visit_seq(ElementReader(fields)),
        _ => Err(unexpected()),
    }
}

fn variant<'de, V: Visitor<'de>>(visitor: V, item: Item<'_, 'de>) -> Result<V::Value, Error> {
    match item {
        Item::Enum(variant) => visitor.visit_enum(VariantReader(variant)),
        _ => Err(unexpected()),
    }
}

/// Visits a boolean, unit, option or newtype.
fn simple<'de, V: Visitor<'de>>(visitor: V, item: Item<'_, 'de>) -> Result<V::Value, Error> {
    match item {
        Item::Bool(value) => visitor.visit_bool(value),
        Item::Unit => visitor.visit_unit(),
        Item::None => visitor.visit_none(),
        Item::Some(value) => visitor.visit_some(Reader(value)),
        Item::Newtype(value) => visitor.visit_newtype_struct(Reader(value)),
        _ => Err(unexpected()),
    }
}

fn any<'de, V: Visitor<'de>>(visitor: V, item: Item<'_, 'de>) -> Result<V::Value, Error> {
    match item {
        Item::Bool(_) | Item::Unit | Item::None | Item::Some(_) | Item::Newtype(_) => simple(visitor, item),
        Item::Char(_) | Item::Str(_) | Item::String(_) | Item::Bytes(_) | Item::ByteBuf(_) => text(visitor, item),
        Item::Seq(_) => elements(visitor, item),
        Item::Map(_) => entries(visitor, item),
        Item::Enum(_) => variant(visitor, item),
        _ => number(visitor, item),
    }
}

struct Reader<'a, 'de>(&'a mut dyn ErasedDeserializer<'de>);

impl<'de> Reader<'_, 'de> {
    fn read<V: Visitor<'de>>(
        self,
        wanted: RequestedKind,
        hand: KindVisitor<'de, V>,
        visitor: V,
    ) -> Result<V::Value, Error> {
        let mut visited = VisitorWithResult { visitor: Some(visitor), hand, value: None };
        self.0.read(wanted, &mut visited)?;
        filled(visited.value)
    }
}

macro_rules! ask {
    ($($method:ident($($argument:ident: $type:ty),*) => $wanted:expr, $hand:ident;)*) => {
        $(fn $method<V: Visitor<'de>>(self, $($argument: $type,)* visitor: V) -> Result<V::Value, Error> {
            self.read($wanted, $hand, visitor)
        })*
    };
}

impl<'de> Deserializer<'de> for Reader<'_, 'de> {
    type Error = Error;

    ask! {
        deserialize_any() => RequestedKind::Any, any;
        deserialize_ignored_any() => RequestedKind::Ignored, any;
        deserialize_bool() => RequestedKind::Bool, simple;
        deserialize_i8() => RequestedKind::I8, number;
        deserialize_i16() => RequestedKind::I16, number;
        deserialize_i32() => RequestedKind::I32, number;
        deserialize_i64() => RequestedKind::I64, number;
        deserialize_i128() => RequestedKind::I128, number;
        deserialize_u8() => RequestedKind::U8, number;
        deserialize_u16() => RequestedKind::U16, number;
        deserialize_u32() => RequestedKind::U32, number;
        deserialize_u64() => RequestedKind::U64, number;
        deserialize_u128() => RequestedKind::U128, number;
        deserialize_f32() => RequestedKind::F32, number;
        deserialize_f64() => RequestedKind::F64, number;
        deserialize_char() => RequestedKind::Char, text;
        deserialize_str() => RequestedKind::Str, text;
        deserialize_string() => RequestedKind::String, text;
        deserialize_bytes() => RequestedKind::Bytes, bytes;
        deserialize_byte_buf() => RequestedKind::ByteBuf, bytes;
        deserialize_identifier() => RequestedKind::Identifier, identifier;
        deserialize_option() => RequestedKind::Option, simple;
        deserialize_unit() => RequestedKind::Unit, simple;
        deserialize_unit_struct(name: &'static str) => RequestedKind::UnitStruct(name), simple;
        deserialize_newtype_struct(name: &'static str) => RequestedKind::NewtypeStruct(name), simple;
        deserialize_seq() => RequestedKind::Seq, elements;
        deserialize_tuple(len: usize) => RequestedKind::Tuple(len), elements;
        deserialize_tuple_struct(name: &'static str, len: usize) => RequestedKind::TupleStruct(name, len), elements;
        deserialize_map() => RequestedKind::Map, entries;
        deserialize_struct(name: &'static str, names: &'static [&'static str]) => RequestedKind::Struct(name, names), fields;
        deserialize_enum(name: &'static str, variants: &'static [&'static str]) => RequestedKind::Enum(name, variants), variant;
    }

    fn is_human_readable(&self) -> bool {
        self.0.is_human_readable()
    }
}

struct ElementReader<'a, 'de>(&'a mut dyn ErasedSeqAccess<'de>);

impl<'de> SeqAccess<'de> for ElementReader<'_, 'de> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        let mut element = SeedWithResult::new(seed);
        self.0.announce(<S::Value as HasLayout>::LAYOUT);
        if self.0.next(&mut element)? { Ok(Some(element.take()?)) } else { Ok(None) }
    }

    fn size_hint(&self) -> Option<usize> {
        self.0.size_hint()
    }
}

struct EntryReader<'a, 'de>(&'a mut dyn ErasedMapAccess<'de>);

impl<'de> MapAccess<'de> for EntryReader<'_, 'de> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        let mut key = SeedWithResult::new(seed);
        if self.0.next_key(&mut key)? { Ok(Some(key.take()?)) } else { Ok(None) }
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        let mut value = SeedWithResult::new(seed);
        self.0.announce(<S::Value as HasLayout>::LAYOUT);
        self.0.next_value(&mut value)?;
        value.take()
    }

    fn size_hint(&self) -> Option<usize> {
        self.0.size_hint()
    }
}

struct VariantReader<'a, 'de>(&'a mut dyn ErasedEnumAccess<'de>);

impl<'de> EnumAccess<'de> for VariantReader<'_, 'de> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self), Error> {
        let mut name = SeedWithResult::new(seed);
        self.0.name(&mut name)?;
        Ok((name.take()?, self))
    }
}

impl<'de> VariantAccess<'de> for VariantReader<'_, 'de> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        self.0.unit()
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Error> {
        let mut value = SeedWithResult::new(seed);
        self.0.newtype(&mut value)?;
        value.take()
    }

    fn tuple_variant<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value, Error> {
        self.fields(RequestedKind::Tuple(len), elements, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(self, names: &'static [&'static str], visitor: V) -> Result<V::Value, Error> {
        self.fields(RequestedKind::Struct("", names), fields, visitor)
    }
}

impl<'de> VariantReader<'_, 'de> {
    fn fields<V: Visitor<'de>>(
        self,
        wanted: RequestedKind,
        hand: KindVisitor<'de, V>,
        visitor: V,
    ) -> Result<V::Value, Error> {
        let mut visited = VisitorWithResult { visitor: Some(visitor), hand, value: None };
        self.0.fields(wanted, &mut visited)?;
        filled(visited.value)
    }
}
