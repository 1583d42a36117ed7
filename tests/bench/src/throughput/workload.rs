//! The benchmark's workloads: their sizes, and the forms in which each is run.

use anyhow::{Result, bail};

/// The names of all workloads, separated by commas.
pub const WORKLOADS: &str = "json,csv,parquet,wide,w1,w2,w3,w3-few,w4,w4-many,w5,w6,w7,w8,w8-wide,w9,w10,w11,w12,\
                             w13,w7-single,w8-single,w13-single,w12-cold,q0,q1,q2,q3,q4,q5,q6,q7,q8,q11,q12";

/// A way to run a workload. Unless a form says otherwise, it has parallelism 2 and default settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RunMode {
    /// One thread.
    Loop,
    /// One thread.
    DuckDb,
    Timely,
    Flink,
    /// In one process, with this parallelism.
    Embedded(u32),
    /// With the allocator of `tidemill new`, and only the fields that the job uses.
    Lean,
    Batch,
    EarlyWatermarks,
    /// In streaming mode, with a checkpoint each second.
    Checkpointed,
    /// On two task managers.
    Cluster,
    TlsCluster,
    CheckpointedCluster,
    /// With parallelism 128 on four task managers.
    WideCluster,
}

impl RunMode {
    pub(super) fn engine(self) -> &'static str {
        match self {
            Self::Loop => "loop",
            Self::DuckDb => "DuckDB",
            Self::Timely => "timely",
            Self::Flink => "Flink",
            Self::Embedded(_) => "embedded",
            Self::Lean => "embedded, lean",
            Self::Batch => "embedded in batch mode",
            Self::EarlyWatermarks => "embedded with early watermarks",
            Self::Checkpointed => "embedded with checkpoints",
            Self::Cluster | Self::WideCluster => "cluster",
            Self::TlsCluster => "cluster with TLS",
            Self::CheckpointedCluster => "cluster with checkpoints",
        }
    }

    /// Returns the parallelism of a Tidemill job; `None` for a peer.
    pub(super) fn parallelism(self) -> Option<u32> {
        match self {
            Self::Loop | Self::DuckDb | Self::Timely | Self::Flink => None,
            Self::Embedded(parallelism) => Some(parallelism),
            Self::WideCluster => Some(128),
            Self::Lean
            | Self::Batch
            | Self::EarlyWatermarks
            | Self::Checkpointed
            | Self::Cluster
            | Self::TlsCluster
            | Self::CheckpointedCluster => Some(2),
        }
    }

    /// Returns the number of task managers; `None` without a cluster.
    pub(super) fn task_managers(self) -> Option<u32> {
        let is_on_two = matches!(self, Self::Cluster | Self::TlsCluster | Self::CheckpointedCluster);
        if self == Self::WideCluster { Some(4) } else { is_on_two.then_some(2) }
    }

    /// Returns whether the program is one of `tests/bench/peers`, which `scripts/bench_peers.sh` installs.
    pub(super) fn is_foreign(self) -> bool {
        matches!(self, Self::DuckDb | Self::Flink)
    }
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Workload<'a> {
    pub(super) name: &'a str,
    pub(super) events: u64,
    pub(super) forms: &'static [RunMode],
    /// The most events that leave all their windows or pairs open at once; `None`: memory is not compared.
    pub(super) events_held: Option<u64>,
}

impl<'a> Workload<'a> {
    pub(super) fn named(name: &'a str, small: bool) -> Result<Self> {
        use RunMode::{
            Batch, Checkpointed, CheckpointedCluster, Cluster, DuckDb, EarlyWatermarks, Embedded, Flink, Lean, Loop,
            Timely, TlsCluster, WideCluster,
        };
        let forms: &[RunMode] = match name {
            _ if !WORKLOADS.split(',').any(|known| known == name) => bail!("workload {name:?} is none of {WORKLOADS}"),
            "json" => &[Loop, DuckDb, Flink, Embedded(2), Lean, Checkpointed, CheckpointedCluster],
            "csv" => &[Loop, DuckDb, Embedded(2), Lean],
            "parquet" => &[Loop, DuckDb, Lean],
            "wide" => &[Embedded(2), Embedded(16), Embedded(64), Embedded(128), Cluster, WideCluster],
            "w7-single" | "w8-single" | "w12-cold" => &[Loop, Embedded(1)],
            "w13-single" => &[Timely, Embedded(1)],
            "w1" => &[Embedded(1), Embedded(2), Cluster],
            "w2" => &[Loop, Timely, Embedded(2), Embedded(1), Cluster, TlsCluster],
            "w3" | "w3-few" | "w4" | "w4-many" | "w13" => &[Loop, Timely, Embedded(2), Batch, EarlyWatermarks, Cluster],
            "w12" => &[Loop, Timely, Embedded(2), Embedded(1), Cluster],
            "w5" => &[Loop, Embedded(2), Embedded(1), Cluster],
            "w6" => &[Embedded(2), Cluster],
            _ if name.starts_with('q') => &[Loop, Embedded(2)],
            _ => &[Loop, Timely, Embedded(2), EarlyWatermarks, Cluster],
        };
        let events = match name {
            "w2" if small => 20_000_000,
            "w5" if small => 12_000_000,
            "w2" | "w3" | "w3-few" | "w4" | "w5" | "w13" | "w13-single" => 50_000_000,
            "w12-cold" => 6_000_000,
            "parquet" | "wide" => 20_000_000,
            "json" | "csv" | "w9" | "w11" => 4_000_000,
            _ if name.starts_with('q') => 1_000_000,
            _ => 10_000_000,
        };
        let events_held = match name {
            "w3" | "w8" => Some(2_000_000),
            "w7" => Some(1_000_000),
            _ => None,
        };
        Ok(Self { name, events, forms, events_held })
    }

    pub(super) fn reads_orders(self) -> bool {
        matches!(self.name, "json" | "csv" | "parquet")
    }

    /// Returns the program, and its first arguments.
    pub(super) fn program(self, form: RunMode) -> (&'static str, Vec<&'a str>) {
        let mut arguments = match self.name {
            "w3-few" => vec!["w3", "--keys", "10000"],
            "w4-many" => vec!["w4", "--keys", "1000000"],
            "w8-wide" => vec!["w8", "--within", "1000"],
            "w7-single" => vec!["w7"],
            "w8-single" => vec!["w8", "--within", "2000"],
            "w13-single" => vec!["w13", "--workers", "1"],
            "w12-cold" if form == RunMode::Loop => vec!["w12"],
            "w12-cold" => {
                vec!["w12", "-Dstate.backend.type=rocksdb", "-Dstate.backend.rocksdb.memory.fixed-per-slot=64mb"]
            }
            name => vec![name],
        };
        if form == RunMode::Batch {
            arguments.extend(["--mode", "batch"]);
        } else if form == RunMode::EarlyWatermarks {
            arguments.extend(["--watermarks", "early"]);
        }
        match (self.name.starts_with('q'), form) {
            (true, RunMode::Loop) => ("nexmark", vec!["loop", self.name]),
            (true, _) => ("nexmark", arguments),
            (false, RunMode::Loop) if self.name == "parquet" => ("parquet_orders", vec!["loop"]),
            (false, RunMode::Lean) if self.name == "parquet" => ("parquet_orders", arguments),
            (false, RunMode::Loop) => ("hand_written_loop", arguments),
            (false, RunMode::Timely) => ("timely_peer", arguments),
            (false, RunMode::DuckDb) => ("duckdb", arguments),
            (false, RunMode::Flink) => ("flink", arguments),
            (false, RunMode::Lean) => ("lean_orders", arguments),
            (false, _) => (if self.reads_orders() { "orders" } else { "workloads" }, arguments),
        }
    }
}
