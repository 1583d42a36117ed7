//! Naive reference implementation that stores each window separately.

use std::collections::BTreeMap;

use super::{AddRecordOutcome, FiredWindow, RecordOrWatermark, TimeWindow};

pub(super) enum OracleAssigner {
    Aligned {
        size: i64,
        slide: i64,
        offset: i64,
    },
    /// Sessions. `None`: each record supplies its gap.
    Session {
        gap: Option<i64>,
    },
}

/// Returns the fired windows and rejected records under the default event-time trigger.
pub(super) fn play(
    windows: &OracleAssigner,
    lateness: i64,
    steps: &[RecordOrWatermark],
) -> (Vec<FiredWindow>, Vec<AddRecordOutcome<i64>>) {
    let mut kept: BTreeMap<TimeWindow, Vec<i64>> = BTreeMap::new();
    let mut fired = Vec::new();
    let mut refused = Vec::new();
    let mut watermark = i64::MIN;
    for step in steps {
        match *step {
            RecordOrWatermark::Record { value, time, gap } => {
                let candidates = match windows {
                    OracleAssigner::Aligned { size, slide, offset } => aligned(*size, *slide, *offset, time),
                    OracleAssigner::Session { gap: fixed } => {
                        vec![session(&mut kept, time, fixed.unwrap_or(gap), lateness, watermark)]
                    }
                };
                let late = |window: &&TimeWindow| forgotten(**window, lateness) <= watermark;
                if candidates.is_empty() {
                    refused.push(AddRecordOutcome::NoWindow(value));
                } else if candidates.iter().all(|window| late(&window)) {
                    refused.push(AddRecordOutcome::Late(value));
                }
                for window in candidates.iter().filter(|window| !late(window)) {
                    let values = kept.entry(*window).or_default();
                    values.push(value);
                    if window.max_timestamp() <= watermark {
                        fired.push((*window, values.clone()));
                    }
                }
            }
            RecordOrWatermark::Watermark(time) => {
                let mut due: Vec<_> = kept.iter().map(|(window, values)| (*window, values.clone())).collect();
                due.retain(|(window, _)| watermark < window.max_timestamp() && window.max_timestamp() <= time);
                due.sort_by_key(|(window, _)| (window.max_timestamp(), window.start));
                fired.extend(due);
                watermark = time;
                kept.retain(|window, _| forgotten(*window, lateness) > watermark);
            }
        }
    }
    (fired, refused)
}

fn forgotten(window: TimeWindow, lateness: i64) -> i64 {
    window.max_timestamp().saturating_add(lateness)
}

fn aligned(size: i64, slide: i64, offset: i64, time: i64) -> Vec<TimeWindow> {
    let size = i128::from(size);
    let slide = i128::from(slide);
    let offset = i128::from(offset);
    let time = i128::from(time);
    let around = (time - offset) / slide;
    let reach = size / slide + 2;
    let starts = (around - reach..=around + reach).map(|index| index * slide + offset);
    let covering = starts.filter(|start| *start <= time && time < start + size);
    covering.map(|start| TimeWindow::clamped(start, start + size)).collect()
}

/// Merges a record's session with overlapping sessions, and stores it unless late.
fn session(
    kept: &mut BTreeMap<TimeWindow, Vec<i64>>,
    time: i64,
    gap: i64,
    lateness: i64,
    watermark: i64,
) -> TimeWindow {
    let start = time.min(i64::MAX - 1);
    let mut merged = TimeWindow::new(start, start.saturating_add(gap));
    let mut values = Vec::new();
    while let Some(other) = kept.keys().find(|other| other.overlaps(merged)).copied() {
        values.extend(kept.remove(&other).expect("it was found"));
        merged = merged.cover(other);
    }
    if forgotten(merged, lateness) > watermark {
        kept.insert(merged, values);
    }
    merged
}
