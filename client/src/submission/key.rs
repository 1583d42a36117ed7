//! Submits a job under `client.job-key`, so that a repeated command starts no second copy.

use sha2::{Digest, Sha256};
use tidemill_model::id::JobId;
use tidemill_model::job::{JobSpec, Program};

use crate::arguments::Arguments;
use crate::job_client::{Error, JobClient};

/// Returns the key's job, which is `spec` unless the key had one. Fails if that job failed or was cancelled.
pub(super) async fn submit(client: &JobClient, spec: &JobSpec, key: &str, is_detached: bool) -> Result<JobId, Error> {
    let (key, digest) = identify(spec, key);
    let (job, ended) = client.submit_keyed_job(spec, &key, digest).await?;
    if job == spec.id {
        return Ok(job);
    }
    let refuse = |state: &str| {
        let reason = format!("the key {key:?} belongs to job {job}, {state}");
        Err(Error::Refused(format!("cannot submit job: {reason}; to run the job again, use a new key")))
    };
    match ended.as_deref() {
        None => eprintln!("job {job} was already submitted with the key {key:?}; no second job was started"),
        Some("FINISHED") if !is_detached && matches!(client.get_job(job).await, Err(Error::NotFound(_))) => {
            return refuse("which has finished, and whose result is no longer retained");
        }
        Some("FINISHED") => eprintln!("job {job} with the key {key:?} has finished or was stopped; no job was started"),
        Some(status) => return refuse(&format!("which ended as {status}")),
    }
    Ok(job)
}

/// Returns the key of this `execute` call, and a digest of the user's input. The cluster's address and defaults, the
/// working directory and `--detached` may differ between repetitions.
fn identify(spec: &JobSpec, key: &str) -> (String, [u8; 32]) {
    let Program::Artifact(program) = &spec.program else { unreachable!("a client submits its executable") };
    let Arguments { parallelism, mut overrides, rest, .. } = Arguments::parse(program.args.clone()).unwrap_or_default();
    overrides.retain(|option| !option.starts_with("client."));
    overrides.sort_by(|one, other| one.split('=').next().cmp(&other.split('=').next()));
    let variables: Vec<_> = program.environment.iter().filter(|(name, _)| name.starts_with("TIDEMILL_JOB_")).collect();
    // The same executable formats each repetition, so `Debug` is stable enough.
    let digest = Sha256::digest(format!("{} {parallelism:?} {overrides:?} {rest:?} {variables:?}", program.artifact));
    let key = if program.execute_index == 0 { key.to_owned() } else { format!("{key}#{}", program.execute_index + 1) };
    (key, digest.into())
}
