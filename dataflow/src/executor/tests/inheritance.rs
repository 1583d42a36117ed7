//! Tests that a successor continues the counters and the output of another shape of its job.

use std::fs;

use tidemill_model::checkpoint::CheckpointKind::{Periodic, Savepoint};

use super::generations::{FileMode, Generation, add_files, endless_files, new_flow, operator, sequence};
use super::savepoints::{failure, published};
use super::*;
use crate::flow::UnkeyedPartitioning;
use crate::pipe::Input;
use crate::sink::{SinkAttempt, TransactionalSink, TransactionalSinkAdapter, UserError};

/// Runs a shape until its hold, and leaves the commit to the successor. Returns the number of records written.
fn run_until_hold(folder: &Path, flow: FlowBuilder, attempt: u32) -> u64 {
    let mut job = Generation::new(folder, flow, attempt).start();
    job.await_output();
    job.hold(if attempt.is_multiple_of(2) { Periodic } else { Savepoint }, u64::from(attempt) + 1);
    job.kill()
}

fn hidden_files(folder: &Path, prefix: &str) -> Vec<String> {
    let names = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
    names.filter(|name| name.starts_with(prefix)).collect()
}

#[test]
fn file_output_has_each_record_once_after_several_rescales() {
    for mode in [FileMode::Staged, FileMode::Rolling] {
        let folder = tempfile::tempdir().unwrap();
        let (folder, out) = (folder.path(), folder.path().join("out"));
        let run = |(attempt, parallelism)| run_until_hold(folder, endless_files(mode, &out, parallelism), attempt);
        let written = (0..).zip([2, 5, 1, 3]).map(run).sum::<u64>()
            + Generation::new(folder, endless_files(mode, &out, 2), 4).start().drain();
        assert_eq!([hidden_files(folder, "."), hidden_files(&out, ".")].concat(), [""; 0]);
        let numbers = published(&out);
        assert_eq!(numbers.len() as u64, written, "{mode:?}");
        assert!(numbers.is_sorted_by(|one, next| one < next), "{mode:?}");
    }
}

#[test]
fn sinks_in_one_folder_may_be_added_and_swap_their_numbers() {
    let folder = tempfile::tempdir().unwrap();
    let (folder, out) = (folder.path(), folder.path().join("out"));
    let flow = |uids: &[&str]| {
        let mut flow = new_flow();
        uids.iter().for_each(|uid| add_files(&mut flow, uid, (FileMode::Rolling, &out), 1, None));
        flow
    };
    let written = run_until_hold(folder, flow(&["a"]), 0) + run_until_hold(folder, flow(&["b", "a"]), 1);
    // One sink opens while the other's parts are still hidden under its number.
    let mut job = Generation::new(folder, flow(&["a", "b"]), 2);
    let late = job.deployment.start.pop();
    let mut job = job.start();
    job.deployment.start.extend(late);
    assert_eq!(written + job.start().drain(), published(&out).len() as u64);
}

#[test]
fn rolling_output_may_move_to_another_folder() {
    let folder = tempfile::tempdir().unwrap();
    let flow = |name| endless_files(FileMode::Rolling, &folder.path().join(name), 2);
    let mut job = Generation::new(folder.path(), flow("old"), 0).start();
    job.await_output();
    job.hold(Savepoint, 1);
    job.notify(1);
    job.kill();
    let job = Generation::new(folder.path(), flow("new"), 1).start();
    job.await_output();
    assert_eq!(job.drain(), published(&folder.path().join("new")).len() as u64);
}

#[test]
fn a_rollback_removes_the_hidden_parts_of_vanished_subtasks() {
    let folder = tempfile::tempdir().unwrap();
    let (folder, out) = (folder.path(), folder.path().join("out"));
    let flow = |parallelism| endless_files(FileMode::Rolling, &out, parallelism);
    let mut job = Generation::new(folder, flow(1), 0).start();
    let restore = job.hold(Periodic, 1);
    job.kill();
    let successor = Generation::new(folder, flow(3), 1).start();
    tidemill_test_servers::until("a new subtask writes", || !hidden_files(&out, ".part-2-").is_empty());
    successor.kill();
    let mut job = Generation::new(folder, flow(1), 2);
    (job.deployment.restore, job.deployment.inheritance.checkpoint) = (Some(restore), None);
    job.start().kill();
    assert_eq!(hidden_files(&out, ".part-2-"), [""; 0]);
}

#[test]
fn a_job_that_ends_commits_the_checkpoint_of_its_former_shape() {
    let folder = tempfile::tempdir().unwrap();
    let (folder, out) = (folder.path(), folder.path().join("out"));
    let mut job = Generation::new(folder, endless_files(FileMode::Rolling, &out, 3), 0).start();
    job.await_output();
    let abort = Finalization::Abort { checkpoint: Some(job.hold(Periodic, 1)), keeps_staged: false };
    let written = job.kill();
    Generation::new(folder, endless_files(FileMode::Rolling, &out, 1), 1).executor.finalize(&abort).unwrap();
    assert_eq!(published(&out).len() as u64, written);
}

#[test]
fn a_successor_without_a_mount_blames_its_machine() {
    for mount in ["out", "checkpoints"] {
        let folder = tempfile::tempdir().unwrap();
        let flow = |parallelism| endless_files(FileMode::Rolling, &folder.path().join("out"), parallelism);
        run_until_hold(folder.path(), flow(1), 0);
        fs::remove_dir_all(folder.path().join(mount)).unwrap();
        let failure = failure(&Generation::new(folder.path(), flow(2), 1).start().events);
        assert_eq!((failure.kind, failure.vertex), (FailureKind::Io, None), "{failure}");
    }
}

/// Counts each number in the operator `uid`, which is chained to the source unless it has its own parallelism.
fn counting(uid: &str, own_parallelism: Option<u32>) -> FlowBuilder {
    let counters = Counters::default();
    let (counter, mut flow) = (counters.counter("seen"), FlowBuilder::new(counters));
    let count = move |_: u64| counter.add(1);
    let (source, numbers) = sequence(&mut flow, "numbers", 2, None);
    let vertex = own_parallelism.map_or(source, |parallelism| flow.add_vertex(parallelism));
    let map = operator(&mut flow, vertex, uid);
    if vertex == source {
        flow.end_in_sink(vertex, Map::new(numbers, count, map), DiscardSink);
    } else {
        flow.exchange(source, numbers, vertex, UnkeyedPartitioning::Rebalance);
        flow.end_in_sink(vertex, Map::new(Input::new(), count, map), DiscardSink);
    }
    flow
}

#[test]
fn counters_count_once_when_chains_split_vanish_and_merge() {
    let folder = tempfile::tempdir().unwrap();
    let shapes = [("a", None), ("a", Some(3)), ("b", Some(2)), ("b", Some(5))];
    let run = |(attempt, (uid, parallelism))| run_until_hold(folder.path(), counting(uid, parallelism), attempt);
    let before: u64 = (0..).zip(shapes).map(run).sum();
    let mut job = Generation::new(folder.path(), counting("b", None), 4).start();
    job.tell(CheckpointAction::Drain, 0);
    let seen = |end| {
        let TerminalState::Finished { accumulators, .. } = end else { panic!("{end:?}") };
        accumulators["seen"].unsigned_abs()
    };
    assert_eq!(ends(&job.events, 2).into_iter().map(seen).sum::<u64>(), before + job.kill());
}

/// Lists the subtasks whose transactions were aborted. Refuses subtasks from the fifth on.
#[derive(Clone, Default)]
struct AbortLog {
    subtask: u32,
    aborted: Arc<Mutex<Vec<u32>>>,
}

impl TransactionalSink<u64> for AbortLog {
    type Transaction = u8;

    fn open(&mut self, attempt: SinkAttempt) -> Result<(), UserError> {
        self.subtask = attempt.subtask;
        if attempt.subtask < 4 { Ok(()) } else { Err("too many subtasks".into()) }
    }

    fn begin(&mut self) -> Result<u8, UserError> {
        Ok(0)
    }

    fn write(&mut self, _: &mut u8, _record: u64, _time: i64) -> Result<(), UserError> {
        Ok(())
    }

    fn prepare(&mut self, _: &mut u8) -> Result<(), UserError> {
        Ok(())
    }

    fn commit(&mut self, _: &u8) -> Result<(), UserError> {
        Ok(())
    }

    fn abort_abandoned(&mut self) -> Result<(), UserError> {
        self.aborted.lock().unwrap().push(self.subtask);
        Ok(())
    }
}

#[test]
fn the_transactions_of_each_vanished_subtask_are_aborted_once() {
    for is_rollback in [false, true] {
        let (folder, log) = (tempfile::tempdir().unwrap(), AbortLog::default());
        let generation = |parallelism, attempt| {
            let mut flow = new_flow();
            let (vertex, numbers) = sequence(&mut flow, "numbers", parallelism, None);
            let sink = TransactionalSinkAdapter::new(log.clone(), operator(&mut flow, vertex, "sink"));
            flow.end_in_sink(vertex, numbers, sink);
            Generation::new(folder.path(), flow, attempt)
        };
        let restore = generation(if is_rollback { 2 } else { 3 }, 0).start().hold(Periodic, 1);
        let mut job = generation(2, 1);
        job.deployment.inheritance.parallelism_max = 6;
        if is_rollback {
            (job.deployment.restore, job.deployment.inheritance.checkpoint) = (Some(restore), None);
        }
        job.start().drain();
        log.aborted.lock().unwrap().sort_unstable();
        assert_eq!(*log.aborted.lock().unwrap(), [0, 1, 2, 3]);
    }
}
