//! Tests of when a job leaves a task manager that does not answer.

use std::time::Duration;

use expect_test::expect;
use tidemill_model::execution::ExecutionState;
use tidemill_model::id::CheckpointId;
use tidemill_model::job::JobSpec;
use tidemill_model::protocol::{MirrorCopy, Progress};
use tidemill_model::restart::RestartStrategy;
use tidemill_model::zone::Zone;

use super::checkpoints::checkpointed;
use super::{Harness, JobMasterEvent, JobReport, host};
use crate::engine::fixture::{attempt, report, task_manager};
use crate::engine::leader::Silence::{self, Late, Suspected};

const SECOND: Duration = Duration::from_secs(1);

impl Harness {
    /// Returns a job whose checkpoint 1 is copied by task manager 3, in another zone.
    fn mirrored(spec: JobSpec) -> Self {
        let mut harness = Self::run(spec);
        let report = JobReport { zone: Zone::new("b", ""), ..JobReport::default() };
        harness.step(JobMasterEvent::TaskManagerRegistered { location: task_manager(3), report });
        let progress = Progress { wants_mirror: true, ..Progress::default() };
        harness.step(JobMasterEvent::Progressed { task_manager: host(0), progress });
        harness.complete(1);
        harness.step(JobMasterEvent::MirrorHosts { free: [(task_manager(3).id, 2)].into() });
        assert!(!harness.is_protected());
        let subtasks = harness.master.attempts.vertices().into_iter().collect();
        let progress =
            Progress { copy: Some(MirrorCopy { checkpoint: CheckpointId(1), subtasks }), ..Progress::default() };
        harness.step(JobMasterEvent::Progressed { task_manager: task_manager(3).id, progress });
        assert_eq!(harness.tick_after(Duration::ZERO), "watch 2 hosts\n");
        assert_eq!(harness.is_protected(), harness.spec.settings.restart != RestartStrategy::None);
        harness
    }

    fn is_protected(&self) -> bool {
        self.master.observe_zones().expect("the job runs").is_protected
    }

    fn fall_silent(&mut self, hosts: &[(u128, Silence)]) -> String {
        self.step(JobMasterEvent::HostsSilent(
            hosts.iter().map(|&(n, silence)| (task_manager(n).id, silence)).collect(),
        ))
    }
}

#[test]
fn job_leaves_a_suspect_without_waiting_for_it() {
    let mut harness = Harness::mirrored(checkpointed());
    assert_eq!(harness.fall_silent(&[(1, Late)]), "");
    let mut lines = harness.fall_silent(&[(1, Suspected)]);
    for vertex in [0, 1] {
        let state = ExecutionState::Terminal(tidemill_model::execution::TerminalState::Canceled);
        let report = report(attempt(&harness.spec, vertex, 1, 0), state);
        lines += &harness.step(JobMasterEvent::AttemptChanged { task_manager: host(1), report });
    }
    expect![[r#"
        propose relocation of v0[0] v1[0]: task manager tm-1 does not answer, and other task managers have current copies
        tm-1 <- cancel v0[0]#0 v1[0]#0
        tm-2 <- cancel v0[1]#0 v1[1]#0
        tm-2 <- acknowledge v0[1]#0
        tm-2 <- acknowledge v1[1]#0
        request 1 slots
    "#]].assert_eq(&lines);
}

#[test]
fn job_stays_if_its_mirror_is_silent_too() {
    assert_eq!(Harness::mirrored(checkpointed()).fall_silent(&[(1, Suspected), (3, Late)]), "");
}

#[test]
fn job_without_restarts_stays() {
    let mut spec = checkpointed();
    spec.settings.restart = RestartStrategy::None;
    assert_eq!(Harness::mirrored(spec).fall_silent(&[(1, Suspected)]), "");
}

#[test]
fn job_with_an_outdated_copy_stays() {
    let mut harness = Harness::mirrored(checkpointed());
    harness.tick_after(SECOND);
    harness.complete(2);
    harness.tick_after(4 * SECOND);
    assert!(harness.is_protected());
    assert!(harness.tick_after(SECOND).contains("watch 0 hosts"));
    assert!(!harness.is_protected());
    assert_eq!(harness.fall_silent(&[(1, Suspected)]), "");
}
