//! Guarantee `exactly-once`, per record: a sink's committed output has no gaps, duplicates or counts from the wrong
//! state.

use std::collections::BTreeMap;

use tidemill_model::id::{ExecutionAttemptId, ExecutionVertexId, JobId};

use crate::sim::fact::{ObservedEvent, WrittenRecord};

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Violation {
    #[error("{sink} made {record:?} visible after {before:?}")]
    OutOfOrder {
        sink: ExecutionAttemptId,
        record: WrittenRecord,
        /// The previous record from the same source, if any.
        before: Option<WrittenRecord>,
    },
}

/// The last committed record of each source at each sink.
#[derive(Debug, Default)]
pub(crate) struct SinkCommitInvariant {
    last: BTreeMap<(JobId, ExecutionVertexId, u32), WrittenRecord>,
}

impl SinkCommitInvariant {
    pub(super) fn observe(&mut self, fact: &ObservedEvent<'_>) -> Result<(), Violation> {
        let ObservedEvent::Committed { sink, records } = fact else { return Ok(()) };
        for &record in *records {
            let before = self.last.insert((sink.job, sink.vertex, record.source), record);
            let follows = match before {
                None => record.count == 1,
                Some(before) => record.count == before.count + 1 && record.offset > before.offset,
            };
            if !follows {
                return Err(Violation::OutOfOrder { sink: *sink, record, before });
            }
        }
        Ok(())
    }
}
