//! The configured coordinators, their gRPC channels and the last known leader.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tidemill_model::config::{COORDINATOR_ADDRESSES, Configuration, RPC_MAX_MESSAGE_SIZE};
use tidemill_proto::pb::client_client::ClientClient;
use tidemill_proto::pb::task_manager_client::TaskManagerClient;
use tonic::transport::{Channel, Endpoint};

/// Short, because a reachable host answers immediately.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);

/// Interval and time-out together detect a half-open connection within 3 s.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(1);
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
struct State {
    leader: Option<String>,
    channels: BTreeMap<String, Channel>,
}

#[derive(Debug)]
pub(crate) struct Coordinators {
    addresses: Vec<String>,
    message_limit: usize,
    state: Mutex<State>,
}

impl Coordinators {
    pub(crate) fn new(configuration: &Configuration) -> Self {
        let message_limit = usize::try_from(configuration.get(&RPC_MAX_MESSAGE_SIZE)).unwrap_or(usize::MAX);
        Self { addresses: configuration.get(&COORDINATOR_ADDRESSES), message_limit, state: Mutex::default() }
    }

    /// Returns the addresses in configuration order.
    pub(crate) fn addresses(&self) -> &[String] {
        &self.addresses
    }

    /// Returns all addresses, starting with the leader if it is known.
    pub(crate) fn leader_first(&self) -> Vec<String> {
        let leader = self.locked(|state| state.leader.clone());
        let others = self.addresses.iter().filter(|&address| Some(address) != leader.as_ref()).cloned();
        leader.iter().cloned().chain(others).collect()
    }

    pub(crate) fn set_leader(&self, leader: Option<String>) {
        self.locked(|state| state.leader = leader);
    }

    /// Opens a dedicated connection, so that a session never reuses an unresponsive connection.
    pub(crate) async fn session(&self, address: &str) -> Result<TaskManagerClient<Channel>, tonic::transport::Error> {
        let channel = endpoint(address)?.connect().await?;
        let client = TaskManagerClient::new(channel);
        Ok(client.max_decoding_message_size(self.message_limit).max_encoding_message_size(self.message_limit))
    }

    /// Returns a client for blob transfers. The connection is lazy and cached.
    pub(crate) fn client(&self, address: &str) -> Result<ClientClient<Channel>, tonic::transport::Error> {
        let known = self.locked(|state| state.channels.get(address).cloned());
        let channel = match known {
            Some(channel) => channel,
            None => {
                let channel = endpoint(address)?.connect_lazy();
                // Redirects can add unconfigured addresses, but the cluster size bounds their number.
                self.locked(|state| state.channels.insert(address.to_owned(), channel.clone()));
                channel
            }
        };
        Ok(ClientClient::new(channel).max_decoding_message_size(self.message_limit))
    }

    fn locked<R>(&self, use_state: impl FnOnce(&mut State) -> R) -> R {
        use_state(&mut self.state.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

fn endpoint(address: &str) -> Result<Endpoint, tonic::transport::Error> {
    Ok(Endpoint::from_shared(format!("http://{address}"))?
        .connect_timeout(CONNECT_TIMEOUT)
        .http2_keep_alive_interval(KEEP_ALIVE_INTERVAL)
        .keep_alive_timeout(KEEP_ALIVE_TIMEOUT)
        .keep_alive_while_idle(true)
        .tcp_nodelay(true))
}
