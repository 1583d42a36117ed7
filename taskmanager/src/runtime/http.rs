//! Health, readiness and metrics over HTTP.

use std::io;
use std::sync::Arc;

use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::http::header::{CONTENT_TYPE, HeaderName};
use axum::routing::get;
use tokio::net::TcpListener;
use tokio::sync::watch;

use super::agent_loop::Status;
use super::metrics::Metrics;

#[derive(Clone)]
struct Shown {
    metrics: Arc<Metrics>,
    status: watch::Receiver<Status>,
    /// The leader's reason for avoiding this task manager; `None`: not avoided.
    avoided: watch::Receiver<Option<String>>,
}

/// Serves until the process ends.
pub(crate) async fn run(
    listener: TcpListener,
    metrics: Arc<Metrics>,
    status: watch::Receiver<Status>,
    avoided: watch::Receiver<Option<String>>,
) -> io::Result<()> {
    let router = Router::new()
        .route("/health", get(async || "ok\n"))
        .route("/ready", get(ready))
        .route("/metrics", get(show))
        .merge(tidemill_failpoint::http::routes())
        .with_state(Shown { metrics, status, avoided });
    axum::serve(listener, router).await
}

async fn ready(State(shown): State<Shown>) -> (StatusCode, String) {
    let reason = if shown.status.borrow().connected {
        shown.avoided.borrow().as_ref().map(|reason| format!("avoided: {reason}; mend that, and start it again"))
    } else {
        Some("not registered: no leader found; see coordinator.addresses".to_owned())
    };
    match reason {
        None => (StatusCode::OK, "ready\n".to_owned()),
        Some(reason) => (StatusCode::SERVICE_UNAVAILABLE, reason + "\n"),
    }
}

async fn show(State(shown): State<Shown>) -> ([(HeaderName, &'static str); 1], String) {
    ([(CONTENT_TYPE, tidemill_metrics::CONTENT_TYPE)], shown.metrics.render(&shown.status.borrow()))
}
