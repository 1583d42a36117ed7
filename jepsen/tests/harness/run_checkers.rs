//! Tests of the leadership, fencing, data plane and leftover checkers. A valid run passes, and the expected checker
//! detects each corruption.

use tidemill_jepsen::history::{Answer, CallKind, Op, Outcome};
use tidemill_jepsen::host::Host;
use tidemill_jepsen::process::procfs::PidAndStartTime;
use tidemill_jepsen::record::{
    BUCKET, ExecutorsSample, FaultEvidence, FaultRecord, JobSample, LoadSample, PhaseTimes, Run, SinkRecordCounts,
    StatusSample,
};
use tidemill_jepsen::schedule::{Fault, PhaseJobKind};
use tidemill_model::event::EventRecord;

use crate::support::{SECOND, changes, event, verdict};

const JOB: &str = r#""job":"01890a5d-ac96-774b-bcce-b302099a8057""#;
const INCARNATION: &str = r#""task_manager":"01890a5d-ac96-774b-bcce-b302099a8058""#;

fn coordinator(at: u64, name: &str, rest: &str) -> EventRecord {
    event(at, "coordinator", name, rest)
}

fn agent(at: u64, rest: &str) -> EventRecord {
    event(at, "task_manager", "t1", &format!("{rest},{INCARNATION}"))
}

fn applied(at: u64, name: &str, node: u64, term: u64, index: u64) -> EventRecord {
    let rest = format!(
        r#""ev":"proposal_applied","node":{node},"term":{term},"index":{index},"kind":"Chaos","response":"x","effective":true"#
    );
    coordinator(at, name, &rest)
}

/// Builds a valid run: eight fault-free seconds, then eight in which the leader `c1` is isolated and `c2` takes over.
fn good() -> Run {
    let task = format!(r#""ev":"task_start","vertex":0,"subtask":0,"attempt":0,{JOB}"#);
    let accept = |term: u64| format!(r#""ev":"rpc_accept","kind":"deploy","term":{term},"max_term":{term}"#);
    let mut output = SinkRecordCounts::default();
    for bucket in 0..20 * SECOND / BUCKET {
        output.read("0-50", &format!("{bucket} 5000\n"));
    }
    let executors = vec![PidAndStartTime { id: 50, started: 9 }];
    let task_manager = Some(PidAndStartTime { id: 40, started: 5 });
    let status = |at: u64, node: u8, applied: u64| StatusSample {
        at,
        node: Host::coordinator(node),
        leader: Some(Host::coordinator(1)),
        epoch: Some(3),
        applied,
        checksum: applied * 7,
        takeovers: vec![(3, 1, 0)],
    };
    let job = |at: u64| JobSample {
        at,
        status: "RUNNING".to_owned(),
        attempts: vec![("source#0/0".to_owned(), "RUNNING".to_owned(), Some(50))],
        restarts: 0,
    };
    Run {
        phases: vec![
            PhaseTimes {
                name: "baseline".to_owned(),
                from: SECOND,
                to: 9 * SECOND,
                minimum: changes(0),
                work: PhaseJobKind::Stream,
            },
            PhaseTimes {
                name: "isolate".to_owned(),
                from: 9 * SECOND,
                to: 17 * SECOND,
                minimum: changes(1),
                work: PhaseJobKind::Stream,
            },
        ],
        faults: vec![FaultRecord {
            phase: "isolate".to_owned(),
            fault: Fault::Isolate,
            targets: vec![Host::coordinator(1)],
            from: 10 * SECOND,
            to: 15 * SECOND,
            proof: FaultEvidence::Fired(vec!["9 lost".to_owned()]),
        }],
        history: history(),
        statuses: vec![status(2 * SECOND, 1, 10), status(3 * SECOND, 2, 10), status(11 * SECOND, 2, 12)],
        jobs: [2, 8, 10, 16].map(|at| job(at * SECOND)).to_vec(),
        executors: vec![ExecutorsSample { at: SECOND / 2, host: Host::task_manager(1), task_manager, executors }],
        loads: (0..200).map(|step| LoadSample { at: step * BUCKET, runnable: 2, processors: 2 }).collect(),
        events: vec![
            coordinator(SECOND / 4, "c1", r#""ev":"leader_start","term":3,"raft_term":1,"node":1"#),
            agent(SECOND / 3, &accept(3)),
            agent(SECOND / 2, &task),
            applied(SECOND, "c1", 1, 3, 5),
            applied(SECOND + 1, "c2", 2, 3, 5),
            coordinator(11 * SECOND, "c2", r#""ev":"leader_start","term":11,"raft_term":2,"node":2"#),
            applied(12 * SECOND, "c2", 2, 11, 12),
            agent(12 * SECOND + 1, &accept(11)),
        ],
        output,
        ..Run::default()
    }
}

/// Builds acknowledged writes, plus writes that the isolated leader refuses.
fn history() -> Vec<Op> {
    let op = |client: u64, at: u64, node: &str, outcome: Outcome, phase: &str| Op {
        client,
        phase: phase.to_owned(),
        call_kind: CallKind::Write { value: i64::try_from(client).expect("small") },
        key: "k1".to_owned(),
        call: at,
        returned: Some(at + 1_000_000),
        outcome,
        raft_index: None,
        node: node.to_owned(),
    };
    let ok = || Outcome::Ok { output: Answer::Done };
    let mut history = Vec::new();
    for number in 0..60 {
        history.push(op(number, SECOND + number * 100_000_000, "c1", ok(), "baseline"));
        history.push(op(number + 100, 12 * SECOND + number * 10_000_000, "c2", ok(), "isolate"));
        let refused = Outcome::Fail { error: "no quorum".to_owned() };
        history.push(op(number + 200, 12 * SECOND + number * 10_000_000, "c1", refused, "isolate"));
    }
    history[0].raft_index = Some(5);
    history
}

/// Name, checker, phase, expected verdict and corruption.
type Case = (&'static str, &'static str, &'static str, &'static str, fn(&mut Run));

const CASES: [Case; 20] = [
    ("two leaders of one epoch", "L1", "run", "invalid", |run| {
        let twin = r#""ev":"leader_start","term":11,"raft_term":3,"node":1"#;
        run.events.push(coordinator(13 * SECOND, "c1", twin));
    }),
    ("two leaders of one term", "L1", "run", "invalid", |run| {
        let twin = r#""ev":"leader_start","term":12,"raft_term":2,"node":1"#;
        run.events.push(coordinator(13 * SECOND, "c1", twin));
    }),
    ("no leadership was logged", "L1", "run", "unknown", |run| run.events.clear()),
    ("a task manager that obeys an older epoch", "L2", "run", "invalid", |run| {
        run.events.push(agent(13 * SECOND, r#""ev":"rpc_accept","kind":"cancel","term":3,"max_term":11"#));
    }),
    ("an older epoch's command that has an effect", "L3", "run", "invalid", |run| {
        run.events.push(applied(13 * SECOND, "c2", 2, 3, 13));
    }),
    ("an attempt that is started twice", "L4", "run", "invalid", |run| {
        let task = format!(r#""ev":"task_start","vertex":0,"subtask":0,"attempt":0,{JOB}"#);
        run.events.push(agent(13 * SECOND, &task));
    }),
    ("a leader that acknowledges while it is cut off", "L5", "isolate", "invalid", |run| {
        let refused = run.history.iter_mut().find(|op| op.node == "c1" && op.phase == "isolate").expect("there is one");
        refused.outcome = Outcome::Ok { output: Answer::Done };
    }),
    ("a task that starts while masters change", "D1", "isolate", "invalid", |run| {
        let task = format!(r#""ev":"task_start","vertex":0,"subtask":0,"attempt":1,{JOB}"#);
        run.events.push(agent(13 * SECOND, &task));
    }),
    ("an executor that was replaced", "D1", "isolate", "invalid", |run| {
        let mut other = run.executors[0].clone();
        other.at = 13 * SECOND;
        other.executors = vec![PidAndStartTime { id: 50, started: 10 }];
        run.executors.push(other);
    }),
    ("a takeover that restarted a task", "D1", "isolate", "invalid", |run| {
        run.statuses.last_mut().expect("there is one").takeovers.push((11, 0, 1));
    }),
    ("output that stops for two seconds", "D2", "isolate", "invalid", |run| {
        let silent = 11 * SECOND / BUCKET..13 * SECOND / BUCKET;
        run.output.buckets.values_mut().for_each(|buckets| buckets.retain(|bucket, _| !silent.contains(bucket)));
    }),
    ("output that stops while others have the machine", "D2", "isolate", "spoiled", |run| {
        let silent = 11 * SECOND / BUCKET..13 * SECOND / BUCKET;
        run.output.buckets.values_mut().for_each(|buckets| buckets.retain(|bucket, _| !silent.contains(bucket)));
        run.loads.iter_mut().for_each(|look| look.runnable = 12);
    }),
    ("output at a third of the rate", "D3", "isolate", "invalid", |run| {
        let slow = 9 * SECOND / BUCKET..;
        let buckets = run.output.buckets.values_mut().flatten();
        buckets.filter(|(bucket, _)| slow.contains(bucket)).for_each(|(_, count)| *count /= 3);
    }),
    ("a write that waits for six seconds", "R1", "isolate", "invalid", |run| {
        run.history.retain(|op| op.phase == "baseline" || op.node == "c1");
        let mut late = run.history[0].clone();
        late.call = 16 * SECOND;
        late.returned = Some(16 * SECOND + 1);
        late.node = "c2".to_owned();
        run.history.push(late);
    }),
    ("replicas that applied different things", "K2", "run", "invalid", |run| {
        let other = applied(13 * SECOND, "c3", 3, 3, 5).to_line().replace("Chaos", "CancelJob");
        run.events.push(EventRecord::parse(&other).expect("an event"));
    }),
    ("replicas in different states", "K2", "run", "invalid", |run| run.statuses[1].checksum += 1),
    ("an acknowledged write that no replica applied", "K2", "run", "invalid", |run| {
        run.history[3].raft_index = Some(77);
    }),
    ("a panic in a log", "P1", "run", "invalid", |run| run.complaints.push("c1-1.err: panicked at".to_owned())),
    ("a process that is left", "Z1", "run", "invalid", |run| run.leftovers.push("process 9".to_owned())),
    ("a fault that did not fire", "V1", "isolate", "unknown", |run| {
        run.faults[0].proof = FaultEvidence::NotFired("nothing was lost".to_owned());
    }),
];

#[test]
fn checkers_accept_a_correct_run() {
    let run = good();
    for (_, checker, phase, _, _) in CASES {
        assert_eq!(verdict(&run, checker, phase), "valid", "{checker} {phase}");
    }
}

#[test]
fn every_injected_anomaly_is_detected() {
    for (name, checker, phase, expected, spoil) in CASES {
        let mut run = good();
        spoil(&mut run);
        assert_eq!(verdict(&run, checker, phase), expected, "{name}");
    }
}
