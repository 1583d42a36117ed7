//! Names the paths and outcomes of reshapes and moves, for the totals.

use std::collections::BTreeMap;

use tidemill_coordinator::engine::replicated::{CommandBody, JobState, ReshapeCommand};
use tidemill_model::checkpoint::CheckpointKind;
use tidemill_model::execution::Schedule;
use tidemill_model::status::{Reshape, ReshapeKind, ReshapePhase};

use super::program::Version;
use crate::invariants::undisturbed::SUSPICION;

/// Words in the reason of an abandonment, and the path's name. The first match counts.
const ABANDONED: [(&str, &str); 9] = [
    ("a user cancelled", "abandoned: cancelled"),
    ("slots", "abandoned: no slots"),
    ("timed out", "abandoned: timeout"),
    ("refuses to plan", "abandoned: no plan"),
    ("cannot read the state", "abandoned: unreadable state"),
    ("restarted first", "abandoned: restart"),
    ("the job is", "abandoned: job ends"),
    ("executor process", "abandoned: standby dies"),
    ("has finished", "abandoned: finished operator"),
];

/// Returns the paths that an applied command takes.
pub(super) fn taken(body: &CommandBody, before: &JobState, after: &JobState) -> Vec<&'static str> {
    let phase = |number| before.reshaping.history.iter().find(|it| it.number == number).map(|it| it.phase);
    let mut paths: Vec<_> =
        after.reshaping.history.iter().filter_map(|reshape| outcome(phase(reshape.number)?, reshape)).collect();
    if let CommandBody::Reshape { command: ReshapeCommand::HandOver { checkpoint, schedule, .. }, .. } = body {
        paths.push(match (schedule, before.checkpoints.completed[checkpoint].kind) {
            (None, _) => "hand-over of a stuck job",
            (Some(_), CheckpointKind::Periodic) => "hand-over at a checkpoint",
            (Some(_), CheckpointKind::Savepoint) => "hand-over at a savepoint",
        });
        let [old, new] = [before, after].map(|job| Version::of(&job.spec));
        paths.extend((old.sink != new.sink).then_some("hand-over to another sink"));
    }
    if matches!(body, CommandBody::RecordSchedule { .. }) && after.schedule.iter().any(is_doubled_up) {
        paths.push("doubled up");
    }
    if let CommandBody::Relocate { reason, .. } = body {
        paths.extend(reason.contains(SUSPICION).then_some("left a suspect"));
        paths.extend(reason.contains("has the priority").then_some("gave way"));
    }
    paths
}

fn outcome(before: ReshapePhase, reshape: &Reshape) -> Option<&'static str> {
    let says = |words| reshape.reason.as_ref().is_some_and(|reason| reason.contains(words));
    Some(match (reshape.phase, reshape.kind) {
        (phase, _) if phase == before => return None,
        (ReshapePhase::Completed, ReshapeKind::Rescale) => "completed: rescale",
        (ReshapePhase::Completed, ReshapeKind::Upgrade) if reshape.description.starts_with("back") => "completed: back",
        (ReshapePhase::Completed, ReshapeKind::Upgrade) => "completed: upgrade",
        (ReshapePhase::Completed, ReshapeKind::Drain) => "completed: drain",
        (ReshapePhase::Completed, ReshapeKind::Spread) if reshape.description.starts_with("into") => {
            "completed: packing"
        }
        (ReshapePhase::Completed, ReshapeKind::Spread) => "completed: spread",
        (ReshapePhase::RolledBack, _) if before == ReshapePhase::Completed => "rolled back: in the trial",
        (ReshapePhase::RolledBack, _) if says("a user cancelled") => "rolled back: cancelled",
        (ReshapePhase::RolledBack, _) if says("timed out") => "rolled back: timeout",
        (ReshapePhase::RolledBack, _) => "rolled back: at the start",
        (ReshapePhase::Abandoned, _) if reshape.request.is_none() && says("timed out") => "abandoned: stalled move",
        (ReshapePhase::Abandoned, _) => {
            ABANDONED.iter().find(|(words, _)| says(words)).map_or("abandoned: other", |(_, name)| name)
        }
        _ => return None,
    })
}

/// Tells whether a slot holds subtasks with different indexes.
pub(super) fn is_doubled_up(schedule: &Schedule) -> bool {
    let mut indexes = BTreeMap::new();
    schedule.attempts.iter().any(|(vertex, at)| *indexes.entry(at.slot).or_insert(vertex.subtask) != vertex.subtask)
}
