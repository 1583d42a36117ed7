//! The routes of the HTTP port, and its health, readiness and metrics.

use std::sync::Arc;

use axum::Router;
use axum::extract::{RawQuery, State};
use axum::http::StatusCode;
use axum::http::header::{CONTENT_TYPE, HeaderName};
use axum::routing::{any, get, post};

use super::admin;
use super::dashboard;
use super::metrics;
use crate::runtime::raft::RaftLog;
use crate::runtime::server::node::Node;
use crate::runtime::server::rest;

/// With this query, `/ready` passes during a stall that a majority shares. A load balancer would otherwise hide all
/// coordinators, and with them the stall's cause.
const DURING_STALL: &str = "during-stall";

pub(crate) fn router(node: Arc<Node>) -> Router {
    Router::new()
        .route("/health", get(async || "ok\n"))
        .route("/ready", get(ready))
        .route("/metrics", get(show_metrics))
        .merge(tidemill_failpoint::http::routes())
        .route("/raft", get(admin::raft))
        .route("/raftlog", get(admin::log))
        .route("/checksum", get(admin::checksum))
        .route("/", get(dashboard::redirect))
        .route("/ui", get(dashboard::redirect))
        .route("/ui/", get(dashboard::file))
        .route("/ui/{*rest}", get(dashboard::file))
        .route("/flink/", any(dashboard::flink))
        .route("/flink/{*rest}", any(dashboard::flink))
        .route("/config", any(rest::answer))
        .route("/overview", any(rest::answer))
        .route("/jobs", any(rest::answer))
        .route("/jobs/{*rest}", any(rest::answer))
        .route("/jobmanager/{*rest}", any(rest::answer))
        .route("/taskmanagers", any(rest::answer))
        .route("/taskmanagers/{*rest}", any(rest::answer))
        .route("/jars", any(rest::answer))
        .route("/jars/upload", post(rest::upload_form))
        .route("/v1/jars/upload", post(rest::upload_form))
        .route("/jars/{*rest}", any(rest::answer))
        .route("/applications/{*rest}", any(rest::answer))
        .route("/datasets", any(rest::answer))
        .route("/datasets/{*rest}", any(rest::answer))
        .route("/cluster", any(rest::answer))
        .route("/savepoint-disposal", any(rest::answer))
        .route("/savepoint-disposal/{*rest}", any(rest::answer))
        .route("/v1/tidemill/programs", post(rest::upload).get(rest::answer))
        .route("/v1/tidemill/quotas", any(rest::answer))
        .route("/v1/tidemill/quotas/default", any(rest::answer))
        .route("/v1/tidemill/quotas/users/{user}", any(rest::answer))
        .route("/v1/{*rest}", any(rest::answer))
        .with_state(node)
}

async fn show_metrics(State(node): State<Arc<Node>>) -> ([(HeaderName, &'static str); 1], String) {
    ([(CONTENT_TYPE, tidemill_metrics::CONTENT_TYPE)], metrics::render(&node).await)
}

async fn ready(State(node): State<Arc<Node>>, RawQuery(query): RawQuery) -> (StatusCode, String) {
    let accepts_stall = query.as_deref() == Some(DURING_STALL);
    match readiness(&node) {
        Ok(()) => (StatusCode::OK, "ready\n".to_owned()),
        Err(reason) if accepts_stall && node.replica().is_some_and(|replica| replica.stall.is_shared()) => {
            (StatusCode::OK, format!("stalled, like a majority of the coordinators: {reason}\n"))
        }
        Err(reason) => (StatusCode::SERVICE_UNAVAILABLE, format!("{reason}\n")),
    }
}

fn readiness(node: &Node) -> Result<(), String> {
    let Some(replica) = node.replica() else {
        let waiting = "waiting to join a cluster: for an existing cluster, run `tidemill cluster add` or `replace`, with a \
             token from `tidemill security join-token coordinator` in security.join-file if it is secured; only a new \
             cluster needs `tidemill cluster init`";
        return Err(waiting.to_owned());
    };
    if let Some(failure) = replica.log.failure().borrow().clone() {
        return Err(format!("the replicated log has stopped: {failure}"));
    }
    if let Some(reason) = replica.log.withheld().or_else(|| node.health.unready.borrow().clone()) {
        return Err(reason);
    }
    let stall = replica.stall.alarm();
    if replica.log.status().leader.is_some() {
        return stall.map_or(Ok(()), Err);
    }
    let cluster = replica.cluster;
    let refusals = refusals(&replica.log);
    if replica.log.members().is_empty() {
        return Err(format!("member of cluster {cluster}, but has received no Raft log entry yet{refusals}"));
    }
    let stall = stall.map(|alarm| format!("; {alarm}")).unwrap_or_default();
    Err(format!("cluster {cluster} has no known leader{refusals}{stall}"))
}

fn refusals(log: &RaftLog) -> String {
    let refusals = log.refusals();
    refusals
        .iter()
        .map(|(node, reason)| format!("; node {node} and this coordinator reject each other's Raft calls: {reason}"))
        .collect()
}
