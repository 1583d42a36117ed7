//! Submissions with a key, and of programs that the task managers cannot run.

use std::collections::BTreeMap;
use std::process::Stdio;

use anyhow::{Context, Result};
use tidemill_model::job::{ArtifactProgram, JobSpec, Program};
use tidemill_tests::load::waiting_job;

use super::site::{REMOTE, TestDeployment, succeeded};

#[tokio::test]
async fn idempotency_key_outlives_the_job_history() -> Result<()> {
    let options = [REMOTE, "-Dcoordinator.history.size=1", "-Dcoordinator.raft.snapshot-every=5"];
    let mut site = TestDeployment::secured(1, 1, &options[1..]).await?;
    let endless = "run -d --key a JOB -- sequence 100000 10 out";
    let racing = [(); 2].map(|()| site.command("admin", endless).stdout(Stdio::piped()).spawn());
    let [job, again] = racing.map(|client| succeeded(client?.wait_with_output()?));
    let job = job?;
    assert_eq!(job, again?);
    assert_eq!(site.client().list_jobs().await?.len(), 1);
    site.refused("admin", &endless.replace("out", "other"), "stop that job, then use a new key")?;
    site.run("admin", &format!("cancel {}", job.trim()))?;
    site.client().watch_job(job.trim().parse()?, |_| ()).await?;

    let short = "run --key b JOB -- sequence 10 1000 sums";
    assert_eq!([site.run("admin", short)?, site.run("admin", short)?], ["numbers=10\n"; 2]);
    site.run("admin", "run --key c JOB -- twice 10")?;
    let newest = site.newest_job().await?;
    site.start("c1", &options).await?;
    site.refused("admin", endless, "ended as CANCELED")?;
    site.refused("admin", short, "no longer retained")?;
    site.run("admin", &short.replace("run", "run -d"))?;
    assert_eq!(site.newest_job().await?, newest);
    Ok(())
}

#[tokio::test]
async fn a_program_for_another_platform_is_refused() -> Result<()> {
    let site = TestDeployment::secured(1, 1, &[]).await?;
    let program = std::fs::read("/bin/true")?;
    let version = program.windows(10).position(|name| name.starts_with(b"GLIBC_2.") && name[9].is_ascii_digit());
    // The patches change a needed version, and the header's processor.
    for (at, patch, named) in [(version.context("a version")? + 8, *b"99", "glibc 2.99"), (18, [22, 0], "s390")] {
        let mut patched = program.clone();
        patched[at..at + 2].copy_from_slice(&patch);
        let program = Program::Artifact(ArtifactProgram {
            artifact: site.client().put_blob(patched.into()).await?,
            name: "true".to_owned(),
            args: Vec::new(),
            environment: BTreeMap::new(),
            working_directory: "/".to_owned(),
            execute_index: 0,
            earlier_results: Vec::new(),
        });
        let refusal = site.client().submit_job(&JobSpec { program, ..waiting_job() }).await.unwrap_err().to_string();
        let present = format!("the task managers have {} with glibc 2.", std::env::consts::ARCH);
        assert!(refusal.contains(named) && refusal.contains(&present), "{refusal}");
    }
    Ok(())
}
