//! Compiles the job that `tidemill new` writes, and runs its test.

#[allow(dead_code, unreachable_pub, clippy::cast_possible_truncation, reason = "a user's crate has the default lints")]
#[path = "../src/cli/new/template/main.rs"]
mod job;
