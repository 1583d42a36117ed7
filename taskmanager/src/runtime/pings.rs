//! Answers the coordinators' pings on the data port.
//!
//! A frozen process's kernel still accepts connections, so only an answer shows life. A new leader's ping also starts
//! the search for it. Otherwise the task manager would wait for a silent leader until `heartbeat.timeout`. The ping
//! raises no fence: only `Welcome` does.

use std::io;
use std::time::Duration;

use tidemill_model::id::{LeaderEpoch, TaskManagerId};
use tidemill_proto::pb::data_handshake_answer::Answer;
use tidemill_proto::{convert, frame, pb};
use tidemill_security::Stream;
use tokio::io::AsyncWriteExt;
use tokio::sync::watch;
use tokio::time::timeout;
use tracing::debug;

/// Time without a ping after which a coordinator's connection is closed.
const IDLE_MAX: Duration = Duration::from_secs(10);

/// The newest leader that has pinged.
#[derive(Debug, Clone, Default)]
struct Announcement {
    epoch: LeaderEpoch,
    client_address: String,
}

#[derive(Debug, Clone)]
pub(crate) struct PingResponder {
    task_manager: TaskManagerId,
    newest: watch::Sender<Announcement>,
}

impl PingResponder {
    pub(crate) fn new(task_manager: TaskManagerId) -> Self {
        Self { task_manager, newest: watch::Sender::default() }
    }

    pub(crate) fn announcements(&self) -> LeaderAnnouncements {
        LeaderAnnouncements { newest: self.newest.subscribe(), taken: LeaderEpoch::default() }
    }

    /// Answers `first` and all further pings of a connection.
    pub(crate) async fn serve(&self, mut socket: Stream, first: pb::DataHandshake) {
        let mut next = Some(first);
        while let Some(handshake) = next {
            let exchange = timeout(IDLE_MAX, self.exchange(&mut socket, handshake)).await;
            next =
                exchange.unwrap_or(Ok(None)).inspect_err(|error| debug!("cannot answer ping: {error}")).ok().flatten();
        }
    }

    /// Answers one ping, and reads the next.
    async fn exchange(&self, socket: &mut Stream, ping: pb::DataHandshake) -> io::Result<Option<pb::DataHandshake>> {
        let answer = pb::DataHandshakeAnswer { answer: self.answer(ping).into(), reason: String::new() };
        socket.write_all(&frame::encode(&answer)?).await?;
        socket.flush().await?;
        frame::read(socket, frame::HANDSHAKE_LIMIT).await
    }

    fn answer(&self, handshake: pb::DataHandshake) -> Answer {
        let is_for_here = handshake.to_task_manager == convert::uuid_bytes(self.task_manager.0);
        let Some(pb::Ping { epoch, client_address }) = handshake.ping.filter(|_| is_for_here) else {
            return Answer::Refused;
        };
        let epoch = LeaderEpoch(epoch);
        self.newest.send_if_modified(|newest| {
            let is_newer = epoch > newest.epoch;
            if is_newer {
                *newest = Announcement { epoch, client_address };
            }
            is_newer
        });
        Answer::NotYet
    }
}

/// The session's view of the leaders that have pinged. Each of them interrupts the search for a leader only once.
#[derive(Debug)]
pub(crate) struct LeaderAnnouncements {
    newest: watch::Receiver<Announcement>,
    /// The epoch of the last announcement that the search has used.
    taken: LeaderEpoch,
}

impl LeaderAnnouncements {
    /// Waits for an unused announcement of a leader after `epoch`, and returns its address.
    pub(crate) async fn later_than(&self, epoch: LeaderEpoch) -> String {
        let mut newest = self.newest.clone();
        let found = newest.wait_for(|it| it.epoch > epoch.max(self.taken)).await.map(|it| it.client_address.clone());
        match found {
            Ok(address) => address,
            Err(_) => std::future::pending().await,
        }
    }

    /// Uses the newest announcement. Returns `None` if it is used, or its leader is not after `epoch`.
    pub(crate) fn take(&mut self, epoch: LeaderEpoch) -> Option<String> {
        let newest = self.newest.borrow().clone();
        let is_news = newest.epoch > epoch.max(self.taken);
        self.taken = newest.epoch;
        is_news.then_some(newest.client_address)
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    fn ping(to: u128, epoch: u64) -> pb::DataHandshake {
        let ping = Some(pb::Ping { epoch, client_address: format!("leader-{epoch}:6123") });
        pb::DataHandshake { to_task_manager: convert::uuid_bytes(Uuid::from_u128(to)), ping, ..Default::default() }
    }

    #[test]
    fn each_newer_leader_is_announced_once() {
        let responder = PingResponder::new(TaskManagerId(Uuid::from_u128(1)));
        let mut announced = responder.announcements();
        for epoch in [7, 5, 0] {
            assert_eq!(responder.answer(ping(1, epoch)), Answer::NotYet);
        }
        assert_eq!(announced.take(LeaderEpoch(3)).as_deref(), Some("leader-7:6123"));
        responder.answer(ping(1, 7));
        assert_eq!(announced.take(LeaderEpoch(3)), None);
    }

    #[test]
    fn ping_for_another_incarnation_announces_nothing() {
        let responder = PingResponder::new(TaskManagerId(Uuid::from_u128(1)));
        assert_eq!(responder.answer(ping(2, 7)), Answer::Refused);
        assert_eq!(responder.announcements().take(LeaderEpoch(0)), None);
    }
}
