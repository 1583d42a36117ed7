//! Turns Flink SQL into plans, and evaluates their expressions. The manual is `docs/sql.md`.
//!
//! A statement passes through [`syntax`], `bind`, `rewrite` and `stream`, and ends as a [`plan::Plan`]. No stage starts a
//! job or reads a table.

#![expect(clippy::wildcard_enum_match_arm, reason = "a match names the types or syntax it takes, and refuses the rest")]

pub mod accumulators;
pub mod aggregate;
mod bind;
pub mod catalog;
pub mod data;
mod databases;
mod definitions;
mod disclosure;
mod error;
pub mod evaluate;
mod exact_sum;
pub mod explain;
pub mod expr;
mod flink_keys;
mod functions;
mod linking;
mod logical;
pub mod plan;
mod planning;
mod rewrite;
pub mod settings;
mod stream;
pub mod stream_tables;
pub mod syntax;
#[cfg(test)]
mod tests;
pub mod upgrade;
pub mod user_functions;

pub use bumpalo::Bump;
pub use definitions::Listing;
pub use disclosure::{visible, without_literals};
pub use error::{Error, Place, Result};
pub use planning::{PlannedJob, Planner};
pub use tidemill_model::config::without_unused_value;
pub use tidemill_model::declaration::{DECLARED_VARIABLE, check_option as check_declared_option, is_start_option};
pub use tidemill_model::facts::{ERRORS_UID_START, SQL_JOB_MARK, StepKind, with_script};
pub use tidemill_model::job_request::UPGRADE_ARGUMENT;
pub use tidemill_model::security::{mask_option, url_has_credentials};
pub use tidemill_model::status::symptoms;
