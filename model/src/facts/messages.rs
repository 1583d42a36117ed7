//! Facts that a status has only in its message.

use crate::checkpoint::TIMED_OUT;
use crate::status::{Alarm, AlarmCode, CheckpointFailure, UserMetric};

/// Returns the warning in a line that a job's program has printed; `None` for any other line.
#[must_use]
pub fn warning_in(line: &str) -> Option<&str> {
    line.strip_prefix("warning: ")
}

impl UserMetric {
    /// Returns the field or join that a [symptom](crate::status::symptoms) concerns; `None` for another metric.
    pub(crate) fn subject_of(&self, symptom: &str) -> Option<&str> {
        self.name.strip_prefix(symptom)
    }
}

impl CheckpointFailure {
    pub(crate) fn has_timed_out(&self) -> bool {
        self.reason.starts_with(TIMED_OUT)
    }
}

impl Alarm {
    /// Returns the reason, after the name of the coordinator that reports it unless it begins with a machine.
    #[must_use]
    pub fn attributed_to(&self, reporter: &str) -> String {
        let is_plain = leading_machine(&self.reason).is_some() || self.code == AlarmCode::NoTaskManager;
        if is_plain { self.reason.clone() } else { format!("{reporter}: {}", self.reason) }
    }
}

/// Returns the name in a text that begins like "task manager w1 ".
fn leading_machine(text: &str) -> Option<&str> {
    let rest = text.strip_prefix("coordinator ").or_else(|| text.strip_prefix("task manager "))?;
    rest.split(' ').next()
}
