//! Support for all tests. Servers listen on loopback and end with this process, however it ends.

#![expect(clippy::unwrap_used, reason = "a helper's failure fails the test")]

mod azurite;
mod cluster;
pub mod http;
mod postgres;
mod process;
mod s3_proxy;
mod service;
mod turn;
mod wait;

pub use azurite::{AZURITE_SAS, azure_options};
pub use cluster::LocalCluster;
pub use postgres::Postgres;
pub use process::{Folder, KillOnDrop, Process, free_port, installed, output, python};
pub use s3_proxy::{FaultMode, S3Proxy};
pub use service::{Service, s3_options};
pub use turn::{Turn, await_cluster_turn};
pub use wait::{WAIT_LIMIT, eventually, pace, poll, until};
