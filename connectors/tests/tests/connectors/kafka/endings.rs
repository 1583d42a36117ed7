//! No end of a job loses output or positions, and a trial run takes nothing from the real one.

use std::fs;

use rdkafka::consumer::Consumer;
use tidemill_test_servers::{output, until};

use super::source::{first_partition, group};
use super::{BROKER, ReadCommittedConsumer, TIME};
use crate::cluster::Cluster;
use crate::sink_contract::assert_each_once;
use crate::sorted;

fn committed(topic: &str) -> Option<i64> {
    group(topic).committed_offsets(first_partition(topic, 0), TIME).unwrap().elements()[0].offset().to_raw()
}

#[test]
fn checkpointed_unsent_output_survives_cancel_and_stop() {
    let (mut tail, mut cluster) = (ReadCommittedConsumer::of_new_topic(&BROKER, "real", 1), Cluster::start(1));
    let (mut scratch, folder) = (ReadCommittedConsumer::of_new_topic(&BROKER, "scratch", 1), cluster.folder.path(""));
    let job = |to| ["kafka-copy-trapped", &BROKER.address, "held", to, &folder];
    BROKER.create_topic("held", 1);
    cluster.run(2, None, &job("real"));
    for (end, numbers) in [("cancel", 0..10), ("stop", 10..20)] {
        cluster.await_checkpoint();
        let outage = cluster.folder.write("outage", "");
        BROKER.fill("held", numbers.clone().map(|number| (0, 1, number)));
        until("a checkpoint holds the records", || committed("held") == Some(numbers.end));
        cluster.await_checkpoint();
        let pending = output(&mut cluster.command(&["sinks", "pending", &cluster.job]));
        assert!(pending.contains("bytes") && !pending.contains("is committed"), "{pending}");

        let savepoint = cluster.folder.path("savepoint");
        let mut command = cluster.command(&[end, &cluster.job]);
        let ending = command.args((end == "stop").then_some(&savepoint)).stderr(std::process::Stdio::piped()).spawn();
        until("the job begins to end", || {
            cluster.status()["status"].as_str().is_some_and(|status| !status.eq_ignore_ascii_case("running"))
        });
        fs::write(&outage, "for good").unwrap();
        let ended = ending.unwrap().wait_with_output().unwrap();
        assert!(cluster.await_failure().contains("cannot complete the output of checkpoint"));
        let snapshot = if end == "stop" {
            assert!(
                !ended.status.success()
                    && String::from_utf8_lossy(&ended.stderr).contains("holds the uncommitted output")
            );
            savepoint
        } else {
            format!("{}/{}/{}", cluster.folder.path("checkpoints"), cluster.job, cluster.status()["latest_checkpoint"])
        };
        fs::remove_file(outage).unwrap();
        cluster.submit(2, Some(&snapshot), &job("scratch"));
        assert!(cluster.await_failure().contains("the snapshot holds output for topic \"real\""));
        cluster.run(1, Some(&snapshot), &job("real"));
        until("the records are written", || tail.values::<i64>().contains(&(numbers.end - 1)));
    }
    output(&mut cluster.command(&["cancel", &cluster.job]));
    assert_eq!((sorted(tail.values::<u64>()), scratch.messages().len()), (Vec::from_iter(0..20), 0));
}

#[test]
fn stop_with_or_without_drain_commits_final_offsets() {
    let mut cluster = Cluster::start(1);
    cluster.settings.push("execution.checkpointing.interval=1 h");
    BROKER.create_topic("ended", 1);
    let mut savepoint = None;
    for (end, drains) in [(10, false), (20, true)] {
        let mut tail = ReadCommittedConsumer::of_new_topic(&BROKER, &format!("ended-{end}"), 1);
        cluster.run(
            2,
            savepoint.as_deref(),
            &["kafka-copy-at-least-once", &BROKER.address, "ended", &format!("ended-{end}")],
        );
        BROKER.fill("ended", (0..10).map(|number| (0, 1, number)));
        until("the records are copied", || tail.messages().len() == 10);
        let path = cluster.folder.path(&cluster.job);
        output(&mut cluster.command(&["stop", &cluster.job, if drains { "--drain" } else { &path }]));
        assert_eq!(committed("ended"), Some(end));
        savepoint = Some(path);
    }
}

#[test]
fn stop_repeats_nothing_in_the_at_least_once_sink() {
    let (mut tail, mut cluster) = (ReadCommittedConsumer::of_new_topic(&BROKER, "paused", 1), Cluster::start(1));
    let mut savepoint = None;
    for _ in 0..3 {
        cluster.run(2, savepoint.as_deref(), &["kafka-at-least-once", &BROKER.address, "paused"]);
        cluster.await_checkpoint();
        savepoint = Some(cluster.stop());
    }
    assert_each_once(&tail.values());
}
