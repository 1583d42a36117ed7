//! A subtask's part in the rounds of a hand-over: the scope of each snapshot, and the rests of its source.

use std::cell::Cell;
use std::time::Duration;

use crossbeam_channel::never;

use super::TaskContext;
use crate::checkpoint::RoundCommand;
use crate::push::TaskStopped;
use crate::state::{SnapshotScope, StateBackend};
use crate::support::clock::Stopwatch;

/// The longest wait of a barrier for its command. The snapshot is then a full one.
const COMMAND_WAIT: Duration = Duration::from_secs(2);
/// The most layers in a snapshot. Each adds handles to all later checkpoints.
const LAYERS_MAX: usize = 1024;
/// The least time for which a slowed source reads between rests.
const READING_MIN: Duration = Duration::from_millis(1);
/// The longest rest. It bounds the gap in the output after a slow step.
const REST_MAX: Duration = Duration::from_millis(100);

#[derive(Default)]
pub(super) struct RoundProgress {
    /// The last round whose barrier passed, and the layers of its snapshot. `None`: changes are not noted.
    last: Cell<Option<(u64, usize)>>,
    /// The start of the source's current phase, and its length if it is a rest. `None`: the source is not slowed.
    phase: Cell<Option<(Stopwatch, Option<Duration>)>>,
}

impl TaskContext {
    pub(crate) fn is_round(&self, checkpoint: u64) -> bool {
        self.notices().rounds.command(checkpoint) == RoundCommand::Round
    }

    /// Decides what keyed operators store at an aligned barrier, before it enters the chain.
    pub(crate) fn choose_scope(&self, checkpoint: u64) -> Result<(), TaskStopped> {
        let notices = self.notices();
        let watch = Stopwatch::start();
        while notices.rounds.command(checkpoint) == RoundCommand::Awaited
            && notices.aborted() < checkpoint
            && let Some(left) = COMMAND_WAIT.checked_sub(watch.elapsed())
        {
            self.wait_for_signal(&never(), Some(left))?;
        }
        let last = self.inner.rounds.last.take();
        if !self.is_round(checkpoint) {
            return Ok(());
        }
        // The notes of a round that did not complete are lost with its snapshot.
        let last = last.filter(|(round, layers)| *round == notices.completed() && *layers < LAYERS_MAX);
        let (scope, layers) =
            last.map_or((SnapshotScope::Base, 1), |(since, layers)| (SnapshotScope::Changes { since }, layers + 1));
        self.inner.rounds.last.set(Some((checkpoint, layers)));
        self.inner.backend.get().inspect(|backend| backend.set_scope(scope));
        Ok(())
    }

    /// Returns the scope of the barrier that passes the chain.
    pub(crate) fn snapshot_scope(&self) -> SnapshotScope {
        self.inner.backend.get().map(StateBackend::scope).unwrap_or_default()
    }

    /// Returns how long a source must rest, so that its successor catches up. `None`: it may read one step.
    #[inline]
    pub(crate) fn rest(&self) -> Option<Duration> {
        let slowdown = self.notices().rounds.slowdown();
        let before = self.inner.rounds.phase.take();
        if slowdown == 0 {
            return None;
        }
        let (watch, rest) = match before {
            Some((watch, length)) if watch.elapsed() < length.unwrap_or(READING_MIN) => (watch, length),
            Some((watch, None)) => {
                let rest = watch.elapsed().saturating_mul(2u32.saturating_pow(slowdown.into()) - 1);
                (Stopwatch::start(), Some(rest.min(REST_MAX)))
            }
            Some((_, Some(_))) | None => (Stopwatch::start(), None),
        };
        self.inner.rounds.phase.set(Some((watch, rest)));
        rest.map(|rest| rest.saturating_sub(watch.elapsed()))
    }
}
