//! `tidemill rescale` and `upgrade`.

use std::process::ExitCode;

use tidemill_model::config::PARALLELISM_DEFAULT;
use tidemill_model::job_request::{ACCEPT_PARTIAL, SQL_PROGRAM};
use tidemill_model::variables::JOB_VARIABLE_PREFIX;

use super::connect::client;
use super::error::Error;
use super::output::{print, warn};
use super::reshape_arguments::{RescaleCommand, ReshapeArguments, UpgradeCommand};
use super::shared_arguments::named_variables;
use super::{json, sql, text};
use tidemill_job_client::{
    self as job_client, AutoscalerStatus, JobClient, JobId, ProgramChange, Reshape, ReshapePhase, ReshapeRequest,
    ReshapeTarget, ScalingPolicy, UnclaimedStatePolicy, cli, reshape_request,
};
use tidemill_job_client::{ScriptJob, variables};

/// Exit status that shells report after Ctrl-C.
const EXIT_INTERRUPTED: u8 = 130;

async fn interrupted() {
    if tokio::signal::ctrl_c().await.is_err() {
        // No handler could be installed: Ctrl-C ends the process anyway.
        std::future::pending::<()>().await;
    }
}

pub(super) async fn rescale(given: Option<Vec<String>>, command: RescaleCommand) -> Result<ExitCode, Error> {
    let change = JobChange::find(given, command.shared).await?;
    if change.flags.cancel {
        return change.cancel().await;
    }
    if let Some(parallelism) = command.parallelism {
        if change.client.get_job(change.job).await?.autoscaler.is_some() {
            eprintln!("the hand-over will turn the job's autoscaler off; --min and --max turn it on again");
        }
        return change.request(reshape_request(ReshapeTarget::Parallelism(parallelism.get()))).await;
    }
    if command.min > command.max {
        return Err(Error::Usage("--min exceeds --max; swap them"));
    }
    let mut policy = command.min.zip(command.max).map(|(min, max)| ScalingPolicy::new(min.get(), max.get()));
    if let Some(policy) = &mut policy {
        policy.grow_after = command.grow_after.unwrap_or(policy.grow_after);
        policy.shrink_after = command.shrink_after.unwrap_or(policy.shrink_after);
    }
    change.autoscale(policy).await
}

pub(super) async fn upgrade(given: Option<Vec<String>>, mut command: UpgradeCommand) -> Result<ExitCode, Error> {
    if command.shared.cancel {
        return JobChange::find(given, command.shared).await?.cancel().await;
    }
    let script = command.program.clone().filter(|path| ScriptJob::is_script(path));
    let mut plan = None;
    if let Some(script) = script {
        if !command.arguments.is_empty() {
            return Err(Error::Usage("a script takes no arguments; use -D for its settings"));
        }
        let client = client(command.shared.cluster.resolve_ref(given.clone())?)?;
        let name = client.get_job(command.shared.job.find(&client).await?).await?.name;
        command.settings.extend(command.accept_partial.then(|| format!("{ACCEPT_PARTIAL}=true")));
        let (program, job) = sql::plan(&script, &command.settings, &name)?;
        command.program = Some(program);
        command.settings = job.options;
        plan = Some(job.arguments);
    } else if command.accept_partial {
        return Err(Error::Usage("--accept-partial applies only to a script; leave it out"));
    }
    let mut target =
        if command.back { ReshapeTarget::PreviousProgram } else { ReshapeTarget::Program(differences(&command)?) };
    let change = JobChange::find(given, command.shared).await?;
    if let (ReshapeTarget::Program(differences), Some(program)) = (&mut target, &command.program) {
        differences.executable = Some(change.client.put_program(program).await?);
        differences.arguments = plan.or(differences.arguments.take());
    }
    if let ReshapeTarget::Program(differences) = &target {
        let values = change.client.job_record(change.job).await?.values;
        warn(differences.retention_warning(values.keys().map(String::as_str)).as_slice());
    }
    let mut request = reshape_request(target);
    request.trial = command.trial.unwrap_or(request.trial);
    if command.allow_non_restored_state {
        request.unclaimed = UnclaimedStatePolicy::Leave;
    }
    change.request(request).await
}

/// Returns all that an upgrade changes, except for the executable.
fn differences(command: &UpgradeCommand) -> Result<ProgramChange, Error> {
    let mut options = tidemill_startup::upgrade_options(&command.settings).map_err(Error::UpgradeOption)?;
    options.extend(command.parallelism.map(|count| format!("{}={count}", PARALLELISM_DEFAULT.key())));
    // This shell's time zone and locale must not change the job's results.
    let mut variables = variables::always_shipped(std::env::vars_os());
    variables.retain(|name, _| name.starts_with(JOB_VARIABLE_PREFIX));
    variables.extend(named_variables(&command.variables)?);
    let shipped: Vec<String> = variables.keys().cloned().collect();
    // SQL reads no variables, and its keywords look like their names.
    let program = command.program.as_ref().filter(|program| !program.ends_with(SQL_PROGRAM));
    let unshipped = program.map(|program| variables::unshipped(program, &shipped)).unwrap_or_default();
    let remedy = "unless the job has its value already, add `--env NAME`";
    let warnings = [
        variables::credential_warning(&command.arguments, &variables),
        variables::unshipped_warning(&unshipped, remedy),
    ];
    warn(&Vec::from_iter(warnings.into_iter().flatten()));
    let mut change = ProgramChange { options, variables, ..ProgramChange::default() };
    // clap does not report a `--` without arguments.
    if std::env::args_os().any(|argument| argument == "--") {
        change.arguments = Some(command.arguments.clone());
        change.working_directory = Some(variables::working_directory().map_err(Error::UnusableProgram)?);
    }
    if command.program.is_none() && change == ProgramChange::default() {
        return Err(Error::Usage("missing arguments; give a program, -p, -D, --env, arguments after --, or --back"));
    }
    Ok(change)
}

/// The job that a command changes.
struct JobChange {
    client: JobClient,
    job: JobId,
    flags: ReshapeArguments,
}

impl JobChange {
    async fn find(given: Option<Vec<String>>, flags: ReshapeArguments) -> Result<Self, Error> {
        let client = client(flags.cluster.resolve_ref(given)?)?;
        let job = flags.job.find(&client).await?;
        Ok(Self { client, job, flags })
    }

    async fn request(&self, mut request: ReshapeRequest) -> Result<ExitCode, Error> {
        let job = self.job;
        request.timeout = self.flags.timeout.unwrap_or(request.timeout);
        let on_wait = |other: &Reshape| eprintln!("waiting for the {}", text::reshape(other));
        let doubt = || eprintln!("the request is unconfirmed; `tidemill status {job}` shows whether the change began");
        let accepted = tokio::select! {
            accepted = cli::reshape_after_moves(&self.client, job, &request, on_wait) => accepted,
            () = interrupted() => {
                doubt();
                return Ok(EXIT_INTERRUPTED.into());
            }
        };
        if accepted.as_ref().is_err_and(job_client::Error::retryable) {
            doubt();
        }
        let Some(last) = self.follow(accepted?).await? else { return Ok(EXIT_INTERRUPTED.into()) };
        let Some(failure) = cli::reshape_failure(job, &last) else { return self.show(&last) };
        if self.flags.json {
            self.show(&last)?;
        }
        Err(job_client::Error::Refused(failure).into())
    }

    async fn autoscale(&self, policy: Option<ScalingPolicy>) -> Result<ExitCode, Error> {
        self.client.autoscale(self.job, policy).await?;
        let status = policy.map(|policy| AutoscalerStatus { policy, reason: None });
        if self.flags.json {
            return print(&json::autoscaled(self.job, status.as_ref()));
        }
        print(&format!("autoscaler: {}\n", status.as_ref().map_or_else(|| "off".to_owned(), text::autoscaler)))
    }

    async fn cancel(&self) -> Result<ExitCode, Error> {
        let job = self.job;
        let newest = self.client.get_job(job).await?.reshapes.pop();
        let pending = newest.filter(|newest| newest.request.is_some() && !newest.phase.has_ended());
        let pending = pending.ok_or(Error::NotCancelled { job, reason: "no rescale or upgrade is under way" })?;
        self.client.cancel_reshape(job, pending.number).await?;
        let current = self.client.get_job(job).await?.reshapes.into_iter().find(|it| it.number == pending.number);
        let Some(last) = self.follow(current.unwrap_or(pending)).await? else { return Ok(EXIT_INTERRUPTED.into()) };
        self.show(&last)?;
        if last.phase == ReshapePhase::Completed {
            return Err(Error::NotCancelled { job, reason: "the change completed first; reverse it with another" });
        }
        Ok(ExitCode::SUCCESS)
    }

    /// Prints the phases on standard error, and returns the last record. Returns `None` after Ctrl-C.
    async fn follow(&self, begun: Reshape) -> Result<Option<Reshape>, Error> {
        if self.flags.detached {
            return Ok(Some(begun));
        }
        let mut told = None;
        let tell = |now: &Reshape| {
            let step = (now.phase, now.reason.clone());
            if !now.phase.has_ended() && told.replace(step.clone()) != Some(step) {
                eprintln!("{}", text::reshape(&Reshape { pause: None, cold_reason: None, ..now.clone() }));
            }
        };
        tokio::select! {
            biased;
            () = interrupted() => {}
            ended = self.client.wait_for_reshape(self.job, begun.number, tell) => return Ok(Some(ended?)),
        }
        let kind = begun.kind.name();
        let target = format!("--coordinators {} {}", self.client.coordinators().join(","), self.job);
        eprintln!("detached from the {kind}, which goes on; to follow or cancel it:");
        eprintln!("  tidemill status {target}\n  tidemill {kind} --cancel {target}");
        Ok(None)
    }

    fn show(&self, reshape: &Reshape) -> Result<ExitCode, Error> {
        print(&if self.flags.json { json::reshaped(self.job, reshape) } else { text::reshape(reshape) + "\n" })
    }
}
