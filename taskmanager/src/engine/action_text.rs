//! One-line formatting of actions, for logs and tests.

use std::fmt;

use super::action::Action;

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::FetchArtifact { artifact } => write!(f, "fetch artifact {}", &artifact.to_string()[..8]),
            Self::StartExecutor(start) => {
                write!(f, "start {} attempt={} memory={}", start.executor, start.attempt, start.memory_bytes)?;
                start.memory_limit.map_or(Ok(()), |limit| write!(f, " limit={}", limit.bytes))
            }
            Self::SendToExecutor { executor, command } => write!(f, "tell {executor}: {command}"),
            Self::KillExecutor { executor } => write!(f, "kill {executor}"),
            Self::SendToCoordinator(outbound) => write!(f, "tell leader: {outbound}"),
            Self::StoreCollected { attempt, collected } => {
                write!(f, "store collected of {}#{}: {collected:?}", attempt.vertex, attempt.attempt)
            }
            Self::AbandonCollected { attempt } => {
                write!(f, "abandon collected of {}#{}", attempt.vertex, attempt.attempt)
            }
            Self::RemoveJobFiles { .. } => f.write_str("remove the job's files"),
            Self::RemoveGenerationFiles { generation } => write!(f, "remove files of attempt {}", generation.attempt),
            Self::DropSession { reason } => write!(f, "drop session: {reason}"),
            Self::Refuse { reason } => write!(f, "refuse: {reason}"),
        }
    }
}
