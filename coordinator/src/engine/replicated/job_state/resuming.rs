//! Continues a job in a cluster that was rebuilt from outdated state.

use tidemill_model::checkpoint::{CheckpointKind, CompletedCheckpoint, ExternalizedRetention};
use tidemill_model::id::{AttemptNumber, CheckpointId};
use tidemill_model::job::{JobSpec, JobStatus, Program};
use tidemill_model::job_graph::Partitioning;
use tidemill_model::savepoint::{Ending, Savepoint};
use tidemill_model::status::{ReshapeKind, ReshapePhase};

use super::JobState;

/// Exceeds the number of restarts that a job can have between a backup and the loss of its cluster.
const ATTEMPTS_SKIPPED: u32 = 1_000_000;

impl JobState {
    /// Tells whether the job would get new tasks after losing its present ones.
    pub fn would_run(&self) -> bool {
        matches!(self.status, JobStatus::Created | JobStatus::Running | JobStatus::Restarting)
    }

    /// Returns the number of checkpoints to retain; `None` if the job would not restore a checkpoint after losing its
    /// tasks.
    pub fn goes_on(&self) -> Option<usize> {
        let settings = self.spec.settings.checkpointing.as_ref().filter(|_| self.would_run())?;
        Some(usize::try_from(settings.retained.max(1)).unwrap_or(usize::MAX))
    }

    /// Skips all attempt numbers that may have been used since this state was written. Leftover files carry those
    /// numbers.
    pub fn skip_attempts(&mut self) {
        self.last_attempt =
            Some(AttemptNumber(self.last_attempt.unwrap_or_default().0.saturating_add(ATTEMPTS_SKIPPED)));
    }

    /// Lets the newest checkpoint outlast the job's cancellation, as it has in the lost cluster.
    pub(in crate::engine::replicated) fn retain_at_end(&mut self, ending: Ending) {
        self.suspended_at = self.checkpoints.latest().filter(|_| ending == Ending::Stopped);
        if let Some(settings) = &mut self.spec.settings.checkpointing {
            settings.externalized = ExternalizedRetention::RetainOnEnd;
        }
    }

    /// Resumes from the newest checkpoint `found` in the job's folder, in a rebuilt cluster with no surviving tasks.
    /// `highest` is the highest id ever used in that folder. Returns false if no checkpoint is newer than the known
    /// ones, or if the newest belongs to an unknown program. `stored` is its writer, if the folder names that.
    pub fn go_on_from(&mut self, found: &[Savepoint], highest: CheckpointId, stored: Option<JobSpec>) -> bool {
        let Some(newest) = found.last().filter(|newest| Some(newest.checkpoint) > self.checkpoints.latest()) else {
            return false;
        };
        // After a hand-over, only the digest tells the predecessor's checkpoints from the successor's.
        if self.reshaping.switch().is_some() && newest.program.is_none() {
            return false;
        }
        if written_by(&self.spec, newest).is_none() {
            let rescaled = rescaled_writer(&self.spec, newest)
                .map(|(count, spec)| (ReshapeKind::Rescale, format!("parallelism {count}"), spec));
            let stored = stored
                .filter(|spec| written_by(spec, newest).is_some())
                .map(|spec| (ReshapeKind::Upgrade, "another program or graph".to_owned(), spec));
            let Some((kind, target, spec)) = rescaled.or(stored) else { return false };
            if kind == ReshapeKind::Upgrade {
                // The way back would skip upgrades that this state does not know.
                self.reshaping.last_upgrade = None;
            }
            let now = newest.completed;
            self.reshaping.end(ReshapePhase::Abandoned, Some("the cluster was rebuilt".to_owned()), now);
            let description = format!("to {target}, as in checkpoint {}", newest.checkpoint);
            self.reshaping.begin(kind, description, None, newest.checkpoint, now);
            self.reshaping.end(ReshapePhase::Completed, None, now);
            self.restart_as(spec, None, now);
        }
        self.checkpoints.replace(found.iter().filter_map(|it| written_by(&self.spec, it)).collect(), highest);
        self.restore_from = self.spec.graph.execution_vertices().map(|vertex| (vertex, newest.checkpoint)).collect();
        self.confirm_shape(newest.completed);
        true
    }
}

/// Returns `None` if the checkpoint belongs to another graph or program.
fn written_by(spec: &JobSpec, found: &Savepoint) -> Option<CompletedCheckpoint> {
    let Savepoint { checkpoint: id, completed, program, .. } = *found;
    let states = found.states(&spec.graph).filter(|_| program.is_none() || program == spec.program_digest())?;
    Some(CompletedCheckpoint { id, kind: CheckpointKind::Periodic, triggered: completed, completed, states })
}

/// Finds the rescale of `spec` that wrote a checkpoint. `None`: there is none, or only the program knows its graph.
fn rescaled_writer(spec: &JobSpec, found: &Savepoint) -> Option<(u32, JobSpec)> {
    let mut graph = spec.graph.clone();
    for (vertex, described) in graph.vertices.iter_mut().zip(&found.vertices) {
        vertex.parallelism = u32::try_from(described.subtasks.len()).ok()?;
    }
    let parallelism = |id| graph.vertex(id).map(|vertex| vertex.parallelism);
    let mut forward = graph.edges.iter().filter(|edge| edge.partitioning == Partitioning::Forward);
    if forward.any(|edge| parallelism(edge.source) != parallelism(edge.target)) {
        return None;
    }
    let Program::Artifact(program) = &spec.program else { return None };
    graph.vertices.iter().find_map(|vertex| {
        let mut program = program.clone();
        program.set_parallelism(vertex.parallelism);
        let spec = JobSpec { program: Program::Artifact(program), graph: graph.clone(), ..spec.clone() };
        (found.program.is_some() && written_by(&spec, found).is_some()).then_some((vertex.parallelism, spec))
    })
}
