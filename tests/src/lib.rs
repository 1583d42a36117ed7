//! Shared code of cluster tests, the simulation and benchmarks.

pub mod cluster;
pub mod http;
pub mod invariants;
pub mod load;
pub mod moody;
pub mod on_call;
pub mod orders;
pub mod orders_cluster;
pub mod s3;
pub mod sim;
pub mod skip;
