//! The command line of `tidemill-bench-reshape`.

use std::path::PathBuf;

use clap::{Parser, ValueEnum};

use super::state::State;

/// Changes a keyed job on three coordinators and three task managers, and prints the longest gap in its output.
#[derive(Debug, Clone, Parser)]
pub struct Arguments {
    /// The states, each with one job: `none`, `heap:SIZE` or `rocksdb:SIZE`, in mb or gb.
    #[arg(long, value_delimiter = ',', default_value = "none,heap:100mb,heap:2gb,rocksdb:5gb")]
    pub(super) states: Vec<State>,
    #[arg(long, value_delimiter = ',', value_enum, default_values_t = Part::value_variants().to_vec())]
    pub(super) parts: Vec<Part>,
    /// Those of the states that also run the parts leader, saturated and lost-slots.
    #[arg(long, value_delimiter = ',', default_value = "heap:100mb")]
    pub(super) stressed_states: Vec<State>,
    #[arg(long, default_value_t = 3)]
    pub(super) repetitions: u32,
    /// Repetitions for states of 1 GB or more.
    #[arg(long, default_value_t = 1)]
    pub(super) large_repetitions: u32,
    /// The input's rate, in per cent of the capacity that is measured at parallelism 2.
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u64).range(1..100))]
    pub(super) load: u64,
    /// Rounds of hashing for each record. They stand for a job's own work, and limit the size of the output.
    #[arg(long, default_value_t = 500)]
    pub(super) work: u32,
    /// Microseconds for which each record waits, so that capacity grows with the parallelism on few cores.
    #[arg(long, default_value_t = 0)]
    pub(super) wait_micros: u64,
    /// Most keys in RocksDB that the final check reads. It reads all keys on the heap.
    #[arg(long, default_value_t = 250_000)]
    pub(super) checked_keys: u64,
    /// The folder in which the cluster gets a temporary folder.
    #[arg(long, default_value_os_t = std::env::temp_dir())]
    pub(super) dir: PathBuf,
    /// An option of the job.
    #[arg(short = 'D', value_name = "KEY=VALUE")]
    pub(super) settings: Vec<String>,
    /// An option of the servers.
    #[arg(long, value_name = "KEY=VALUE")]
    pub(super) server_option: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Part {
    /// No change, until the next checkpoint is complete.
    Steady,
    /// From 2 to 4 subtasks, and back.
    Rescale,
    Drain,
    /// To an executable that the cluster does not have yet.
    Upgrade,
    /// Stop with a savepoint, and start from it.
    Restart,
    /// A task manager is killed while another has free slots. Try it with `-D state.mirror=true`.
    Kill,
    /// Rescales whose leader is killed, once in each phase.
    Leader,
    /// Rescales while records arrive at twice the capacity.
    Saturated,
    /// A task manager is killed while no slot is free, and returns.
    LostSlots,
    /// The autoscaler under a load that quadruples. It runs once, on a small job that waits for each record.
    Autoscale,
}

impl Part {
    pub(super) fn is_stress(self) -> bool {
        matches!(self, Self::Leader | Self::Saturated | Self::LostSlots)
    }
}
