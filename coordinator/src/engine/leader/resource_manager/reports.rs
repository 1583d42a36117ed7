//! Routes task manager messages and reports to job masters.

use std::collections::BTreeMap;

use tidemill_model::execution::ExecutionState;
use tidemill_model::id::{JobId, TaskManagerId};
use tidemill_model::mutant::{self, Mutant};
use tidemill_model::protocol::{Report, TaskManagerCommand, TaskManagerMessage};
use tidemill_model::time::Instant;

use super::{ResourceManager, ResourceManagerAction, SessionState, TaskManager};
use crate::engine::leader::job_master::JobMasterEvent;
use crate::engine::leader::message::{CopyHosts, JobReport, SessionId};

impl ResourceManager {
    pub(super) fn hear(
        &mut self,
        now: Instant,
        session: SessionId,
        message: TaskManagerMessage,
        actions: &mut Vec<ResourceManagerAction>,
    ) {
        let Some((id, _)) = self.of_session(session) else { return };
        self.note_message(id);
        let Some(known) = self.task_managers.get_mut(&id) else { return };
        known.heard = now;
        match message {
            TaskManagerMessage::Report(report) => {
                known.link = SessionState::Registered { session };
                let live = report.attempts.iter().filter(|it| !it.state.is_terminal());
                known.live = live.map(|it| it.attempt).filter(|attempt| self.jobs.contains_key(&attempt.job)).collect();
                self.pool.offer(id, known.hello.slots.count);
                // A job whose task manager has restarted learns of that from the successor's report.
                let hosts = self.scheduled_namesakes(id).chain([id]);
                let knowing = hosts.flat_map(|host| self.known.jobs_of(host));
                let jobs: Vec<JobId> = knowing.filter(|job| self.jobs.contains_key(job)).collect();
                self.reported(session, id, jobs, report, actions);
                self.introduce_to_lacking(actions);
            }
            TaskManagerMessage::JobReport(job, report) => {
                if known.has_answered(job) {
                    let jobs = self.jobs.contains_key(&job).then_some(job);
                    self.reported(session, id, jobs, report, actions);
                }
            }
            TaskManagerMessage::Heartbeat { sequence, progress } => {
                known.has_checks.get_or_insert(false);
                self.roll_call.tick_off(id);
                let command = TaskManagerCommand::HeartbeatAnswer { sequence, avoided: self.avoided(id) };
                actions.push(ResourceManagerAction::Send { session, task_manager: id, command });
                for (job, progress) in progress {
                    let event = JobMasterEvent::Progressed { task_manager: id, progress };
                    actions.push(ResourceManagerAction::Tell(job, event));
                }
            }
            TaskManagerMessage::Attempt(report) => {
                if report.state.is_terminal() {
                    known.live.remove(&report.attempt);
                } else if report.state == ExecutionState::Deploying && self.jobs.contains_key(&report.attempt.job) {
                    // A later report may cross the job's release, after which no end is reported.

                    known.live.insert(report.attempt);
                }
                self.pool.learn(id, &report);
                let job = report.attempt.job;
                let event = JobMasterEvent::AttemptChanged { task_manager: id, report };
                self.tell_or_release(session, id, job, event, actions);
            }
            TaskManagerMessage::Finalized(report) => {
                let job = report.job;
                let event = JobMasterEvent::Finalized { task_manager: id, report };
                self.tell_or_release(session, id, job, event, actions);
            }
            TaskManagerMessage::Checkpoint(report) => {
                let job = report.attempt.job;
                let event = JobMasterEvent::CheckpointReported { report };
                self.tell_or_release(session, id, job, event, actions);
            }
            // The session answers these through the `WatermarkAligner`.
            TaskManagerMessage::Watermarks(_) => {}
            TaskManagerMessage::Prepared(report) => {
                let job = report.job;
                self.tell_or_release(session, id, job, JobMasterEvent::Prepared { task_manager: id, report }, actions);
            }
            TaskManagerMessage::Executor(executor) => {
                let job = executor.job;
                let event = JobMasterEvent::ExecutorStarted { task_manager: id, executor };
                self.tell_or_release(session, id, job, event, actions);
            }
        }
    }

    /// Passes each job's part of a report to its master. Releases reported jobs that have no master.
    fn reported(
        &mut self,
        session: SessionId,
        id: TaskManagerId,
        jobs: impl IntoIterator<Item = JobId>,
        report: Report,
        actions: &mut Vec<ResourceManagerAction>,
    ) {
        let Report { attempts, executors, finalized, hosted, checkpoints, triggers } = report;
        for job in hosted.iter().chain(attempts.iter().map(|report| &report.attempt.job)) {
            if let Some(hosts) = self.jobs.get_mut(job) {
                hosts.insert(id);
            }
        }
        let jobs = jobs.into_iter().chain(hosted);
        let mut shares: BTreeMap<JobId, JobReport> = jobs.map(|job| (job, JobReport::default())).collect();
        for report in attempts {
            shares.entry(report.attempt.job).or_default().attempts.push(report);
        }
        for report in finalized {
            let share = shares.entry(report.job).or_default();
            share.finalized = Some(report);
        }
        for report in checkpoints {
            shares.entry(report.attempt.job).or_default().checkpoints.push(report);
        }
        for trigger in triggers {
            if let Some(job) = trigger.attempts.first().map(|attempt| attempt.job) {
                shares.entry(job).or_default().triggers.push(trigger);
            }
        }
        let Some(hello) = self.task_managers.get(&id).map(|known| known.hello.clone()) else { return };
        for (job, report) in shares {
            let report = JobReport { zone: hello.zone.clone(), ..report };
            if self.jobs.contains_key(&job) {
                self.note_known(job, id, actions);
                actions.push(ResourceManagerAction::Tell(
                    job,
                    JobMasterEvent::TaskManagerRegistered { location: hello.location.clone(), report },
                ));
            } else {
                release_straggler(session, id, job, actions);
            }
        }
        for executor in executors.into_iter().filter(|executor| self.jobs.contains_key(&executor.job)) {
            let job = executor.job;
            let event = JobMasterEvent::ExecutorStarted { task_manager: id, executor };
            actions.push(ResourceManagerAction::Tell(job, event));
        }
    }

    fn tell_or_release(
        &self,
        session: SessionId,
        task_manager: TaskManagerId,
        job: JobId,
        event: JobMasterEvent,
        actions: &mut Vec<ResourceManagerAction>,
    ) {
        if !self.jobs.contains_key(&job) {
            release_straggler(session, task_manager, job, actions);
        } else if !self.task_managers.get(&task_manager).is_some_and(|known| known.asked.contains_key(&job)) {
            // Events are dropped while a job report is pending, because that report will include them.
            actions.push(ResourceManagerAction::Tell(job, event));
        }
    }

    /// Tells a starting job master about its task managers. Registered task managers run nothing of an unknown job,
    /// because it was released if they reported it. A known job's master has restarted and needs new reports.
    pub(super) fn job_started(&mut self, now: Instant, job: JobId, actions: &mut Vec<ResourceManagerAction>) {
        let draining = |&task_manager| {
            ResourceManagerAction::Tell(job, JobMasterEvent::DrainingChanged { task_manager, draining: true })
        };
        actions.extend(self.known.of(job).iter().filter(|host| self.draining.contains(host)).map(draining));
        self.judge_anew(job, actions);
        actions.extend(self.unchecked.contains_key(&job).then(|| self.unchecked_hosts(job)));
        if self.roll_call.is_open {
            actions.push(ResourceManagerAction::Tell(job, JobMasterEvent::RollCall { is_open: true }));
        }
        if self.jobs.contains_key(&job) {
            let allowance = self.pool.standing(job).and_then(|standing| standing.allowance.clone());
            actions.extend(
                allowance.map(|it| ResourceManagerAction::Tell(job, JobMasterEvent::AllowanceChanged(Some(it)))),
            );
            let (slots, last_request) = self.pool.begin_again(job);
            actions.push(ResourceManagerAction::Tell(job, JobMasterEvent::SlotsHeld { slots, last_request }));
            return self.ask_for_reports(now, job, actions);
        }
        self.jobs.insert(job, Default::default());
        actions.extend(self.known.of(job).iter().filter_map(|host| self.empty_report(job, *host)));
        self.introduce_spares(job, actions);
    }

    /// Requests new reports for one job without affecting other jobs (`job-isolation`). The exception is an embedded task
    /// manager, whose session is closed.
    fn ask_for_reports(&mut self, now: Instant, job: JobId, actions: &mut Vec<ResourceManagerAction>) {
        for &id in self.known.of(job) {
            let Some(known) = self.task_managers.get_mut(&id) else { continue };
            // An unregistered task manager will send a full report anyway.
            let SessionState::Registered { session } = known.link else { continue };
            if !known.hello.is_embedded && !mutant::active(Mutant::StreamsClosedByPanic) {
                *known.asked.entry(job).or_default() += 1;
                let command = TaskManagerCommand::ReportJob { job };
                actions.push(ResourceManagerAction::Send { session, task_manager: id, command });
            } else {
                known.break_off(now);
                self.pool.suspend(id);
                actions.push(ResourceManagerAction::Close { session });
            }
        }
    }

    /// Releases the job on every task manager that reported it (`nothing-left`). A report may have raced with the job
    /// master's end, so the master may have missed that task manager.
    pub(super) fn job_ended(&mut self, job: JobId, actions: &mut Vec<ResourceManagerAction>) {
        self.pool.release(job);
        self.pool.set_standing(job, None);
        self.pool.set_copies(job, CopyHosts::new());
        self.folders.remove(&job);
        self.unfit.remove(&job);
        self.unchecked.remove(&job);
        for task_manager in self.known.remove_job(job) {
            self.released(task_manager, job);
        }
        for task_manager in self.jobs.remove(&job).unwrap_or_default() {
            if let Some(session) = self.session(task_manager) {
                release_straggler(session, task_manager, job, actions);
            }
        }
    }
}

impl TaskManager {
    /// Counts a job report and tells whether it answers the last request. Earlier answers may miss commands that a
    /// previous master sent afterwards.
    fn has_answered(&mut self, job: JobId) -> bool {
        let Some(open) = self.asked.get_mut(&job) else { return false };
        *open -= 1;
        let last = *open == 0;
        if last {
            self.asked.remove(&job);
        }
        last
    }
}

/// Releases an ended job on a task manager and requests deletion of its late writes (`nothing-left`).
fn release_straggler(
    session: SessionId,
    task_manager: TaskManagerId,
    job: JobId,
    actions: &mut Vec<ResourceManagerAction>,
) {
    let command = TaskManagerCommand::Release { job };
    actions.push(ResourceManagerAction::Send { session, task_manager, command });
    actions.push(ResourceManagerAction::Straggled { job });
}
