//! A mirrored job whose task manager freezes with its executor, and wakes beside the successor.

use std::fs;
use std::time::{Duration, SystemTime};

use rustix::process::{Pid, Signal, kill_process};
use tidemill_test_servers::until;

use crate::cluster::{Cluster, signal};
use crate::sink_contract::assert_each_once_in_order_by_digit;

/// The time for the successor's first commit. A frozen writer's transaction lasts at least a minute.
const COMMIT_LIMIT: Duration = Duration::from_secs(40);

/// The processes of a writer. They wake when this value is dropped, so that the cluster can stop.
pub(crate) struct Writer {
    task_manager: i32,
    executor: i32,
}

impl Drop for Writer {
    fn drop(&mut self) {
        for pid in [self.executor, self.task_manager].into_iter().filter_map(Pid::from_raw) {
            // The signal fails only if the process has exited.
            let _ = kill_process(pid, Signal::CONT);
        }
    }
}

/// A job with the sink of `trap.rs`.
pub(crate) struct MirroredJob {
    cluster: Cluster,
}

impl MirroredJob {
    /// Starts a job whose last argument is the trap's folder, and waits for its mirror.
    pub(crate) fn start(job: &[&str]) -> Self {
        let mut cluster = Cluster::start(1);
        cluster.settings.push("state.mirror=true");
        let folder = cluster.folder.path("");
        cluster.run(1, None, &[job, &[&folder]].concat());
        cluster.await_checkpoint();
        until("the mirror has a copy", || cluster.status()["zones"]["copies"][0].is_string());
        Self { cluster }
    }

    fn text(&self, name: &str) -> String {
        fs::read_to_string(self.cluster.folder.path(name)).unwrap_or_default()
    }

    /// Reads the ids of a task manager and its executor from one of the trap's files.
    fn processes(&self, name: &str) -> [i32; 2] {
        let mut found = None;
        until("the sink names its processes", || {
            let text = self.text(name);
            found = text.split_once(' ').map(|pids| [pids.0, pids.1].map(|pid| pid.parse().unwrap()));
            found.is_some()
        });
        found.unwrap()
    }

    fn writer(&self, name: &str) -> Writer {
        let [task_manager, executor] = self.processes(name);
        Writer { task_manager, executor }
    }

    /// Freezes the writer after a checkpoint has completed, and before the transaction for its records begins.
    pub(crate) fn freeze_before_write(&self) -> Writer {
        self.cluster.folder.write("freeze", "");
        self.writer("frozen")
    }

    /// Stops the executor again and again until `is_open` finds its transaction, and then the task manager too.
    pub(crate) fn freeze_in_transaction(&self, mut is_open: impl FnMut() -> bool) -> Writer {
        let mut frozen = None;
        until("the executor stands still in a transaction", || {
            let writer = self.writer("writer");
            signal(writer.executor, Signal::STOP);
            frozen = is_open().then_some(writer);
            frozen.is_some()
        });
        let frozen = frozen.unwrap();
        signal(frozen.task_manager, Signal::STOP);
        frozen
    }

    /// Requires a successor that commits soon, is not disturbed when the predecessor wakes, and writes exact output.
    ///
    /// `read` returns the visible numbers in the destination's order.
    pub(crate) fn outlive(self, frozen: Writer, mut read: impl FnMut() -> Vec<u64>) {
        let frozen_at = SystemTime::now();
        until("a successor opens the sink", || self.processes("writer")[1] != frozen.executor);
        let successor = self.processes("writer")[1];
        let committed = self.cluster.folder.path(&format!("committed-{successor}"));
        until("the successor commits", || fs::exists(&committed).unwrap());
        let committed_at = fs::metadata(&committed).unwrap().modified().unwrap();
        let took = committed_at.duration_since(frozen_at).unwrap_or_default();
        let restarts = self.cluster.status()["restarts"].clone();
        println!("the successor committed {took:.2?} after the freeze");
        assert!(took < COMMIT_LIMIT, "the successor has waited for its predecessor");
        let mut await_progress = || {
            self.cluster.await_checkpoint();
            let before = read().len();
            until("further numbers are visible", || read().len() > before);
        };
        await_progress();

        // The task manager wakes later, or it would kill its executor before the write.
        signal(frozen.executor, Signal::CONT);
        until("the predecessor's write fails", || !self.text(&format!("failed-{}", frozen.executor)).is_empty());
        drop(frozen);
        await_progress();
        assert_eq!(self.text(&format!("failed-{successor}")), "");
        assert_eq!(self.cluster.status()["restarts"], restarts);
        self.cluster.stop();
        assert_each_once_in_order_by_digit(&read());
    }
}
