//! Shared code of benchmarks and cluster tests.

pub mod bench;
pub mod cluster;
pub mod control;
pub mod http;
pub mod invariants;
pub mod load;
pub mod moody;
pub mod orders;
pub mod orders_cluster;
pub mod s3;
pub mod sim;
pub mod skip;
