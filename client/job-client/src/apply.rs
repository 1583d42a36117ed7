//! Applies a declaration, and follows its version.

use std::time::Duration;

use tidemill_model::declaration::{Declaration as UploadedDeclaration, DeclaredSettings, ProgramRefusal};
use tidemill_model::job_request::{JobRequest, JobSource};
use tidemill_proto::pb;
use uuid::Uuid;

use super::connections::CoordinatorStub;
use super::leader_search::CallRouting;
use super::request::Source;
use super::{
    Applied, ApplyAction, Declaration, Error, JobClient, JobError, JobId, JobVersion, TIMEOUT_MAX, VersionPhase,
};
use crate::variables;

/// The default limit on the wait for a version's first checkpoint. The leader gives an upgrade up after the same time.
const START_TIMEOUT: Duration = Duration::from_secs(3600);

/// Time that the leader gets beyond the limit, so that its own reason reaches the caller.
const GRACE: Duration = Duration::from_secs(5);

const POLL: Duration = Duration::from_millis(100);
const TRIAL_POLL: Duration = Duration::from_millis(500);

impl JobClient {
    /// Makes a name run what is declared: creates its job, upgrades, rescales, suspends or resumes it, or does nothing.
    /// Returns once the version has completed a checkpoint, or the job has stopped. The call is always safe to repeat.
    ///
    /// ```no_run
    /// use tidemill_job_client::{Declaration, JobClient, JobError, Script};
    ///
    /// # async fn example(client: JobClient, sql: &str) -> Result<(), JobError> {
    /// let applied = client.apply(&Declaration::new("totals", Script::new(sql))).await?;
    /// println!("{}: {}", applied.action.name(), applied.state);
    /// client.wait_for_trial(&applied).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// [`JobError::Unplanned`] if the program yields no job, and [`JobError::Conflict`] if the name's job stands in the
    /// way or this declaration has failed before; nothing has changed then. [`JobError::VersionFailed`] if the change is
    /// abandoned or rolled back, or the job fails.
    pub async fn apply(&self, declaration: &Declaration) -> Result<Applied, JobError> {
        let mut applied = self.begin_apply(declaration, false).await?;
        self.await_start(declaration, &mut applied).await?;
        Ok(applied)
    }

    /// Tells what [`apply`](Self::apply) would do, and starts nothing. An upgrade's program is tried on a new savepoint.
    ///
    /// # Errors
    ///
    /// As for `apply`, as far as the failure shows before the job runs.
    pub async fn dry_run(&self, declaration: &Declaration) -> Result<Applied, JobError> {
        self.begin_apply(declaration, true).await
    }

    /// Waits until the version of a declaration has passed its trial, which takes a checkpoint after the trial's end.
    ///
    /// # Errors
    ///
    /// [`JobError::VersionFailed`] if it is rolled back or replaced first, or the job fails. [`JobError::TimedOut`] if
    /// that checkpoint is an hour late.
    pub async fn wait_for_trial(&self, applied: &Applied) -> Result<(), JobError> {
        self.await_trial(applied, None).await
    }

    /// `delay` replaces the hour.
    pub(crate) async fn await_trial(&self, applied: &Applied, delay: Option<Duration>) -> Result<(), JobError> {
        let is_open = |version: &&JobVersion| matches!(version.phase, VersionPhase::Starting | VersionPhase::OnTrial);
        let Some(version) = applied.version.as_ref().filter(is_open) else { return Ok(()) };
        let started = self.follow_version(version, &[VersionPhase::Starting], POLL).await?;
        let trial = started.trial_end.map(|end| end.since(started.applied)).unwrap_or_default();
        let limit = trial.saturating_add(delay.unwrap_or(START_TIMEOUT)).min(TIMEOUT_MAX);
        let ended = tokio::time::timeout(limit, self.follow_version(version, &[VersionPhase::OnTrial], TRIAL_POLL));
        let late = |_| JobError::TimedOut {
            action: format!("end the trial of version {} of job {} by a checkpoint", version.number, version.job),
            limit,
        };
        unless_failed(&ended.await.map_err(late)??)
    }

    /// Returns once the cluster has committed the last step.
    pub(crate) async fn begin_apply(&self, declaration: &Declaration, is_dry_run: bool) -> Result<Applied, JobError> {
        let Declaration { source, invocation, settings, has_id } = declaration;
        let refuse = |reason: &str| Error::Refused(format!("cannot apply {:?}: {reason}", declaration.name()));
        if *has_id {
            return Err(refuse("a declaration takes no key or id; its name makes it safe to repeat").into());
        }
        let uploaded = match source {
            Source::Executable(path) => {
                let (artifact, name) = self.put_program(path).await?;
                JobSource::Executable(artifact, name)
            }
            Source::Script(text) => JobSource::Script(text.clone()),
        };
        let request = JobRequest { id: JobId(Uuid::now_v7()), source: uploaded, invocation: invocation.clone() };
        let wanted = UploadedDeclaration { request, settings: DeclaredSettings { is_dry_run, ..settings.clone() } };
        wanted.check().map_err(|reason| refuse(&reason))?;

        let message = pb::ApplyRequest::from(wanted);
        let call = |mut stub: CoordinatorStub| {
            let message = message.clone();
            async move { stub.apply(message).await }
        };
        let ask = || async {
            let answer = self.searcher().ask(CallRouting::Leader, None, call).await?.into_inner();
            answer.into_answer().map_err(|error| self.malformed(&error))
        };
        let mut applied = self.until_planned(source, ask).await?;
        applied.warnings.extend(variables::credential_warning(&invocation.arguments, &invocation.variables));
        Ok(applied)
    }

    /// Waits for the end of the phase `Starting`, and updates the version.
    pub(crate) async fn await_start(&self, declaration: &Declaration, applied: &mut Applied) -> Result<(), JobError> {
        let Some(version) = &mut applied.version else { return Ok(()) };
        if version.phase != VersionPhase::Starting {
            // An earlier version may be true again, whatever has happened to it in between.
            return if matches!(applied.action, ApplyAction::Nothing | ApplyAction::Adjust) {
                Ok(())
            } else {
                unless_failed(version)
            };
        }
        let limit = declaration.settings.timeout.unwrap_or(START_TIMEOUT).min(TIMEOUT_MAX);
        let started =
            tokio::time::timeout(limit + GRACE, self.follow_version(version, &[VersionPhase::Starting], POLL));
        let action = if version.action == ApplyAction::Suspend {
            format!("stop job {} at a savepoint (after a minute, a further apply cancels it)", version.job)
        } else {
            format!("start version {} of job {}", version.number, version.job)
        };
        let late = |_| JobError::TimedOut { action, limit };
        *version = started.await.map_err(late)??;
        let refusal = version.reason.as_deref().map(ProgramRefusal::read);
        version.reason = refusal.map(|refusal| declaration.settings.with_remedies(refusal));
        unless_failed(version)
    }

    /// Returns the version once it is in none of the phases.
    async fn follow_version(
        &self,
        version: &JobVersion,
        phases: &[VersionPhase],
        poll: Duration,
    ) -> Result<JobVersion, JobError> {
        loop {
            let versions = self.job_record(version.job).await?.versions;
            let JobVersion { number, job, .. } = *version;
            let forgotten =
                || Error::NotFound(format!("cannot find version {number} of job {job}: only the newest are listed"));
            let current = versions.into_iter().find(|other| other.number == number).ok_or_else(forgotten)?;
            if !phases.contains(&current.phase) {
                return Ok(current);
            }
            tokio::time::sleep(poll).await;
        }
    }
}

fn unless_failed(version: &JobVersion) -> Result<(), JobError> {
    if matches!(version.phase, VersionPhase::OnTrial | VersionPhase::Passed) {
        return Ok(());
    }
    let JobVersion { number, job, .. } = version;
    let outcome = version.phase.name().to_lowercase().replace('_', " ");
    let verb = if version.phase == VersionPhase::Failed { "has" } else { "was" };
    let reason = version.reason.as_deref().unwrap_or("see `tidemill status`");
    let mut message = format!("version {number} of job {job} {verb} {outcome}: {reason}");
    if (version.action, version.phase) == (ApplyAction::Rescale, VersionPhase::Abandoned) {
        message += "; with a new revision, the change is an upgrade instead";
    }
    Err(JobError::VersionFailed { version: Box::new(version.clone()), message })
}
