//! Registers and lists for the chaos harness. They are replicated like all other commands, so their histories show
//! whether replication is linearizable.
//!
//! Register operations reveal their order, which real metadata operations rarely do. The option `coordinator.chaos-api`
//! enables them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Bounds the state when the harness runs for days.
const KEYS_MAX: usize = 20_000;
const LIST_MAX: usize = 2_000;
const KEY_BYTES_MAX: usize = 64;

/// A write operation. Reads bypass the log and wait for a read index.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChaosCommand {
    Write {
        key: String,
        value: i64,
    },
    /// Sets a register if it has an expected value.
    CompareAndSet {
        key: String,
        /// `None`: the register must never have been written.
        expect: Option<i64>,
        value: i64,
    },
    Append {
        key: String,
        value: i64,
    },
}

impl ChaosCommand {
    fn key(&self) -> &str {
        match self {
            Self::Write { key, .. } | Self::CompareAndSet { key, .. } | Self::Append { key, .. } => key,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChaosAnswer {
    Done,
    /// The register did not have the expected value.
    Mismatch {
        found: Option<i64>,
    },
    /// A limit was reached, so the operation had no effect.
    Full,
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ChaosState {
    /// Invariant: at most `KEYS_MAX`.
    registers: BTreeMap<String, i64>,
    /// Invariant: at most `KEYS_MAX`, none longer than `LIST_MAX`.
    lists: BTreeMap<String, Vec<i64>>,
}

impl ChaosState {
    pub fn register(&self, key: &str) -> Option<i64> {
        self.registers.get(key).copied()
    }

    pub fn list(&self, key: &str) -> &[i64] {
        self.lists.get(key).map_or(&[], Vec::as_slice)
    }

    /// Applies an operation. Deterministic; never fails.
    pub(super) fn apply(&mut self, command: &ChaosCommand) -> ChaosAnswer {
        if !self.has_room(command) {
            return ChaosAnswer::Full;
        }
        match command {
            ChaosCommand::Write { key, value } => {
                self.registers.insert(key.clone(), *value);
            }
            ChaosCommand::CompareAndSet { key, expect, value } => {
                let found = self.register(key);
                if found != *expect {
                    return ChaosAnswer::Mismatch { found };
                }
                self.registers.insert(key.clone(), *value);
            }
            ChaosCommand::Append { key, value } => self.lists.entry(key.clone()).or_default().push(*value),
        }
        ChaosAnswer::Done
    }

    fn has_room(&self, command: &ChaosCommand) -> bool {
        let key = command.key();
        let room = match command {
            ChaosCommand::Write { .. } | ChaosCommand::CompareAndSet { .. } => {
                self.registers.contains_key(key) || self.registers.len() < KEYS_MAX
            }
            ChaosCommand::Append { .. } => match self.lists.get(key) {
                Some(list) => list.len() < LIST_MAX,
                None => self.lists.len() < KEYS_MAX,
            },
        };
        room && key.len() <= KEY_BYTES_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key() -> String {
        "k".to_owned()
    }

    #[test]
    fn register_returns_the_last_write() {
        let mut state = ChaosState::default();
        assert_eq!(state.register("k"), None);
        assert_eq!(state.apply(&ChaosCommand::Write { key: key(), value: 3 }), ChaosAnswer::Done);
        assert_eq!(state.register("k"), Some(3));
    }

    #[test]
    fn compare_and_swap_needs_the_expected_value() {
        let mut state = ChaosState::default();
        let swap = |expect, value| ChaosCommand::CompareAndSet { key: key(), expect, value };
        assert_eq!(state.apply(&swap(Some(1), 2)), ChaosAnswer::Mismatch { found: None });
        assert_eq!(state.apply(&swap(None, 2)), ChaosAnswer::Done);
        assert_eq!(state.apply(&swap(None, 3)), ChaosAnswer::Mismatch { found: Some(2) });
        assert_eq!(state.register("k"), Some(2));
    }

    #[test]
    fn list_length_and_key_size_are_limited() {
        let mut state = ChaosState::default();
        for value in 0..i64::try_from(LIST_MAX).unwrap() {
            assert_eq!(state.apply(&ChaosCommand::Append { key: key(), value }), ChaosAnswer::Done);
        }
        assert_eq!(state.apply(&ChaosCommand::Append { key: key(), value: 0 }), ChaosAnswer::Full);
        assert_eq!((state.register("k"), state.list("k").len()), (None, LIST_MAX));
        let long = "k".repeat(KEY_BYTES_MAX + 1);
        assert_eq!(state.apply(&ChaosCommand::Write { key: long, value: 0 }), ChaosAnswer::Full);
    }
}
