//! What a program says of a state when it asks for it, and what is recorded of it.

use super::TimeToLive;
use crate::engine::state_shape::StateKind;

/// The name of a state, and for how long it keeps values.
///
/// A plain name is one: `states.value("count")`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StateDescriptor {
    pub(crate) name: String,
    pub(crate) time_to_live: Option<TimeToLive>,
}

impl StateDescriptor {
    /// A state of this name, unique in its operator, that keeps its values until they are taken away.
    #[must_use]
    pub fn new(name: impl Into<String>) -> Self {
        Self { name: name.into(), time_to_live: None }
    }

    /// The same with values, list elements or map entries that end by themselves.
    #[must_use]
    pub fn with_time_to_live(self, time_to_live: TimeToLive) -> Self {
        Self { time_to_live: Some(time_to_live), ..self }
    }
}

impl From<&str> for StateDescriptor {
    fn from(name: &str) -> Self {
        Self::new(name)
    }
}

impl From<String> for StateDescriptor {
    fn from(name: String) -> Self {
        Self::new(name)
    }
}

/// What is known of a state that was asked for: enough to tell whether an old one fits it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StateSchema {
    /// Its name, unique in the operator.
    pub name: String,
    /// What it keeps.
    pub kind: StateKind,
    /// The Rust types of what it keeps; a map's are those of its keys and values.
    pub types: Vec<&'static str>,
}
