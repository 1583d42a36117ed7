//! The numbered fields of jobs and quotas, and the form in which the leader logs a command.

use std::borrow::Cow;

use tidemill_model::facts::Facts;
use tidemill_model::id::JobId;

use super::cluster_state::ClusterState;
use super::command::{Command, CommandBody, Response};
use super::job_state::JobState;
use super::packed_checkpoint::PackedCheckpoint;
use super::sharing::SharingCommand;

impl ClusterState {
    /// Returns the form in which the leader proposes a command. A panic and an upgrade get their present meaning, which
    /// older entries lack, and a completed checkpoint is packed.
    pub fn entry_for(&self, mut body: CommandBody) -> CommandBody {
        let job = body.job().and_then(|job| self.jobs.get(&job));
        // A job in the user's own process fails at its first panic.
        if job.is_some_and(|job| job.spec.artifact().is_some()) {
            body.use_names_format();
        }
        let packed = job.and_then(|job| PackedCheckpoint::of(&body, job));
        packed.map_or(body, |packed| CommandBody::PackedCheckpoint(Box::new(packed)))
    }

    /// Returns the command that the next entry of the log stands for.
    pub fn unpacked<'a>(&self, command: &'a Command) -> Cow<'a, Command> {
        let CommandBody::PackedCheckpoint(packed) = &command.body else { return Cow::Borrowed(command) };
        let body = packed.unpack(self.jobs.get(&packed.job));
        Cow::Owned(Command { epoch: command.epoch, stamp: command.stamp, body })
    }

    /// Stores the facts that came with a command, if the command has taken effect.
    pub(super) fn store_facts(&mut self, body: &CommandBody, response: &Response, facts: &Facts) {
        if let (Some(job), Response::Submitted { created: true }) = (body.job(), response) {
            self.facts.jobs.insert(job, facts.clone());
        } else if let (CommandBody::Sharing(SharingCommand::SetQuota { user, .. }), Response::Done) = (body, response) {
            self.facts.quotas.entry(user.clone()).or_default().update(facts);
        }
    }

    /// Returns what the job's program has warned of when it was planned.
    pub fn planning_warnings(&self, job: &JobState) -> Vec<String> {
        job.spec.warnings(self.facts.jobs.get(&job.spec.id).unwrap_or(&Facts::default()))
    }

    /// Returns the warnings of a job's status that follow from its program, its owner and its quota.
    pub fn warnings_of(&self, job: &JobState) -> Vec<String> {
        let mut warnings = self.planning_warnings(job);
        warnings.extend(self.priority_warning(job));
        warnings.extend(self.slot_warning(job));
        warnings.extend(self.offer_warning(job.spec.id));
        warnings
    }

    pub(super) fn facts_of(&mut self, job: JobId) -> &mut Facts {
        self.facts.jobs.entry(job).or_default()
    }
}
