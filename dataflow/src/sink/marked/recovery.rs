//! Checks a destination against an earlier attempt's snapshot, and writes the pieces that it lacks.

use serde::{Deserialize, Serialize};
use tidemill_failpoint::FailPoint;

use super::contract::MarkedSink;
use crate::checkpoint::{RestoredInProgressFile, RestoredSnapshots};
use crate::engine::snapshot::StateId;
use crate::user_error::{UserError, permanent};

/// Name of the state that holds a subtask's unwritten pieces.
pub(in crate::sink) const UNWRITTEN: &str = "unwritten pieces";

const WITHOUT_STATE: &str = "give the sink another uid and start with --allow-non-restored-state";

/// What a snapshot knows about one writer.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct WriterState {
    pub(super) writer: String,
    /// The mark of each piece in the snapshot.
    pub(super) marks: Vec<u64>,
    /// The mark that the destination had at least, or 0.
    pub(super) written: u64,
    /// `None` if the sink does not describe its destination.
    pub(super) destination: Option<String>,
    pub(super) bookmark: Option<u64>,
}

/// The [`WriterState`] of snapshots from 4fdad5b.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct Unwritten {
    writer: String,
    marks: Vec<u64>,
}

/// Returns the writers that a subtask inherits, each with its pieces.
pub(super) fn writers<'a>(
    restored: &'a RestoredSnapshots,
    id: &'a StateId,
) -> Result<Vec<(WriterState, RestoredInProgressFile<'a>)>, UserError> {
    let is_old = restored.is_stored_as::<Unwritten>(id);
    let name = if is_old { std::any::type_name::<Unwritten>() } else { std::any::type_name::<WriterState>() };
    let decode = |file: RestoredInProgressFile<'a>| {
        if !is_old {
            return Ok((file.value.decode()?, file));
        }
        let Unwritten { writer, marks } = file.value.decode()?;
        let written = marks.first().map_or(0, |first| first.saturating_sub(1));
        Ok((WriterState { writer, marks, written, destination: None, bookmark: None }, file))
    };
    let damaged = |error: crate::record::Error| permanent(format!("cannot restore the sink's state: {error}"));
    restored.files(id, &[name])?.into_iter().map(|file| decode(file).map_err(damaged)).collect()
}

impl WriterState {
    /// Writes the missing pieces under their writer's name. Any number of processes may try this at the same time.
    pub(super) fn recover<T>(
        &self,
        mut sink: impl MarkedSink<T>,
        snapshot: &RestoredInProgressFile<'_>,
    ) -> Result<(), UserError> {
        if let Some(stored) = &self.destination
            && let current = sink.destination()?
            && current.as_ref() != Some(stored)
        {
            return self.marks.last().map_or(Ok(()), |_| Err(elsewhere(stored, current)));
        }
        let Some(&last) = self.marks.last() else {
            return self.destination.as_ref().map_or(Ok(()), |_| self.read_mark(&mut sink).map(drop));
        };
        // A savepoint's job may still run, and must not be shut out without need. This job's own writer is dead, and its
        // open transaction could delay the reading of the mark.
        if !snapshot.is_of_this_job() && self.read_mark(&mut sink)? >= Some(last) {
            return Ok(());
        }
        sink.take_over(&self.writer)?;
        let written = self.read_mark(&mut sink)?;
        let mut staged = Vec::new();
        for (index, &mark) in self.marks.iter().enumerate().filter(|(_, mark)| Some(**mark) > written) {
            staged.extend_from_slice(&snapshot.piece(index)?);
            if staged.len() >= sink.gathering().bytes || mark == last {
                FailPoint::SinkCommitPre.hit();
                sink.write(&staged, mark)?;
                FailPoint::SinkCommitPost.hit();
                staged.clear();
            }
        }
        Ok(())
    }

    /// Reads the writer's mark. Fails if the destination has lost what the writer is known to have written.
    fn read_mark<T>(&self, sink: &mut impl MarkedSink<T>) -> Result<Option<u64>, UserError> {
        let Self { writer, written, .. } = self;
        let found = match self.bookmark {
            Some(bookmark) => sink.mark_from(writer, bookmark, *self.marks.last().unwrap_or(written))?,
            None => sink.mark(writer)?,
        };
        if found >= (*written > 0 || self.destination.is_some()).then_some(*written) {
            return Ok(found);
        }
        let found = found.map_or("no mark".to_owned(), |mark| format!("mark {mark}"));
        let destination = self.destination.as_deref().unwrap_or("the destination");
        Err(permanent(format!(
            "cannot resume writer {writer}: its last committed transaction has mark {written}, but {destination} \
             has {found}; the marks were deleted, or the destination was replaced or set back and lacks records; \
             restore its newest data, or to accept the loss, {WITHOUT_STATE}"
        )))
    }
}

fn elsewhere(stored: &str, current: Option<String>) -> UserError {
    let current = current.unwrap_or_else(|| "another destination".to_owned());
    permanent(format!(
        "the snapshot holds output for {stored}, but the sink writes to {current}; restore it with the earlier \
         destination, or to leave that output alone, {WITHOUT_STATE}"
    ))
}
