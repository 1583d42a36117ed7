//! Starts and kills executors, and handles their messages and exits.

use std::sync::Arc;

use tidemill_model::config::{STATE_BACKEND_TYPE, TASKMANAGER_EXECUTOR_START_TIMEOUT};
use tidemill_model::execution::{Failure, FailureKind};
use tidemill_model::facts::{FailureCause, QUOTED_OUTPUT};
use tidemill_model::id::{BlobId, JobId};
use tidemill_model::job::StateBackend;
use tidemill_model::job_graph::Fingerprint;
use tidemill_model::protocol::{
    ExecutorEvent, ExecutorMessage, ExecutorProcess, ExecutorWatermarks, PreparationOutcome, TaskManagerMessage,
};
use tidemill_model::time::Instant;

use super::action::{Action, ExecutorStart};
use super::agent::Agent;
use super::event::ExecutorExit;
use super::executor_lifecycle::{ExecutorGenerationId, ExecutorId, ExecutorPhase};
use super::generation::ExecutorGeneration;
use super::memory_limit::MemoryLimit;
use super::outbox::Outbox;
use super::program_release::check_program;

impl Agent {
    /// Handles an executor's message. An executor that serves no generation any more is ignored.
    pub(super) fn received(&mut self, executor: ExecutorId, message: ExecutorMessage, outbox: &mut Outbox) {
        match (message, self.served_by(executor)) {
            (ExecutorMessage::Ready { fingerprint, release }, Some(generation)) => {
                // Only a program that is too old takes the request for a plan as an ordinary start.
                match check_program(&generation.spec, release.filter(|_| !generation.plans())) {
                    Ok(release) => {
                        generation.progress.release = Some(release);
                        self.ready(executor, fingerprint, outbox);
                    }
                    Err(failure) => self.give_up(executor, &failure, outbox),
                }
            }
            (ExecutorMessage::Planned(plan), _) => self.planned(executor, plan, outbox),
            (ExecutorMessage::Refused(failure), _) => self.give_up(executor, &failure, outbox),
            (_, None) => {}
            (ExecutorMessage::Loaded { obstacle, .. }, Some(generation)) => generation
                .report_preparation(obstacle.map_or(PreparationOutcome::Loaded, PreparationOutcome::Cold), outbox),
            (ExecutorMessage::Task(ExecutorEvent::Attempt { report, collected }), Some(generation)) => {
                generation.attempt_changed(report, collected, outbox)
            }
            (ExecutorMessage::Task(ExecutorEvent::Checkpoint(report)), Some(generation)) => {
                generation.checkpoint_reported(report, outbox)
            }
            (ExecutorMessage::Finalized { kind, failure }, Some(generation)) => {
                generation.finalized(kind, failure, outbox)
            }
            (ExecutorMessage::Watermarks(groups), Some(generation)) => {
                let ExecutorGenerationId { job, attempt } = generation.name();
                outbox.tell(TaskManagerMessage::Watermarks(ExecutorWatermarks { job, attempt, groups }));
            }
            (ExecutorMessage::Progress(mut progress), Some(generation)) => {
                for figures in &mut progress.figures {
                    Arc::make_mut(figures).process.memory_limit_bytes =
                        generation.memory_limit.map(|limit| limit.bytes);
                }
                progress.release = generation.progress.release;
                let earlier = std::mem::replace(&mut generation.progress, progress);
                if generation.progress.figures.is_empty() {
                    generation.progress.figures = earlier.figures;
                }
            }
        }
    }

    /// Cancels the uploads and kills the executor of a removed generation.
    pub(super) fn end(&mut self, generation: &ExecutorGeneration, outbox: &mut Outbox) {
        for attempt in generation.storing() {
            outbox.push(Action::AbandonCollected { attempt });
        }
        if let Some(executor) = generation.phase.executor() {
            self.kill(executor, generation.name(), outbox);
        }
    }

    /// Removes a job's settled generations, except the newest generation.
    pub(super) fn retire(&mut self, job: JobId, outbox: &mut Outbox) {
        let Some(hosted) = self.jobs.get_mut(&job) else { return };
        for generation in hosted.take_settled() {
            self.discard(&generation, outbox);
        }
    }

    /// Ends a removed generation of a job that stays, and removes its files.
    pub(super) fn discard(&mut self, generation: &ExecutorGeneration, outbox: &mut Outbox) {
        self.end(generation, outbox);
        self.retired.insert(generation.name());
        self.remove_files(generation.name(), outbox);
    }

    pub(super) fn kill(&mut self, executor: ExecutorId, generation: ExecutorGenerationId, outbox: &mut Outbox) {
        outbox.push(Action::KillExecutor { executor });
        self.dying.insert(executor, generation);
    }

    /// Begins starting an executor if the generation needs one and has none.
    pub(super) fn ensure_executor(&mut self, name: ExecutorGenerationId, outbox: &mut Outbox) {
        let Some(generation) = self.generation(name) else { return };
        if generation.phase != ExecutorPhase::Exited || !generation.needs_executor() {
            return;
        }
        let Some(artifact) = generation.spec.artifact() else { return };
        generation.phase = ExecutorPhase::WaitingForArtifact;
        if self.fetching.insert(artifact) {
            outbox.push(Action::FetchArtifact { artifact });
        }
    }

    fn waiting_for(&self, artifact: BlobId) -> Vec<ExecutorGenerationId> {
        let waits = |generation: &&ExecutorGeneration| {
            generation.phase == ExecutorPhase::WaitingForArtifact && generation.spec.artifact() == Some(artifact)
        };
        self.generations().filter(waits).map(ExecutorGeneration::name).collect()
    }

    pub(super) fn artifact_ready(&mut self, now: Instant, artifact: BlobId, outbox: &mut Outbox) {
        self.fetching.remove(&artifact);
        let Some(cluster) = self.cluster else { return };
        let settings = self.settings;
        for name in self.waiting_for(artifact) {
            let executor = ExecutorId(self.last_executor + 1);
            let Some(generation) = self.generation(name) else { continue };
            generation.starting(executor, now);
            let slots = u64::try_from(generation.slot_count(settings.task_manager)).unwrap_or(u64::MAX).max(1);
            let memory_bytes = settings.offer.memory_bytes.saturating_mul(slots);
            let share = settings.slot_process_bytes.map(|bytes| bytes.saturating_mul(slots));
            let memory_limit = MemoryLimit::lowest(generation.spec.settings.executor_memory_bytes, share);
            generation.memory_limit = memory_limit;
            let spec = Arc::clone(&generation.spec);
            let attempt = generation.attempt;
            let plans = generation.plans();
            let new_job_timeout = generation.new_job_timeout();
            self.last_executor = executor.0;
            let start = ExecutorStart {
                executor,
                spec,
                attempt,
                slots,
                memory_bytes,
                memory_limit,
                cluster,
                plans,
                new_job_timeout,
            };
            outbox.push(Action::StartExecutor(start));
        }
    }

    pub(super) fn artifact_failed(&mut self, artifact: BlobId, failure: &Failure, outbox: &mut Outbox) {
        self.fetching.remove(&artifact);
        for name in self.waiting_for(artifact) {
            if let Some(generation) = self.generation(name) {
                generation.executor_gone(failure, outbox);
            }
        }
    }

    pub(super) fn started(&mut self, executor: ExecutorId, process_id: u32, outbox: &mut Outbox) {
        if let Some(generation) = self.served_by(executor) {
            generation.phase = ExecutorPhase::WaitingReady { executor, process_id };
            // The leader would release a job that has no master.
            if !generation.is_mirror() && generation.new_job_timeout().is_none() {
                let ExecutorGenerationId { job, attempt } = generation.name();
                outbox.tell(TaskManagerMessage::Executor(ExecutorProcess { job, attempt, process_id }));
            }
        }
    }

    pub(super) fn ready(&mut self, executor: ExecutorId, fingerprint: Fingerprint, outbox: &mut Outbox) {
        let Some(generation) = self.served_by(executor) else { return };
        let Some(process_id) = generation.phase.process_id() else { return };
        let wanted = generation.spec.fingerprint();
        if fingerprint == wanted {
            return generation.ready(executor, process_id, outbox);
        }
        let message = format!(
            "the program built graph {fingerprint} here, but {wanted} was submitted: build the job from the arguments \
             alone, not from the clock, the machine or the environment"
        );
        let failure = Failure::new(FailureKind::GraphMismatch, message);
        self.give_up(executor, &failure, outbox);
    }

    /// Kills an executor and reports `failure` instead of its exit status.
    pub(super) fn give_up(&mut self, executor: ExecutorId, failure: &Failure, outbox: &mut Outbox) {
        let Some(generation) = self.served_by(executor) else { return };
        let name = generation.name();
        generation.executor_gone(failure, outbox);
        self.kill(executor, name, outbox);
    }

    pub(super) fn exited(&mut self, executor: ExecutorId, exit: &ExecutorExit, outbox: &mut Outbox) {
        let ExecutorExit { status, last_words, memory_peak_bytes } = exit;
        let generation = self.served_by(executor);
        let process = generation.as_ref().and_then(|generation| generation.phase.process_id());
        let process = process.map_or_else(|| "of unknown id".to_owned(), |id| id.to_string());
        let mut message = format!("executor process {process} {status}");
        let is_starting = generation.as_ref().is_some_and(|it| matches!(it.phase, ExecutorPhase::WaitingReady { .. }));
        let is_unfit = is_starting && exit.suggests_other_platform();
        let limit = generation.as_ref().and_then(|generation| generation.memory_limit);
        let blame = limit.and_then(|limit| limit.blame(*memory_peak_bytes, last_words));
        if let Some(blame) = &blame {
            message += &format!(": {blame}");
            if generation.is_some_and(|generation| generation.spec.settings.state_backend == StateBackend::Heap) {
                message += &format!(
                    "; raise that limit, look for a growing cache or list in a function, or, if keyed state has not \
                     moved to disk, build the program with the feature `rocksdb` and set {} = rocksdb",
                    STATE_BACKEND_TYPE.key()
                );
            }
        }
        if !last_words.is_empty() {
            message += &format!("{QUOTED_OUTPUT}{last_words}");
        }
        // The scheduler avoids a task manager after an I/O failure.
        let kind = if is_unfit { FailureKind::Io } else { FailureKind::ExecutorLost };
        let failure = Failure::new(kind, message);
        let failure = if blame.is_some() { failure.with_cause(&FailureCause::OutOfMemory) } else { failure };
        self.ended(executor, &failure, outbox);
    }

    /// Handles an executor that exited or failed to start.
    pub(super) fn ended(&mut self, executor: ExecutorId, failure: &Failure, outbox: &mut Outbox) {
        if let Some(generation) = self.served_by(executor) {
            generation.executor_gone(failure, outbox);
        }
        if let Some(name) = self.dying.remove(&executor) {
            self.remove_files(name, outbox);
            self.remove_job_files(name.job, outbox);
        }
    }

    /// Removes a retired generation's directory once none of its processes can write there.
    fn remove_files(&mut self, name: ExecutorGenerationId, outbox: &mut Outbox) {
        if !self.dying.values().any(|&dying| dying == name) && self.retired.remove(&name) {
            outbox.push(Action::RemoveGenerationFiles { generation: name });
        }
    }

    /// Removes a released job's directory once none of its processes can write there.
    pub(super) fn remove_job_files(&mut self, job: JobId, outbox: &mut Outbox) {
        if !self.dying.values().any(|dying| dying.job == job) && self.released.remove(&job) {
            outbox.push(Action::RemoveJobFiles { job });
        }
    }

    /// Kills executors that missed the deadline to stop an attempt, or to become ready.
    pub(super) fn end_overdue(&mut self, now: Instant, outbox: &mut Outbox) {
        let limit = self.settings.cancellation_timeout;
        let start_limit = self.settings.start_timeout;
        let overdue = |generation: &ExecutorGeneration| {
            let what = if generation.cancellation_overdue(now) {
                format!("a task did not stop within {limit:?} of its cancellation")
            } else if generation.removal_waits() && generation.start_overdue(now, limit) {
                format!("the program did not reach execute() within {limit:?} when started to remove staged output")
            } else if generation.start_overdue(now, start_limit) {
                let key = TASKMANAGER_EXECUTOR_START_TIMEOUT.key();
                format!(
                    "the program did not reach execute() within {start_limit:?}; see `tidemill logs`, or raise {key}"
                )
            } else {
                return None;
            };
            generation.phase.executor().map(|executor| (executor, what))
        };
        let overdue: Vec<(ExecutorId, String)> = self.generations().filter_map(overdue).collect();
        for (executor, what) in overdue {
            self.give_up(executor, &executor_lost(format!("the executor was killed: {what}")), outbox);
        }
    }

    /// Kills all executors. Retains the jobs for later reports.
    pub(super) fn end_all(&mut self, reason: &str, outbox: &mut Outbox) {
        let failure = executor_lost(reason.to_owned());
        let names: Vec<ExecutorGenerationId> = self.generations().map(ExecutorGeneration::name).collect();
        for name in names {
            let Some(generation) = self.generation(name) else { continue };
            let executor = generation.phase.executor();
            if generation.phase != ExecutorPhase::Exited {
                generation.executor_gone(&failure, outbox);
            }
            if let Some(executor) = executor {
                self.kill(executor, name, outbox);
            }
        }
    }
}

fn executor_lost(message: String) -> Failure {
    Failure::new(FailureKind::ExecutorLost, message)
}
