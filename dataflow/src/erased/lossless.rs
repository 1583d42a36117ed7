//! Reads a stored value into a changed type, and notices what serde would lose without an error.
//!
//! The adapters stand between a format and the type, and pass everything through. They refuse two losses:
//! - A number that does not fit a float exactly.
//! - Keys of a map, or elements of a set, that differ only in a removed field. Each key has a fingerprint of the parts
//!   that the type reads, and equal fingerprints mean that one entry would replace another.
//!
//! They also report the stored names that the type does not know, and on request how each struct was filled.
//! With `flatten`, `untagged` or an inner `tag`, serde first copies the value into a buffer, and no adapter sees its fields.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::fmt;

use serde::de::Error as _;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::numbers::{WholeNumber, convert};
use super::{
    ErasedDeserializer, ErasedEnumAccess, ErasedMapAccess, ErasedSeed, ErasedSeqAccess, ErasedVisitor, Error,
    Expectation, Item, RequestedKind, TypeLayout, VisitedType,
};

/// What the adapters have seen of one value.
#[derive(Default)]
pub(crate) struct ReadReport {
    /// The stored fields that the type has ignored.
    pub(crate) unknown_fields: BTreeSet<String>,
    /// The stored variants that the type does not declare, and has taken nevertheless.
    pub(crate) unknown_variants: BTreeSet<String>,
    /// Whether the type has taken a part in a way that hides what becomes of it.
    pub(crate) is_buffered: bool,
    /// The structs and variants with fields. `None`: they are not wanted.
    pub(crate) structs: Option<Vec<StructRead>>,
}

/// How one struct, or one variant with fields, was filled.
pub(crate) struct StructRead {
    pub(crate) owner: VisitedType,
    /// Whether the owner consists of nothing but its fields, unlike an enum.
    pub(crate) is_struct: bool,
    /// The name that `#[serde(tag)]` would write for it.
    pub(crate) serde_name: &'static str,
    /// Includes aliases.
    pub(crate) declared: &'static [&'static str],
    pub(crate) found: Vec<&'static str>,
    pub(crate) ignored: Vec<String>,
    /// The Rust types of the fields that were read.
    pub(crate) filled: Vec<TypeLayout>,
}

/// Adds the checks to a seed.
pub(crate) struct LosslessSeed<'a, 'de> {
    pub(crate) inner: &'a mut dyn ErasedSeed<'de>,
    pub(crate) report: ReadReport,
}

impl<'de> ErasedSeed<'de> for LosslessSeed<'_, 'de> {
    fn read(&mut self, from: &mut dyn ErasedDeserializer<'de>) -> Result<(), Error> {
        let trace = ReadTrace { report: RefCell::new(std::mem::take(&mut self.report)), ..ReadTrace::default() };
        self.inner.read(&mut trace.watch(from))?;
        self.report = trace.report.take();
        Ok(())
    }
}

/// What the adapters of one value tell each other.
#[derive(Default)]
struct ReadTrace {
    /// The hash of the current key so far. `None` outside keys.
    fingerprint: Cell<Option<u64>>,
    /// The name of the last field or variant.
    field: RefCell<String>,
    /// The variants that the enum declares, until its stored name is read.
    variants: Cell<Option<&'static [&'static str]>>,
    /// Whether the type has ignored the value that was read last.
    is_ignored: Cell<bool>,
    ignored_fields: Cell<u64>,
    report: RefCell<ReadReport>,
}

impl ReadTrace {
    fn watch<'a, T: ?Sized>(&'a self, inner: &'a mut T) -> Adapter<'a, T> {
        Adapter { inner, trace: self }
    }

    /// Starts the record of a struct. Returns `None` unless structs are wanted.
    fn begin_struct(&self, visitor: &dyn ErasedVisitor<'_>, wanted: RequestedKind) -> Option<StructRead> {
        self.report.borrow().structs.as_ref()?;
        let (serde_name, declared): (_, &[_]) = match wanted {
            RequestedKind::Struct(name, declared) => (name, declared),
            RequestedKind::TupleStruct(name, _) => (name, &[]),
            RequestedKind::Tuple(_) => ("", &[]),
            _ => return None,
        };
        // Enums with `content`, and types with a visitor of their own, ask for structs too.
        let expected = Expectation(visitor).to_string();
        let is_struct = !serde_name.is_empty() && expected.trim_start_matches("tuple ").starts_with("struct ");
        Some(StructRead {
            owner: visitor.value_type(),
            is_struct,
            serde_name,
            declared,
            found: Vec::new(),
            ignored: Vec::new(),
            filled: Vec::new(),
        })
    }

    fn end_struct(&self, read: Option<StructRead>) {
        if let Some(structs) = &mut self.report.borrow_mut().structs {
            structs.extend(read);
        }
    }

    fn mix(&self, bytes: &[u8]) {
        self.fingerprint.set(self.fingerprint.get().map(|seed| xxh3_64_with_seed(bytes, seed)));
    }

    fn note(&self, item: &Item<'_, '_>) {
        match item {
            _ if self.fingerprint.get().is_none() => {}
            Item::Str(text) => self.mix(text.as_bytes()),
            Item::String(text) => self.mix(text.as_bytes()),
            Item::Bytes(bytes) => self.mix(bytes),
            Item::ByteBuf(bytes) => self.mix(bytes),
            Item::Bool(flag) => self.mix(&[u8::from(*flag)]),
            Item::Char(letter) => self.mix(&u32::from(*letter).to_le_bytes()),
            Item::F32(number) => self.mix(&number.to_le_bytes()),
            Item::F64(number) => self.mix(&number.to_le_bytes()),
            Item::None => self.mix(&[]),
            _ => {
                let whole = WholeNumber::of(item).unwrap_or_default();
                self.mix(&whole.magnitude.to_le_bytes());
                self.mix(&[u8::from(whole.is_negative)]);
            }
        }
    }
}

/// Passes the trace on to the parts of a seed, a deserializer or a variant.
struct Adapter<'a, T: ?Sized> {
    inner: &'a mut T,
    trace: &'a ReadTrace,
}

impl<'de, T: ErasedSeed<'de> + ?Sized> ErasedSeed<'de> for Adapter<'_, T> {
    fn read(&mut self, from: &mut dyn ErasedDeserializer<'de>) -> Result<(), Error> {
        self.inner.read(&mut self.trace.watch(from))
    }
}

impl<'de, T: ErasedDeserializer<'de> + ?Sized> ErasedDeserializer<'de> for Adapter<'_, T> {
    fn read(&mut self, wanted: RequestedKind, into: &mut dyn ErasedVisitor<'de>) -> Result<(), Error> {
        let is_ignored = matches!(wanted, RequestedKind::Ignored);
        if is_ignored {
            self.inner.read(wanted, into)?;
        } else {
            let asked = if wanted.is_number() { RequestedKind::Any } else { wanted };
            self.inner.read(asked, &mut CheckingVisitor { inner: into, wanted, trace: self.trace })?;
        }
        self.trace.is_ignored.set(is_ignored);
        Ok(())
    }

    fn is_human_readable(&self) -> bool {
        self.inner.is_human_readable()
    }
}

impl<'de, T: ErasedEnumAccess<'de> + ?Sized> ErasedEnumAccess<'de> for Adapter<'_, T> {
    fn name(&mut self, seed: &mut dyn ErasedSeed<'de>) -> Result<(), Error> {
        let declared = self.trace.variants.take().unwrap_or_default();
        self.inner.name(&mut self.trace.watch(seed))?;
        let name = self.trace.field.borrow();
        if !declared.contains(&name.as_str()) {
            self.trace.report.borrow_mut().unknown_variants.insert(name.clone());
        }
        Ok(())
    }

    fn unit(&mut self) -> Result<(), Error> {
        self.inner.unit()
    }

    fn newtype(&mut self, seed: &mut dyn ErasedSeed<'de>) -> Result<(), Error> {
        self.inner.newtype(&mut self.trace.watch(seed))
    }

    fn fields(&mut self, wanted: RequestedKind, into: &mut dyn ErasedVisitor<'de>) -> Result<(), Error> {
        self.inner.fields(wanted, &mut CheckingVisitor { inner: into, wanted, trace: self.trace })
    }
}

struct CheckingVisitor<'a, 'de> {
    inner: &'a mut dyn ErasedVisitor<'de>,
    wanted: RequestedKind,
    trace: &'a ReadTrace,
}

impl<'de> ErasedVisitor<'de> for CheckingVisitor<'_, 'de> {
    fn value_type(&self) -> VisitedType {
        self.inner.value_type()
    }

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.inner.expecting(f)
    }

    fn visit(&mut self, item: Item<'_, 'de>) -> Result<(), Error> {
        let trace = self.trace;
        let name = self.value_type().name;
        let item = match item {
            _ if !self.wanted.is_number() => item,
            Item::Some(number) | Item::Newtype(number) => return number.read(RequestedKind::Any, self),
            _ => convert(item, self.wanted)?,
        };
        trace.note(&item);
        match (self.wanted, &item) {
            (RequestedKind::Identifier, Item::Str(field)) => (*field).clone_into(&mut trace.field.borrow_mut()),
            (RequestedKind::Identifier, Item::String(field)) => trace.field.borrow_mut().clone_from(field),
            (RequestedKind::Enum(_, declared), _) => trace.variants.set(Some(declared)),
            (RequestedKind::Any, _) => trace.report.borrow_mut().is_buffered = true,
            _ => {}
        }

        match (self.wanted, item) {
            (_, Item::Some(value)) => self.inner.visit(Item::Some(&mut trace.watch(value))),
            (_, Item::Newtype(value)) => self.inner.visit(Item::Newtype(&mut trace.watch(value))),
            (_, Item::Enum(variant)) => self.inner.visit(Item::Enum(&mut trace.watch(variant))),
            (RequestedKind::Struct(_, declared), Item::Map(inner)) => {
                let read = trace.begin_struct(self.inner, self.wanted);
                let mut fields = StructFields { inner, trace, declared, before: None, read };
                self.inner.visit(Item::Map(&mut fields))?;
                trace.end_struct(fields.read);
                Ok(())
            }
            (_, Item::Map(entries)) => {
                let mut entries = Collection::new(trace.watch(entries), true);
                self.inner.visit(Item::Map(&mut entries))?;
                entries.finish(name)
            }
            (wanted, Item::Seq(elements)) => {
                let is_set = matches!(wanted, RequestedKind::Seq)
                    && name.split('<').next().is_some_and(|it| it.ends_with("Set"));
                let mut elements = Collection::new(trace.watch(elements), is_set);
                elements.read = trace.begin_struct(self.inner, wanted);
                self.inner.visit(Item::Seq(&mut elements))?;
                trace.end_struct(elements.read.take());
                elements.finish(name)
            }
            (_, item) => self.inner.visit(item),
        }
    }
}

struct StructFields<'a, 'de> {
    inner: &'a mut dyn ErasedMapAccess<'de>,
    trace: &'a ReadTrace,
    /// The fingerprint before the current field's name.
    before: Option<u64>,
    declared: &'static [&'static str],
    read: Option<StructRead>,
}

impl<'de> ErasedMapAccess<'de> for StructFields<'_, 'de> {
    fn next_key(&mut self, seed: &mut dyn ErasedSeed<'de>) -> Result<bool, Error> {
        self.before = self.trace.fingerprint.get();
        self.inner.next_key(&mut self.trace.watch(seed))
    }

    fn announce(&mut self, value: TypeLayout) {
        if let Some(read) = &mut self.read {
            read.filled.push(value);
        }
    }

    fn next_value(&mut self, seed: &mut dyn ErasedSeed<'de>) -> Result<(), Error> {
        let name = self.declared.iter().find(|name| **name == *self.trace.field.borrow());
        self.inner.next_value(&mut self.trace.watch(seed))?;
        if !self.trace.is_ignored.get() {
            if let Some(read) = &mut self.read {
                read.found.extend(name);
            }
            return Ok(());
        }
        self.trace.fingerprint.set(self.before);
        self.trace.ignored_fields.update(|count| count + 1);
        let ignored = self.trace.field.take();
        if let Some(read) = &mut self.read {
            read.ignored.push(ignored.clone());
        }
        self.trace.report.borrow_mut().unknown_fields.insert(ignored);
        Ok(())
    }

    fn size_hint(&self) -> Option<usize> {
        self.inner.size_hint()
    }
}

/// The elements of a list or set, or the entries of a map.
struct Collection<'a, T: ?Sized> {
    parts: Adapter<'a, T>,
    /// The keys' fingerprints. `None`: elements may repeat.
    keys: Option<Vec<u64>>,
    has_shortened_keys: bool,
    /// `None` unless the elements are the fields of a wanted struct.
    read: Option<StructRead>,
}

impl<'a, T: ?Sized> Collection<'a, T> {
    fn new(parts: Adapter<'a, T>, has_keys: bool) -> Self {
        Self { parts, keys: has_keys.then(Vec::new), has_shortened_keys: false, read: None }
    }

    fn read_key(&mut self, next: impl FnOnce(&mut T, &ReadTrace) -> Result<bool, Error>) -> Result<bool, Error> {
        let trace = self.parts.trace;
        let Some(keys) = &mut self.keys else { return next(self.parts.inner, trace) };
        let ignored = trace.ignored_fields.get();
        let outer = trace.fingerprint.replace(Some(0));
        let is_found = next(self.parts.inner, trace)?;
        if let Some(key) = trace.fingerprint.replace(outer).filter(|_| is_found) {
            keys.push(key);
            trace.mix(&key.to_le_bytes());
        }
        self.has_shortened_keys |= trace.ignored_fields.get() > ignored;
        Ok(is_found)
    }

    fn finish(self, name: &str) -> Result<(), Error> {
        self.parts.trace.mix(b"end");
        let mut keys = self.keys.unwrap_or_default();
        keys.sort_unstable();
        let has_repeated_keys = keys.windows(2).any(|pair| pair[0] == pair[1]);
        if has_repeated_keys && self.has_shortened_keys {
            return Err(Error::custom(format!("keys of {name} differ only in a removed field; keep that field")));
        }
        // A list may have become a set.
        self.parts.trace.report.borrow_mut().is_buffered |= has_repeated_keys;
        Ok(())
    }
}

impl<'de, T: ErasedSeqAccess<'de> + ?Sized> ErasedSeqAccess<'de> for Collection<'_, T> {
    fn announce(&mut self, element: TypeLayout) {
        if let Some(read) = &mut self.read {
            read.filled.push(element);
        }
    }

    fn next(&mut self, seed: &mut dyn ErasedSeed<'de>) -> Result<bool, Error> {
        self.read_key(|elements, trace| elements.next(&mut trace.watch(seed)))
    }

    fn size_hint(&self) -> Option<usize> {
        self.parts.inner.size_hint()
    }
}

impl<'de, T: ErasedMapAccess<'de> + ?Sized> ErasedMapAccess<'de> for Collection<'_, T> {
    fn next_key(&mut self, seed: &mut dyn ErasedSeed<'de>) -> Result<bool, Error> {
        self.read_key(|entries, trace| entries.next_key(&mut trace.watch(seed)))
    }

    fn next_value(&mut self, seed: &mut dyn ErasedSeed<'de>) -> Result<(), Error> {
        self.parts.inner.next_value(&mut self.parts.trace.watch(seed))?;
        // A struct with `flatten` reads itself as a map.
        self.parts.trace.report.borrow_mut().is_buffered |= self.parts.trace.is_ignored.get();
        Ok(())
    }

    fn size_hint(&self) -> Option<usize> {
        self.parts.inner.size_hint()
    }
}
