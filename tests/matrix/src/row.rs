//! The definition of a row: covered operators, job and expected output.

use std::path::Path;

use anyhow::Result;

use crate::job::Job;
use crate::setting::{ExecutionScenario, RunConfiguration};

pub(crate) struct Row {
    pub(crate) name: &'static str,
    /// Covered methods of the public API, as `Type::method`.
    pub(crate) tries: &'static [&'static str],
    /// Creates external input in the job's folder.
    pub(crate) prepare: fn(&Path, RunConfiguration) -> Result<()>,
    /// Builds and runs the job.
    pub(crate) run: fn(&Job) -> Result<()>,
    /// Expected output lines, in any order.
    pub(crate) expected: fn(RunConfiguration) -> Vec<String>,
    pub(crate) guarantee: Guarantee,
    /// Whether the runner must stop the job.
    pub(crate) endless: bool,
    /// Unsupported courses, each with the reason.
    pub(crate) except: &'static [(ExecutionScenario, &'static str)],
}

impl Row {
    /// Returns why the row excludes the setting; `None` if the setting is supported.
    pub(crate) fn forbids(&self, setting: RunConfiguration) -> Option<&'static str> {
        self.except.iter().find(|(course, _)| *course == setting.course).map(|(_, reason)| *reason)
    }

    /// Lists excluded courses and weakened guarantees, with reasons.
    pub(crate) fn reservations(&self) -> Vec<String> {
        let guarantee = match self.guarantee {
            Guarantee::Exact => None,
            Guarantee::Repeats(reason) => Some(format!("may repeat: {reason}")),
            Guarantee::Loses(reason) => Some(format!("may lose: {reason}")),
        };
        let except = self.except.iter().map(|(course, reason)| format!("no {course}: {reason}"));
        except.chain(guarantee).collect()
    }
}

/// The delivery guarantee across a failure or savepoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Guarantee {
    /// Exactly once.
    Exact,
    /// At least once, for the given reason.
    Repeats(&'static str),
    /// At most once, for the given reason.
    Loses(&'static str),
}

/// Defaults for struct update syntax.
pub(crate) const ROW: Row = Row {
    name: "",
    tries: &[],
    prepare: |_, _| Ok(()),
    run: |_| Ok(()),
    expected: |_| Vec::new(),
    guarantee: Guarantee::Exact,
    endless: false,
    except: &[],
};
