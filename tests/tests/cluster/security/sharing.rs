//! Quotas and priorities, through the command line.

use anyhow::Result;
use tidemill::job_client::{JobDetails, Priority};
use tidemill_model::execution::FailureKind;
use tidemill_test_servers::poll;

use super::site::{TestDeployment, causes};

#[tokio::test]
async fn important_job_takes_the_slots_of_a_limited_user() -> Result<()> {
    let mut site = TestDeployment::secured(3, 2, &[]).await?;
    site.add_user("ann", "submitter")?;
    site.add_user("bob", "submitter")?;
    site.refused("ann", "quota set ann --slots 9", "needs the role admin")?;
    site.run("admin", "quota set --default --slots 3")?;
    let orders = site.start_orders("ann", "JOB", "").await?;
    site.refused("ann", "run --detached -p 2 JOB -- collect 3", "would need 4 slots, and the quota is 3")?;
    site.refused("ann", &format!("rescale {orders} -p 4"), "the quota is 3")?;
    site.refused("ann", &format!("job priority {orders} high"), "the highest priority of user ann is normal")?;
    let own = site.run("ann", "quota list")?;
    assert!(own.contains("2 of 3") && !own.contains("bob"), "{own}");

    // This job needs all four slots.
    let important = "run --detached -p 2 -Djob.priority=high JOB -- groups";
    site.refused("bob", important, "`tidemill quota set bob --priority high`")?;
    site.run("admin", "quota set bob --priority high --slots unlimited")?;
    site.run("bob", important)?;
    let important = site.newest_job().await?;
    let client = site.client();
    let runs = |details: &JobDetails| details.status.name() == "RUNNING" && details.priority == Priority::High;
    poll("the important job runs", || async { client.get_job(important).await.ok().filter(runs) }).await?;

    site.kill(&site.leader().await?);
    let status = format!("status {orders}");
    let names_it =
        || async { site.run("ann", &status).ok().filter(|text| text.contains("holds 4 with the priority high")) };
    poll("the status says whom the job waits for", names_it).await?;
    site.refused("ann", &format!("stop {orders} {}", site.path("saved").display()), "put those jobs below this one")?;
    site.run("bob", &format!("job priority {important} low"))?;
    site.until_checkpoint(orders).await?;

    site.run("admin", &format!("job priority {orders} high"))?;
    let upgrade = format!("upgrade {orders} --trial 0s -Djob.priority=normal");
    site.refused("ann", &upgrade, "an administrator has set the job's priority")?;
    site.run("admin", &upgrade)?;
    assert_eq!(client.get_job(orders).await?.priority, Priority::Normal);
    let causes = causes(&site.finish_orders(orders).await?);
    assert!(causes.iter().all(|cause| *cause == FailureKind::Drained), "giving way is no failure: {causes:?}");
    Ok(())
}
