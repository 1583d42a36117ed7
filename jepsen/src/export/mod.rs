//! History formats for external checkers.

pub mod edn;
pub mod jsonl;
