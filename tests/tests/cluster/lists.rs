//! Jobs' statuses in REST and in `--json`, and lists with more jobs than one page holds.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use futures::{StreamExt, TryStreamExt, stream};
use serde_json::Value;
use tidemill::job_client::{JobId, Uuid};
use tidemill_cli::local_cluster::{ProcessName, Programs};
use tidemill_model::job::{JobSettings, JobSpec, Program};
use tidemill_test_servers::{http, poll};
use tidemill_tests::cluster::{GatedJobInput, TestCluster};

use crate::JOB;

/// More than a page of the library.
const JOBS: usize = 520;

async fn get(cluster: &TestCluster, path: &str) -> Result<Value> {
    let address = cluster.processes.http_address(ProcessName::Coordinator(1))?;
    Ok(serde_json::from_str(&http::body(http::get(&address, path).await?)?)?)
}

fn tidemill(cluster: &TestCluster, arguments: &[&str]) -> Result<Value> {
    let mut command = std::process::Command::new(Programs::find()?.coordinator.with_file_name("tidemill"));
    let coordinators = cluster.processes.addresses().join(",");
    let output = command.args(arguments).args(["--json", "--coordinators", &coordinators]).output()?;
    ensure!(output.status.success(), "{output:?}");
    Ok(serde_json::from_slice(&output.stdout)?)
}

fn texts<'a>(list: &'a Value, field: &str) -> Vec<&'a str> {
    list.as_array().into_iter().flatten().filter_map(|item| item[field].as_str()).collect()
}

#[tokio::test]
async fn the_command_line_and_rest_give_one_status_of_a_job() -> Result<()> {
    let cluster = TestCluster::shared().await?;
    let input = GatedJobInput { count: 2_000, rate: 20_000, parallelism: 1 };
    let held = cluster.submit_held(Path::new(JOB), "numbers", input).await?;
    let job = held.job.to_string();
    cluster.client().label_job(held.job, [("team".to_owned(), "a".to_owned())].into(), Vec::new()).await?;
    ensure!(held.release().await?.code == Some(0));

    // The leader drops its observations soon after the job's end. From then on, only the age changes.
    let both = async || -> Result<(Value, Value)> {
        let mut printed = tidemill(&cluster, &["status", &job])?;
        let mut answered = get(&cluster, &format!("/v1/tidemill/jobs/{job}/status")).await?;
        let fields = printed.as_object_mut().context("an object")?;
        ensure!(fields.remove("read").is_some() && fields.remove("computed").is_some());
        ensure!(printed["status_age_ms"].take().is_u64() && answered["status_age_ms"].take().is_u64());
        Ok((printed, answered))
    };
    let agree = async || both().await.ok().filter(|(printed, answered)| printed == answered);
    let (printed, answered) = match poll("the documents agree", agree).await {
        Ok(documents) => documents,
        Err(_) => both().await?,
    };
    assert_eq!(printed, answered);
    ensure!(printed["status"] == "FINISHED" && printed["labels"]["team"] == "a", "{printed}");
    ensure!(printed["attempts"][0]["state"] == "FINISHED", "{printed}");

    let page = get(&cluster, &format!("/v1/tidemill/jobs/{job}")).await?;
    for (name, value) in page.as_object().context("an object")? {
        let is_own = ["may_control", "has_previous_program", "status_age_ms"].contains(&name.as_str());
        ensure!(is_own || printed.get(name) == Some(value), "{name}: {value} in {printed}");
    }
    Ok(())
}

#[tokio::test]
async fn long_lists_of_jobs_come_in_pages() -> Result<()> {
    // Without task managers, each job waits for slots.
    let cluster = TestCluster::start(1, 0, 1, &[]).await?;
    let client = cluster.client();
    let first = cluster.submit(Path::new(JOB), &["groups"]).await?;
    let graph = client.get_job(first.job).await?.graph;
    let spec = |number| JobSpec {
        id: JobId(Uuid::now_v7()),
        name: format!("job-{number:03}"),
        graph: graph.clone(),
        program: Program::InProcess,
        settings: JobSettings::default(),
    };
    let specs: Vec<JobSpec> = (1..JOBS).map(spec).collect();
    stream::iter(&specs).map(|spec| client.submit_job(spec)).buffered(16).try_collect::<Vec<_>>().await?;
    let last = specs.last().context("a job")?;

    let listed = client.list_jobs().await?;
    ensure!(listed.len() == JOBS && listed.iter().map(|job| job.id).collect::<BTreeSet<_>>().len() == JOBS);
    ensure!(client.find_job("job-519").await?.map(|job| job.id()) == Some(last.id));
    ensure!(tidemill(&cluster, &["status", "job-519"])?.to_string().contains(&last.id.to_string()));
    tidemill(&cluster, &["cancel", "job-519", "--wait"])?;
    let active = tidemill(&cluster, &["list", "--active"])?.to_string();
    ensure!(active.matches("\"job-").count() == JOBS - 2 && !active.contains("job-519"));

    let page = get(&cluster, "/v1/tidemill/jobs?search=job-&sort=name&offset=516").await?;
    ensure!(page["total"] == JOBS - 1 && texts(&page["items"], "name") == ["job-517", "job-518", "job-519"], "{page}");
    ensure!(texts(&get(&cluster, "/v1/tidemill/jobs?show=ended").await?["items"], "name") == ["job-519"]);
    poll("each waiting job has its verdict", || async {
        let page = get(&cluster, "/v1/tidemill/jobs?show=attention&limit=0").await.ok()?;
        (page["total"] == JOBS - 1).then_some(())
    })
    .await?;
    let page = get(&cluster, "/v1/tidemill/jobs?offset=518").await?;
    ensure!(texts(&page["items"], "verdict") == ["troubled", "ended"], "{page}");
    ensure!(texts(&get(&cluster, "/jobs/overview").await?["jobs"], "jid").len() == JOBS);

    // A job that leaves the first page shifts no other.
    let first = get(&cluster, "/v1/tidemill/jobs?show=active&sort=id&limit=300").await?;
    let first = texts(&first["items"], "id");
    tidemill(&cluster, &["cancel", first[7], "--wait"])?;
    let rest = format!("/v1/tidemill/jobs?show=active&sort=id&limit=300&after={}", first[299]);
    let rest = get(&cluster, &rest).await?;
    let both = [first, texts(&rest["items"], "id")].concat();
    ensure!(both.len() == JOBS - 1 && both.is_sorted_by(|one, next| one < next), "{both:?}");
    Ok(())
}
