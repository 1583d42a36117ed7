//! What the loss of each zone would stop, and the zones of one job.

use serde::Serialize;

use crate::id::JobId;

/// A zone's servers, and the effects of losing them all at once.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ZoneStatus {
    /// The name from `coordinator.zone` and `taskmanager.zone`, or that of a machine.
    pub name: String,
    /// The coordinators' names.
    pub coordinators: Vec<String>,
    /// The task managers' names.
    pub task_managers: Vec<String>,
    /// The slots of those task managers.
    pub slots: u32,
    /// Whether the other zones lack a quorum of answering voters. No job could restart then.
    pub loses_quorum: bool,
    /// The jobs that the loss would disturb, the worst effect first.
    pub jobs: Vec<AffectedJob>,
    /// The task managers whose data port does not answer the leader. Their loss is noticed later.
    pub unreached: Vec<String>,
}

/// A job that a zone's loss would disturb.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AffectedJob {
    /// The job's id.
    pub id: JobId,
    /// The job's name.
    pub name: String,
    /// What would happen to the job, given a quorum.
    pub effect: LossEffect,
}

/// What happens to a job when a zone is lost, from the worst to the mildest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum LossEffect {
    /// Restarts are disabled.
    Fails,
    /// The other zones have no slots for the job.
    Waits,
    /// The job has no checkpoint.
    StartsOver,
    /// The job doubles up in fewer slots.
    Shrinks,
    /// The job loads its newest checkpoint from the storage.
    Restarts,
    /// Mirrors in other zones have current copies of the state.
    Moves,
}

impl LossEffect {
    /// All effects, from the worst to the mildest.
    pub const ALL: [Self; 6] = [Self::Fails, Self::Waits, Self::StartsOver, Self::Shrinks, Self::Restarts, Self::Moves];

    /// Returns the name for programs, such as `starts-over`.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Fails => "fails",
            Self::Waits => "waits",
            Self::StartsOver => "starts-over",
            Self::Shrinks => "shrinks",
            Self::Restarts => "restarts",
            Self::Moves => "moves",
        }
    }

    fn description(self) -> &'static str {
        match self {
            Self::Fails => "would fail, because restarts are disabled",
            Self::Waits => "would stop until slots are free",
            Self::StartsOver => "would start over, without a checkpoint",
            Self::Shrinks => "would go on in fewer slots",
            Self::Restarts => "would restart from the checkpoint storage",
            Self::Moves => "would move to mirrors",
        }
    }
}

/// Jobs that a sentence names before it counts the rest.
const NAMED_MAX: usize = 5;

impl ZoneStatus {
    /// Describes the zone's loss in one sentence for each effect.
    #[must_use]
    pub fn consequences(&self) -> Vec<String> {
        let mut sentences = Vec::new();
        if self.loses_quorum {
            sentences.push("the coordinators would lose their quorum, so no job could restart or commit".to_owned());
        }
        let prefix = if self.loses_quorum { "with a quorum, " } else { "" };
        for alike in self.jobs.chunk_by(|one, other| one.effect == other.effect) {
            let mut names: Vec<String> = alike.iter().take(NAMED_MAX).map(|job| format!("{:?}", job.name)).collect();
            if alike.len() > NAMED_MAX {
                names.push(format!("and {} more", alike.len() - NAMED_MAX));
            }
            let noun = if alike.len() == 1 { "job" } else { "jobs" };
            sentences.push(format!("{prefix}{noun} {} {}", names.join(", "), alike[0].effect.description()));
        }
        if sentences.is_empty() {
            sentences.push("nothing would stop".to_owned());
        }
        if !self.unreached.is_empty() {
            let names = self.unreached.join(", ");
            sentences.push(format!("the leader would notice late, because it cannot reach the data port of {names}"));
        }
        sentences
    }
}

/// Where a job runs, and where its state is mirrored.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct JobZones {
    /// The zones of the running subtasks.
    pub running: Vec<String>,
    /// The zones of the current copies.
    pub copies: Vec<String>,
    /// Whether each subtask has a current copy outside its own zone.
    pub is_protected: bool,
    /// Why the job spans named zones, or is not protected despite `state.mirror`.
    pub notes: Vec<String>,
}

impl JobZones {
    /// Describes the zones in one line.
    #[must_use]
    pub fn summary(&self) -> String {
        let mut parts = vec![self.running.join(", ")];
        if self.is_protected {
            parts.push(format!("protected by copies in {}", self.copies.join(", ")));
        }
        parts.extend(self.notes.iter().cloned());
        parts.join("; ")
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    #[test]
    fn consequences_group_the_jobs_by_effect() {
        let job = |name: &str, effect| AffectedJob { id: JobId(Uuid::nil()), name: name.to_owned(), effect };
        let mut zone = ZoneStatus {
            name: "a".to_owned(),
            coordinators: Vec::new(),
            task_managers: Vec::new(),
            slots: 0,
            loses_quorum: false,
            jobs: Vec::new(),
            unreached: Vec::new(),
        };
        assert_eq!(zone.consequences(), ["nothing would stop"]);
        zone.jobs = vec![job("x", LossEffect::Waits), job("y", LossEffect::Moves), job("z", LossEffect::Moves)];
        let expected = [r#"job "x" would stop until slots are free"#, r#"jobs "y", "z" would move to mirrors"#];
        assert_eq!(zone.consequences(), expected);
    }
}
