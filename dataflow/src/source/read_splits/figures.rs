//! Publishes a source's backlog, and the split that holds its event time back.

use tidemill_model::status::SplitFigures;

use super::SplitTask;
use crate::figures::SourceMetrics;
use crate::push::{Push, blame};
use crate::record::Timestamp;
use crate::source::{Source, SplitReader, SplitTimeAssigner};

const NAME_CHARS_MAX: usize = 200;

impl<S: Source, W: SplitTimeAssigner<S::Out>, N: Push<S::Out>> SplitTask<S, W, N> {
    #[cold]
    pub(super) fn publish_figures(&self) {
        let backlogs = self.open.iter().map(|split| blame(&self.operator, || split.reader.backlog()));
        self.context.meter().set_source(SourceMetrics {
            backlog_records: backlogs.reduce(|sum, next| Some(sum?.saturating_add(next?))).flatten(),
            backlog_splits: Some(self.unread_splits() as u64),
            slowest_split: self.slowest_split(),
        });
    }

    fn slowest_split(&self) -> Option<SplitFigures> {
        let watermarks = &self.target.watermarks;
        let active = self.open.iter().filter(|split| self.timed && !watermarks.is_idle(split.number));
        let split = active.min_by_key(|split| (watermarks.of(split.number), split.last_record))?;
        Some(SplitFigures {
            name: blame(&self.operator, || format!("{:?}", split.reader.split()))
                .chars()
                .take(NAME_CHARS_MAX)
                .collect(),
            watermark: Some(watermarks.of(split.number)).filter(|time| *time > Timestamp::MIN),
            silent_ms: u64::try_from(self.context.processing_time().saturating_sub(split.last_record)).unwrap_or(0),
        })
    }
}
