//! Crashes at each step of an exactly-once write, and an executor that resumes after it was replaced.

use std::fs;

use rustix::process::Signal;
use tidemill_test_servers::until;

use super::{BROKER, ReadCommittedConsumer};
use crate::cluster::{Cluster, signal};
use crate::sink_contract::assert_each_once_in_order_by_digit;

#[test]
fn crashes_between_write_steps_lose_and_repeat_nothing() {
    let mut tail = ReadCommittedConsumer::of_new_topic(&BROKER, "trapped", 3);
    let mut cluster = Cluster::start(1);
    let folder = cluster.folder.path("");
    cluster.run(2, None, &["kafka-trapped", &BROKER.address, "trapped", &folder]);
    cluster.await_checkpoint();
    // This step springs during a later crash's recovery.
    let recovering = cluster.folder.write("while-recovering", "");
    for step in ["while-staging", "before-commit", "between-pieces", "after-commit", "freeze"] {
        cluster.await_restart(|cluster| {
            let armed = cluster.folder.write(step, "");
            until(step, || !fs::exists(&armed).unwrap());
        });
        cluster.await_checkpoint();
    }
    assert!(!fs::exists(recovering).unwrap());

    let text = |name: &str| fs::read_to_string(cluster.folder.path(name)).unwrap_or_default();
    let frozen: Vec<i32> = text("frozen").split(' ').map(|pid| pid.parse().unwrap()).collect();
    signal(frozen[1], Signal::CONT);
    until("the replaced executor's write fails", || !text(&format!("failed-{}", frozen[1])).is_empty());
    signal(frozen[0], Signal::CONT);

    cluster.await_checkpoint();
    cluster.stop();
    let numbers: Vec<u64> = tail.values();
    assert!(numbers.len() > 1000);
    assert_each_once_in_order_by_digit(&numbers);
}
