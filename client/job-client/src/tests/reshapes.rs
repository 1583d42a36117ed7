//! Requests to change a running job.

use tidemill_model::time::Timestamp;

use super::*;
use crate::{Reshape, ReshapeKind, ReshapePhase, ReshapeTarget, reshape_request};

/// Gives the job one reshape. Without a `request`, the leader has begun it.
fn set_reshape(standins: &FakeCluster, request: Option<Uuid>, phase: ReshapePhase) {
    let reshape = Reshape {
        number: 1,
        request,
        kind: request.map_or(ReshapeKind::Drain, |_| ReshapeKind::Rescale),
        description: String::new(),
        phase,
        began: Timestamp(1),
        ended: phase.has_ended().then_some(Timestamp(2)),
        pause: None,
        cold_reason: None,
        reason: None,
    };
    standins
        .set_job(pb::JobDetails { reshapes: vec![reshape.into()], ..details(job(), Status::Running(pb::Empty {})) });
}

#[tokio::test]
async fn a_request_waits_out_a_drain_and_reaches_the_next_leader() {
    let standins = FakeCluster::start(2, Leadership::Leader(0)).await;
    set_reshape(&standins, None, ReshapePhase::Preparing);
    let request = reshape_request(ReshapeTarget::Parallelism(2));
    let client = client(&standins);
    let end_drain = async {
        while standins.calls("watch_job").is_empty() {
            tokio::task::yield_now().await;
        }
        standins.world.leadership.send_replace(Leadership::Leader(1));
        set_reshape(&standins, None, ReshapePhase::Completed);
        Ok(())
    };
    let (begun, ()) = tokio::try_join!(client.reshape(job(), &request), end_drain).unwrap();
    assert_eq!((begun.number, begun.request), (2, Some(request.id)));
}

#[tokio::test]
async fn another_request_or_an_endless_drain_causes_a_refusal() {
    for (other, timeout) in [(Some(Uuid::nil()), GENEROUS), (None, Duration::from_millis(50))] {
        let standins = FakeCluster::start(1, Leadership::Leader(0)).await;
        set_reshape(&standins, other, ReshapePhase::Preparing);
        let mut request = reshape_request(ReshapeTarget::PreviousProgram);
        request.timeout = timeout;
        let mut has_waited = false;
        let refused = client(&standins).reshape_after_moves(job(), &request, |_| has_waited = true).await;
        assert_eq!(refused, Err(Error::Refused("another change is under way".to_owned())));
        assert_eq!(has_waited, other.is_none());
    }
}

#[tokio::test]
async fn waiting_for_an_unknown_reshape_fails() {
    let standins = FakeCluster::start(1, Leadership::Leader(0)).await;
    standins.set_job(details(job(), Status::Running(pb::Empty {})));
    assert!(matches!(client(&standins).wait_for_reshape(job(), 1, |_| {}).await, Err(Error::NotFound(_))));
}
