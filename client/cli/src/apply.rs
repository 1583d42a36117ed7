//! `tidemill apply`.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use tidemill_model::config::parse_duration;
use tidemill_model::status::json::ApplyResponse;

use super::connect::patient_client;
use super::error::Error;
use super::output::{print, warn};
use super::shared_arguments::ClusterArguments;
use super::{declaration_file, json, text};
use tidemill_job_client::{Applied, ApplyAction, Declaration, JobClient, JobError, JobId, VersionPhase, assess, cli};

/// Interval between looks at why a version is still starting.
const LOOK: Duration = Duration::from_secs(1);

/// Arguments of `apply`.
#[derive(Debug, Args)]
#[command(after_help = "\
The file is YAML, and its paths start at its own folder:

  name: orders
  program: ./orders        # or script: orders.sql
  arguments: [--topic, orders]
  parallelism: 4           # or {min: 2, max: 16}
  options: {execution.checkpointing.interval: 10 s, execution.checkpointing.dir: s3://state/checkpoints}
  state: running           # or suspended

The command is always safe to repeat. Exit code 1 means that the declaration was refused, or that its version has failed \
or was rolled back. Ctrl-C ends this command, but not the change.

Examples:
  tidemill apply orders.yaml --dry-run
  tidemill apply orders.yaml --wait-for-trial")]
pub(super) struct ApplyCommand {
    #[command(flatten)]
    cluster: ClusterArguments,
    /// The declaration; - is standard input.
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Show the differences, the action and what becomes of the state, and start nothing.
    #[arg(long, conflicts_with_all = ["detached", "wait_for_trial"])]
    dry_run: bool,
    /// Take over a job of this name that was started in another way, with its state.
    #[arg(long)]
    adopt: bool,
    /// Also wait until the version has passed its trial, so that a rollback fails this command.
    #[arg(long, conflicts_with = "detached")]
    wait_for_trial: bool,
    /// Return when the change is accepted.
    #[arg(short, long)]
    detached: bool,
    /// Time after which the cluster gives an upgrade or a rescale up, and the wait for a checkpoint ends [default: 1h].
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    timeout: Option<Duration>,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

pub(super) async fn run(given: Option<Vec<String>>, command: ApplyCommand) -> Result<ExitCode, Error> {
    let mut declaration = declaration_file::read(&command.file).map_err(Error::Declaration)?;
    if command.adopt {
        declaration = declaration.adopt();
    }
    if let Some(timeout) = command.timeout {
        declaration = declaration.timeout(timeout);
    }
    let client = patient_client(command.cluster.resolve_ref(given)?)?;
    let mut applied = cli::begin_apply(&client, &declaration, command.dry_run).await?;
    warn(&applied.warnings);
    if !command.json {
        print(&plan_text(declaration.name(), &applied, command.dry_run))?;
    }

    let outcome = if command.detached { Ok(()) } else { follow(&client, &declaration, &mut applied, &command).await };
    if let Err(JobError::VersionFailed { version, .. }) = &outcome {
        applied.version = Some((**version).clone());
    }
    if command.json {
        print(&json::line(&ApplyResponse::new(declaration.name().to_owned(), applied, command.dry_run)))?;
    } else if let Some(version) = applied.version.as_ref().filter(|_| outcome.is_ok()) {
        print(&format!("version {} of job {}: {}\n", version.number, version.job, version.phase.name()))?;
    }
    Ok(outcome.map(|()| ExitCode::SUCCESS)?)
}

async fn follow(
    client: &JobClient,
    declaration: &Declaration,
    applied: &mut Applied,
    command: &ApplyCommand,
) -> Result<(), JobError> {
    let job = applied.job;
    tokio::select! {
        started = cli::await_start(client, declaration, applied) => started?,
        () = tell_obstacles(client, job) => {}
    }
    let on_trial =
        applied.version.as_ref().filter(|version| command.wait_for_trial && version.phase == VersionPhase::OnTrial);
    if let Some(end) = on_trial.and_then(|version| version.trial_end) {
        eprintln!("waiting for the trial, which ends with the first checkpoint after {} UTC", text::moment(end));
        tokio::select! {
            passed = cli::await_trial(client, applied, command.timeout) => passed?,
            () = tell_obstacles(client, job) => {}
        }
        applied.version.iter_mut().for_each(|version| version.phase = VersionPhase::Passed);
    }
    Ok(())
}

/// Prints each new reason why the job's change takes time. Never returns.
async fn tell_obstacles(client: &JobClient, job: Option<JobId>) {
    let mut told = Vec::new();
    loop {
        tokio::time::sleep(LOOK).await;
        let Some(job) = job else { continue };
        let Ok(details) = client.get_job(job).await else { continue };
        let cause = assess(&details).causes.first().map(|cause| (format!("{:?}", cause.kind), cause.to_string()));
        let plain = [text::pending_reshape(&details), details.waiting_reason].into_iter().flatten();
        // A cause's figures change at each look.
        for (kind, obstacle) in plain.map(|text| (text.clone(), text)).chain(cause) {
            if !told.contains(&kind) {
                eprintln!("waiting: {}", text::visible(&obstacle));
                told.push(kind);
            }
        }
    }
}

fn plan_text(name: &str, applied: &Applied, is_dry_run: bool) -> String {
    let action = if applied.action == ApplyAction::Nothing { "nothing to do" } else { applied.action.name() };
    let mut text = format!("{}: {action}{}\n", text::visible(name), if is_dry_run { " (dry run)" } else { "" });
    for line in &applied.differences {
        text += &format!("  {}\n", text::visible(line));
    }
    text + &format!("  state: {}\n", applied.state)
}
