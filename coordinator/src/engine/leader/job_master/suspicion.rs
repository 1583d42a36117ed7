//! Chooses the task managers that a job leaves for its mirrors when they stop answering.
//!
//! A suspicion may be wrong, so the move is cheap and safe. It needs current copies on task managers that answer. It is
//! an ordinary restart from the newest checkpoint, which the restart strategy does not count. The suspect keeps its
//! session, and finds the cancellation of its tasks there when it wakes. Nothing waits for that.

use std::time::Duration;

use tidemill_model::id::TaskManagerId;
use tidemill_model::restart::RestartStrategy;
use tidemill_model::time::Instant;

use super::hosts::JobTaskManagers;
use crate::engine::leader::message::CopyHosts;

/// Time after a move in which no other follows, unless the suspect is found to be lost.
const MOVE_PAUSE: Duration = Duration::from_secs(60);

/// Time after a move in which further suspects count as part of the same loss.
const SAME_LOSS: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct SuspicionProgress {
    /// The current copies, as the resource manager knows them. They stay unchanged during a restart.
    pub(super) copies: CopyHosts,
    /// The time and the first suspect of the last move; `None` if the job may move at any time.
    last_move: Option<(Instant, TaskManagerId)>,
}

impl SuspicionProgress {
    pub(super) fn note_loss(&mut self, task_manager: TaskManagerId) {
        self.last_move.take_if(|(_, suspect)| *suspect == task_manager);
    }

    /// Marks the suspects as left whose mirrors all answer, unless the job has just moved for another suspicion.
    pub(super) fn mark_left(&mut self, now: Instant, restart: &RestartStrategy, hosts: &mut JobTaskManagers) {
        let since = self.last_move.map(|(at, _)| now.since(at));
        let is_new_move = since.is_none_or(|since| since >= MOVE_PAUSE);
        let is_same_loss = since.is_some_and(|since| since <= SAME_LOSS);
        if *restart == RestartStrategy::None || !(is_new_move || is_same_loss) {
            return;
        }
        let answers = |mirror: &TaskManagerId| hosts.is_usable(*mirror) && hosts.standing(*mirror).silence.is_none();
        let covered: Vec<TaskManagerId> = hosts
            .with_standing(|standing| standing.is_suspected() && !standing.is_left)
            .filter(|host| self.copies.get(host).is_some_and(|mirrors| mirrors.iter().all(answers)))
            .collect();
        for host in covered {
            hosts.change(host, |standing| standing.is_left = true);
            if is_new_move {
                self.last_move = Some((now, host));
            }
        }
    }
}
