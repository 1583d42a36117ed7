//! Opens local or remote channels between sub-tasks, according to the schedule.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use tidemill_model::execution::Schedule;
use tidemill_model::id::{ExecutionVertexId, TaskManagerId};

use crate::runtime::network::local_channel::{LocalReceiver, LocalSender, local_channel};
use crate::runtime::network::{ChannelId, ConnectionLost, Network, RemoteReceiver, RemoteSender};

/// Halves of local channels, by edge, producer and consumer.
type Waiting<H> = BTreeMap<(u32, u32, u32), H>;

/// Unclaimed halves of local channels whose other end is already open.
#[derive(Default)]
struct Halves {
    senders: Waiting<LocalSender>,
    receivers: Waiting<LocalReceiver>,
}

/// The channels of one job and attempt number on one task manager.
pub(crate) struct Wiring {
    task_manager: TaskManagerId,
    schedule: Schedule,
    network: Arc<dyn Network>,
    halves: Mutex<Halves>,
}

/// The sending half of a channel.
pub(crate) enum SendingHalf {
    Local(LocalSender),
    Remote(RemoteSender),
}

/// The receiving half of a channel.
pub(crate) enum ReceivingHalf {
    Local(LocalReceiver),
    Remote(RemoteReceiver),
}

impl Wiring {
    pub(crate) fn new(task_manager: TaskManagerId, schedule: Schedule, network: Arc<dyn Network>) -> Self {
        Self { task_manager, schedule, network, halves: Mutex::default() }
    }

    /// Returns a sub-task's task manager, or `None` if the sub-task is local or not scheduled.
    fn peer(&self, vertex: ExecutionVertexId) -> Option<TaskManagerId> {
        let peer = self.schedule.attempts.get(&vertex)?.slot.task_manager;
        (peer != self.task_manager).then_some(peer)
    }

    pub(crate) fn sender(
        &self,
        channel: ChannelId,
        consumer: ExecutionVertexId,
    ) -> Result<SendingHalf, ConnectionLost> {
        if let Some(peer) = self.peer(consumer) {
            return self.network.sender(peer, channel).map(SendingHalf::Remote);
        }
        let mut halves = self.halves.lock().unwrap_or_else(PoisonError::into_inner);
        let (sender, receiver) = match halves.senders.remove(&key(channel)) {
            Some(sender) => return Ok(SendingHalf::Local(sender)),
            None => local_channel(),
        };
        halves.receivers.insert(key(channel), receiver);
        Ok(SendingHalf::Local(sender))
    }

    pub(crate) fn receiver(
        &self,
        channel: ChannelId,
        producer: ExecutionVertexId,
    ) -> Result<ReceivingHalf, ConnectionLost> {
        if let Some(peer) = self.peer(producer) {
            return self.network.receiver(peer, channel).map(ReceivingHalf::Remote);
        }
        let mut halves = self.halves.lock().unwrap_or_else(PoisonError::into_inner);
        let (sender, receiver) = match halves.receivers.remove(&key(channel)) {
            Some(receiver) => return Ok(ReceivingHalf::Local(receiver)),
            None => local_channel(),
        };
        halves.senders.insert(key(channel), sender);
        Ok(ReceivingHalf::Local(receiver))
    }
}

fn key(channel: ChannelId) -> (u32, u32, u32) {
    (channel.edge, channel.from.0, channel.to.0)
}
