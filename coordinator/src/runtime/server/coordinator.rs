//! Start-up, listeners and shutdown of a coordinator.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::select;
use tidemill_event_log::EventLog;
use tidemill_model::config::{bare_host, with_port};
use tidemill_model::event::ProcessRole;
use tidemill_proto::pb::client_server::ClientServer;
use tidemill_proto::pb::join_server::JoinServer;
use tidemill_proto::pb::raft_server::RaftServer;
use tidemill_proto::pb::security_server::SecurityServer;
use tidemill_proto::pb::task_manager_server::TaskManagerServer;
use tidemill_proto::version::CheckVersionInterceptor;
use tidemill_security::{ChannelPool, Port, serve_grpc, serve_http};
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tonic::service::Routes;
use tonic::service::interceptor::InterceptedService;

use super::client_service::ClientService;
use super::data_directory::{self, DataDirectory};
use super::http::routes;
use super::node::{self, Node};
use super::programs::blob_exchange::sweep_regularly;
use super::programs::blob_store::{self, BlobStore};
use super::raft_service::RaftService;
use super::security::{self, JOIN_MESSAGE_BYTES_MAX, JoinService, SecurityService};
use super::settings::CoordinatorSettings;
use super::task_manager_service::TaskManagerService;
use crate::runtime::raft::{Member, RAFT_MESSAGE_BYTES_MAX, ReplicaFailure};
use crate::runtime::spawn::{run_on, spawn, spawn_vital, vital_task_panicked, within};

/// Time that connections get to close during shutdown.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// A failure to start a coordinator.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot listen on {address} for {purpose}: {source}; choose another port or stop the process using it")]
    Listen {
        /// `host:port`.
        address: String,
        /// The port's users, such as "clients".
        purpose: &'static str,
        source: std::io::Error,
    },
    #[error(transparent)]
    Directory(#[from] data_directory::Error),
    #[error(transparent)]
    Blobs(#[from] blob_store::Error),
    #[error(transparent)]
    Events(#[from] tidemill_event_log::Error),
    #[error(transparent)]
    Node(#[from] node::Error),
}

/// A running coordinator.
pub struct Coordinator {
    node: Arc<Node>,
    http_address: SocketAddr,
    stop: watch::Sender<bool>,
    servers: Vec<JoinHandle<()>>,
    /// Description of a service that ended unexpectedly; `None` while all services run.
    ended: watch::Receiver<Option<String>>,
}

struct Listeners {
    client: TcpListener,
    raft: TcpListener,
    http: TcpListener,
}

impl Listeners {
    async fn bind(settings: &CoordinatorSettings, raft: &Handle) -> Result<Self, Error> {
        let host = &settings.bind_host;
        Ok(Self {
            client: listen(host.clone(), settings.client_port, "clients").await?,
            raft: run_on(raft, "listen", listen(host.clone(), settings.raft_port, "coordinators")).await?,
            http: listen(host.clone(), settings.http_port, "the dashboard and REST").await?,
        })
    }
}

async fn listen(host: String, port: u16, purpose: &'static str) -> Result<TcpListener, Error> {
    let listener = TcpListener::bind((bare_host(&host), port)).await;
    listener.map_err(|source| Error::Listen { address: with_port(&host, port), purpose, source })
}

impl Coordinator {
    /// Locks the data directory, binds the ports and serves. Also starts the replica if the directory is a member.
    pub async fn start(settings: CoordinatorSettings) -> Result<Self, Error> {
        Self::start_with_raft_on(settings, Handle::current()).await
    }

    /// Starts the replica and its port on another runtime. Jobs, sessions and requests stay on the current one, so a
    /// burst of their work holds up no heartbeat.
    pub async fn start_with_raft_on(mut settings: CoordinatorSettings, raft: Handle) -> Result<Self, Error> {
        let directory = DataDirectory::open(&settings.dir)?;
        let blobs = BlobStore::open(&settings.dir.join("blobs"), settings.blob_size_max)?;
        let listeners = Listeners::bind(&settings, &raft).await?;
        let port = |listener: &TcpListener, wanted: u16| listener.local_addr().map_or(wanted, |address| address.port());
        let client_address = with_port(&settings.host, port(&listeners.client, settings.client_port));
        let raft_address = with_port(&settings.host, port(&listeners.raft, settings.raft_port));
        let name = settings.name.clone().unwrap_or_else(|| raft_address.clone());
        let events = EventLog::open(settings.events_dir.as_deref(), ProcessRole::Coordinator, &name)?;
        let own = Member { name, raft_address, client_address };
        let unbound = SocketAddr::from(([127, 0, 0, 1], settings.http_port));
        let http_address = listeners.http.local_addr().unwrap_or(unbound);
        settings.http_port = http_address.port();
        let (stop, stopping) = watch::channel(false);
        let node = Node::start(settings, own, directory, blobs, stopping.clone(), events, raft.clone()).await?;
        spawn_vital("upkeep", super::upkeep::start_upkeep(node.clone()));
        let (told, ended) = watch::channel(None);
        let services = ServiceSupervisor { stopping, ended: told };
        let servers = serve(&node, listeners, &services, &raft);
        services.run("sweep-blobs", sweep_regularly(node.clone()));
        services.run("follow-keys", security::follow_keys(node.clone()));
        services.run("advance-keys", security::advance_keys(node.clone()));
        services.run("join", security::join(node.clone()));
        let reloading = node.keys().guard.clone().reload_files(node.keys().own.clone());
        let stopped = services.stopped();
        services.run("reload-certificates", async move {
            select(pin!(reloading), pin!(stopped)).await;
        });
        Ok(Self { node, http_address, stop, servers, ended })
    }

    pub fn node(&self) -> &Arc<Node> {
        &self.node
    }

    pub fn http_address(&self) -> SocketAddr {
        self.http_address
    }

    /// Waits for a failure that requires the process to exit, and returns its reason.
    pub async fn failed(&self) -> String {
        let mut ended = self.ended.clone();
        let service = async {
            let reason = ended.wait_for(Option::is_some).await.ok().and_then(|reason| reason.clone());
            match reason {
                Some(reason) => reason,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            reason = self.log_failed() => format!("the replicated log has stopped: {reason}"),
            reason = service => reason,
            name = vital_task_panicked() => format!("the coordinator's task {name:?} panicked; see the log, and restart the coordinator"),
        }
    }

    /// Waits for a fatal log failure and returns its reason. A full disk or diverged data stops only the replica. The
    /// process stays up and reports the problem, because a restart would not fix it.
    async fn log_failed(&self) -> String {
        let mut replicas = self.node.replicas();
        loop {
            let replica = replicas.borrow_and_update().clone();
            if let Some(replica) = replica {
                let mut failure = replica.log.failure();
                let failed = failure.wait_for(Option::is_some).await.ok().and_then(|failed| failed.clone());
                match failed {
                    Some(ReplicaFailure::Broken { reason }) => return reason,
                    Some(stopped @ (ReplicaFailure::DiskFull { .. } | ReplicaFailure::Diverged { .. })) => {
                        tracing::error!("the replica has stopped: {stopped}");
                    }
                    None => {}
                }
                // The replica has stopped, so no further failure can occur.
                std::future::pending::<()>().await;
            }
            if replicas.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Transfers leadership if this coordinator leads, then calls [`stop`](Self::stop).
    pub async fn shutdown(self) {
        if let Some(replica) = self.node.replica() {
            replica.log.transfer_leadership().await;
        }
        self.stop().await;
    }

    /// Ends the streams, stops the replica and closes its database.
    pub async fn stop(self) {
        self.stop.send_replace(true);
        self.node.stop().await;
        for server in self.servers {
            // Process exit closes any connection that outlasts the timeout.
            drop(tokio::time::timeout(DRAIN_TIMEOUT, server).await);
        }
    }
}

/// Supervisor of essential services. A process that lost a service would look alive while unable to serve requests.
struct ServiceSupervisor {
    stopping: watch::Receiver<bool>,
    ended: watch::Sender<Option<String>>,
}

impl ServiceSupervisor {
    fn stopped(&self) -> impl Future<Output = ()> + use<> {
        let mut stopping = self.stopping.clone();
        async move { drop(stopping.wait_for(|stopping| *stopping).await) }
    }

    /// Runs a service. If it returns unexpectedly or panics, signals the process to exit, so that its supervisor
    /// restarts it.
    fn run(&self, name: &'static str, service: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
        let stopping = self.stopping.clone();
        let ended = self.ended.clone();
        spawn(name, async move {
            let end = match spawn(name, service).await {
                Ok(()) => "ended unexpectedly".to_owned(),
                Err(error) => error.to_string(),
            };
            if !*stopping.borrow() {
                ended.send_replace(Some(format!("the coordinator's service {name} stopped: {end}")));
            }
        })
    }
}

fn serve(
    node: &Arc<Node>,
    listeners: Listeners,
    services: &ServiceSupervisor,
    raft_runtime: &Handle,
) -> Vec<JoinHandle<()>> {
    let limit = node.settings().message_size_max;
    let clients = ClientServer::new(ClientService::new(node.clone()))
        .max_decoding_message_size(limit)
        .max_encoding_message_size(limit);
    let clients = InterceptedService::new(clients, CheckVersionInterceptor);
    let task_managers = TaskManagerServer::new(TaskManagerService::new(node.clone()))
        .max_decoding_message_size(limit)
        .max_encoding_message_size(limit);
    let raft = RaftServer::new(RaftService::new(node.clone()))
        .max_decoding_message_size(RAFT_MESSAGE_BYTES_MAX)
        .max_encoding_message_size(RAFT_MESSAGE_BYTES_MAX);
    let join = JoinServer::new(JoinService { node: node.clone() }).max_decoding_message_size(JOIN_MESSAGE_BYTES_MAX);
    let management = SecurityServer::new(SecurityService { node: node.clone() });
    let clients = Routes::new(clients).add_service(task_managers).add_service(join).add_service(management);
    let port = |listener, purpose| Port::new(listener, node.keys().guard.clone(), purpose);
    let grpc = |port: Port, routes: Routes| grpc_port(node.clone(), port, routes.prepare(), services.stopped());
    vec![
        services.run("serve-clients", grpc(port(listeners.client, "clients"), clients)),
        within(raft_runtime, || {
            services.run("serve-raft", grpc(port(listeners.raft, "coordinators"), Routes::new(raft)))
        }),
        services.run("serve-http", http_port(node.clone(), port(listeners.http, "HTTP"), services.stopped())),
    ]
}

async fn grpc_port(node: Arc<Node>, port: Port, routes: Routes, stopped: impl Future<Output = ()>) {
    let connection = |accepted| {
        let node = node.clone();
        let routes = routes.clone();
        // Forwarded calls of different clients share no connection, so a stalled client delays no other.
        let channels = ChannelPool::new(node.keys().guard.clone());
        serve_grpc(accepted, move |peer, request| {
            security::answer_grpc(node.clone(), routes.clone(), channels.clone(), peer, request)
        })
    };
    port.serve(stopped, connection).await;
}

async fn http_port(node: Arc<Node>, port: Port, stopped: impl Future<Output = ()>) {
    let router = routes::router(node.clone());
    let answer = move |peer, request| security::answer_http(node.clone(), router.clone(), peer, request);
    port.serve(stopped, |accepted| serve_http(accepted, answer.clone())).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn service_panic_is_fatal_but_orderly_shutdown_is_not() {
        let (stop, stopping) = watch::channel(false);
        let (told, mut ended) = watch::channel(None);
        let services = ServiceSupervisor { stopping, ended: told };
        let panics = services.run("sweep", async { panic!("a defect") });
        panics.await.expect("the supervising task survives");
        let reason = ended.borrow_and_update().clone().expect("it is said");
        assert!(
            reason.starts_with("the coordinator's service sweep stopped: ") && reason.contains("a defect"),
            "{reason}"
        );

        stop.send_replace(true);
        services.run("serve", async {}).await.expect("it ends");
        assert!(!ended.has_changed().expect("the sender is there"));
    }
}
