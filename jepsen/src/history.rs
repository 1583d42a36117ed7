//! The history of client calls and their outcomes.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// One call of one client.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Op {
    /// Logical process id. A worker takes a new id after each unknown outcome, since that call may still run.
    pub client: u64,
    /// Phase in which the call was made.
    pub phase: String,
    #[serde(flatten)]
    pub call_kind: CallKind,
    /// Target register, list or job; empty for a job listing.
    pub key: String,
    /// `CLOCK_MONOTONIC` before sending.
    pub call: u64,
    /// `CLOCK_MONOTONIC` after the call returned; `None`: the call never returned.
    #[serde(rename = "return")]
    pub returned: Option<u64>,
    #[serde(flatten)]
    pub outcome: Outcome,
    /// Log index of a write, or applied index of a read; `None`: not reported.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub raft_index: Option<u64>,
    /// The coordinator that was asked.
    pub node: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", tag = "op", content = "input")]
pub enum CallKind {
    Read,
    Write {
        value: i64,
    },
    /// Sets a register if it has an expected value.
    Cas {
        /// Expected value; `None`: unset.
        expect: Option<i64>,
        value: i64,
    },
    Append {
        value: i64,
    },
    ReadList,
    /// Submits the job named by the key.
    Submit,
    /// Cancels the job named by the key.
    Cancel,
    /// Reads the status of the job named by the key.
    Get,
    List,
}

impl CallKind {
    pub fn name(&self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Write { .. } => "write",
            Self::Cas { .. } => "cas",
            Self::Append { .. } => "append",
            Self::ReadList => "read-list",
            Self::Submit => "submit",
            Self::Cancel => "cancel",
            Self::Get => "get",
            Self::List => "list",
        }
    }

    /// Returns whether the call is read-only. An unanswered read carries no information.
    pub fn is_read(&self) -> bool {
        match self {
            Self::Read | Self::ReadList | Self::Get | Self::List => true,
            Self::Write { .. } | Self::Cas { .. } | Self::Append { .. } | Self::Submit | Self::Cancel => false,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "type")]
pub enum Outcome {
    Ok {
        output: Answer,
    },
    /// The call definitely had no effect.
    Fail {
        error: String,
    },
    /// The call may have taken effect, or may do so later.
    Info {
        error: String,
    },
}

impl Outcome {
    pub fn name(&self) -> &'static str {
        match self {
            Self::Ok { .. } => "ok",
            Self::Fail { .. } => "fail",
            Self::Info { .. } => "info",
        }
    }

    /// Returns the answer, or `None` unless the outcome is `Ok`.
    pub fn answer(&self) -> Option<&Answer> {
        match self {
            Self::Ok { output } => Some(output),
            Self::Fail { .. } | Self::Info { .. } => None,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Answer {
    Done,
    /// Whether a swap succeeded, without the value it found.
    Swapped(bool),
    /// A swap found this unexpected value and changed nothing.
    Mismatch(Option<i64>),
    /// A register's value; `None`: unset.
    Value(Option<i64>),
    Elements(Vec<i64>),
    /// `true` if this submission created the job, `false` if the job already existed.
    Created(bool),
    Status(String),
    NotFound,
    /// The statuses of all jobs.
    Jobs(BTreeMap<String, String>),
}

impl Op {
    pub fn is_ok(&self) -> bool {
        matches!(self.outcome, Outcome::Ok { .. })
    }

    /// Returns whether checkers must consider the call. Excludes definite failures and unanswered reads.
    pub fn counts(&self) -> bool {
        match self.outcome {
            Outcome::Ok { .. } => true,
            Outcome::Fail { .. } => false,
            Outcome::Info { .. } => !self.call_kind.is_read(),
        }
    }

    /// Returns the latest time at which the call can take effect; `u64::MAX` without an answer.
    pub fn latest(&self) -> u64 {
        match (&self.outcome, self.returned) {
            (Outcome::Ok { .. }, Some(returned)) => returned,
            (Outcome::Ok { .. } | Outcome::Fail { .. } | Outcome::Info { .. }, _) => u64::MAX,
        }
    }
}
