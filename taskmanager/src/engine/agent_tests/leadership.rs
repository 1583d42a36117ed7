//! Tests of epoch fencing and reports to the leader.

use super::*;

#[test]
fn registering_with_a_new_leader_fences_older_leaders() {
    let mut bench = AgentFixture::running();
    check(
        bench.reconnect(9),
        expect![[r#"
            tell leader: report attempts=["v0[0]#0 RUNNING", "v0[1]#0 RUNNING"] executors=[101] finalized=[]
        "#]],
    );
    assert_eq!(bench.agent.fence(), LeaderEpoch(9));
    check(bench.cancel(0), expect!["refuse: the command's leader epoch 5 is older than the current epoch 9\n"]);
    check(bench.reconnect(8), expect!["drop session: the leader's epoch 8 is older than the current epoch 9\n"]);
    assert!(!bench.agent.connected());
}

#[test]
fn attempt_states_are_reported_on_reconnect() {
    let mut bench = AgentFixture::running();
    check(bench.step(Event::SessionLost), expect![""]);
    check(bench.change(ONE, 0, 0, finished()), expect![""]);
    check(
        bench.reconnect(6),
        expect![[r#"
            tell leader: report attempts=["v0[0]#0 FINISHED accumulators=0 collected=0", "v0[1]#0 RUNNING"] executors=[101] finalized=[]
        "#]],
    );
    let attempts = vec![id(0, 0)];
    let command = TaskManagerCommand::Acknowledge { attempts };
    check(
        bench.step(Event::Commanded(FencedCommand { epoch: LeaderEpoch(6), task_manager: HERE, command })),
        expect![""],
    );
    check(
        bench.reconnect(6),
        expect![[r#"
            tell leader: report attempts=["v0[1]#0 RUNNING"] executors=[101] finalized=[]
        "#]],
    );
}

#[test]
fn a_leader_may_ask_for_a_report_of_one_job() {
    let mut bench = AgentFixture::running();
    check(
        bench.directed(TaskManagerCommand::ReportJob { job: JOB }),
        expect![[r#"
            tell leader: report of the job attempts=["v0[0]#0 RUNNING", "v0[1]#0 RUNNING"] executors=[101] finalized=[]
        "#]],
    );
    check(
        bench.directed(TaskManagerCommand::ReportJob { job: JobId(Uuid::from_u128(77)) }),
        expect![[r#"
            tell leader: report of the job attempts=[] executors=[] finalized=[]
        "#]],
    );
}

#[test]
fn redeploying_a_finished_attempt_is_a_no_op() {
    let mut bench = AgentFixture::running();
    bench.change(ONE, 0, 0, finished());
    bench.directed(TaskManagerCommand::Acknowledge { attempts: vec![id(0, 0)] });
    check(bench.deploy(0, &[0]), expect![""]);
}

#[test]
fn leaders_result_ack_keeps_a_running_attempt() {
    let mut bench = AgentFixture::running();
    bench.directed(TaskManagerCommand::Acknowledge { attempts: vec![id(0, 0)] });
    assert_eq!(bench.agent.report().attempts.len(), 2);
}

#[test]
fn a_message_for_another_incarnation_is_refused() {
    let mut bench = AgentFixture::registered();
    let command = TaskManagerCommand::Release { job: JOB };
    let text = bench.step(Event::Commanded(FencedCommand { epoch: LeaderEpoch(7), task_manager: ELSEWHERE, command }));
    assert!(text.starts_with("refuse: a command for task manager"), "{text}");
    assert_eq!(bench.agent.fence(), LeaderEpoch(5), "another incarnation's epoch moves no fence");
    let text = bench.step(Event::Welcomed { epoch: LeaderEpoch(7), task_manager: ELSEWHERE, cluster: CLUSTER });
    assert!(text.starts_with("drop session: a registration reply for task manager"), "{text}");
}

#[test]
fn leader_of_another_cluster_is_rejected() {
    let mut bench = AgentFixture::registered();
    let cluster = ClusterId(Uuid::from_u128(99));
    let text = bench.step(Event::Welcomed { epoch: LeaderEpoch(50), task_manager: HERE, cluster });
    assert!(text.starts_with("drop session: this task manager belongs to cluster"), "{text}");
    assert_eq!(bench.agent.fence(), LeaderEpoch(5));
}
