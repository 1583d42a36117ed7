//! Finds a type's shape. Each run of its `Deserialize` walks to one part, notes what that asks for, and fails.

use std::any::type_name;
use std::cell::{Cell, RefCell};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use serde::de::value::StrDeserializer;
use serde::de::{self, DeserializeOwned, DeserializeSeed, Deserializer, Visitor};

use super::{FieldShape, Shape};
use crate::de::ValueDeserializer;
use crate::{DecimalText, Error, RecordTypeInfo, TimeUnit, Value};

/// One step from a type to a part of it.
#[derive(Default)]
pub(super) struct TypePathStep {
    /// The index of the field or variant.
    index: usize,
    /// Values for the parts before it: a tuple's earlier elements, or a map's key.
    before: Vec<Value<'static>>,
}

/// What the type at the end of the path asked for.
enum RequestedShape {
    Plain(Shape),
    Optional,
    List,
    Tuple(usize),
    Map,
    Struct(&'static [&'static str]),
    Enum(&'static str, &'static [&'static str]),
}

#[derive(Default)]
struct ProbeFindings {
    /// The request, and the name of the type that made it.
    request: RefCell<Option<(RequestedShape, &'static str)>>,
    /// Identifies the field of the path's last struct. Aliases of one field are equal in this.
    field: Cell<Option<u64>>,
}

fn run<T: DeserializeOwned>(path: &[TypePathStep]) -> ProbeFindings {
    let notes = ProbeFindings::default();
    drop(T::deserialize(ProbeDeserializer { path, notes: &notes }));
    notes
}

/// Returns the shape at the end of the path. `enclosing` names the structs and enums on the way there.
pub(super) fn explore<T: DeserializeOwned>(path: &mut Vec<TypePathStep>, enclosing: &mut Vec<&'static str>) -> Shape {
    let Some((request, name)) = run::<T>(path).request.take() else { return Shape::Any };
    if enclosing.contains(&name) {
        return Shape::Any;
    }
    enclosing.push(name);
    let mut part = |index: usize, before: Vec<Value<'static>>| {
        path.push(TypePathStep { index, before });
        let found = (explore::<T>(path, enclosing), run::<T>(path).field.get());
        path.pop();
        found
    };
    let shape = match request {
        RequestedShape::Plain(shape) => shape,
        RequestedShape::Optional => Shape::Optional(Box::new(part(0, Vec::new()).0)),
        RequestedShape::List => match part(0, Vec::new()).0 {
            Shape::Int { bits: 8, is_signed: false } => Shape::Bytes,
            item => Shape::List(Box::new(item)),
        },
        RequestedShape::Tuple(length) => Shape::Tuple((0..length).fold(Vec::new(), |mut parts, index| {
            parts.push(part(index, parts.iter().map(Shape::sample).collect()).0);
            parts
        })),
        // A struct with flattened fields asks for a map whose keys have no shape.
        RequestedShape::Map => match part(0, Vec::new()).0 {
            Shape::Any => Shape::Flattened,
            key => {
                let value = part(1, vec![key.sample()]).0;
                Shape::Map(Box::new(key), Box::new(value))
            }
        },
        RequestedShape::Struct(names) => {
            let (mut fields, mut previous) = (Vec::<FieldShape>::new(), None);
            for (index, name) in names.iter().enumerate() {
                let (shape, id) = part(index, Vec::new());
                match fields.last_mut().filter(|_| id.is_some() && id == previous) {
                    Some(field) => field.names.push(name),
                    None => fields.push(FieldShape { names: vec![name], shape }),
                }
                previous = id;
            }
            Shape::Struct(fields)
        }
        RequestedShape::Enum(name, variants) => Shape::Enum(
            name,
            variants.iter().enumerate().map(|(index, name)| (*name, part(index, Vec::new()).0)).collect(),
        ),
    };
    enclosing.pop();
    shape
}

#[derive(Clone, Copy)]
struct ProbeDeserializer<'a> {
    path: &'a [TypePathStep],
    notes: &'a ProbeFindings,
}

impl<'a> ProbeDeserializer<'a> {
    /// Returns the way to the next part. At the path's end, notes the request and fails.
    fn step<T>(self, request: RequestedShape) -> Result<ProbeSeqMapAccess<'a>, Error> {
        let Some((step, path)) = self.path.split_first() else {
            *self.notes.request.borrow_mut() = Some((request, type_name::<T>()));
            return Err(Error::new("probed"));
        };
        Ok(ProbeSeqMapAccess {
            before: step.before.iter(),
            index: step.index,
            name: None,
            next: ProbeDeserializer { path, ..self },
        })
    }

    /// Notes a type without parts. Its name tells the types that read texts and numbers apart.
    fn plain<'de, V: Visitor<'de>>(self, otherwise: Shape) -> Result<V::Value, Error> {
        let name = type_name::<V::Value>();
        let shape = match TimeUnit::of_visitor::<V>() {
            Some(unit) => Shape::Epoch(unit),
            None if DecimalText::is_rust_decimal::<V::Value>() => Shape::Decimal,
            None if name.starts_with("uuid::") => Shape::Uuid,
            None if !name.starts_with("chrono::") => otherwise,
            None if name.ends_with("::NaiveDate") => Shape::Date,
            None if name.ends_with("::NaiveTime") => Shape::Time,
            None if name.contains("DateTime") => Shape::DateTime { is_utc: !name.ends_with("::NaiveDateTime") },
            None => otherwise,
        };
        self.step::<V>(RequestedShape::Plain(shape)).and(Err(Error::new("the type has no parts")))
    }
}

macro_rules! plain {
    ($($method:ident $shape:expr;)*) => {$(
        fn $method<V: Visitor<'de>>(self, _visitor: V) -> Result<V::Value, Error> {
            self.plain::<V>($shape)
        }
    )*};
}

const fn int(bits: u8, is_signed: bool) -> Shape {
    Shape::Int { bits, is_signed }
}

impl<'de> Deserializer<'de> for ProbeDeserializer<'_> {
    type Error = Error;

    plain! {
        deserialize_any Shape::Any; deserialize_ignored_any Shape::Any; deserialize_identifier Shape::Any;
        deserialize_unit Shape::Unit; deserialize_bool Shape::Bool;
        deserialize_i8 int(8, true); deserialize_i16 int(16, true); deserialize_i32 int(32, true);
        deserialize_i64 int(64, true); deserialize_i128 int(128, true);
        deserialize_u8 int(8, false); deserialize_u16 int(16, false); deserialize_u32 int(32, false);
        deserialize_u64 int(64, false); deserialize_u128 int(128, false);
        deserialize_f32 Shape::Float; deserialize_f64 Shape::Double;
        deserialize_char Shape::Text; deserialize_str Shape::Text; deserialize_string Shape::Text;
        deserialize_bytes Shape::Bytes; deserialize_byte_buf Shape::Bytes;
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(self, _name: &'static str, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_unit(visitor)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _name: &'static str, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_some(self.step::<V::Value>(RequestedShape::Optional)?.next)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_seq(self.step::<V::Value>(RequestedShape::List)?)
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_seq(self.step::<V>(RequestedShape::Tuple(length))?)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        length: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_tuple(length, visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_map(self.step::<V::Value>(RequestedShape::Map)?)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        // A struct's variant has its enum's type, but a visitor of its own.
        let parts = self.step::<(V, V::Value)>(RequestedShape::Struct(fields))?;
        visitor.visit_map(ProbeSeqMapAccess { name: fields.get(parts.index).copied(), ..parts })
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let parts = self.step::<V::Value>(RequestedShape::Enum(name, variants))?;
        visitor.visit_enum(ProbeSeqMapAccess { name: variants.get(parts.index).copied(), ..parts })
    }
}

/// Offers the samples of a step, and then the probe.
struct ProbeSeqMapAccess<'a> {
    before: std::slice::Iter<'a, Value<'static>>,
    index: usize,
    /// The name of the field or variant. `None` in a list or map.
    name: Option<&'static str>,
    next: ProbeDeserializer<'a>,
}

impl ProbeSeqMapAccess<'_> {
    fn next<'de, S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        match (self.name.take(), self.before.next()) {
            (Some(name), _) => seed.deserialize(StrDeserializer::new(name)),
            (None, Some(value)) => seed
                .deserialize(ValueDeserializer { value: value.clone(), conversion: &RecordTypeInfo::with(Shape::Any) }),
            (None, None) => seed.deserialize(self.next),
        }
    }
}

impl<'de> de::SeqAccess<'de> for ProbeSeqMapAccess<'_> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        self.next(seed).map(Some)
    }
}

impl<'de> de::MapAccess<'de> for ProbeSeqMapAccess<'_> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        let key = self.next(seed)?;
        // serde derives an enum with a variant for each field.
        let is_derived = type_name::<S::Value>().ends_with("__Field");
        let hasher = BuildHasherDefault::<DefaultHasher>::default();
        self.next.notes.field.set(is_derived.then(|| hasher.hash_one(std::mem::discriminant(&key))));
        Ok(Some(key))
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        self.next(seed)
    }
}

impl<'de, 'a> de::EnumAccess<'de> for ProbeSeqMapAccess<'a> {
    type Error = Error;
    type Variant = ProbeDeserializer<'a>;

    fn variant_seed<S: DeserializeSeed<'de>>(mut self, seed: S) -> Result<(S::Value, ProbeDeserializer<'a>), Error> {
        Ok((self.next(seed)?, self.next))
    }
}

impl<'de> de::VariantAccess<'de> for ProbeDeserializer<'_> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        self.step::<()>(RequestedShape::Plain(Shape::Unit)).and(Err(Error::new("the variant has no parts")))
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(self)
    }

    fn tuple_variant<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_tuple(length, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(self, fields: &'static [&'static str], visitor: V) -> Result<V::Value, Error> {
        self.deserialize_struct("", fields, visitor)
    }
}
