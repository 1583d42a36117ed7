//! PostgreSQL for Tidemill: [`PostgresSource`] captures a table's changes, and [`PostgresSink`] writes exactly once.
//!
//! The manual is `docs/connectors/postgres.md`.

#![deny(missing_docs, clippy::missing_errors_doc)]

mod capture;
mod change;
mod database;
mod error;
mod sink;
mod table;

pub use capture::{PostgresSource, PostgresTables};
pub use change::Change;
pub use database::Database;
pub use sink::{ChangeSink, PostgresSink};

#[cfg(doctest)]
#[doc = include_str!("../../../docs/connectors/postgres.md")]
struct ManualDocTests;
