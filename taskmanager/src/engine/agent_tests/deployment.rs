//! Tests of deployment and executor start-up.

use super::*;

#[test]
fn attempts_are_deployed_after_the_graph_is_verified() {
    let mut bench = AgentFixture::registered();
    check(
        bench.deploy(0, &[0, 1]),
        expect![[r#"
            tell leader: v0[0]#0 DEPLOYING
            tell leader: v0[1]#0 DEPLOYING
            fetch artifact abababab
        "#]],
    );
    check(
        bench.bring_up(ONE),
        expect![[r#"
            start executor-1 attempt=0 memory=200 limit=2000
            tell leader: executor process 101
            tell executor-1: deploy v0[0]#0 v0[1]#0
        "#]],
    );
    check(bench.change(ONE, 0, 0, ExecutionState::Initializing), expect!["tell leader: v0[0]#0 INITIALIZING\n"]);
    check(bench.change(ONE, 0, 0, ExecutionState::Running), expect!["tell leader: v0[0]#0 RUNNING\n"]);
    check(bench.change(ONE, 0, 0, finished()), expect!["tell leader: v0[0]#0 FINISHED accumulators=0 collected=0\n"]);
    assert_eq!(bench.agent.slots_used(), 1);
}

#[test]
fn duplicate_deployment_only_resends_attempt_states() {
    let mut bench = AgentFixture::running();
    check(
        bench.deploy(0, &[0, 1]),
        expect![[r#"
            tell leader: v0[0]#0 RUNNING
            tell leader: v0[1]#0 RUNNING
        "#]],
    );
}

#[test]
fn an_attempt_that_arrives_later_joins_the_running_executor() {
    let mut bench = AgentFixture::registered();
    bench.deploy(0, &[0]);
    bench.bring_up(ONE);
    check(
        bench.deploy(0, &[1]),
        expect![[r#"
            tell leader: v0[1]#0 DEPLOYING
            tell executor-1: deploy v0[1]#0
        "#]],
    );
}

#[test]
fn stale_attempt_is_not_deployed() {
    let mut bench = AgentFixture::registered();
    bench.deploy(3, &[0, 1]);
    check(
        bench.deploy(2, &[0, 1]),
        expect![
            "refuse: cannot deploy attempt 2 of job 00000000000000000000000000000004: attempt 3 of subtask v0[0] was already deployed here\n"
        ],
    );
}

#[test]
fn a_deployment_without_a_slot_here_is_refused() {
    let mut bench = AgentFixture::registered();
    let mut deployment = deployment(0, &[0]);
    deployment.schedule.attempts.get_mut(&vertex(0)).expect("scheduled").slot.task_manager = ELSEWHERE;
    let text = bench.directed(TaskManagerCommand::Deploy { spec: Box::new(spec()), deployment });
    assert!(text.starts_with("refuse: cannot deploy job") && text.contains("has no slot here"), "{text}");
}

#[test]
fn graph_mismatch_fails_the_attempts_and_kills_the_executor() {
    let mut bench = AgentFixture::registered();
    bench.deploy(0, &[0]);
    bench.step(Event::ArtifactReady { artifact: ARTIFACT });
    bench.step(Event::ExecutorStarted { executor: ONE, process_id: 1 });
    let text = bench.step(Event::ExecutorSent {
        executor: ONE,
        message: ExecutorMessage::Ready {
            fingerprint: Fingerprint([0; 32]),
            release: Some(tidemill_model::release::Release::CURRENT),
        },
    });
    assert!(text.starts_with("tell leader: v0[0]#0 FAILED (graph mismatch: the program built graph"), "{text}");
    assert!(text.ends_with("kill executor-1\n"), "{text}");
}

#[test]
fn too_old_program_is_refused_before_its_deployment() {
    for (release, named) in [(None, "a release before 0.5.0"), ("0.4.0".parse().ok(), "release 0.4.0")] {
        let mut bench = AgentFixture::registered();
        bench.deploy(0, &[0]);
        bench.step(Event::ArtifactReady { artifact: ARTIFACT });
        bench.step(Event::ExecutorStarted { executor: ONE, process_id: 1 });
        let message = ExecutorMessage::Ready { fingerprint: super::spec().fingerprint(), release };
        let text = bench.step(Event::ExecutorSent { executor: ONE, message });
        assert!(text.starts_with("tell leader: v0[0]#0 FAILED (invalid artifact: cannot run the job's"), "{text}");
        assert!(text.contains(named) && text.contains("rebuild it") && text.ends_with("kill executor-1\n"), "{text}");
    }
}

#[test]
fn missing_library_or_cpu_feature_is_reported_as_an_io_failure() {
    for (status, last_words, kind) in [
        (ExitStatus::Code(1), "job: libc.so.6: version `GLIBC_2.38' not found (required by job)", FailureKind::Io),
        (ExitStatus::Code(127), "job: error while loading shared libraries: libssl.so.3", FailureKind::Io),
        (ExitStatus::Signal(4), "", FailureKind::Io),
        (ExitStatus::Code(1), "unknown argument", FailureKind::ExecutorLost),
    ] {
        let mut bench = AgentFixture::registered();
        bench.deploy(0, &[0]);
        bench.step(Event::ArtifactReady { artifact: ARTIFACT });
        bench.step(Event::ExecutorStarted { executor: ONE, process_id: 1 });
        let text = bench.die(ONE, status, last_words, 0);
        assert!(text.starts_with(&format!("tell leader: v0[0]#0 FAILED ({kind}: executor process 1")), "{text}");
    }
}

#[test]
fn program_ending_before_execute_fails_its_attempts() {
    let mut bench = AgentFixture::registered();
    bench.deploy(0, &[0]);
    bench.step(Event::ArtifactReady { artifact: ARTIFACT });
    bench.step(Event::ExecutorStarted { executor: ONE, process_id: 1 });
    let message = "the program ended before its first execute()".to_owned();
    let failure = Failure::new(FailureKind::GraphMismatch, message);
    check(
        bench.step(Event::ExecutorSent { executor: ONE, message: ExecutorMessage::Refused(failure) }),
        expect![[r#"
            tell leader: v0[0]#0 FAILED (graph mismatch: the program ended before its first execute())
            kill executor-1
        "#]],
    );
}

#[test]
fn bad_artifact_fails_waiting_attempts_and_can_be_refetched() {
    let mut bench = AgentFixture::registered();
    bench.deploy(0, &[0]);
    let message = "it is no Linux executable".to_owned();
    let failure = Failure::new(FailureKind::InvalidArtifact, message);
    check(
        bench.step(Event::ArtifactFailed { artifact: ARTIFACT, failure }),
        expect!["tell leader: v0[0]#0 FAILED (invalid artifact: it is no Linux executable)\n"],
    );
    check(
        bench.deploy(1, &[0]),
        expect![[r#"
            tell leader: v0[0]#1 DEPLOYING
            fetch artifact abababab
        "#]],
    );
}

#[test]
fn data_connections_reach_the_ready_executor_of_their_attempt_only() {
    let mut bench = AgentFixture::new();
    let here = Handshake { cluster: CLUSTER, job: JOB, attempt: AttemptNumber(1), to: HERE };
    let refused = |admission: HandshakeDecision| match admission {
        HandshakeDecision::Refused(reason) => reason,
        HandshakeDecision::Accepted(_) | HandshakeDecision::NotYet => panic!("{admission:?}"),
    };
    assert_eq!(bench.agent.admit(&here), HandshakeDecision::NotYet);
    bench.step(Event::Welcomed { epoch: LeaderEpoch(5), task_manager: HERE, cluster: CLUSTER });
    assert_eq!(bench.agent.admit(&here), HandshakeDecision::NotYet);
    bench.deploy(1, &[0]);
    assert_eq!(bench.agent.admit(&here), HandshakeDecision::NotYet);
    bench.bring_up(ONE);
    assert_eq!(bench.agent.admit(&here), HandshakeDecision::Accepted(ONE));
    assert_eq!(bench.agent.admit(&Handshake { attempt: AttemptNumber(2), ..here }), HandshakeDecision::NotYet);
    assert_eq!(bench.agent.admit(&Handshake { attempt: AttemptNumber(0), ..here }), HandshakeDecision::NotYet);
    assert!(refused(bench.agent.admit(&Handshake { to: ELSEWHERE, ..here })).contains("is for task manager"));
    let foreign = ClusterId(Uuid::from_u128(77));
    assert!(refused(bench.agent.admit(&Handshake { cluster: foreign, ..here })).contains("cluster"));
}

#[test]
fn a_job_without_an_artifact_fails_immediately_with_a_reason() {
    let mut bench = AgentFixture::registered();
    let in_process = || Box::new(JobSpec { program: Program::InProcess, ..spec() });
    let told = bench.directed(TaskManagerCommand::Deploy { spec: in_process(), deployment: deployment(0, &[0]) });
    assert!(
        told.starts_with("tell leader: v0[0]#0 FAILED (invalid artifact: ") && told.contains("no artifact"),
        "{told}"
    );
    let told = bench.directed(TaskManagerCommand::Finalize {
        spec: in_process(),
        finalization: Finalization::Abort { checkpoint: None, keeps_staged: false },
    });
    assert!(told.starts_with("tell leader: ") && told.contains("no artifact"), "{told}");
    assert!(bench.agent.report().finalized.is_empty() && bench.agent.is_idle());
}

#[test]
fn a_program_that_hangs_at_its_start_fails() {
    let mut bench = AgentFixture::registered();
    bench.deploy(0, &[0]);
    bench.step(Event::ArtifactReady { artifact: ARTIFACT });
    bench.step(Event::ExecutorStarted { executor: ONE, process_id: 7 });
    bench.now = bench.now + Duration::from_secs(7199);
    check(bench.step(Event::Tick), expect![""]);
    bench.now = bench.now + Duration::from_secs(1);
    check(
        bench.step(Event::Tick),
        expect![[r#"
        tell leader: v0[0]#0 FAILED (executor lost: the executor was killed: the program did not reach execute() within 7200s; see `tidemill logs`, or raise taskmanager.executor.start-timeout)
        kill executor-1
    "#]],
    );
}
