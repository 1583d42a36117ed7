//! Shared code of cluster tests and benchmarks.

pub mod aligned;
pub mod cluster;
pub mod counting;
pub mod fail_point;
pub mod load;
pub mod marking;
pub mod on_call;
pub mod orders;
pub mod orders_cluster;
pub mod requested;
pub mod skip;
pub mod spilling;
pub mod unencodable;
pub mod versions;
