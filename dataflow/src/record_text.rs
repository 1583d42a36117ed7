//! Renders records as text through serde, so that they need not implement `Debug`.

use std::fmt::{self, Display, Write};
use std::panic::{AssertUnwindSafe, catch_unwind};

use serde::ser::{self, Serialize};

/// Longer text is truncated.
const TEXT_BYTES_MAX: usize = 512;

/// Renders a record like `Debug`, up to the size limit.
///
/// Safe to call during unwinding. Returns a placeholder if serialization fails or panics.
#[cold]
pub fn record_text<T: Serialize>(record: &T) -> String {
    let mut text = String::new();
    match catch_unwind(AssertUnwindSafe(|| record.serialize(Renderer(&mut text)))) {
        Ok(Ok(())) => text,
        Ok(Err(StopReason::Full)) => text + "...",
        Ok(Err(StopReason::Failed)) | Err(_) => format!("a {} that cannot be serialized", std::any::type_name::<T>()),
    }
}

#[derive(Debug)]
enum StopReason {
    Full,
    /// The record's `Serialize` implementation failed.
    Failed,
}

impl Display for StopReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("show record")
    }
}

impl std::error::Error for StopReason {}

impl ser::Error for StopReason {
    fn custom<T: Display>(_message: T) -> Self {
        Self::Failed
    }
}

struct Renderer<'a>(&'a mut String);

impl<'a> Renderer<'a> {
    fn put(&mut self, text: impl Display) -> Result<(), StopReason> {
        // Written by parts, so that a long text is never held as a whole.
        write!(BoundedWriter(self.0), "{text}").map_err(|_| StopReason::Full)
    }

    /// Opens a compound value and stores its closing delimiter.
    fn open(mut self, name: &str, open: &str, close: &'static str) -> Result<CompoundRenderer<'a>, StopReason> {
        self.put(name)?;
        self.put(open)?;
        Ok(CompoundRenderer { renderer: self, close, first: true })
    }
}

/// A writer that stops at the size limit.
struct BoundedWriter<'a>(&'a mut String);

impl Write for BoundedWriter<'_> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        let room = TEXT_BYTES_MAX.saturating_sub(self.0.len());
        if text.len() <= room {
            self.0.push_str(text);
            return Ok(());
        }
        let end = (0..=room).rev().find(|end| text.is_char_boundary(*end)).unwrap_or(0);
        self.0.push_str(&text[..end]);
        Err(fmt::Error)
    }
}

/// A partially rendered compound value.
struct CompoundRenderer<'a> {
    renderer: Renderer<'a>,
    close: &'static str,
    first: bool,
}

impl CompoundRenderer<'_> {
    fn part<T: Serialize + ?Sized>(&mut self, label: Option<&str>, value: &T) -> Result<(), StopReason> {
        if !std::mem::take(&mut self.first) {
            self.renderer.put(", ")?;
        }
        if let Some(label) = label {
            self.renderer.put(label)?;
            self.renderer.put(": ")?;
        }
        value.serialize(Renderer(self.renderer.0))
    }

    fn close(mut self) -> Result<(), StopReason> {
        self.renderer.put(self.close)
    }
}

macro_rules! plain {
    ($($method:ident: $type:ty),* $(,)?) => {
        $(fn $method(mut self, value: $type) -> Result<(), StopReason> {
            self.put(format_args!("{value:?}"))
        })*
    };
}

impl<'a> ser::Serializer for Renderer<'a> {
    type Ok = ();
    type Error = StopReason;
    type SerializeSeq = CompoundRenderer<'a>;
    type SerializeTuple = CompoundRenderer<'a>;
    type SerializeTupleStruct = CompoundRenderer<'a>;
    type SerializeTupleVariant = CompoundRenderer<'a>;
    type SerializeMap = CompoundRenderer<'a>;
    type SerializeStruct = CompoundRenderer<'a>;
    type SerializeStructVariant = CompoundRenderer<'a>;

    plain! {
        serialize_bool: bool, serialize_char: char, serialize_str: &str, serialize_bytes: &[u8],
        serialize_i8: i8, serialize_i16: i16, serialize_i32: i32, serialize_i64: i64, serialize_i128: i128,
        serialize_u8: u8, serialize_u16: u16, serialize_u32: u32, serialize_u64: u64, serialize_u128: u128,
        serialize_f32: f32, serialize_f64: f64,
    }

    fn serialize_none(mut self) -> Result<(), StopReason> {
        self.put("None")
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<(), StopReason> {
        self.serialize_newtype_struct("Some", value)
    }

    fn serialize_unit(mut self) -> Result<(), StopReason> {
        self.put("()")
    }

    fn serialize_unit_struct(mut self, name: &'static str) -> Result<(), StopReason> {
        self.put(name)
    }

    fn serialize_unit_variant(mut self, _: &'static str, _: u32, variant: &'static str) -> Result<(), StopReason> {
        self.put(variant)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, name: &'static str, value: &T) -> Result<(), StopReason> {
        let mut compound = self.open(name, "(", ")")?;
        compound.part(None, value)?;
        compound.close()
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        value: &T,
    ) -> Result<(), StopReason> {
        self.serialize_newtype_struct(variant, value)
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<CompoundRenderer<'a>, StopReason> {
        self.open("", "[", "]")
    }

    fn serialize_tuple(self, _: usize) -> Result<CompoundRenderer<'a>, StopReason> {
        self.open("", "(", ")")
    }

    fn serialize_tuple_struct(self, name: &'static str, _: usize) -> Result<CompoundRenderer<'a>, StopReason> {
        self.open(name, "(", ")")
    }

    fn serialize_tuple_variant(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        _: usize,
    ) -> Result<CompoundRenderer<'a>, StopReason> {
        self.open(variant, "(", ")")
    }

    fn serialize_map(self, _: Option<usize>) -> Result<CompoundRenderer<'a>, StopReason> {
        self.open("", "{", "}")
    }

    fn serialize_struct(self, name: &'static str, _: usize) -> Result<CompoundRenderer<'a>, StopReason> {
        self.open(name, " { ", " }")
    }

    fn serialize_struct_variant(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        _: usize,
    ) -> Result<CompoundRenderer<'a>, StopReason> {
        self.open(variant, " { ", " }")
    }
}

macro_rules! unlabelled {
    ($($trait:ident: $method:ident),* $(,)?) => {
        $(impl ser::$trait for CompoundRenderer<'_> {
            type Ok = ();
            type Error = StopReason;

            fn $method<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), StopReason> {
                self.part(None, value)
            }

            fn end(self) -> Result<(), StopReason> {
                self.close()
            }
        })*
    };
}

unlabelled! {
    SerializeSeq: serialize_element,
    SerializeTuple: serialize_element,
    SerializeTupleStruct: serialize_field,
    SerializeTupleVariant: serialize_field,
}

macro_rules! labelled {
    ($($trait:ident),*) => {
        $(impl ser::$trait for CompoundRenderer<'_> {
            type Ok = ();
            type Error = StopReason;

            fn serialize_field<T: Serialize + ?Sized>(&mut self, label: &'static str, value: &T) -> Result<(), StopReason> {
                self.part(Some(label), value)
            }

            fn end(self) -> Result<(), StopReason> {
                self.close()
            }
        })*
    };
}

labelled!(SerializeStruct, SerializeStructVariant);

impl ser::SerializeMap for CompoundRenderer<'_> {
    type Ok = ();
    type Error = StopReason;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), StopReason> {
        self.part(None, key)
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), StopReason> {
        self.renderer.put(": ")?;
        value.serialize(Renderer(self.renderer.0))
    }

    fn end(self) -> Result<(), StopReason> {
        self.close()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[derive(Debug, serde::Serialize)]
    struct Order {
        id: u64,
        lines: Vec<(String, f64)>,
        state: State,
        note: Option<char>,
    }

    #[derive(Debug, serde::Serialize)]
    enum State {
        Open,
        Paid(i8),
        Sent { by: &'static str },
        Split(u8, bool),
    }

    #[test]
    fn record_text_matches_debug_output() {
        for state in [State::Open, State::Paid(-1), State::Sent { by: "ship \"Tide\"" }, State::Split(1, true)] {
            let order = Order { id: u64::MAX, lines: vec![("tea\n".to_owned(), 1.5)], state, note: Some('x') };
            assert_eq!(record_text(&order), format!("{order:?}"));
        }
        let map = BTreeMap::from([((1, ()), None), ((2, ()), Some([0.1f32]))]);
        assert_eq!(record_text(&map), "{(1, ()): None, (2, ()): Some((0.1))}");
    }

    #[test]
    fn long_record_text_is_truncated_at_a_character_boundary() {
        let text = record_text(&"\u{e9}".repeat(10_000));
        assert!(text.starts_with("\"\u{e9}") && text.ends_with("\u{e9}..."), "{text}");
        assert!(text.len() <= TEXT_BYTES_MAX + 3);
        assert_eq!(record_text(&vec![7u8; 1_000_000]).len(), TEXT_BYTES_MAX + 3);
    }

    struct FailingRecord(bool);

    impl Serialize for FailingRecord {
        fn serialize<S: ser::Serializer>(&self, _: S) -> Result<S::Ok, S::Error> {
            assert!(self.0, "on purpose");
            Err(ser::Error::custom("on purpose"))
        }
    }

    struct RenderOnDrop<'a>(&'a mut String, FailingRecord);

    impl Drop for RenderOnDrop<'_> {
        fn drop(&mut self) {
            *self.0 = record_text(&self.1);
        }
    }

    #[test]
    fn failing_record_serialization_is_harmless_during_a_panic() {
        for fails in [true, false] {
            let mut text = String::new();
            let outer = catch_unwind(AssertUnwindSafe(|| {
                let _shown = RenderOnDrop(&mut text, FailingRecord(fails));
                std::panic::resume_unwind(Box::new("outer"));
            }));
            assert!(outer.is_err());
            assert!(text.ends_with("FailingRecord that cannot be serialized"), "{text}");
        }
    }
}
