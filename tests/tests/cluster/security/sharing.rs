//! Quotas and priorities, through the command line and REST.

use anyhow::{Context, Result};
use serde_json::{Value, json};
use tidemill::job_client::{JobDetails, Priority};
use tidemill_model::execution::FailureKind;
use tidemill_test_servers::poll;

use super::probes::CallerCredentials;
use super::site::{TestDeployment, causes};

#[tokio::test]
async fn important_job_takes_the_slots_of_a_limited_user() -> Result<()> {
    let mut site = TestDeployment::secured(3, 2, &[]).await?;
    site.add_user("ann", "submitter")?;
    site.add_user("bob", "submitter")?;
    site.refused("ann", "quota set ann --slots 9", "needs the role admin")?;
    site.run("admin", "quota set --default --slots 3")?;
    let (orders, _) = site.start_small_orders("ann", "").await?;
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

#[tokio::test]
async fn limited_user_escapes_neither_by_a_gift_nor_by_a_strategy() -> Result<()> {
    let site = TestDeployment::secured(1, 2, &[]).await?;
    for (user, role) in [("ann", "submitter"), ("bob", "submitter"), ("eve", "viewer")] {
        site.add_user(user, role)?;
    }
    site.run("admin", "quota set ann --slots 2 --priority low")?;
    let (orders, _) = site.start_small_orders("ann", "-Drestart-strategy.type=none ").await?;
    let status = || site.run("ann", &format!("status {orders}"));

    for giver in ["ann", "admin"] {
        site.refused(giver, &format!("job give {orders} eve"), "eve is a viewer")?;
    }
    site.refused("bob", &format!("job accept {orders}"), "is not offered to bob")?;
    assert!(site.run("ann", &format!("job give {orders} bob"))?.contains("stays yours"));
    assert!(status()?.contains("offered to bob"));
    site.refused("ann", "run --detached -p 2 JOB -- collect 3", "the quota is 2")?;

    // This job needs all four slots.
    assert!(site.run("admin", "quota set ann --keep-slots yes")?.contains("yes"));
    assert!(!status()?.contains("--keep-slots"));
    site.refused("bob", "run --detached -p 4 JOB -- secret shop-db", "did not follow the job")?;
    let waiting = site.newest_job().await?;
    let client = site.client();
    let waits = |details: &JobDetails| details.waiting_reason.as_ref().is_some_and(|it| it.contains("cannot restart"));
    poll("Bob's job waits for Ann's", || async { client.get_job(waiting).await.ok().filter(waits) }).await?;
    site.run("admin", "quota set ann --keep-slots no")?;
    poll("Bob's job has had the slots", || async {
        client.get_job(waiting).await.ok().filter(|it| it.status.is_terminal())
    })
    .await?;
    assert!(status()?.contains("--keep-slots yes"));

    site.run("bob", &format!("job accept {orders}"))?;
    assert_eq!(client.get_job(orders).await?.owner.as_deref(), Some("bob"));
    Ok(())
}

#[tokio::test]
async fn rest_serves_quotas_by_role_in_every_spelling_of_a_path() -> Result<()> {
    let site = TestDeployment::secured(3, 0, &[]).await?;
    site.add_user("ann", "submitter")?;
    site.add_user("eve", "viewer")?;
    let follower = if site.leader().await? == "c1" { "c2" } else { "c1" };
    let call = async |user: &str, call: &str, body: &str| -> Result<(u16, Value)> {
        let answer = CallerCredentials::user(&site.token(user)?).send(&site, follower, call, body).await?;
        let (head, body) = answer.split_once("\r\n\r\n").context("a whole answer")?;
        Ok((head.split(' ').nth(1).context("a status")?.parse()?, serde_json::from_str(body).unwrap_or_default()))
    };
    let own = "POST /v1/tidemill/quotas/users/ann";
    assert_eq!(call("admin", "POST /v1/tidemill/quotas/default", r#"{"slots_max": 3, "jobs_max": 2}"#).await?.0, 200);
    assert_eq!(call("admin", own, r#"{"slots_max": null, "keeps_slots": false}"#).await?.0, 200);
    for body in ["{}", r#"{"slots": 1}"#, r#"{"slots_max": -1}"#, r#"{"priority_max": "urgent"}"#] {
        assert_eq!(call("admin", own, body).await?.0, 400, "{body}");
    }
    assert_eq!(call("admin", "DELETE /v1/tidemill/quotas/users/ida", "").await?.0, 400);

    for spelling in ["/v1/tidemill/X", "/v1/tidemill/X/", "/v1//tidemill//X", "/v1/%74idemill/X", "/v1/tidemill/X/?a=b"]
    {
        for list in ["programs", "quotas"] {
            let get = format!("GET {}", spelling.replace('X', list));
            assert_eq!((call("eve", &get, "").await?.0, call("ann", &get, "").await?.0), (403, 200), "{get}");
        }
        for change in ["POST quotas/users/ann", "POST quotas/default", "DELETE quotas/default"] {
            let (method, path) = change.split_once(' ').context("two words")?;
            let change = format!("{method} {}", spelling.replace('X', path));
            assert_eq!(call("ann", &change, r#"{"jobs_max": 9}"#).await?.0, 403, "{change}");
        }
    }
    let listed = json!({ "quotas": [{
        "user": "ann", "slots": 0, "slots_max": null, "jobs": 0, "jobs_max": 2, "priority_max": "normal", "keeps_slots": false,
    }] });
    assert_eq!(call("ann", "GET /v1/tidemill/quotas", "").await?.1, listed);
    assert_eq!(serde_json::from_str::<Value>(&site.run("ann", "quota list --json")?)?, listed);
    let (_, all) = call("admin", "DELETE /v1/tidemill/quotas/users/ann", "").await?;
    let ann = all["quotas"].as_array().context("a list")?.iter().find(|it| it["user"] == "ann").context("Ann")?;
    assert_eq!((&ann["slots_max"], &ann["keeps_slots"]), (&json!(3), &json!(true)));
    Ok(())
}
