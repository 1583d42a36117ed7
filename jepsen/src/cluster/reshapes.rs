//! Rescales, drains and upgrades the running job, and follows the change's phases.

use std::time::Duration;

use anyhow::{Context, ensure};
use tidemill::job_client::{JobDetails, reshape_request};
use tidemill_model::reshape::{ProgramChange, ReshapeRequest, ReshapeTarget};
use tidemill_model::status::{Reshape, ReshapeKind, ReshapePhase};

use super::{Cluster, READY_LIMIT, runs};
use crate::clock;
use crate::host::Host;

/// The recorded variable that each upgrade changes, so that the cluster sees another program.
pub const VERSION_VARIABLE: &str = "TIDEMILL_JOB_CHAOS_VERSION";

/// Time after which the leader gives a request up.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Shorter than most phases.
const POLL: Duration = Duration::from_millis(3);

const PHASES: [ReshapePhase; 5] = [
    ReshapePhase::Checking,
    ReshapePhase::WaitingForSlots,
    ReshapePhase::Preparing,
    ReshapePhase::Switching,
    ReshapePhase::Starting,
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum JobChange {
    Rescale(u32),
    Drain(Host),
    Upgrade,
}

/// A change that the leader has accepted.
#[derive(Debug, Clone, Copy)]
pub struct BegunChange {
    pub change: JobChange,
    /// The number of its reshape. A drain's may be higher.
    number: u32,
}

impl BegunChange {
    /// Returns the change's record; `None` for a drain that has begun no hand-over.
    pub fn reshape(self, details: &JobDetails) -> Option<&Reshape> {
        details.reshapes.iter().find(|reshape| reshape.number >= self.number && reshape.kind != ReshapeKind::Spread)
    }

    /// Explains an ended change that had no effect; `None` after success. A drain may succeed by a restart.
    pub fn failure(self, details: &JobDetails) -> Option<String> {
        let reshape = self.reshape(details).filter(|it| it.request.is_some() && it.phase != ReshapePhase::Completed)?;
        Some(reshape.reason.clone().unwrap_or_else(|| reshape.phase.name().to_owned()))
    }

    pub fn describe(self, details: &JobDetails) -> String {
        self.reshape(details).map_or_else(
            || "the job moved by a restart".to_owned(),
            |reshape| {
                let reason = reshape.reason.as_ref().map(|reason| format!(" ({reason})")).unwrap_or_default();
                format!("the {} {} is {}{reason}", reshape.kind.name(), reshape.description, reshape.phase.name())
            },
        )
    }

    pub fn has_ended(self, details: &JobDetails) -> bool {
        let mut hosts = details.attempts.iter().filter(|attempt| attempt.report.state.name() == "RUNNING");
        let has_ended = self.reshape(details).map(|reshape| reshape.phase.has_ended());
        match self.change {
            _ if details.status.is_terminal() => true,
            JobChange::Drain(host) => {
                let has_left = hosts.all(|it| it.task_manager.as_ref().is_some_and(|name| name.0 != host.to_string()));
                has_ended != Some(false) && runs(details) && has_left
            }
            JobChange::Rescale(_) | JobChange::Upgrade => has_ended == Some(true),
        }
    }
}

impl Cluster {
    pub fn begin_change(&mut self, change: JobChange) -> anyhow::Result<BegunChange> {
        let details = self.until("the leader knows the job", |cluster| cluster.job_details())?;
        let number = details.reshapes.last().map_or(1, |last| last.number + 1);
        let client = self.client(READY_LIMIT);
        let target = match change {
            JobChange::Drain(host) => {
                self.clients.run(async move { client.drain(&host.to_string()).await })??;
                return Ok(BegunChange { change, number });
            }
            JobChange::Rescale(parallelism) => ReshapeTarget::Parallelism(parallelism),
            JobChange::Upgrade => {
                let variables = [(VERSION_VARIABLE.to_owned(), number.to_string())].into();
                ReshapeTarget::Program(ProgramChange { variables, ..ProgramChange::default() })
            }
        };
        // A trial would hide a later fatal failure behind a rollback.
        let request = ReshapeRequest { timeout: TIMEOUT, trial: Duration::ZERO, ..reshape_request(target) };
        let reshape = self.clients.run(async move { client.reshape(details.id, &request).await })??;
        Ok(BegunChange { change, number: reshape.number })
    }

    /// Waits until the change has reached or passed a phase. A final phase stands for any end.
    pub fn until_phase(&self, begun: BegunChange, phase: ReshapePhase) -> anyhow::Result<JobDetails> {
        let deadline = clock::now() + clock::nanos(TIMEOUT + READY_LIMIT);
        let is_reached =
            |reshape: &Reshape| PHASES.iter().skip_while(|it| **it != phase).any(|it| *it == reshape.phase);
        loop {
            let details = self.job_details()?;
            if let Some(details) = details.filter(|it| begun.has_ended(it) || begun.reshape(it).is_some_and(is_reached))
            {
                return Ok(details);
            }
            ensure!(clock::now() < deadline, "timed out waiting until {:?} is {}", begun.change, phase.name());
            clock::pause(if phase.has_ended() { super::POLL } else { POLL });
        }
    }

    /// Waits for the change's end, and lets a drained task manager take tasks again.
    pub fn end_change(&mut self, begun: BegunChange) -> anyhow::Result<JobDetails> {
        let details = self.until_phase(begun, ReshapePhase::Completed)?;
        if let JobChange::Drain(host) = begun.change {
            let process = self.process(host).with_context(|| format!("undrain {host}: nothing runs there"))?.id;
            self.until_registered(host, process)?;
            let client = self.client(READY_LIMIT);
            self.clients.run(async move { client.undrain(&host.to_string()).await })??;
        }
        Ok(details)
    }
}
