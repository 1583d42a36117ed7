//! Writes the pieces in an earlier attempt's snapshot that the destination lacks.

use serde::{Deserialize, Serialize};
use tidemill_failpoint::FailPoint;

use super::contract::MarkedSink;
use crate::runtime::checkpoint::EarlierFile;
use crate::user_error::UserError;

/// Name of the state that holds a sub-task's unwritten pieces.
pub(super) const UNWRITTEN: &str = "unwritten pieces";

/// The writer's name, and the mark of each piece in the snapshot.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Unwritten {
    pub(super) writer: String,
    pub(super) marks: Vec<u64>,
}

/// Writes the missing pieces under their writer's name. Any number of processes may try this at the same time.
pub(super) fn write_missing<T, F: MarkedSink<T>>(
    mut sink: F,
    Unwritten { writer, marks }: &Unwritten,
    snapshot: &EarlierFile<'_>,
) -> Result<(), UserError> {
    let Some(&last) = marks.last() else { return Ok(()) };
    // A savepoint's job may still run, and must not be shut out without need. This job's own writer is dead, and its
    // open transaction could delay the reading of the mark.
    if !snapshot.is_of_this_job() && sink.mark(writer)? >= Some(last) {
        return Ok(());
    }
    sink.take_over(writer)?;
    let written = sink.mark(writer)?;
    let mut staged = Vec::new();
    for (index, &mark) in marks.iter().enumerate().filter(|(_, mark)| Some(**mark) > written) {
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
