//! Drivers of the benchmarks: they start programs and clusters, and print figures.

#![allow(clippy::missing_errors_doc, reason = "test tools only report their errors")]

pub mod control;
pub mod throughput;
