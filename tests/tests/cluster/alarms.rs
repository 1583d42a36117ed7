//! The command line, the REST API and the metrics show the same alarms.

use std::collections::BTreeSet;
use std::fs;

use anyhow::{Context, Result};
use serde_json::Value;
use tidemill::job_client::CheckpointSettings;
use tidemill_test_servers::{http, poll};
use tidemill_tests::load::waiting_job;

use crate::security::site::TestDeployment;

/// Each view's alarms as "code machine", sorted.
#[derive(Debug, PartialEq)]
struct Views {
    command_line: Vec<String>,
    rest: Vec<String>,
    metrics: Vec<String>,
}

fn listed(answer: &str) -> Result<Vec<String>> {
    let answer: Value = serde_json::from_str(answer)?;
    let field = |alarm: &Value, name: &str| alarm[name].as_str().unwrap_or_default().to_owned();
    let alarms = answer["alarm_details"].as_array().context("a list of alarms")?.iter();
    let mut alarms: Vec<_> = alarms.map(|it| format!("{} {}", field(it, "code"), field(it, "machine"))).collect();
    alarms.sort();
    Ok(alarms)
}

async fn page(site: &TestDeployment, name: &str, path: &str) -> Result<String> {
    http::body(http::get(&site.address(name, "http"), path).await?)
}

async fn views(site: &TestDeployment) -> Result<Views> {
    let mut metrics = BTreeSet::new();
    for name in ["c1", "c2"] {
        for line in page(site, name, "/metrics").await?.lines().filter(|line| !line.ends_with(" 0")) {
            if let ["tidemill_coordinator_alarms_by_code{code=", code, ",machine=", machine, _] =
                line.split('"').collect::<Vec<_>>()[..]
            {
                metrics.insert(format!("{code} {machine}"));
            }
        }
    }
    Ok(Views {
        command_line: listed(&site.run("admin", "cluster status --json")?)?,
        rest: listed(&page(site, &site.leader().await?, "/v1/tidemill/cluster").await?)?,
        metrics: metrics.into_iter().collect(),
    })
}

async fn until_all_show(site: &TestDeployment, alarms: &[&str]) -> Result<()> {
    let alarms: Vec<String> = alarms.iter().map(|alarm| (*alarm).to_owned()).collect();
    let expected = Views { command_line: alarms.clone(), rest: alarms.clone(), metrics: alarms };
    let agree = async || views(site).await.ok().filter(|views| *views == expected);
    if poll("the views agree", agree).await.is_err() {
        assert_eq!(views(site).await?, expected);
    }
    Ok(())
}

#[tokio::test]
async fn command_line_rest_and_metrics_show_the_same_alarms() -> Result<()> {
    let mut site = TestDeployment::new()?;
    site.start("c1", &["--insecure"]).await?;
    site.run("admin", "cluster init")?;
    for name in ["c2", "c3"] {
        site.start(name, &["--insecure"]).await?;
        site.change_members("admin", &format!("cluster add {}", site.address(name, "raft"))).await?;
    }
    let folder = site.path("checkpoints");
    fs::create_dir(&folder)?;
    let mut job = waiting_job();
    job.settings.checkpointing =
        Some(CheckpointSettings { directory: folder.display().to_string(), ..CheckpointSettings::default() });
    site.client().submit_job(&job).await?;
    poll("the job owns its folder", async || folder.join(format!("{}/_owner", job.id)).exists().then_some(())).await?;
    site.kill("c3");
    fs::rename(&folder, site.path("moved"))?;
    site.write("checkpoints", "a file in the folder's place")?;

    // The follower reports its folder, and the leader repeats that alarm.
    let alarms = ["no_task_manager ", "silent_coordinator c3", "unusable_folder c1", "unusable_folder c2"];
    until_all_show(&site, &alarms).await?;
    let text = site.run("admin", "cluster status")?;
    assert!(text.contains("or run `tidemill cluster replace` [silent_coordinator]\n"), "{text}");
    let metrics = page(&site, &site.leader().await?, "/metrics").await?;
    assert!(metrics.contains("\ntidemill_coordinator_alarms 4\n"), "{metrics}");

    site.client().cancel_job(job.id).await?;
    site.start("c3", &["--insecure"]).await?;
    site.start("w1", &["--insecure", &format!("-Dcoordinator.addresses={}", site.coordinators().join(","))]).await?;
    until_all_show(&site, &[]).await
}
