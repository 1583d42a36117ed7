//! Helpers that build runs and look up their verdicts.

use tidemill_jepsen::check;
use tidemill_jepsen::record::Run;
use tidemill_jepsen::schedule::MinimumEventCounts;
use tidemill_model::event::EventRecord;

pub(crate) const SECOND: u64 = 1_000_000_000;

pub(crate) fn changes(leader_changes: u32) -> MinimumEventCounts {
    MinimumEventCounts { leader_changes, ..MinimumEventCounts::default() }
}

pub(crate) fn event(at: u64, role: &str, name: &str, rest: &str) -> EventRecord {
    let line = format!(
        r#"{{"mono_ns":{at},"wall_ns":1,"host":"h","pid":7,"boot_id":"b","role":"{role}","name":"{name}",{rest}}}"#
    );
    EventRecord::parse(&line).expect("an event")
}

pub(crate) fn verdict(run: &Run, checker: &str, phase: &str) -> &'static str {
    let findings = check::all(run);
    let found = findings.iter().find(|finding| finding.checker == checker && finding.phase == phase);
    let finding = found.unwrap_or_else(|| panic!("no finding {checker} {phase}"));
    println!("{checker} {phase}: {:?}", finding.verdict);
    finding.verdict.name()
}
