//! Shared code of the benchmark programs in `examples/`: events, digests, hand-written operators and the report.
//!
//! `docs/performance.md` defines the workloads.

#![allow(clippy::missing_errors_doc, reason = "test tools only report their errors")]

pub mod digest;
pub mod events;
pub mod options;
pub mod orders;
pub mod plain;
pub mod report;
