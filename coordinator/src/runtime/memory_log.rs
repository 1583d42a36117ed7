//! The embedded cluster's log: one replica, in memory, always leading.

use std::sync::{Mutex, PoisonError};

use futures::future::BoxFuture;
use tidemill_model::id::NodeId;
use tokio::sync::watch;

use super::replicated_log::{ApplyResult, Error, Leadership, ReplicatedLog, SharedClusterState};
use crate::engine::replicated::Command;

const TERM: u64 = 1;

/// A [`ReplicatedLog`] with a single in-memory replica. It lives as long as the embedded cluster's process.
#[derive(Debug)]
pub struct MemoryLog {
    state: SharedClusterState,
    last_index: Mutex<u64>,
    leadership: watch::Sender<Leadership>,
}

impl Default for MemoryLog {
    fn default() -> Self {
        let leadership = watch::Sender::new(Leadership::Leader { term: TERM });
        Self { state: SharedClusterState::default(), last_index: Mutex::new(0), leadership }
    }
}

impl ReplicatedLog for MemoryLog {
    fn propose(&self, command: Command) -> BoxFuture<'_, Result<ApplyResult, Error>> {
        let mut last_index = self.last_index.lock().unwrap_or_else(PoisonError::into_inner);
        *last_index += 1;
        let index = *last_index;
        let response = self.state.apply(index, TERM, &command);
        Box::pin(std::future::ready(Ok(ApplyResult { index, response })))
    }

    fn linearize(&self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(std::future::ready(Ok(())))
    }

    fn state(&self) -> &SharedClusterState {
        &self.state
    }

    fn leadership(&self) -> watch::Receiver<Leadership> {
        self.leadership.subscribe()
    }

    fn node(&self) -> NodeId {
        NodeId(1)
    }
}
