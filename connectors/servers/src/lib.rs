//! Real servers on loopback. They end with this process, however it ends. Any failure panics.

#![expect(clippy::unwrap_used, reason = "what a test's helper cannot do fails the test")]

mod kafka;
mod postgres;
mod process;
mod service;

pub use kafka::Broker;
pub use postgres::Postgres;
pub use process::{Folder, Process, free_port, output, python, until};
pub use service::{Service, s3_options};
