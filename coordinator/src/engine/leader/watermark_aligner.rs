//! Tells each executor how far the other subtasks of its alignment groups have read.
//!
//! An executor reports the lowest watermark of its subtasks in each group, and the answer has the lowest of all other
//! subtasks. The replicated schedule says which executors count, so finished subtasks and replaced attempts drop out
//! without a message. A subtask that starts or restarts has no watermark yet, and holds its group back. Every such wait
//! has a limit, after which answers omit the subtask and say so. Reports are observations: a new leader begins without
//! any, and the executors repeat theirs.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tidemill_model::execution::TerminalState;
use tidemill_model::id::{AttemptNumber, JobId, JobVertexId, LeaderEpoch, TaskManagerId};
use tidemill_model::protocol::{ExecutorWatermarks, GroupWatermark};
use tidemill_model::time::Instant;

use crate::engine::replicated::JobState;

/// Longest wait for a first report. It covers fetching and starting the program.
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// Time for which a report counts. A healthy executor sends several per second.
const REPORT_LIFETIME: Duration = Duration::from_secs(10);

/// The newest watermarks of all jobs' alignment groups.
#[derive(Debug, Default)]
pub struct WatermarkAligner {
    epoch: LeaderEpoch,
    /// Each group by its first source, so a job has at most one entry per vertex.
    groups: BTreeMap<(JobId, JobVertexId), BTreeMap<SubtaskHost, Observation>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum SubtaskHost {
    Executor(TaskManagerId, AttemptNumber),
    /// The subtask waits for its next attempt.
    Unassigned,
}

#[derive(Debug, Clone, Copy)]
struct Observation {
    lowest: i64,
    expires: Instant,
}

impl WatermarkAligner {
    /// Discards the observations of an earlier leadership.
    pub fn enter(&mut self, epoch: LeaderEpoch) {
        if epoch > self.epoch {
            self.epoch = epoch;
            self.groups.clear();
        }
    }

    /// Records a report from task manager `sender`, and answers for the groups in which the executor has a current
    /// attempt.
    pub fn answer(
        &mut self,
        now: Instant,
        job: &JobState,
        sender: TaskManagerId,
        report: ExecutorWatermarks,
    ) -> ExecutorWatermarks {
        self.groups.retain(|_, observations| observations.values().any(|known| now < known.expires));
        let reporter = SubtaskHost::Executor(sender, report.attempt);
        let mut groups = Vec::new();
        for GroupWatermark { sources, lowest, .. } in report.groups {
            let Some(&first) = sources.iter().find(|source| job.spec.graph.vertex(**source).is_some()) else {
                continue;
            };
            let hosts = hosts(job, &sources);
            if !hosts.contains(&reporter) {
                continue;
            }

            let observations = self.groups.entry((report.job, first)).or_default();
            observations.retain(|host, _| hosts.contains(host));
            observations.insert(reporter, Observation { lowest, expires: now + REPORT_LIFETIME });

            let mut others = GroupWatermark { sources, lowest: i64::MAX, is_partial: false };
            for host in hosts.into_iter().filter(|host| *host != reporter) {
                let starting = Observation { lowest: i64::MIN, expires: now + START_TIMEOUT };
                let known = observations.entry(host).or_insert(starting);
                if known.expires <= now {
                    others.is_partial = true;
                } else {
                    others.lowest = others.lowest.min(known.lowest);
                }
            }
            groups.push(others);
        }
        ExecutorWatermarks { job: report.job, attempt: report.attempt, groups }
    }
}

/// Returns where the unfinished subtasks of `sources` run.
fn hosts(job: &JobState, sources: &[JobVertexId]) -> BTreeSet<SubtaskHost> {
    let subtasks = job.spec.graph.execution_vertices().filter(|subtask| sources.contains(&subtask.vertex));
    let hosts = subtasks.filter_map(|subtask| {
        let scheduled = job.schedule.as_ref().and_then(|schedule| schedule.attempts.get(&subtask));
        match (scheduled.filter(|_| !job.awaiting.contains(&subtask)), job.terminal.get(&subtask)) {
            (Some(scheduled), None) => Some(SubtaskHost::Executor(scheduled.slot.task_manager, scheduled.attempt)),
            (Some(_), Some(TerminalState::Finished { .. })) => None,
            (None, _) | (_, Some(TerminalState::Canceled | TerminalState::Failed(_))) => Some(SubtaskHost::Unassigned),
        }
    });
    hosts.collect()
}

#[cfg(test)]
mod tests {
    use tidemill_model::id::{ExecutionVertexId, SubtaskIndex};
    use tidemill_model::time::Timestamp;

    use super::*;
    use crate::engine::fixture::{finished, schedule, spec, task_manager};

    /// The source subtask on task manager 2.
    const SECOND: ExecutionVertexId = ExecutionVertexId { vertex: JobVertexId(0), subtask: SubtaskIndex(1) };

    const HELD: Option<(i64, bool)> = Some((i64::MIN, false));
    const OMITTED: Option<(i64, bool)> = Some((i64::MAX, true));

    struct Fixture {
        aligner: WatermarkAligner,
        job: JobState,
        elapsed: Duration,
    }

    impl Fixture {
        fn new() -> Self {
            let mut job = JobState::new(spec(1), Timestamp(1));
            job.schedule = Some(schedule(&job.spec, 0));
            job.awaiting.clear();
            Self { aligner: WatermarkAligner::default(), job, elapsed: Duration::ZERO }
        }

        /// Returns the answer's watermark, and whether the answer is partial.
        fn report(&mut self, sender: u128, attempt: u32, lowest: i64) -> Option<(i64, bool)> {
            let groups = vec![GroupWatermark { sources: vec![JobVertexId(0)], lowest, is_partial: false }];
            let report = ExecutorWatermarks { job: self.job.spec.id, attempt: AttemptNumber(attempt), groups };
            let now = Instant::from_origin(self.elapsed);
            let answer = self.aligner.answer(now, &self.job, task_manager(sender).id, report);
            answer.groups.first().map(|group| (group.lowest, group.is_partial))
        }

        /// Lets time pass while only task manager 1 reports, and returns its last answer.
        fn report_for(&mut self, time: Duration) -> Option<(i64, bool)> {
            for _ in 0..time.as_secs() {
                self.report(1, 0, 50);
                self.elapsed += Duration::from_secs(1);
            }
            self.report(1, 0, 50)
        }
    }

    #[test]
    fn group_waits_for_every_first_report() {
        let mut fixture = Fixture::new();
        assert_eq!(fixture.report(1, 0, 50), HELD);
        assert_eq!(fixture.report(2, 0, 7), Some((50, false)));
        assert_eq!(fixture.report(1, 0, 50), Some((7, false)));
        fixture.aligner.enter(LeaderEpoch(9));
        assert_eq!(fixture.report(1, 0, 50), HELD);
    }

    #[test]
    fn silent_executor_is_omitted_until_it_reports() {
        let mut fixture = Fixture::new();
        assert_eq!(fixture.report_for(START_TIMEOUT / 2), HELD);
        assert_eq!(fixture.report_for(START_TIMEOUT / 2), OMITTED);
        fixture.report(2, 0, 7);
        assert_eq!(fixture.report_for(REPORT_LIFETIME / 2), Some((7, false)));
        assert_eq!(fixture.report_for(REPORT_LIFETIME / 2), OMITTED);
    }

    #[test]
    fn finished_subtask_holds_nothing_back() {
        let mut fixture = Fixture::new();
        fixture.report(2, 0, 7);
        fixture.job.terminal.insert(SECOND, finished());
        assert_eq!(fixture.report(1, 0, 50), Some((i64::MAX, false)));
    }

    #[test]
    fn restarted_region_counts_only_by_its_new_attempt() {
        let mut fixture = Fixture::new();
        fixture.report(2, 0, 40);
        fixture.job.terminal.insert(SECOND, TerminalState::Canceled);
        assert_eq!(fixture.report(1, 0, 50), HELD);

        fixture.job.terminal.clear();
        fixture.job.schedule.as_mut().unwrap().attempts.get_mut(&SECOND).unwrap().attempt = AttemptNumber(1);
        assert_eq!(fixture.report(2, 0, 45), None);
        assert_eq!(fixture.report(1, 0, 50), HELD);
        assert_eq!(fixture.report(2, 1, 7), Some((50, false)));
        assert_eq!(fixture.report(1, 0, 50), Some((7, false)));
    }
}
