//! Reads a stored value into a changed type, and notices what serde would lose without an error.
//!
//! The adapters stand between a format and the type, and pass everything through. They watch for three losses:
//! - A number that does not fit a float exactly is refused.
//! - Keys of a map, or elements of a set, that differ only in a removed field are refused. Each key has a fingerprint of
//!   the parts that the type reads, and equal fingerprints mean that one entry would replace another.
//! - A struct that ignores one stored field and lacks another may have renamed it. The caller gets these suspicions.
//!
//! With `flatten`, `untagged` or an inner `tag`, serde first copies the value into a buffer, and no adapter sees its fields.
//! `state/snapshot/census.rs` checks those types.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::fmt;
use std::sync::{Mutex, PoisonError};

use serde::de::Error as _;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::numbers::{WholeNumber, convert};
use super::{
    ErasedDeserializer, ErasedEnumAccess, ErasedMapAccess, ErasedSeed, ErasedSeqAccess, ErasedVisitor, Error, Item,
    RequestedKind,
};

thread_local! {
    static RENAMED: RefCell<BTreeSet<String>> = const { RefCell::new(BTreeSet::new()) };
}

/// Describes the fields that seemed renamed in this thread's reads since the last call.
pub(crate) fn take_renamed() -> BTreeSet<String> {
    RENAMED.take()
}

/// A struct that has ignored stored fields, and has not found all the names that it declares.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SuspectedRename {
    pub(crate) owner: &'static str,
    pub(crate) ignored: Vec<String>,
    /// Includes unused aliases.
    pub(crate) missing: Vec<&'static str>,
}

/// Adds the checks to a seed.
pub(crate) struct LosslessSeed<'a, 'de> {
    pub(crate) inner: &'a mut dyn ErasedSeed<'de>,
    pub(crate) suspicions: BTreeSet<SuspectedRename>,
}

impl<'de> ErasedSeed<'de> for LosslessSeed<'_, 'de> {
    fn read(&mut self, from: &mut dyn ErasedDeserializer<'de>) -> Result<(), Error> {
        let trace = ReadTrace::default();
        self.inner.read(&mut trace.watch(from))?;
        self.suspicions = trace.suspicions.take();
        Ok(())
    }
}

/// What the adapters of one value tell each other.
#[derive(Default)]
struct ReadTrace {
    /// The hash of the current key so far. `None` outside keys.
    fingerprint: Cell<Option<u64>>,
    /// The name of the last field.
    field: RefCell<String>,
    /// Whether the type has ignored the value that was read last.
    is_ignored: Cell<bool>,
    ignored_fields: Cell<u64>,
    /// The declared names that the open structs have found, the innermost last.
    found: RefCell<Vec<&'static str>>,
    suspicions: RefCell<BTreeSet<SuspectedRename>>,
}

impl ReadTrace {
    fn watch<'a, T: ?Sized>(&'a self, inner: &'a mut T) -> Adapter<'a, T> {
        Adapter { inner, trace: self }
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
        self.inner.name(&mut self.trace.watch(seed))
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
    fn value_type(&self) -> &'static str {
        self.inner.value_type()
    }

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.inner.expecting(f)
    }

    fn visit(&mut self, item: Item<'_, 'de>) -> Result<(), Error> {
        let trace = self.trace;
        let name = self.value_type();
        let item = match item {
            _ if !self.wanted.is_number() => item,
            Item::Some(number) | Item::Newtype(number) => return number.read(RequestedKind::Any, self),
            _ => convert(item, self.wanted)?,
        };
        trace.note(&item);
        match (self.wanted, &item) {
            (RequestedKind::Identifier, Item::Str(field)) => (*field).clone_into(&mut trace.field.borrow_mut()),
            (RequestedKind::Identifier, Item::String(field)) => trace.field.borrow_mut().clone_from(field),
            _ => {}
        }

        match (self.wanted, item) {
            (_, Item::Some(value)) => self.inner.visit(Item::Some(&mut trace.watch(value))),
            (_, Item::Newtype(value)) => self.inner.visit(Item::Newtype(&mut trace.watch(value))),
            (_, Item::Enum(variant)) => self.inner.visit(Item::Enum(&mut trace.watch(variant))),
            (RequestedKind::Struct(_, declared), Item::Map(inner)) => {
                let first = trace.found.borrow().len();
                let mut fields = StructFields { inner, trace, declared, before: None, ignored: Vec::new() };
                self.inner.visit(Item::Map(&mut fields))?;
                fields.finish(name, first);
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
                self.inner.visit(Item::Seq(&mut elements))?;
                elements.finish(name)
            }
            (_, item) => self.inner.visit(item),
        }
    }
}

pub(crate) fn report_renamed(owner: &str, ignored: &[String]) {
    for field in ignored {
        let finding = format!(
            "{owner} discards the stored field `{field}`, and has an `Option` that is not stored; if you have renamed \
             it, add #[serde(alias = {field:?})]"
        );
        if RENAMED.with_borrow_mut(|renamed| renamed.insert(finding.clone())) {
            tracing::warn!("{finding}");
        }
    }
}

/// Warns once of fields that are gone while a new one takes its default. That is allowed, but a rename looks the same.
pub(crate) fn warn_of_replaced(owner: &str, ignored: &[String]) {
    static WARNED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    for field in ignored {
        let warning = format!(
            "{owner} discards the stored field `{field}`; if you have renamed it, add #[serde(alias = {field:?})]"
        );
        if WARNED.lock().unwrap_or_else(PoisonError::into_inner).insert(warning.clone()) {
            tracing::warn!("{warning}");
        }
    }
}

struct StructFields<'a, 'de> {
    inner: &'a mut dyn ErasedMapAccess<'de>,
    trace: &'a ReadTrace,
    /// The fingerprint before the current field's name.
    before: Option<u64>,
    declared: &'static [&'static str],
    ignored: Vec<String>,
}

impl StructFields<'_, '_> {
    /// Ends a struct whose found names begin at `first`.
    fn finish(self, owner: &'static str, first: usize) {
        let mut found = self.trace.found.borrow_mut();
        if !self.ignored.is_empty() && found.len() - first < self.declared.len() {
            let missing = self.declared.iter().copied().filter(|name| !found[first..].contains(name)).collect();
            self.trace.suspicions.borrow_mut().insert(SuspectedRename { owner, ignored: self.ignored, missing });
        }
        found.truncate(first);
    }
}

impl<'de> ErasedMapAccess<'de> for StructFields<'_, 'de> {
    fn next_key(&mut self, seed: &mut dyn ErasedSeed<'de>) -> Result<bool, Error> {
        self.before = self.trace.fingerprint.get();
        self.inner.next_key(&mut self.trace.watch(seed))
    }

    fn next_value(&mut self, seed: &mut dyn ErasedSeed<'de>) -> Result<(), Error> {
        let name = self.declared.iter().find(|name| **name == *self.trace.field.borrow());
        self.inner.next_value(&mut self.trace.watch(seed))?;
        if self.trace.is_ignored.get() {
            self.trace.fingerprint.set(self.before);
            self.trace.ignored_fields.update(|count| count + 1);
            self.ignored.push(self.trace.field.take());
        } else {
            self.trace.found.borrow_mut().extend(name);
        }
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
}

impl<'a, T: ?Sized> Collection<'a, T> {
    fn new(parts: Adapter<'a, T>, has_keys: bool) -> Self {
        Self { parts, keys: has_keys.then(Vec::new), has_shortened_keys: false }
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
        let mut keys = self.keys.filter(|_| self.has_shortened_keys).unwrap_or_default();
        keys.sort_unstable();
        if keys.windows(2).any(|pair| pair[0] == pair[1]) {
            return Err(Error::custom(format!("keys of {name} differ only in a removed field; keep that field")));
        }
        Ok(())
    }
}

impl<'de, T: ErasedSeqAccess<'de> + ?Sized> ErasedSeqAccess<'de> for Collection<'_, T> {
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
        self.parts.inner.next_value(&mut self.parts.trace.watch(seed))
    }

    fn size_hint(&self) -> Option<usize> {
        self.parts.inner.size_hint()
    }
}
