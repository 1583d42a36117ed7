//! Chooses the state location and memory budgets for an executor's tasks.

use tidemill_model::execution::Schedule;
use tidemill_model::id::{ExecutionAttemptId, JobVertexId};
use tidemill_model::job::StateBackend;
use tidemill_model::job_graph::Partitioning;

use super::Executor;
use crate::task::KeyedStateLocation;

/// Minimum memory that RocksDB needs for a subtask's store.
const STORE_BYTES_MIN: u64 = 1024 * 1024;

/// Memory per store in the embedded cluster, where no task manager sets a budget.
const STORE_BYTES_EMBEDDED: u64 = 64 * 1024 * 1024;

impl Executor {
    pub(super) fn state_place(&self, attempt: ExecutionAttemptId, schedule: &Schedule) -> KeyedStateLocation {
        let StateBackend::RocksDb { slot_memory_bytes } = self.state else { return KeyedStateLocation::Heap };
        let ExecutionAttemptId { vertex, attempt: number, .. } = attempt;
        let folder =
            self.state_folder.join(format!("state-{}-{}-{}-{number}", self.job, vertex.vertex, vertex.subtask));
        let memory = self.store_bytes(slot_memory_bytes, schedule).max(STORE_BYTES_MIN);
        KeyedStateLocation::RocksDb { folder, memory_bytes: usize::try_from(memory).unwrap_or(usize::MAX) }
    }

    /// Divides the memory of this process, or of its slots, evenly among the local keyed subtasks.
    fn store_bytes(&self, slot_memory_bytes: Option<u64>, schedule: &Schedule) -> u64 {
        let here = schedule.attempts.iter().filter(|(_, at)| at.slot.task_manager == self.task_manager);
        let mut slots: Vec<_> = here.clone().map(|(_, scheduled)| scheduled.slot).collect();
        slots.sort_unstable();
        slots.dedup();
        let keyed = u64::try_from(here.filter(|(vertex, _)| self.is_keyed(vertex.vertex)).count().max(1)).unwrap_or(1);
        let slots = u64::try_from(slots.len().max(1)).unwrap_or(1);
        match slot_memory_bytes {
            Some(bytes) => bytes.saturating_mul(slots) / keyed,
            None if self.state_memory_bytes == 0 => STORE_BYTES_EMBEDDED,
            None => self.state_memory_bytes / keyed,
        }
    }

    /// Divides the managed memory among the local subtasks' outputs. RocksDB may use all of it too, so
    /// beside RocksDB they get a quarter.
    pub(super) fn output_bytes(&self, schedule: &Schedule) -> Option<usize> {
        let here = schedule.attempts.iter().filter(|(_, at)| at.slot.task_manager == self.task_manager);
        let edges = &self.flow.graph().edges;
        let outputs: usize = here.map(|(at, _)| edges.iter().filter(|edge| edge.source == at.vertex).count()).sum();
        let parts = if self.state == StateBackend::Heap { 1 } else { 4 };
        usize::try_from(self.state_memory_bytes).ok().filter(|bytes| *bytes > 0)?.checked_div(outputs * parts)
    }

    pub(super) fn is_keyed(&self, vertex: JobVertexId) -> bool {
        let mut edges = self.flow.graph().edges.iter().filter(|edge| edge.target == vertex);
        edges.any(|edge| edge.partitioning == Partitioning::Hash)
    }
}
