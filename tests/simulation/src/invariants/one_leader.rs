//! Guarantee `one-leader`: each epoch has one leader and equals the index of its `LeaderStarted` entry. Epochs only
//! increase.

use std::collections::BTreeMap;

use tidemill_coordinator::engine::replicated::{CommandBody, Response};
use tidemill_model::id::{LeaderEpoch, NodeId};

use crate::sim::fact::ObservedEvent;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Violation {
    #[error("epoch {epoch} was begun by node {first} and by node {second}")]
    Twice { epoch: LeaderEpoch, first: NodeId, second: NodeId },
    #[error("epoch {epoch} was decided after epoch {before}")]
    WentBack { epoch: LeaderEpoch, before: LeaderEpoch },
    /// A delayed `LeaderStarted` from an earlier term took effect.
    #[error("epoch {epoch} began with an entry of term {appended} that names term {elected}: it lingered")]
    Lingering { epoch: LeaderEpoch, appended: u64, elected: u64 },
    #[error("the leadership that began at index {index} has epoch {epoch}")]
    NotItsIndex { epoch: LeaderEpoch, index: u64 },
}

#[derive(Debug, Default)]
pub(crate) struct SingleLeaderInvariant {
    leaders: BTreeMap<LeaderEpoch, NodeId>,
    /// Epochs by the index of their `LeaderStarted` entry.
    decided: BTreeMap<u64, LeaderEpoch>,
}

impl SingleLeaderInvariant {
    pub(super) fn observe(&mut self, fact: &ObservedEvent<'_>) -> Result<(), Violation> {
        if let ObservedEvent::LeadershipBegan { node, epoch } = fact {
            return match self.leaders.insert(*epoch, *node) {
                Some(first) => Err(Violation::Twice { epoch: *epoch, first, second: *node }),
                None => Ok(()),
            };
        }
        if let ObservedEvent::Applied { index, term, command, response: Response::Started(epoch), .. } = fact {
            if let CommandBody::LeaderStarted { term: elected, .. } = &command.body
                && elected != term
            {
                return Err(Violation::Lingering { epoch: *epoch, appended: *term, elected: *elected });
            }
            if epoch.0 != *index {
                return Err(Violation::NotItsIndex { epoch: *epoch, index: *index });
            }
            if let Some((_, before)) = self.decided.range(..index).next_back()
                && before >= epoch
            {
                return Err(Violation::WentBack { epoch: *epoch, before: *before });
            }
            self.decided.insert(*index, *epoch);
        }
        Ok(())
    }
}
