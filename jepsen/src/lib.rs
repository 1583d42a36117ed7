//! The chaos harness: boots real processes on separate network hosts and injects faults on a seeded schedule. It
//! records what clients and tasks observe, and checks the record offline.
//!
//! `topo`, `process` and `nemesis` act on the machine; `check`, `export` and `report` are pure functions of a run's folder.

pub mod binaries;
pub mod bug;
pub mod caps;
pub mod check;
pub mod clean;
pub mod client;
pub mod clients;
pub mod clock;
pub mod cluster;
pub mod commands;
pub mod disk;
pub mod export;
pub mod history;
pub mod host;
pub mod lock;
pub mod mutants;
pub mod nemesis;
pub mod observe;
pub mod process;
pub mod program;
pub mod record;
mod repetition;
pub mod report;
pub mod run;
pub mod rundir;
pub mod schedule;
pub mod seed;
pub mod sequence;
pub mod services;
mod shard;
pub mod shim;
pub mod shrink;
pub mod sick;
mod slowness;
pub mod topo;
pub mod workload;
mod zone_loss;
