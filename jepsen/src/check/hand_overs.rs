//! H1: a job changes hands at its newest checkpoint, and faults of coordinators defeat no reshape.

use tidemill_model::status::ReshapePhase;

use super::timeline::Timeline;
use super::verdict::Verdict;
use crate::host::Role;
use crate::record::Run;
use crate::schedule::Fault;
use crate::sequence::record::SequencePhaseData;

/// Returns `None` if the phase has neither a hand-over nor a reshape to judge.
pub fn check(run: &Run, record: &SequencePhaseData) -> Option<Verdict> {
    let invalid = |why: String| Some(Verdict::invalid(why, Vec::new(), (0, 0)));
    let mut hand_overs = 0;
    for job in &record.jobs {
        let timeline = Timeline::of(&run.events, job.job);
        for (&index, &checkpoint) in &timeline.hand_overs {
            let Some(checkpoint) = checkpoint else {
                return Some(Verdict::unknown(format!(
                    "no coordinator logged the checkpoint of the hand-over at {index}"
                )));
            };
            if let Some(why) = violation(&timeline, index, checkpoint) {
                return invalid(format!("job {}: {why}", job.job));
            }
        }
        hand_overs += timeline.hand_overs.len();
    }
    let completed = record.completed_reshapes();
    if completed > hand_overs {
        return invalid(format!("{completed} reshapes are completed, but the log has {hand_overs} hand-overs"));
    }
    let mut faults = run.faults_of(&record.phase).filter(|fault| !fault.fault.is_reshape());
    let spares_job =
        faults.all(|it| it.fault == Fault::Kill && it.targets.iter().all(|host| host.role == Role::Coordinator));
    if let Some(failed) = record.reshapes.iter().find(|reshape| spares_job && reshape.phase != ReshapePhase::Completed)
    {
        let (kind, phase, reason) =
            (failed.kind.name(), failed.phase.name(), failed.reason.as_deref().unwrap_or_default());
        return invalid(format!(
            "only coordinators were killed, but the {kind} {} is {phase}: {reason}",
            failed.description
        ));
    }
    (hand_overs > 0).then(|| Verdict::valid(format!("{hand_overs} hand-overs, each at the newest checkpoint")))
}

/// Judges the hand-over at a log index. Returns `None` if it is correct.
fn violation(timeline: &Timeline<'_>, index: u64, checkpoint: u64) -> Option<String> {
    let newest = timeline.completed.range(..index).next_back().map(|(_, completion)| completion.id);
    if newest != Some(checkpoint) {
        return Some(format!("the hand-over at {index} names checkpoint {checkpoint}, but the newest was {newest:?}"));
    }
    let replaced = timeline.scheduled.range(..index).map(|(_, attempt)| *attempt).max()?;
    let is_later = |id: u64| timeline.completed.range(index..).any(|(_, completion)| completion.id == id);
    let (attempt, id, _) =
        timeline.acknowledged.iter().find(|(by, id, _)| by.attempt.0 <= replaced && is_later(*id))?;
    Some(format!("checkpoint {id} completed after the hand-over at {index}, with a part of the replaced {attempt:?}"))
}
