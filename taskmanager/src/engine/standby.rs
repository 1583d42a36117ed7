//! Standby executors, which start before their job is handed over to them.

use tidemill_model::config::TASKMANAGER_MEMORY_PROCESS_SIZE;
use tidemill_model::execution::Schedule;
use tidemill_model::id::{AttemptNumber, JobId};
use tidemill_model::job::JobSpec;
use tidemill_model::mutant::{self, Mutant};
use tidemill_model::protocol::{ExecutorCommand, JobPlan, Preload, Preparation, PreparationOutcome};

use super::action::Action;
use super::agent::Agent;
use super::executor_lifecycle::{ExecutorGenerationId, ExecutorId};
use super::generation::Standby;
use super::outbox::Outbox;
use super::program_release::check_program;

impl Agent {
    pub(super) fn prepare(&mut self, preparation: Preparation, outbox: &mut Outbox) {
        let Preparation { serial, spec, attempt, schedule, new_job_timeout } = preparation;
        let name = ExecutorGenerationId { job: spec.id, attempt };
        self.remove_standby(name.job, outbox);
        let hosted = self.jobs.entry(name.job).or_default();
        if hosted.newest() >= Some(attempt) {
            return outbox
                .refuse(format!("cannot prepare {name}: that attempt or a later one was already deployed here"));
        }
        if let Some(schedule) = schedule.as_ref().filter(|_| mutant::active(Mutant::AbandonedSuccessorKnown)) {
            hosted.know(&schedule.attempt_ids(name.job).map(|(id, _)| id).collect::<Vec<_>>());
        }
        hosted.generation(spec, attempt).standby = Some(Standby { serial, schedule, new_job_timeout, memory_bytes: 0 });
        self.released.remove(&name.job);
        self.retired.remove(&name);
        self.ensure_executor(name, outbox);
    }

    pub(super) fn preload(&mut self, Preload { job, checkpoint, memory_bytes }: Preload, outbox: &mut Outbox) {
        let Some(generation) = self.generations().find(|it| it.job() == job && it.standby.is_some()) else { return };
        let schedule = generation.standby.as_ref().and_then(|standby| standby.schedule.clone());
        // A standby without an executor has reported its failure.
        let (Some(executor), Some(schedule)) = (generation.phase.ready(), schedule) else { return };
        let obstacle = if memory_bytes > self.free_memory_bytes() {
            format!(
                "a second copy of the state, about {} mb, exceeds {}",
                memory_bytes >> 20,
                TASKMANAGER_MEMORY_PROCESS_SIZE.key()
            )
        } else {
            if let Some(standby) = self.generation(generation.name()).and_then(|it| it.standby.as_mut()) {
                standby.memory_bytes += memory_bytes;
            }
            return outbox
                .push(Action::SendToExecutor { executor, command: ExecutorCommand::Load { schedule, checkpoint } });
        };
        generation.report_preparation(PreparationOutcome::Cold(obstacle), outbox);
    }

    fn free_memory_bytes(&self) -> u64 {
        let running = || self.generations().filter(|generation| generation.phase.executor().is_some());
        let measured = running().flat_map(|it| &it.progress.figures).map(|figures| figures.process.memory_bytes);
        let expected = running().flat_map(|it| &it.standby).map(|standby| standby.memory_bytes);
        let all = self.settings.slot_process_bytes.unwrap_or(u64::MAX).saturating_mul(self.settings.offer.count.into());
        measured.chain(expected).fold(all, u64::saturating_sub)
    }

    /// Turns the job's standby into an ordinary generation if it was prepared for this deployment. Ends a standby that
    /// is in the deployment's way.
    pub(super) fn promote(&mut self, spec: &JobSpec, number: AttemptNumber, schedule: &Schedule, outbox: &mut Outbox) {
        let Some(generation) = self.generation(ExecutorGenerationId { job: spec.id, attempt: number }) else { return };
        match &generation.standby {
            Some(standby) if *generation.spec == *spec && standby.schedule.as_ref() == Some(schedule) => {
                generation.standby = None
            }
            Some(_) => self.remove_standby(spec.id, outbox),
            None => {}
        }
    }

    /// Ends the job's standby, and releases the job if nothing else of it is here.
    pub(super) fn dismiss(&mut self, job: JobId, outbox: &mut Outbox) {
        self.remove_standby(job, outbox);
        self.release_if_unused(job, outbox);
    }

    pub(super) fn release_if_unused(&mut self, job: JobId, outbox: &mut Outbox) {
        if self.jobs.get(&job).is_some_and(|hosted| hosted.generations.is_empty()) {
            self.release(job, outbox);
        }
    }

    pub(super) fn dismiss_all(&mut self, outbox: &mut Outbox) {
        let jobs: Vec<JobId> = self.generations().filter(|it| it.standby.is_some()).map(|it| it.job()).collect();
        jobs.into_iter().for_each(|job| self.dismiss(job, outbox));
    }

    pub(super) fn remove_standby(&mut self, job: JobId, outbox: &mut Outbox) {
        if let Some(generation) = self.jobs.get_mut(&job).and_then(|hosted| hosted.take_standby()) {
            self.discard(&generation, outbox);
        }
    }

    pub(super) fn planned(&mut self, executor: ExecutorId, plan: Box<JobPlan>, outbox: &mut Outbox) {
        let Some(generation) = self.served_by(executor).filter(|generation| generation.plans()) else { return };
        if let Err(failure) = check_program(&generation.spec, plan.release) {
            return self.give_up(executor, &failure, outbox);
        }
        generation.report_preparation(PreparationOutcome::Planned(plan), outbox);
        let job = generation.job();
        self.dismiss(job, outbox);
    }
}
