//! Option declarations: key, type, allowed values, default and scopes.

use std::fmt;
use std::marker::PhantomData;
use std::time::Duration;

use super::value::Value;
use crate::checkpoint::{CheckpointingMode, ExternalizedRetention};
use crate::job::RuntimeMode;
use crate::sharing::Priority;

/// The kind of process that reads an option.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Scope {
    /// `tidemill-coordinator`.
    Coordinator,
    /// `tidemill-taskmanager`.
    TaskManager,
    /// A client: a job's program or the command line.
    Job,
}

impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Coordinator => "coordinator",
            Self::TaskManager => "task manager",
            Self::Job => "job",
        })
    }
}

/// The syntax and bounds of an option's value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ValueSyntax {
    Duration {
        min: Duration,
    },
    MemorySize {
        min_bytes: u64,
    },
    Count {
        min: u32,
        max: u32,
    },
    /// A number with up to three decimals, within bounds; in thousandths.
    Decimal {
        min: u32,
        max: u32,
    },
    /// A TCP port; 0 lets the system choose.
    Port,
    /// Non-empty text.
    Text,
    /// A list of `host:port`.
    Addresses,
    /// One of a few words.
    Choice(&'static [&'static str]),
}

/// A number in thousandths.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Permille(pub u32);

impl fmt::Display for Permille {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = format!("{}.{:03}", self.0 / 1000, self.0 % 1000);
        f.write_str(text.trim_end_matches('0').trim_end_matches('.'))
    }
}

/// Values of `restart-strategy.type`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RestartStrategyKind {
    ExponentialDelay,
    FixedDelay,
    FailureRate,
    None,
}

/// Values of `state.backend.type`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StateBackendKind {
    Heap,
    RocksDb,
}

/// The behavior when an option is not given.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum OptionDefault {
    /// A default, parsed like a given value.
    Value(&'static str),
    /// No value. `meaning` describes the effect, for the documentation.
    Unset { meaning: &'static str },
    /// Processes in the option's scopes refuse to start.
    Required,
}

/// A type-erased option.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OptionDeclaration {
    pub key: &'static str,
    /// Processes that read the option.
    pub scopes: &'static [Scope],
    pub(super) kind: ValueSyntax,
    pub(super) fallback: OptionDefault,
    pub(super) doc: &'static str,
}

impl OptionDeclaration {
    /// Returns the option's description.
    #[must_use]
    pub fn summary(&self) -> &'static str {
        self.doc.trim_ascii()
    }
}

/// An option whose value is a `T`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ConfigOption<T> {
    pub(super) declaration: OptionDeclaration,
    value: PhantomData<fn() -> T>,
}

impl<T> ConfigOption<T> {
    pub(super) const fn new(
        key: &'static str,
        scopes: &'static [Scope],
        allowed: TypedValueSyntax<T>,
        doc: &'static str,
    ) -> Self {
        let declaration = OptionDeclaration { key, scopes, kind: allowed.kind, fallback: allowed.fallback, doc };
        Self { declaration, value: PhantomData }
    }

    #[must_use]
    pub const fn key(&self) -> &'static str {
        self.declaration.key
    }
}

pub type DurationOption = ConfigOption<Duration>;
/// A number of bytes.
pub type MemorySizeOption = ConfigOption<u64>;
/// An optional number of bytes.
pub type OptionalMemorySizeOption = ConfigOption<Option<u64>>;
pub type CountOption = ConfigOption<u32>;
/// A TCP port; 0 lets the system choose.
pub type PortOption = ConfigOption<u16>;
pub type TextOption = ConfigOption<String>;
pub type OptionalTextOption = ConfigOption<Option<String>>;
/// A list of distinct `host:port` addresses.
pub type AddressesOption = ConfigOption<Vec<String>>;
pub type RuntimeModeOption = ConfigOption<RuntimeMode>;

/// Ties a syntax and default to the value type `T`, so that they cannot disagree.
pub(super) struct TypedValueSyntax<T> {
    kind: ValueSyntax,
    fallback: OptionDefault,
    value: PhantomData<fn() -> T>,
}

impl<T> TypedValueSyntax<T> {
    const fn new(kind: ValueSyntax, fallback: OptionDefault) -> Self {
        Self { kind, fallback, value: PhantomData }
    }
}

/// Declares a duration of at least 1 ms.
pub(super) const fn duration(default: &'static str) -> TypedValueSyntax<Duration> {
    TypedValueSyntax::new(ValueSyntax::Duration { min: Duration::from_millis(1) }, OptionDefault::Value(default))
}

/// Declares an optional duration of at least 1 ms.
pub(super) const fn optional_duration(meaning: &'static str) -> TypedValueSyntax<Option<Duration>> {
    TypedValueSyntax::new(ValueSyntax::Duration { min: Duration::from_millis(1) }, OptionDefault::Unset { meaning })
}

/// Declares a duration that may be zero.
pub(super) const fn pause(default: &'static str) -> TypedValueSyntax<Duration> {
    TypedValueSyntax::new(ValueSyntax::Duration { min: Duration::ZERO }, OptionDefault::Value(default))
}

pub(super) const fn duration_from(min: Duration, default: &'static str) -> TypedValueSyntax<Duration> {
    TypedValueSyntax::new(ValueSyntax::Duration { min }, OptionDefault::Value(default))
}

pub(super) const fn memory_size(min_bytes: u64, default: &'static str) -> TypedValueSyntax<u64> {
    TypedValueSyntax::new(ValueSyntax::MemorySize { min_bytes }, OptionDefault::Value(default))
}

pub(super) const fn optional_memory_size(min_bytes: u64, meaning: &'static str) -> TypedValueSyntax<Option<u64>> {
    TypedValueSyntax::new(ValueSyntax::MemorySize { min_bytes }, OptionDefault::Unset { meaning })
}

pub(super) const fn count(min: u32, max: u32, default: &'static str) -> TypedValueSyntax<u32> {
    TypedValueSyntax::new(ValueSyntax::Count { min, max }, OptionDefault::Value(default))
}

pub(super) const fn optional_count(min: u32, max: u32, meaning: &'static str) -> TypedValueSyntax<Option<u32>> {
    TypedValueSyntax::new(ValueSyntax::Count { min, max }, OptionDefault::Unset { meaning })
}

pub(super) const fn decimal(min: Permille, max: Permille, default: &'static str) -> TypedValueSyntax<Permille> {
    TypedValueSyntax::new(ValueSyntax::Decimal { min: min.0, max: max.0 }, OptionDefault::Value(default))
}

pub(super) const fn port(default: &'static str) -> TypedValueSyntax<u16> {
    TypedValueSyntax::new(ValueSyntax::Port, OptionDefault::Value(default))
}

pub(super) const fn text(default: &'static str) -> TypedValueSyntax<String> {
    TypedValueSyntax::new(ValueSyntax::Text, OptionDefault::Value(default))
}

pub(super) const fn required_text() -> TypedValueSyntax<String> {
    TypedValueSyntax::new(ValueSyntax::Text, OptionDefault::Required)
}

pub(super) const fn optional_text(meaning: &'static str) -> TypedValueSyntax<Option<String>> {
    TypedValueSyntax::new(ValueSyntax::Text, OptionDefault::Unset { meaning })
}

pub(super) const fn addresses(default: &'static str) -> TypedValueSyntax<Vec<String>> {
    TypedValueSyntax::new(ValueSyntax::Addresses, OptionDefault::Value(default))
}

pub(super) const fn flag(default: &'static str) -> TypedValueSyntax<bool> {
    TypedValueSyntax::new(ValueSyntax::Choice(&["false", "true"]), OptionDefault::Value(default))
}

pub(super) const fn optional_flag(meaning: &'static str) -> TypedValueSyntax<Option<bool>> {
    TypedValueSyntax::new(ValueSyntax::Choice(&["false", "true"]), OptionDefault::Unset { meaning })
}

pub(super) const fn runtime_mode(default: &'static str) -> TypedValueSyntax<RuntimeMode> {
    TypedValueSyntax::new(ValueSyntax::Choice(&["automatic", "batch", "streaming"]), OptionDefault::Value(default))
}

pub(super) const fn restart_strategy(default: &'static str) -> TypedValueSyntax<RestartStrategyKind> {
    let words = &["exponential-delay", "fixed-delay", "failure-rate", "none"];
    TypedValueSyntax::new(ValueSyntax::Choice(words), OptionDefault::Value(default))
}

pub(super) const fn state_backend(default: &'static str) -> TypedValueSyntax<StateBackendKind> {
    TypedValueSyntax::new(ValueSyntax::Choice(&["heap", "rocksdb"]), OptionDefault::Value(default))
}

pub(super) const fn priority(default: &'static str) -> TypedValueSyntax<Priority> {
    TypedValueSyntax::new(ValueSyntax::Choice(&["low", "normal", "high"]), OptionDefault::Value(default))
}

pub(super) const fn checkpointing_mode(default: &'static str) -> TypedValueSyntax<CheckpointingMode> {
    TypedValueSyntax::new(ValueSyntax::Choice(&["exactly-once", "at-least-once"]), OptionDefault::Value(default))
}

pub(super) const fn externalized_retention(default: &'static str) -> TypedValueSyntax<ExternalizedRetention> {
    let choices = &["no-externalized-checkpoints", "delete-on-cancellation", "retain-on-cancellation"];
    TypedValueSyntax::new(ValueSyntax::Choice(choices), OptionDefault::Value(default))
}

mod sealed {
    use super::Value;

    /// Conversion from a validated value. It yields `None` for a value of another kind.
    pub trait FromValue: Sized {
        #[expect(private_interfaces, reason = "sealed: only this crate calls it")]
        fn from_value(value: &Value) -> Option<Self>;
    }
}

/// A Rust type that an option's value can have.
pub trait ConfigValue: sealed::FromValue {}

impl<T: sealed::FromValue> ConfigValue for T {}

macro_rules! config_values {
    ($($type:ty: $pattern:pat => $value:expr;)*) => {$(
        impl sealed::FromValue for $type {
            #[expect(private_interfaces, reason = "sealed: only this crate calls it")]
            fn from_value(value: &Value) -> Option<Self> {
                if let $pattern = value { $value } else { None }
            }
        }
    )*};
}
config_values! {
    Duration: Value::Duration(duration) => Some(*duration);
    u64: Value::MemorySize(bytes) => Some(*bytes);
    u32: Value::Count(count) => Some(*count);
    Permille: Value::Decimal(thousandths) => Some(Self(*thousandths));
    u16: Value::Port(port) => Some(*port);
    String: Value::Text(text) => Some(text.clone());
    Vec<String>: Value::Addresses(addresses) => Some(addresses.clone());
    RestartStrategyKind: Value::Choice(word) => match *word {
        "exponential-delay" => Some(Self::ExponentialDelay),
        "fixed-delay" => Some(Self::FixedDelay),
        "failure-rate" => Some(Self::FailureRate),
        "none" => Some(Self::None),
        _ => None,
    };
    StateBackendKind: Value::Choice(word) => match *word {
        "heap" => Some(Self::Heap),
        "rocksdb" => Some(Self::RocksDb),
        _ => None,
    };
    CheckpointingMode: Value::Choice(word) => match *word {
        "exactly-once" => Some(Self::ExactlyOnce),
        "at-least-once" => Some(Self::AtLeastOnce),
        _ => None,
    };
    ExternalizedRetention: Value::Choice(word) => match *word {
        "no-externalized-checkpoints" => Some(Self::DeleteOnEnd),
        "delete-on-cancellation" => Some(Self::RetainOnFailure),
        "retain-on-cancellation" => Some(Self::RetainOnEnd),
        _ => None,
    };
    Priority: Value::Choice(word) => word.parse().ok();
    bool: Value::Choice(word) => match *word {
        "false" => Some(false),
        "true" => Some(true),
        _ => None,
    };
    RuntimeMode: Value::Choice(word) => match *word {
        "automatic" => Some(Self::Automatic),
        "batch" => Some(Self::Batch),
        "streaming" => Some(Self::Streaming),
        _ => None,
    };
}

impl<T: sealed::FromValue> sealed::FromValue for Option<T> {
    #[expect(private_interfaces, reason = "sealed: only this crate calls it")]
    fn from_value(value: &Value) -> Option<Self> {
        if *value == Value::Unset { Some(None) } else { T::from_value(value).map(Some) }
    }
}
