//! Composes a session's heartbeats, which carry each job's progress and new figures.

use std::collections::BTreeMap;
use std::sync::Arc;

use prost::Message;
use tidemill_model::health::{MachineHealth, NetworkMounts};
use tidemill_model::id::JobId;
use tidemill_model::protocol::TaskManagerMessage;
use tidemill_model::status::ExecutorFigures;
use tidemill_proto::{convert, pb};

use super::agent_loop::AgentStatus;
use super::health::SharedHealth;

/// Room for figures in one heartbeat: half of the least `rpc.max-message-size`. A larger message would end the session.
const FIGURES_BYTES_MAX: usize = 1 << 20;

#[derive(Default)]
pub(super) struct HeartbeatBuilder {
    sequence: u64,
    /// The verdicts that the leader has; `None` before the first heartbeat.
    health: Option<MachineHealth>,
    /// The mounts that the leader has.
    mounts: NetworkMounts,
    /// Each job's figures that the leader has, with the number of their heartbeat.
    sent: BTreeMap<JobId, (u64, Vec<Arc<ExecutorFigures>>)>,
}

fn size(figures: &[Arc<ExecutorFigures>]) -> usize {
    figures.iter().map(|figures| pb::ExecutorFigures::from(figures.as_ref()).encoded_len()).sum()
}

/// Returns a job's figures and their size. Users' metrics give way if the figures exceed a heartbeat.
fn fitted(mut figures: Vec<Arc<ExecutorFigures>>) -> (usize, Vec<Arc<ExecutorFigures>>) {
    let whole = size(&figures);
    if whole <= FIGURES_BYTES_MAX {
        return (whole, figures);
    }
    let subtasks = figures.iter_mut().flat_map(|executor| &mut Arc::make_mut(executor).subtasks);
    subtasks.for_each(|(_, figures)| figures.metrics.clear());
    (size(&figures), figures)
}

impl HeartbeatBuilder {
    pub(super) fn next(&mut self, status: &AgentStatus, health: &SharedHealth) -> pb::TaskManagerMessage {
        self.sequence += 1;
        let mut jobs = status.progress();
        for (job, copy) in &status.copies {
            jobs.entry(*job).or_default().copy.clone_from(copy);
        }
        let mut jobs: Vec<_> = jobs.into_iter().collect();
        self.sent.retain(|job, _| jobs.binary_search_by_key(job, |(job, _)| *job).is_ok());
        // Jobs that found no room go first in the next heartbeat.
        jobs.sort_by_key(|(job, _)| self.sent.get(job).map(|(sequence, _)| *sequence));
        let mut room = FIGURES_BYTES_MAX;
        for (job, progress) in &mut jobs {
            let figures = std::mem::take(&mut progress.figures);
            if self.sent.get(job).is_some_and(|(_, sent)| *sent == figures) {
                continue;
            }
            let (bytes, fitted) = fitted(figures.clone());
            if let Some(left) = room.checked_sub(bytes) {
                (room, progress.figures) = (left, fitted);
                self.sent.insert(*job, (self.sequence, figures));
            }
        }
        let mut sent: pb::TaskManagerMessage =
            TaskManagerMessage::Heartbeat { sequence: self.sequence, progress: jobs }.into();
        if let Some(pb::task_manager_message::Message::Heartbeat(heartbeat)) = &mut sent.message {
            self.add_news(heartbeat, health);
        }
        sent
    }

    fn add_news(&mut self, heartbeat: &mut pb::Heartbeat, health: &SharedHealth) {
        let verdicts = health.verdicts.borrow();
        if self.health.as_ref() != Some(&verdicts) {
            heartbeat.health = Some(self.health.insert(verdicts.clone()).clone().into());
        }
        let mounts = health.mounts.own();
        if self.mounts != *mounts {
            self.mounts = mounts.clone();
            heartbeat.network_mounts = convert::mounts_to_pb(&mounts);
        }
    }
}
