//! Compiles the job that `tidemill new` writes, and runs its test.
//!
//! The job sets the global allocator, so it needs a test program of its own.

#[allow(dead_code, unreachable_pub, clippy::cast_possible_truncation, reason = "a user's crate has the default lints")]
#[path = "../cli/src/new/template/main.rs"]
mod job;
