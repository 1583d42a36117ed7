//! Drains this task manager before it stops, so that its jobs move instead of failing.

use std::sync::Arc;
use std::time::Duration;

use tidemill_model::id::TaskManagerId;
use tidemill_proto::pb::task_manager_client::TaskManagerClient;
use tidemill_proto::{convert, pb};
use tidemill_security::ChannelPool;
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;
use tracing::{info, warn};

use super::coordinators::CoordinatorConnector;

const POLL: Duration = Duration::from_millis(250);
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// Time after which a missing leader or missing slots end the drain. Otherwise, stopping a whole cluster would hang.
const BLOCKED_MAX: Duration = Duration::from_secs(10);

pub(super) async fn run(id: TaskManagerId, coordinators: Arc<CoordinatorConnector>, limit: Duration) {
    if limit.is_zero() {
        return;
    }
    info!("draining before the stop; another signal stops at once");
    match timeout(limit, until_empty(id, &coordinators)).await {
        Ok(Ok(())) => info!("drained"),
        Ok(Err(reason)) => warn!("cannot drain: {reason}; remaining tasks fail over"),
        Err(_) => warn!("cannot drain within taskmanager.drain-timeout; remaining tasks fail over"),
    }
}

async fn until_empty(id: TaskManagerId, coordinators: &CoordinatorConnector) -> Result<(), String> {
    let call = |channel| async move {
        let request = pb::LeaveRequest { task_manager_id: convert::uuid_bytes(id.0) };
        let answer = timeout(CALL_TIMEOUT, TaskManagerClient::new(channel).leave(request)).await;
        answer.unwrap_or_else(|_| Err(Status::unavailable("no answer")))
    };
    // The shared channels may be plain connections from before the enrolment.
    let channels = ChannelPool::new(coordinators.guard.clone());
    let mut unblocked = Instant::now();
    loop {
        let obstacle = match channels.ask(&coordinators.leader_first(), call).await {
            Ok(pb::LeaveResponse { is_drained: true, .. }) => return Ok(()),
            Ok(pb::LeaveResponse { missing_slots: 0, .. }) => None,
            Ok(answer) => Some(format!("the other task managers lack {} slots", answer.missing_slots)),
            Err(status) => Some(status.message().to_owned()),
        };
        match obstacle {
            None => unblocked = Instant::now(),
            Some(reason) if unblocked.elapsed() >= BLOCKED_MAX => return Err(reason),
            Some(_) => {}
        }
        sleep(POLL).await;
    }
}
