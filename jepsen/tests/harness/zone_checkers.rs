//! Tests that the checkers of zones pass a warm recovery, measure it, and detect each way of failing.

use tidemill_jepsen::check::zones::steps;
use tidemill_jepsen::record::{FaultRecord, JobPlacement, Run, ZoneLoss};
use tidemill_jepsen::sequence::note::{ReaderEventKind, ReaderLogLine};
use tidemill_jepsen::sequence::record::OutputSample;
use tidemill_jepsen::sequence::{ChecksummedNumber, id_of};

use crate::sequence_run::{PHASE, good};
use crate::support::{SECOND, verdict};

fn placement(second: u64, running: &str, copies: &str) -> JobPlacement {
    let zones = |names: &str| names.split(' ').map(str::to_owned).collect();
    JobPlacement {
        at: second * SECOND,
        running: zones(running),
        copies: zones(copies),
        on_disk: zones(copies),
        is_protected: true,
        restarts: 0,
    }
}

/// Builds a run whose zone is lost from second 10 to 50. Process 1 is cut off at the offset 100, and process 2 follows.
fn recovery() -> Run {
    let mut run = good();
    let sequence = &mut run.sequences[0];
    for (second, process, offset) in [(9, 1, 100), (11, 1, 150), (12, 2, 90), (13, 2, 101)] {
        let row = ReaderLogLine { at: second * SECOND, process, split: 0, offset, did: ReaderEventKind::Row };
        sequence.notes.push(row);
    }
    sequence.output_looks.clear();
    for (second, offset) in [(12, 90), (14, 101)] {
        let line = ChecksummedNumber::new(id_of(0, offset, sequence.splits)).line();
        sequence.numbers.insert(format!("at-{second}"), line);
        let changed = [(format!("numbers/at-{second}"), None)].into();
        sequence.output_looks.push(OutputSample { at: second * SECOND, changed });
    }
    run.zone_losses.push(ZoneLoss {
        record: FaultRecord { from: 10 * SECOND, to: 50 * SECOND, ..run.faults[0].clone() },
        began: 10 * SECOND,
        delayed_packets: 1,
        before: placement(9, "z1", "z2"),
        resumed: Some(placement(12, "z2", "z2")),
        protected: Some(placement(15, "z2", "z3")),
        returned: Some(placement(52, "z2", "z3")),
    });
    run
}

fn verdict_after(checker: &str, change: impl FnOnce(&mut ZoneLoss)) -> &'static str {
    let mut run = recovery();
    change(&mut run.zone_losses[0]);
    verdict(&run, checker, PHASE)
}

#[test]
fn times_count_neither_the_predecessor_nor_repeated_rows() {
    let run = recovery();
    assert_eq!(steps(&run, &run.zone_losses[0]).map(|step| step.took), [2.0, 3.0, 4.0, 5.0].map(Some));
}

#[test]
fn protected_job_must_resume_at_its_copies_and_stay() {
    assert_eq!(verdict_after("A1", |_| ()), "valid");
    let changes: [fn(&mut ZoneLoss); 8] = [
        |loss| loss.before = placement(9, "z1 z3", "z2"),
        |loss| loss.before.is_protected = false,
        |loss| loss.before.on_disk.clear(),
        |loss| loss.before = placement(9, "z1", "z3"),
        |loss| loss.resumed = None,
        |loss| loss.returned = Some(placement(52, "z2", "z2")),
        |loss| loss.returned = Some(placement(52, "z1", "z2")),
        |loss| loss.returned = Some(JobPlacement { restarts: 1, ..placement(52, "z2", "z3") }),
    ];
    for (index, change) in changes.into_iter().enumerate() {
        assert_eq!(verdict_after("A1", change), "invalid", "change {index}");
    }
}

#[test]
fn each_step_must_come_in_time_and_during_the_fault() {
    assert_eq!(verdict_after("A2", |_| ()), "valid");
    assert_eq!(verdict_after("A2", |loss| loss.protected = None), "invalid");
    assert_eq!(verdict_after("A2", |loss| loss.protected = Some(placement(41, "z2", "z3"))), "invalid");
    assert_eq!(verdict_after("A2", |loss| loss.record.to = 13 * SECOND), "invalid");
    assert_eq!(verdict_after("A2", |loss| loss.delayed_packets = 0), "skipped");
}
