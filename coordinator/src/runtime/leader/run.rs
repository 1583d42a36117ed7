//! The loop that starts and stops leaderships for the lifetime of the process.

use std::sync::Arc;
use std::time::Duration;

use kameo::actor::{ActorRef, Spawn};
use kameo::mailbox;
use tidemill_event_log::EventLog;
use tidemill_failpoint::FailPoint;
use tidemill_model::event::Event;
use tidemill_model::id::LeaderEpoch;
use tokio::sync::watch;

use super::context::{LeaderContext, LeaderSettings, SHARED_CAPACITY};
use super::dispatcher::Dispatcher;
use super::handle::LeaderHandle;
use super::resource_manager::{ForwardedEvent, ResourceManagerActor};
use crate::engine::leader::ResourceManagerEvent;
use crate::engine::replicated::{BASE_FORMAT, Command, CommandBody, Response, UpkeepCommand};
use crate::runtime::clock::Clock;
use crate::runtime::replicated_log::{ApplyResult, Leadership, ReplicatedLog};
use crate::runtime::spawn::{spawn, spawn_vital};

/// Delay after a leadership ends or fails to start.
const RETRY: Duration = Duration::from_millis(20);

/// Proposes `LeaderStarted` whenever this replica leads, and runs the actors until the leadership ends.
///
/// The receiver holds the current handle, or `None` while this replica does not lead. It closes when the log stops.
pub fn run_leaderships(
    log: Arc<dyn ReplicatedLog>,
    settings: LeaderSettings,
    clock: Clock,
    events: EventLog,
) -> watch::Receiver<Option<LeaderHandle>> {
    let (published, handle) = watch::channel(None);
    let published = Arc::new(published);
    spawn_vital("leaderships", async move {
        let mut leadership = log.leadership();
        loop {
            let current = *leadership.borrow_and_update();
            if let Leadership::Leader { term } = current {
                // A separate task keeps a panic from ending the loop.
                let log = log.clone();
                let events = events.clone();
                let settings = settings.clone();
                let published = published.clone();
                let leadership = spawn("leadership", async move {
                    if let Some(handle) = begin(&log, term, settings, clock, events).await {
                        lead(handle, &published).await;
                    }
                });
                if let Err(error) = leadership.await {
                    tracing::error!(%error, term, "the leader's actors panicked");
                }
                // Limits log entries from repeated failures.
                tokio::time::sleep(RETRY).await;
            } else if leadership.changed().await.is_err() {
                return;
            }
            if published.is_closed() {
                return;
            }
        }
    });
    handle
}

/// Starts the actors once `LeaderStarted` is applied, and older data has the base format. Returns `None` if a proposal
/// fails.
async fn begin(
    log: &Arc<dyn ReplicatedLog>,
    term: u64,
    settings: LeaderSettings,
    clock: Clock,
    events: EventLog,
) -> Option<LeaderHandle> {
    let body = CommandBody::LeaderStarted { node: log.node(), term };
    // Correct for known clock skew, so that an election does not shift cluster time.
    let stamp = log.state().ahead().time(clock.wall());
    let proposed = clock.since_boot();
    let command = Command { epoch: LeaderEpoch::default(), stamp, body };
    let applied = log.propose(command).await;
    let Ok(ApplyResult { response: Response::Started(epoch), .. }) = applied else {
        tracing::debug!(?applied, term, "leadership did not begin");
        return None;
    };
    tracing::info!(leader_epoch = %epoch, node_id = %log.node(), term, "leadership began");
    events.write(|| Event::LeaderStart { term: epoch, raft_term: term, node: log.node() });
    FailPoint::LeaderStartPreRecover.hit();
    let context = Arc::new(LeaderContext::new(log.clone(), epoch, term, proposed, clock, settings, events));
    if log.state().read(|state| state.upkeep.format < BASE_FORMAT) {
        context.propose(CommandBody::Upkeep(UpkeepCommand::RaiseFormat(BASE_FORMAT))).await.ok()?;
    }
    let resource_manager = ResourceManagerActor::spawn_with_mailbox(context.clone(), mailbox::bounded(SHARED_CAPACITY));
    let arguments = (context.clone(), resource_manager.clone());
    let dispatcher = Dispatcher::spawn_with_mailbox(arguments, mailbox::bounded(SHARED_CAPACITY));
    // Job masters must register before task managers report, or running attempts would look unwanted.
    dispatcher.wait_for_startup().await;
    Some(LeaderHandle { context, dispatcher, resource_manager, origin: None, stopping: Arc::default() })
}

async fn lead(handle: LeaderHandle, published: &watch::Sender<Option<LeaderHandle>>) {
    let dispatcher = handle.dispatcher.clone();
    let resource_manager = handle.resource_manager.clone();
    let context = handle.context.clone();
    let epoch = handle.epoch();
    published.send_replace(Some(handle));
    // An error means that the resource manager has ended, which is noticed below.
    let _ = resource_manager.tell(ForwardedEvent(ResourceManagerEvent::Opened)).await;
    let trigger = tokio::select! {
        biased;
        () = context.over() => "a proposal failed",
        () = published.closed() => "the coordinator is stopping",
        () = dispatcher.wait_for_shutdown() => {
            tracing::error!(leader_epoch = %epoch, "the dispatcher ended");
            "an actor failed"
        }
        () = resource_manager.wait_for_shutdown() => {
            tracing::error!(leader_epoch = %epoch, "the resource manager ended");
            "an actor failed"
        }
    };
    // Dropping the outbound channels closes the sessions. Task managers look for the new leader; tasks keep running.
    published.send_replace(None);
    stop(&dispatcher).await;
    stop(&resource_manager).await;
    context.events.write(|| Event::LeaderStop { term: epoch, raft_term: context.term, node: context.log.node() });
    let reason = context.log.end_of_leadership(context.term).unwrap_or_else(|| trigger.to_owned());
    tracing::info!(leader_epoch = %epoch, reason, "leadership ended");
}

async fn stop<A: kameo::Actor>(actor: &ActorRef<A>) {
    // The actor may have stopped already.
    let _ = actor.stop_gracefully().await;
    actor.wait_for_shutdown().await;
}

#[cfg(test)]
mod tests;
