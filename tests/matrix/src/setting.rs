//! The columns: deployment, execution scenario, state backend, memory and parallelism.

use std::fmt;

/// The parallelism between two hand-overs.
pub(crate) const PARALLELISM_BETWEEN: u32 = 2;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Deployment {
    Embedded,
    Cluster,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ExecutionScenario {
    /// Batch mode without interruption.
    Batch,
    /// Streaming mode without interruption.
    Streaming,
    /// The job fails halfway and restores a checkpoint.
    Failure,
    /// The job is suspended halfway on a cluster. A second job resumes with a different parallelism.
    Savepoint,
    /// The job is rescaled halfway on a cluster. After three quarters, an upgrade gives it a third parallelism.
    HandOver,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Backend {
    Heap,
    RocksDb,
}

/// One combination of the columns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RunConfiguration {
    pub(crate) place: Deployment,
    pub(crate) course: ExecutionScenario,
    pub(crate) backend: Backend,
    /// Whether the state's memory is so small that all state spills that can.
    pub(crate) spills: bool,
    pub(crate) parallelism: u32,
}

impl RunConfiguration {
    pub(crate) fn all() -> Vec<Self> {
        let mut all = Vec::new();
        for course in [
            ExecutionScenario::Batch,
            ExecutionScenario::Streaming,
            ExecutionScenario::Failure,
            ExecutionScenario::Savepoint,
            ExecutionScenario::HandOver,
        ] {
            for place in [Deployment::Embedded, Deployment::Cluster] {
                for backend in [Backend::Heap, Backend::RocksDb] {
                    for spills in [false, true] {
                        all.extend([1, 3].map(|parallelism| Self { place, course, backend, spills, parallelism }));
                    }
                }
            }
        }
        all.retain(|setting| setting.course != ExecutionScenario::HandOver || setting.place == Deployment::Cluster);
        all
    }

    pub(crate) fn is_streaming(self) -> bool {
        self.course != ExecutionScenario::Batch
    }

    /// Returns the parallelism for the first half of the input.
    pub(crate) fn parallelism_before(self) -> u32 {
        match self.course {
            ExecutionScenario::Savepoint | ExecutionScenario::HandOver => 4 - self.parallelism,
            ExecutionScenario::Batch | ExecutionScenario::Streaming | ExecutionScenario::Failure => self.parallelism,
        }
    }
}

impl fmt::Display for ExecutionScenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Batch => "batch",
            Self::Streaming => "streaming",
            Self::Failure => "failure",
            Self::Savepoint => "savepoint",
            Self::HandOver => "hand-over",
        })
    }
}

impl fmt::Display for RunConfiguration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let place = match self.place {
            Deployment::Embedded => "embedded",
            Deployment::Cluster => "cluster",
        };
        let backend = match self.backend {
            Backend::Heap => "heap",
            Backend::RocksDb => "rocksdb",
        };
        let memory = if self.spills { "spilled" } else { "resident" };
        write!(f, "{place} {} {backend} {memory} p{}", self.course, self.parallelism)
    }
}
