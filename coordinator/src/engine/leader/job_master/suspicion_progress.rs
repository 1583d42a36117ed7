//! The copies that let a job leave a suspect, and its last such move.

use tidemill_model::id::TaskManagerId;
use tidemill_model::time::Instant;

use crate::engine::leader::message::CopyHosts;

#[derive(Debug, Default)]
pub(super) struct SuspicionProgress {
    /// The current copies, as the resource manager knows them. They stay unchanged during a restart.
    pub(super) copies: CopyHosts,
    /// The time and the first suspect of the last move; `None` if the job may move at any time.
    pub(super) last_move: Option<(Instant, TaskManagerId)>,
}

impl SuspicionProgress {
    pub(super) fn note_loss(&mut self, task_manager: TaskManagerId) {
        self.last_move.take_if(|(_, suspect)| *suspect == task_manager);
    }
}
