//! Tells whether a value survives its encoding whole. serde does not mention `#[serde(skip)]` fields.
//!
//! A struct whose serialized fields fill all its bytes has no other field: that is a proof. A struct with more room than
//! its padding explains has one. In between, a skipped field looks like padding, so the type is unproven. The same holds
//! for the fields of an enum's variant, and for a struct in a collection or behind a pointer.

use std::any::type_name;
use std::ops::Range;

use serde::Serialize;
use serde::ser::{self, Serializer};

use super::digest;
use super::texts::SampleStrings;
use super::trial::{SampleRoundTripOutcome, explore};
use crate::erased::Error;
use crate::record::Data;

/// Crates whose types are known to skip nothing.
const WHOLE_CRATES: &str = "alloc bytes chrono core rust_decimal serde_json smallvec smol_str std \
                            tidemill_dataflow tidemill_kafka tidemill_postgres tidemill_sql tidemill_sql_planner \
                            tidemill_types uuid";

/// Types that use all their bit patterns.
const NUMBERS: &str = "f32 f64 i8 i16 i32 i64 i128 isize u8 u16 u32 u64 u128 usize";

/// What is known of a type's skipped fields, with the name of the part concerned. The highest finding counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SkippedFields {
    None,
    Unproven(&'static str),
    Found(&'static str),
}

impl SkippedFields {
    /// Returns the type that has a skipped field, or may have one.
    pub(crate) fn doubtful_type(self) -> Option<&'static str> {
        match self {
            Self::None => None,
            Self::Unproven(name) | Self::Found(name) => Some(name),
        }
    }
}

/// [`skipped_fields`] for one type.
pub(crate) type SkippedFieldSearch = fn() -> SkippedFields;

pub(crate) fn skipped_fields<T: Data>() -> SkippedFields {
    if is_of_whole_crates(type_name::<T>()) {
        return SkippedFields::None;
    }
    // The generated values cover all variants of a type with a digest.
    let mut found = digest::<T>().map_or(SkippedFields::Unproven(type_name::<T>()), |_| SkippedFields::None);
    let has_niche = size_of::<Option<T>>() == size_of::<T>();
    explore(&SampleStrings::default(), &mut |from| {
        found = found.max(search(&crate::erased::read::<T>(from)?, has_niche));
        Ok(SampleRoundTripOutcome::ByPosition)
    });
    found
}

/// [`skipped_fields`] for records that are stored as they have arrived. Their host has reset what they may hide.
pub(crate) fn skipped_after_arrival<T: Data>() -> SkippedFields {
    match skipped_fields::<T>() {
        SkippedFields::None | SkippedFields::Unproven(_) => SkippedFields::None,
        found @ SkippedFields::Found(_) => found,
    }
}

fn is_of_whole_crates(name: &str) -> bool {
    let paths = name.split(|it: char| !it.is_alphanumeric() && !"_:".contains(it));
    let mut crates = paths.filter_map(|path| path.split_once("::"));
    crates.all(|(first, rest)| !rest.contains("tests::") && WHOLE_CRATES.split(' ').any(|known| known == first))
}

fn search<T: Serialize + ?Sized>(value: &T, has_niche: bool) -> SkippedFields {
    let name = type_name::<T>().trim_start_matches('&');
    if is_of_whole_crates(name) {
        return SkippedFields::None;
    }
    let search = FieldSearch {
        name,
        bytes: addresses(value),
        align: align_of_val(value),
        shown: Some(0),
        has_niche,
        found: SkippedFields::None,
    };
    value.serialize(search).unwrap_or(SkippedFields::Unproven(name))
}

fn addresses<T: ?Sized>(value: &T) -> Range<usize> {
    let start = std::ptr::from_ref(value).addr();
    start..start + size_of_val(value)
}

struct FieldSearch {
    name: &'static str,
    bytes: Range<usize>,
    align: usize,
    /// The size of the serialized fields. `None`: one lies elsewhere, so the size tells nothing.
    shown: Option<usize>,
    /// Whether the type has unused bit patterns that no field so far explains. A skipped `bool` shows in this way.
    has_niche: bool,
    found: SkippedFields,
}

impl FieldSearch {
    fn field<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        let field = addresses(value);
        let is_inside = self.bytes.start <= field.start && field.end <= self.bytes.end;
        self.shown = self.shown.filter(|_| is_inside).map(|shown| shown + field.len());
        self.has_niche &= NUMBERS.split(' ').any(|number| number == type_name::<T>());
        self.found = self.found.max(search(value, false));
        Ok(())
    }

    fn end_struct(self) -> SkippedFields {
        self.found.max(match self.shown {
            Some(shown) if shown == self.bytes.len() => SkippedFields::None,
            Some(shown @ 1..) if self.has_niche || shown.next_multiple_of(self.align) < self.bytes.len() => {
                SkippedFields::Found(self.name)
            }
            Some(_) | None => SkippedFields::Unproven(self.name),
        })
    }

    fn end_variant(self) -> SkippedFields {
        self.found.max(SkippedFields::Unproven(self.name))
    }

    /// Ends a collection, a tuple or an option. A type of the program that only poses as one may have more.
    fn end_container(self) -> SkippedFields {
        let outer = self.name.split(['<', '(', '[']).next().unwrap_or_default();
        if is_of_whole_crates(outer) { self.found } else { self.end_variant() }
    }

    /// Ends a value that is written as one number, text or tag, which needs `bytes` in memory.
    fn end_scalar(self, bytes: usize) -> SkippedFields {
        if self.bytes.len() == bytes { self.found } else { self.end_variant() }
    }
}

macro_rules! numbers {
    ($($method:ident($type:ty)),*) => {$(
        fn $method(self, _: $type) -> Result<Self::Ok, Error> {
            Ok(self.end_scalar(size_of::<$type>()))
        }
    )*};
}

macro_rules! scalars {
    ($($method:ident($($type:ty),*) as $held:ty),*) => {$(
        fn $method(self, $(_: $type),*) -> Result<Self::Ok, Error> {
            Ok(self.end_scalar(size_of::<$held>()))
        }
    )*};
}

macro_rules! compounds {
    ($($method:ident($($type:ty),*)),*) => {$(
        fn $method(self, $(_: $type),*) -> Result<Self, Error> {
            Ok(self)
        }
    )*};
}

impl Serializer for FieldSearch {
    type Ok = SkippedFields;
    type Error = Error;
    type SerializeSeq = Self;
    type SerializeMap = Self;
    type SerializeTupleVariant = Self;
    type SerializeStructVariant = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeStruct = Self;

    numbers!(serialize_bool(bool), serialize_char(char), serialize_f32(f32), serialize_f64(f64));
    numbers!(serialize_i8(i8), serialize_i16(i16), serialize_i32(i32), serialize_i64(i64));
    numbers!(serialize_u8(u8), serialize_u16(u16), serialize_u32(u32), serialize_u64(u64));
    scalars!(serialize_str(&str) as String, serialize_bytes(&[u8]) as Vec<u8>, serialize_unit() as ());
    scalars!(serialize_unit_struct(&'static str) as (), serialize_unit_variant(&'static str, u32, &'static str) as u8);
    compounds!(serialize_seq(Option<usize>), serialize_map(Option<usize>), serialize_tuple(usize));
    compounds!(serialize_tuple_struct(&'static str, usize), serialize_struct(&'static str, usize));
    compounds!(serialize_tuple_variant(&'static str, u32, &'static str, usize));
    compounds!(serialize_struct_variant(&'static str, u32, &'static str, usize));

    fn serialize_none(self) -> Result<Self::Ok, Error> {
        Ok(self.end_container())
    }

    fn serialize_some<T: Serialize + ?Sized>(mut self, value: &T) -> Result<Self::Ok, Error> {
        self.field(value).map(|()| self.end_container())
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: &'static str, value: &T) -> Result<Self::Ok, Error> {
        Ok(search(value, false))
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        _: u32,
        _: &'static str,
        value: &T,
    ) -> Result<Self::Ok, Error> {
        Ok(search(value, false))
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}

macro_rules! fields {
    ($($trait:ident::$method:ident($($name:ty)?) then $end:ident $({ $more:item })?),*) => {$(
        impl ser::$trait for FieldSearch {
            type Ok = SkippedFields;
            type Error = Error;

            fn $method<T: Serialize + ?Sized>(&mut self, $(_: $name,)? value: &T) -> Result<(), Error> {
                self.field(value)
            }

            $($more)?

            fn end(self) -> Result<Self::Ok, Error> {
                Ok(self.$end())
            }
        }
    )*};
}

fields!(SerializeSeq::serialize_element() then end_container, SerializeTuple::serialize_element() then end_container);
fields!(SerializeMap::serialize_key() then end_container {
    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        self.field(value)
    }
});
fields!(SerializeTupleVariant::serialize_field() then end_variant);
fields!(SerializeStructVariant::serialize_field(&'static str) then end_variant);
fields!(SerializeTupleStruct::serialize_field() then end_struct);
fields!(SerializeStruct::serialize_field(&'static str) then end_struct {
    // `skip_serializing_if` has left out a field, which is not lost.
    fn skip_field(&mut self, _: &'static str) -> Result<(), Error> {
        self.shown = None;
        Ok(())
    }
});

#[cfg(test)]
mod tests {
    use std::time::{Duration, SystemTime};

    use serde::Deserialize;

    use super::*;

    #[derive(Clone, Serialize, Deserialize)]
    struct Skipping {
        name: String,
        #[serde(skip)]
        _cents: u32,
    }

    #[derive(Clone, Serialize, Deserialize)]
    struct Whole<T> {
        flag: bool,
        inner: T,
        #[serde(default, skip_serializing_if = "String::is_empty")]
        note: String,
        small: u16,
    }

    #[test]
    fn skipped_fields_are_found_at_any_depth() {
        let name = SkippedFields::Found(type_name::<Skipping>());
        assert_eq!(skipped_fields::<Skipping>(), name);
        assert_eq!(skipped_fields::<(Vec<u8>, Whole<Option<Skipping>>)>(), name);
        assert_eq!(skipped_fields::<Result<u8, Skipping>>(), name);
    }

    #[test]
    fn only_types_without_spare_room_are_proven_whole() {
        #[derive(Clone, Serialize, Deserialize)]
        struct Dense(String, u32, u32, Option<Duration>);
        assert_eq!(skipped_fields::<(u8, Option<Dense>, Vec<String>)>(), SkippedFields::None);
        assert!(matches!(skipped_fields::<Vec<Skipping>>(), SkippedFields::Unproven(_)));
        assert!(matches!(skipped_fields::<Box<Skipping>>(), SkippedFields::Unproven(_)));
    }

    #[test]
    fn padding_and_pointers_are_not_skipped_fields() {
        type Times = (Duration, SystemTime, std::ops::Range<u8>, std::net::SocketAddr);
        assert!(matches!(skipped_fields::<Whole<Times>>(), SkippedFields::Unproven(_)));
        assert!(matches!(skipped_fields::<Whole<Box<Whole<[u64; 9]>>>>(), SkippedFields::Unproven(_)));
        assert!(matches!(skipped_fields::<Whole<serde_json::Value>>(), SkippedFields::Unproven(_)));
    }
}
