//! The ways in which a zone is lost, and the time that its jobs have to run again.

use std::fmt;
use std::time::Duration;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ZoneFault {
    /// The processes die, and their machines refuse connections.
    Killed,
    /// The servers pause. Their executors go on, as beside any wrong suspicion.
    Frozen,
    CutOff,
}

impl ZoneFault {
    pub(crate) const ALL: [Self; 3] = [Self::Killed, Self::Frozen, Self::CutOff];
}

/// What a lost zone holds, besides one coordinator.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ZoneContent {
    /// A job without mirrors.
    Job,
    MirroredJob,
    /// Only the mirrors of a job.
    Mirrors,
}

/// The loss of one zone of three. The zone returns later.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Outage {
    pub fault: ZoneFault,
    pub content: ZoneContent,
    /// Whether the zone's coordinator leads.
    pub has_leader: bool,
}

impl Outage {
    pub(crate) fn all() -> Vec<Self> {
        let mut all = Vec::new();
        for fault in ZoneFault::ALL {
            for content in [ZoneContent::Job, ZoneContent::MirroredJob, ZoneContent::Mirrors] {
                all.extend([false, true].map(|has_leader| Self { fault, content, has_leader }));
            }
        }
        all
    }

    /// Returns the time from the fault until all subtasks have started again: the timers, and a second of delays.
    pub(crate) fn deadline(self) -> Duration {
        let detection = match (self.fault, self.content) {
            (ZoneFault::Killed, _) => 0,
            (_, ZoneContent::MirroredJob) => 500,
            (_, ZoneContent::Job | ZoneContent::Mirrors) => 3000,
        };
        let election = match (self.has_leader, self.fault) {
            (false, _) => 0,
            (true, ZoneFault::Killed) => 1000,
            (true, ZoneFault::Frozen | ZoneFault::CutOff) => 2500,
        };
        Duration::from_millis(detection + election + 1000)
    }
}

impl fmt::Display for Outage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let content = match self.content {
            ZoneContent::Job => "job",
            ZoneContent::MirroredJob => "mirrored-job",
            ZoneContent::Mirrors => "mirrors",
        };
        let fault = match self.fault {
            ZoneFault::Killed => "killed",
            ZoneFault::Frozen => "frozen",
            ZoneFault::CutOff => "cut-off",
        };
        write!(f, "zone-of-{content}-{fault}{}", if self.has_leader { "-with-leader" } else { "" })
    }
}
