//! Chooses the restored splits of a subtask.

use tidemill_model::execution::Failure;

use super::SPLITS;
use super::event_time::{MIXED, SPLIT_WATERMARKS};
use super::waiting::WaitingSplits;
use crate::record::Timestamp;
use crate::source::upgrade::UpgradeStateScope;
use crate::source::{Source, StateUpgrade};
use crate::task::TaskSetup;

pub(super) fn restored_splits<S: Source>(source: &S, setup: &TaskSetup) -> Result<WaitingSplits<S::Split>, Failure> {
    let context = setup.context();
    let state = |name| context.first_uid().state(name);
    let is_rescaled = setup.other_parallelism(&state(SPLITS)).is_some();
    // In a new deal, every subtask sees all splits in the same order.
    let (scope, first, step) = if is_rescaled && source.deals_splits_evenly() {
        (UpgradeStateScope::All, context.subtask().0 as usize, context.parallelism() as usize)
    } else {
        (UpgradeStateScope::Inherited, 0, 1)
    };
    let splits = StateUpgrade::splits(source.upgrade(), setup, &state(SPLITS), scope)?;
    let mut watermarks = scope.read::<Vec<Timestamp>>(setup, &state(SPLIT_WATERMARKS))?.concat();
    // Earlier releases stored no watermarks.
    if watermarks.len() != splits.len() {
        watermarks = vec![Timestamp::MIN; splits.len()];
    }
    watermarks.iter_mut().filter(|time| setup.discards_time(**time)).for_each(|time| *time = Timestamp::MIN);
    let (dormant, wanted): (Vec<_>, Vec<_>) =
        splits.into_iter().zip(watermarks).partition(|(split, _)| source.is_dormant(split));
    let (splits, watermarks) = wanted.into_iter().skip(first).step_by(step).unzip();
    let was_mixed = setup.restored_values(&state(MIXED))?.contains(&true);
    let mut waiting = WaitingSplits::new(splits, watermarks, is_rescaled || was_mixed);
    waiting.dormant.extend(dormant.into_iter().skip(first).step_by(step).map(|(split, _)| split));
    Ok(waiting)
}
