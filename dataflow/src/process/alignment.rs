//! Exchanges the watermarks of alignment groups with the job's other executors, through the leader.
//!
//! One thread reports each group's local watermark, waits for the leader's answer, applies it and pauses. Only a report
//! causes an answer, so no queue grows towards a frozen process. While answers are missing, the last answer stays in
//! force for longer than an election takes. After that, each group aligns within this process until answers return.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use crossbeam_channel::{Receiver, RecvTimeoutError};
use tidemill_model::execution::JobDeployment;
use tidemill_model::id::JobVertexId;
use tidemill_model::protocol::{ExecutorMessage, GroupWatermark};

use super::Error;
use super::control::ControlSocket;
use crate::engine::watermark_reports::{CALM_INTERVAL, ReportInterval};
use crate::executor::Executor;
use crate::flow::Flow;
use crate::record::{END_OF_TIME, Timestamp};
use crate::support::spawn::{TaskKind, spawn};
use crate::support::watermark_group::SharedAlignmentGroup;

/// Time after which a report counts as lost, and is repeated.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(250);

/// Lost reports in a row after which sources stop waiting for other executors: 5 s. Unlike a deadline, a count does not
/// run out while this process is frozen.
const LOST_REPORTS_MAX: u32 = 20;

/// The alignment groups of a job, as one executor sees them.
pub(super) struct WatermarkExchange {
    groups: Vec<ExchangedGroup>,
}

struct ExchangedGroup {
    name: String,
    sources: Vec<JobVertexId>,
    members: SharedAlignmentGroup,
    interval: ReportInterval,
    /// Whether other executors are known to have had subtasks in the group.
    spans_executors: bool,
    /// Whether the current gap in the alignment has been logged.
    has_warned: bool,
}

impl WatermarkExchange {
    /// Makes groups with subtasks elsewhere wait for the first answer, so it must precede the tasks' start. Returns
    /// `None` if the job aligns no source.
    pub(super) fn new(flow: &Flow, executor: &mut Executor, deployment: &JobDeployment) -> Option<Self> {
        let mut sources_by_name: BTreeMap<&str, Vec<JobVertexId>> = BTreeMap::new();
        for vertex in &flow.graph().vertices {
            if let Some(alignment) = flow.alignment(vertex.id) {
                sources_by_name.entry(&alignment.group).or_default().push(vertex.id);
            }
        }

        let mut groups = Vec::new();
        for (name, sources) in sources_by_name {
            let attempts = deployment.schedule.attempts.iter().filter(|(subtask, _)| sources.contains(&subtask.vertex));
            let executors: BTreeSet<_> = attempts.map(|(_, at)| (at.slot.task_manager, at.attempt)).collect();
            let drifts = sources.iter().filter_map(|source| Some(flow.alignment(*source)?.drift_max_ms));
            let interval = ReportInterval::new(drifts.min().unwrap_or(0), executors.len());
            let spans_executors = executors.len() > 1;
            let members = executor.alignment_group(name);
            members.set_remote(spans_executors.then_some(Timestamp::MIN));
            groups.push(ExchangedGroup {
                name: name.to_owned(),
                sources,
                members,
                interval,
                spans_executors,
                has_warned: false,
            });
        }
        (!groups.is_empty()).then_some(Self { groups })
    }

    /// Starts the thread, which ends when `control` or `answers` closes.
    pub(super) fn start(
        mut self,
        control: Arc<ControlSocket>,
        answers: Receiver<Vec<GroupWatermark>>,
    ) -> Result<(), Error> {
        let body = move || self.run(&control, &answers);
        spawn(TaskKind::Control, "executor watermarks", body).map(drop).map_err(Error::set_up("start a thread"))
    }

    fn run(&mut self, control: &ControlSocket, answers: &Receiver<Vec<GroupWatermark>>) {
        let mut lost_reports: u32 = 0;
        loop {
            let report: Vec<GroupWatermark> = self.groups.iter().filter_map(ExchangedGroup::report).collect();
            let has_subtasks = !report.is_empty();
            if has_subtasks && control.write(ExecutorMessage::Watermarks(report)).is_err() {
                return;
            }
            match answers.recv_timeout(ANSWER_TIMEOUT) {
                Ok(answer) => {
                    lost_reports = 0;
                    let pause = self.groups.iter_mut().filter_map(|group| group.apply(&answer)).min();
                    std::thread::sleep(pause.unwrap_or(CALM_INTERVAL));
                    // Discarding a late answer keeps the next answer from being one report behind.
                    drop(answers.try_recv());
                }
                Err(RecvTimeoutError::Timeout) => {
                    lost_reports = lost_reports.saturating_add(has_subtasks.into());
                    if lost_reports >= LOST_REPORTS_MAX {
                        self.align_locally(
                            "no leader answers; check with `tidemill cluster status` that a leader runs",
                        );
                    }
                }
                Err(RecvTimeoutError::Disconnected) => return,
            }
        }
    }

    fn align_locally(&mut self, reason: &str) {
        for group in &mut self.groups {
            group.warn(reason);
            group.members.set_remote(None);
        }
    }
}

impl ExchangedGroup {
    /// Returns `None` if no subtask of the group runs here. The leader then retains the last report until it learns
    /// whether the subtasks have finished or failed.
    fn report(&self) -> Option<GroupWatermark> {
        Some(GroupWatermark { sources: self.sources.clone(), lowest: self.members.local_lowest()?, is_partial: false })
    }

    /// Applies this group's part of an answer, and returns the time until its next report; `None` if it needs none.
    fn apply(&mut self, answer: &[GroupWatermark]) -> Option<Duration> {
        let others = answer.iter().find(|group| group.sources == self.sources)?;
        self.spans_executors |= others.is_partial || others.lowest != END_OF_TIME;
        if others.is_partial {
            self.warn("some subtasks do not report; check with `tidemill status` that all subtasks run");
        } else {
            self.has_warned = false;
        }
        self.members.set_remote(Some(others.lowest));
        Some(self.interval.after(self.members.local_lowest()?, others.lowest))
    }

    fn warn(&mut self, reason: &str) {
        if self.spans_executors && !self.has_warned {
            self.has_warned = true;
            tracing::warn!("cannot align the watermarks of group {:?} across task managers: {reason}", self.name);
        }
    }
}
