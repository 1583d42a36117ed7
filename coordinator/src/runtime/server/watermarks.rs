//! Answers watermark reports within their session, so that they neither wait for the leader's actors nor delay them.

use tidemill_model::id::{LeaderEpoch, TaskManagerId};
use tidemill_model::protocol::{ExecutorWatermarks, FencedCommand, TaskManagerCommand};
use tokio::sync::mpsc;

use super::node::{Node, Replica};
use crate::runtime::replicated_log::ReplicatedLog;

pub(super) struct WatermarkResponder {
    pub(super) epoch: LeaderEpoch,
    pub(super) task_manager: TaskManagerId,
    /// A weak sender, because the leader closes a session by dropping its own.
    pub(super) commands: mpsc::WeakSender<FencedCommand>,
}

impl WatermarkResponder {
    pub(super) async fn answer(&self, node: &Node, replica: &Replica, report: ExecutorWatermarks) {
        let mut aligner = node.watermarks.lock().await;
        aligner.enter(self.epoch);
        let answer = replica.log.state().read(|state| {
            let job = state.jobs.get(&report.job)?;
            Some(aligner.answer(node.clock().now(), job, self.task_manager, report))
        });

        // A full queue would close the session, whereas the executor repeats an unanswered report.
        if let Some(answer) = answer
            && let Some(commands) = self.commands.upgrade()
            && commands.capacity() > commands.max_capacity() / 2
        {
            let command = TaskManagerCommand::Watermarks(answer);
            let _closed =
                commands.try_send(FencedCommand { epoch: self.epoch, task_manager: self.task_manager, command });
        }
    }
}
