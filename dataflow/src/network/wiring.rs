//! Opens local or remote channels between subtasks, according to the schedule.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

use tidemill_model::execution::Schedule;
use tidemill_model::id::{ExecutionVertexId, TaskManagerId};

use crate::network::doorbell::ChannelNotifier;
use crate::network::local_channel::{LocalChannel, LocalReceiver, LocalSender, SharedProducerState};
use crate::network::{ChannelId, ConnectionLost, Network, RemoteReceiver, RemoteSender};

/// The channels of one job and attempt number on one task manager.
pub(crate) struct ChannelRegistry {
    task_manager: TaskManagerId,
    schedule: Schedule,
    network: Arc<dyn Network>,
    /// The local channels of which only one end is open.
    half_open: Mutex<HashMap<(u32, u32, u32), LocalChannel>>,
}

pub(crate) enum SendingHalf {
    Local(LocalSender),
    Remote(RemoteSender),
}

pub(crate) enum ReceivingHalf {
    Local(LocalReceiver),
    Remote(RemoteReceiver),
}

impl ChannelRegistry {
    pub(crate) fn new(task_manager: TaskManagerId, schedule: Schedule, network: Arc<dyn Network>) -> Self {
        Self { task_manager, schedule, network, half_open: Mutex::default() }
    }

    /// Returns a subtask's task manager, or `None` if the subtask is local or not scheduled.
    fn peer(&self, vertex: ExecutionVertexId) -> Option<TaskManagerId> {
        let peer = self.schedule.attempts.get(&vertex)?.slot.task_manager;
        (peer != self.task_manager).then_some(peer)
    }

    fn local(&self, channel: ChannelId) -> LocalChannel {
        let key = (channel.edge, channel.from.0, channel.to.0);
        let mut half_open = self.half_open.lock().unwrap_or_else(PoisonError::into_inner);
        half_open.remove(&key).unwrap_or_else(|| half_open.entry(key).or_default().clone())
    }

    pub(crate) fn sender(
        &self,
        channel: ChannelId,
        consumer: ExecutionVertexId,
        producer: &Arc<SharedProducerState>,
    ) -> Result<SendingHalf, ConnectionLost> {
        match self.peer(consumer) {
            Some(peer) => self.network.sender(peer, channel).map(SendingHalf::Remote),
            None => Ok(SendingHalf::Local(self.local(channel).sender(producer))),
        }
    }

    /// Elements that arrive from now on ring the button.
    pub(crate) fn receiver(
        &self,
        channel: ChannelId,
        producer: ExecutionVertexId,
        button: ChannelNotifier,
    ) -> Result<ReceivingHalf, ConnectionLost> {
        let Some(peer) = self.peer(producer) else {
            return Ok(ReceivingHalf::Local(self.local(channel).receiver(button)));
        };
        let receiver = self.network.receiver(peer, channel)?;
        receiver.attach(button);
        Ok(ReceivingHalf::Remote(receiver))
    }
}
