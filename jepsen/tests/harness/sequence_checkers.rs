//! Tests of the exactly-once and checkpoint checkers. A valid run passes, and the expected checker detects each
//! corruption.

use std::collections::BTreeMap;

use tidemill_jepsen::host::Host;
use tidemill_jepsen::record::{FaultEvidence, Run};
use tidemill_jepsen::schedule::{ExpectedJobOutcome, Fault};
use tidemill_jepsen::sequence::note::ReaderEventKind;
use tidemill_jepsen::sequence::record::{FileSample, OutputSample};
use tidemill_jepsen::sequence::{ChecksummedNumber, KeyCount, key_of};
use tidemill_model::event::{EventRecord, LoggedFile};
use tidemill_model::id::CheckpointId;
use tidemill_model::status::{Reshape, ReshapeKind, ReshapePhase};
use tidemill_model::time::Timestamp;

use crate::sequence_run::{JOB, PHASE, RECORDS, applied, good, look, note, of_attempt};
use crate::support::{SECOND, event, verdict};

/// Replaces one line of a sink's first file.
fn change_line(files: &mut BTreeMap<String, String>, change: impl Fn(&str) -> String) {
    let text = files.values_mut().next().expect("there is a file");
    let (first, rest) = text.split_once('\n').expect("there is a line");
    *text = change(first) + rest;
}

/// Replaces text in the events whose line contains `mark`.
fn rewrite(run: &mut Run, mark: &str, from: &str, to: &str) {
    let mut changed = 0;
    for record in &mut run.events {
        let line = record.to_line();
        if line.contains(mark) && line.contains(from) {
            *record = EventRecord::parse(&line.replace(from, to)).expect("an event");
            changed += 1;
        }
    }
    assert!(changed > 0, "{mark} with {from}: no event changed");
}

/// Records that a committed file vanished at `second`.
fn take(run: &mut Run, second: u64) {
    let changed = [("numbers/part-0-0".to_owned(), None)].into();
    run.sequences[0].output_looks.push(OutputSample { at: second * SECOND, changed });
}

/// Name, checker, expected verdict and corruption.
type Case = (&'static str, &'static str, &'static str, fn(&mut Run));

const EXACTLY_ONCE: [Case; 16] = [
    ("a number is lost", "X1", "invalid", |run| change_line(&mut run.sequences[0].numbers, |_| String::new())),
    ("a line is written twice", "X1", "invalid", |run| {
        change_line(&mut run.sequences[0].numbers, |line| format!("{line}\n{line}\n"));
    }),
    ("a number that the source never emitted", "X1", "invalid", |run| {
        change_line(&mut run.sequences[0].numbers, |line| {
            format!("{line}\n{}\n", ChecksummedNumber::new(RECORDS).line())
        });
    }),
    ("a damaged line", "X1", "invalid", |run| {
        change_line(&mut run.sequences[0].numbers, |line| format!("{}\n", &line[..line.len() - 1]));
    }),
    ("a count is lost", "X1", "invalid", |run| change_line(&mut run.sequences[0].counts, |_| String::new())),
    ("a count is written twice", "X1", "invalid", |run| {
        change_line(&mut run.sequences[0].counts, |line| format!("{line}\n{line}\n"));
    }),
    ("a count jumps", "X1", "invalid", |run| {
        change_line(&mut run.sequences[0].counts, |line| {
            let counted = KeyCount::parse(line).expect("a count");
            format!("{}\n", KeyCount { count: counted.count + 1, ..counted }.line())
        });
    }),
    ("a count of another number", "X1", "invalid", |run| {
        change_line(&mut run.sequences[0].counts, |line| {
            let counted = KeyCount::parse(line).expect("a count");
            let other = (RECORDS..).find(|id| key_of(*id) == counted.key).expect("keys come again");
            format!("{}\n", KeyCount { id: other, ..counted }.line())
        });
    }),
    ("a committed file changes", "X1", "invalid", |run| {
        let looks = &mut run.sequences[0].output_looks;
        let changed = [("numbers/part-0-0".to_owned(), Some(FileSample { bytes: 100, hash: 1 }))].into();
        looks.push(OutputSample { at: 10 * SECOND, changed });
    }),
    ("a committed file vanishes", "X1", "invalid", |run| take(run, 10)),
    ("the power takes a committed file for good", "X1", "invalid", |run| {
        run.sequences[0].store_loses_power = true;
        take(run, 10);
    }),
    ("the power takes a committed file, and it comes back as another one", "X1", "invalid", |run| {
        run.sequences[0].store_loses_power = true;
        take(run, 10);
        let changed = [("numbers/part-0-0".to_owned(), Some(FileSample { bytes: 100, hash: 1 }))].into();
        run.sequences[0].output_looks.push(OutputSample { at: 11 * SECOND, changed });
    }),
    ("the job fails", "X1", "invalid", |run| run.sequences[0].jobs[0].ended = Some("FAILED".to_owned())),
    ("the job does not end", "X1", "invalid", |run| run.sequences[0].jobs[0].ended = None),
    ("its program says that it failed", "X1", "invalid", |run| {
        run.sequences[0].jobs[0].words = "program: exit code 1; ".to_owned();
    }),
    ("a cancelled job's output has a hole", "X1", "invalid", |run| {
        run.sequences[0].form = ExpectedJobOutcome::Canceled;
        change_line(&mut run.sequences[0].numbers, |_| String::new());
    }),
];

const CHECKPOINTS: [Case; 16] = [
    ("an id that goes back", "C1", "invalid", |run| {
        applied(&mut run.events, 20 * SECOND, 20, "CompleteCheckpoint", r#""ckpt":64,"manifest_sha":"x""#);
    }),
    ("an id that is completed twice", "C1", "invalid", |run| {
        applied(&mut run.events, 20 * SECOND, 20, "CompleteCheckpoint", r#""ckpt":66,"manifest_sha":"sha-66""#);
    }),
    ("two manifests of one id", "C1", "invalid", |run| {
        rewrite(run, r#""ev":"ckpt_complete""#, "sha-65", "sha-other");
    }),
    ("an id that two leaders trigger", "C1", "invalid", |run| {
        let trigger = format!(r#""ev":"ckpt_trigger","job":"{JOB}","id":2,"term":9"#);
        run.events.push(event(8 * SECOND, "coordinator", "c2", &trigger));
    }),
    ("a part that is acknowledged twice differently", "C1", "invalid", |run| {
        let ack = of_attempt("ckpt_ack", 0, 0, r#","id":2,"state_sha":"other""#);
        run.events.push(event(8 * SECOND, "task_manager", "t1", &ack));
    }),
    ("no checkpoint at all", "C1", "unknown", |run| run.events.clear()),
    ("the newest checkpoint goes back", "C2", "invalid", |run| {
        run.sequences[0].checkpoint_looks[1].latest = Some(CheckpointId(1));
    }),
    ("an older checkpoint is restored", "C3", "invalid", |run| {
        rewrite(run, r#""ev":"restore""#, r#""ckpt":2"#, r#""ckpt":1"#);
    }),
    ("a checkpoint is restored that was never completed", "C3", "invalid", |run| {
        rewrite(run, r#""ev":"restore""#, r#""ckpt":2"#, r#""ckpt":3"#);
    }),
    ("one subtask restores another checkpoint", "C3", "invalid", |run| {
        rewrite(
            run,
            r#""ev":"restore","job":"01890a5dac96774bbcceb302099a8057","vertex":1,"subtask":1"#,
            r#""ckpt":2"#,
            r#""ckpt":1"#,
        );
    }),
    ("what is restored is not what was acknowledged", "C3", "invalid", |run| {
        rewrite(run, r#""ev":"restore""#, r#""state_sha":"2-1""#, r#""state_sha":"2-0""#);
    }),
    ("a subtask starts from nothing", "C3", "invalid", |run| {
        run.events.retain(|record| {
            !record.to_line().contains(
                r#""ev":"restore","job":"01890a5dac96774bbcceb302099a8057","vertex":1,"subtask":1,"attempt":1"#,
            )
        });
    }),
    ("no schedule was logged", "C3", "unknown", |run| {
        run.events.retain(|record| !record.to_line().contains("RecordSchedule"));
    }),
    ("a reader begins one record later", "C4", "invalid", |run| {
        let moved =
            run.sequences[0].notes.iter_mut().find(|note| note.did == ReaderEventKind::Open && note.offset == 20);
        moved.expect("there is one").offset += 1;
    }),
    ("a reader begins at an aborted checkpoint", "C4", "invalid", |run| {
        let notes = run.sequences[0].notes.iter_mut();
        notes.filter(|note| note.did == ReaderEventKind::Open && note.offset == 20).for_each(|note| note.offset = 30);
    }),
    ("a split that had ended is read again", "C4", "invalid", |run| {
        run.sequences[0].notes.push(note(9 * SECOND + 6_000_000, 3, 40, ReaderEventKind::Open));
    }),
];

const LEFTOVERS: [Case; 7] = [
    ("a retained checkpoint lacks a file", "C5", "invalid", |run| {
        let files = run.sequences[0].checkpoint_looks[1].files.as_mut().expect("looked at");
        files.retain(|file| file.path != "65/a");
    }),
    ("a retained checkpoint's file is cut off", "C5", "invalid", |run| {
        run.sequences[0].checkpoint_looks[1].files.as_mut().expect("looked at")[0].bytes -= 1;
    }),
    ("the disk was never sampled", "C5", "unknown", |run| run.sequences[0].checkpoint_looks.clear()),
    ("a pending file is left", "Z1", "invalid", |run| {
        run.sequences[0].left.push("pending file numbers/.part-0-7".to_owned());
    }),
    ("too many checkpoints are retained", "Z1", "invalid", |run| {
        run.sequences[0].checkpoint_looks[1].retained.insert(0, CheckpointId(1));
    }),
    ("a file that no checkpoint needs stays", "Z1", "invalid", |run| {
        let late = look(15 * SECOND, &[65, 66]);
        run.sequences[0].checkpoint_looks.insert(2, late);
        for look in &mut run.sequences[0].checkpoint_looks[2..] {
            look.files.as_mut().expect("looked at").push(LoggedFile { path: "3/a".to_owned(), bytes: 1 });
        }
    }),
    ("too little was restored", "V1", "unknown", |run| run.phases[0].minimum.restores = 3),
];

#[test]
fn checkers_accept_a_correct_run() {
    for checker in ["X1", "C1", "C2", "C3", "C4", "C5", "Z1", "V1"] {
        assert_eq!(verdict(&good(), checker, PHASE), "valid", "{checker}");
    }
}

#[test]
fn cancelled_job_may_output_a_prefix_of_each_split() {
    let mut run = good();
    let record = &mut run.sequences[0];
    record.form = ExpectedJobOutcome::Canceled;
    for (sink, id_at) in [(&mut record.numbers, 0), (&mut record.counts, 2)] {
        for text in sink.values_mut() {
            let early =
                |line: &&str| line.split(' ').nth(id_at).and_then(|id| id.parse().ok()).is_some_and(|id: u64| id < 700);
            *text = text.lines().filter(early).map(|line| format!("{line}\n")).collect();
        }
    }
    assert_eq!(verdict(&run, "X1", PHASE), "valid");
}

#[test]
fn half_committed_output_is_valid_only_after_checkpoint_damage() {
    let with = |form, counted_file: &str, uncounted_file: &str| {
        let mut run = good();
        let record = &mut run.sequences[0];
        record.form = form;
        let file = |name: &str, line: String| (name.to_owned(), line + "\n");
        record.numbers = [
            file(counted_file, ChecksummedNumber::new(0).line()),
            file(uncounted_file, ChecksummedNumber::new(1).line()),
        ]
        .into();
        record.counts = [file("part-0-0", KeyCount { key: key_of(0), count: 1, id: 0 }.line())].into();
        verdict(&run, "X1", PHASE)
    };
    assert_eq!(with(ExpectedJobOutcome::Damaged, "part-0-9", "part-0-10"), "valid");
    assert_eq!(with(ExpectedJobOutcome::Damaged, "part-0-10", "part-0-9"), "invalid");
    assert_eq!(with(ExpectedJobOutcome::Canceled, "part-0-9", "part-0-10"), "invalid");
}

#[test]
fn data_lost_in_a_power_cut_may_reappear_unchanged() {
    let mut run = good();
    run.sequences[0].store_loses_power = true;
    let before = run.sequences[0].output_looks[0].clone();
    take(&mut run, 10);
    run.sequences[0].output_looks.push(OutputSample { at: 11 * SECOND, ..before });
    assert_eq!(verdict(&run, "X1", PHASE), "valid");
}

#[test]
fn damaged_checkpoint_is_the_only_allowed_failure() {
    let mut run = good();
    let record = &mut run.sequences[0];
    record.form = ExpectedJobOutcome::Damaged;
    record.jobs[0].wanted = "FAILED".to_owned();
    record.jobs[0].ended = Some("FAILED".to_owned());
    record.jobs[0].words = "restore failed: read file:///run/checkpoints/66/a: it is damaged".to_owned();
    assert_eq!(verdict(&run, "C5", PHASE), "valid");
    for (words, ended) in [("read 65/a: it is damaged", "FAILED"), ("66/a", "FINISHED"), ("lost", "FAILED")] {
        let job = &mut run.sequences[0].jobs[0];
        job.words = words.to_owned();
        job.ended = Some(ended.to_owned());
        assert_eq!(verdict(&run, "C5", PHASE), "invalid", "{words} {ended}");
    }
}

#[test]
fn missing_mount_must_be_blamed_on_its_host_and_stop_checkpoints() {
    let mut run = good();
    let told = |words: &str| {
        FaultEvidence::Fired(vec![format!("read file:///run/a: {words}; mount the shared file system there")])
    };
    run.faults[0].fault = Fault::WithoutMount;
    run.faults[0].proof = told("t1 sees a different folder at file:///run/checkpoints");
    assert_eq!(verdict(&run, "W1", PHASE), "valid");
    run.faults[0].to = 8 * SECOND;
    assert_eq!(verdict(&run, "W1", PHASE), "invalid", "a checkpoint is completed meanwhile");
    let mut elsewhere = good();
    elsewhere.faults.clone_from(&run.faults);
    rewrite(&mut elsewhere, r#""attempt":1"#, r#""t1""#, r#""t2""#);
    assert_eq!(verdict(&elsewhere, "W1", PHASE), "valid", "the job has doubled up on another task manager");
    run.faults[0].to = 6 * SECOND;
    run.faults[0].proof = told("t2 sees a different folder at file:///run/checkpoints");
    assert_eq!(verdict(&run, "W1", PHASE), "invalid", "another one is named");
}

#[test]
fn newer_worker_wins_a_duplicate_name() {
    let mut run = good();
    run.faults[0].fault = Fault::SameName;
    assert_eq!(verdict(&run, "W1", PHASE), "invalid", "no task manager has registered");
    let registers = |run: &mut Run, at: u64, process: u32| {
        let rest = format!(r#""ev":"tm_register","leader_term":3,"task_manager":"{JOB}""#);
        let mut record = event(at, "task_manager", "t1", &rest);
        record.process.pid = process;
        run.events.push(record);
    };
    for (at, process) in [(SECOND, 7), (4 * SECOND, 8), (5 * SECOND + 1, 8), (7 * SECOND, 7)] {
        registers(&mut run, at, process);
    }
    assert_eq!(verdict(&run, "W1", PHASE), "valid");
    registers(&mut run, 5 * SECOND + 2, 7);
    assert_eq!(verdict(&run, "W1", PHASE), "invalid", "the older one comes back too early");
}

#[test]
fn every_injected_anomaly_is_detected() {
    for (name, checker, expected, spoil) in EXACTLY_ONCE.into_iter().chain(CHECKPOINTS).chain(LEFTOVERS) {
        let mut run = good();
        spoil(&mut run);
        assert_eq!(verdict(&run, checker, PHASE), expected, "{name}");
    }
}

/// Builds the valid run with an upgrade in place of its first restart.
fn upgraded() -> Run {
    let mut run = good();
    rewrite(&mut run, r#""index":14"#, r#""RecordSchedule""#, r#""HandOver","ckpt":2"#);
    run.phases[0].minimum.reshapes = 1;
    run.sequences[0].reshapes.push(Reshape {
        number: 1,
        request: None,
        kind: ReshapeKind::Upgrade,
        description: String::new(),
        phase: ReshapePhase::Completed,
        began: Timestamp::default(),
        ended: None,
        pause: None,
        cold_reason: None,
        reason: None,
    });
    run.sequences[0].checkpoint_looks = vec![look(9 * SECOND, &[1, 65, 66]), look(38 * SECOND, &[1, 65, 66])];
    run
}

const HAND_OVERS: [Case; 7] = [
    ("a hand-over at an old checkpoint", "H1", "invalid", |run| rewrite(run, "HandOver", r#""ckpt":2"#, r#""ckpt":1"#)),
    ("a reshape without a hand-over", "H1", "invalid", |run| rewrite(run, "HandOver", "HandOver", "RecordSchedule")),
    ("the predecessor writes a later checkpoint", "H1", "invalid", |run| {
        rewrite(run, "ckpt_ack", r#""attempt":1"#, r#""attempt":0"#);
    }),
    ("the leader's death defeats a reshape", "H1", "invalid", |run| {
        (run.faults[0].fault, run.faults[0].targets) = (Fault::Kill, vec![Host::coordinator(1)]);
        run.sequences[0].reshapes[0].phase = ReshapePhase::RolledBack;
    }),
    ("the successor restores an old checkpoint", "C3", "invalid", |run| {
        rewrite(run, "restore", r#""ckpt":2"#, r#""ckpt":1"#);
    }),
    ("garbage stays behind an old savepoint", "Z1", "invalid", |run| {
        let listings = run.sequences[0].checkpoint_looks.iter_mut().flat_map(|look| &mut look.files);
        listings.for_each(|files| files.push(LoggedFile { path: "2/a".to_owned(), bytes: 100 }));
    }),
    ("no reshape completes", "V1", "unknown", |run| run.sequences[0].reshapes[0].phase = ReshapePhase::Abandoned),
];

#[test]
fn every_anomaly_of_a_hand_over_is_detected() {
    for (name, checker, expected, spoil) in HAND_OVERS {
        let mut run = upgraded();
        assert_eq!(verdict(&run, checker, PHASE), "valid", "{name}");
        spoil(&mut run);
        assert_eq!(verdict(&run, checker, PHASE), expected, "{name}");
    }
}
