//! Simulated clients. Each submits one job, may change and cancel it, and polls it until it ends.
//!
//! Any reply may be lost. The client then retries on a random coordinator with the same job id.

use tidemill_coordinator::engine::leader::JobMasterEvent;
use tidemill_coordinator::engine::replicated::{CommandBody, ReshapeCommand, Response, requested_artifact};
use tidemill_model::id::JobId;
use tidemill_model::job::{JobStatus, StopMode};
use tidemill_model::reshape::ReshapeRequest;

use super::clock::{MILLISECOND, SECOND, Time};
use super::coordinator::Proposer;
use super::event::{Actor, ActorMessage, Event};
use super::fact::ObservedEvent;
use super::network::Process;
use super::plan::Job;
use super::raft::Node;
use super::random::SplitMix64;
use super::world::{World, node_id};
use crate::invariants::Violation;

const CALL_TIMEOUT: Time = 2 * SECOND;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NextRequestKind {
    StoreArtifact,
    Submit,
    Cancel,
    /// Stop the job with a savepoint.
    Suspend,
    /// Upload the program of the next change.
    StoreUpgrade,
    Reshape,
    /// Cancel the reshape with this number.
    CancelReshape(u32),
    Watch,
    /// The client has received the job's terminal status.
    Nothing,
}

#[derive(Debug, Clone)]
pub(crate) struct Request {
    pub(crate) client: usize,
    /// Sequence number, used to ignore replies to earlier tries.
    pub(crate) number: u64,
    node: Node,
    pub(crate) job: JobId,
    wish: NextRequestKind,
    /// The next change, if any.
    change: Option<ReshapeRequest>,
}

#[derive(Debug, Clone)]
pub(crate) enum Reply {
    /// Retry, at the given leader if known.
    Again(Option<Node>),
    Applied(Response),
    Status(Option<JobStatus>),
}

#[derive(Debug)]
pub(crate) struct Client {
    pub(crate) job: Job,
    pub(crate) wish: NextRequestKind,
    /// Whether to cancel the job once its submission is accepted.
    wants_cancel: bool,
    pub(crate) submission_acknowledged: bool,
    pub(crate) cancellation_acknowledged: bool,
    /// The terminal status; `None` until received.
    pub(crate) result: Option<JobStatus>,
    number: u64,
    node: Node,
    random: SplitMix64,
}

impl Client {
    pub(crate) fn new(job: Job, random: SplitMix64) -> Self {
        Self {
            job,
            wish: NextRequestKind::StoreArtifact,
            wants_cancel: false,
            submission_acknowledged: false,
            cancellation_acknowledged: false,
            result: None,
            number: 0,
            node: 0,
            random,
        }
    }

    /// Chooses suspension for half of the checkpointing jobs, and cancellation otherwise.
    fn way_to_stop(&self) -> NextRequestKind {
        let spec = &self.job.spec;
        let suspends = spec.settings.checkpointing.is_some() && spec.id.0.as_u128().is_multiple_of(2);
        if suspends { NextRequestKind::Suspend } else { NextRequestKind::Cancel }
    }
}

impl World {
    pub(crate) fn start_client(&mut self, client: usize) {
        let job = &self.clients[client].job;
        let submit_at = job.submit_at;
        let cancel_at = job.cancel_at;
        self.after(submit_at, Event::ClientTimer { client, number: 0 });
        if let Some(cancel_at) = cancel_at {
            self.after(cancel_at, Event::ClientCancels { client });
        }
    }

    pub(crate) fn client_cancels(&mut self, client: usize) {
        let client = &mut self.clients[client];
        client.wants_cancel = client.wish != NextRequestKind::Nothing;
    }

    /// Sends the next request after a timeout or a delay.
    pub(crate) fn client_timer(&mut self, index: usize, number: u64) {
        let count = self.coordinators.len();
        let client = &mut self.clients[index];
        if client.number != number {
            return;
        }
        client.node = client.random.index(count);
        self.ask(index);
    }

    fn ask(&mut self, index: usize) {
        let client = &mut self.clients[index];
        client.number += 1;
        if client.wish == NextRequestKind::Nothing {
            return;
        }
        if client.wish == NextRequestKind::Watch && client.wants_cancel {
            client.wish = client.way_to_stop();
        }
        let change = client.job.changes.front();
        if client.wish == NextRequestKind::Watch && self.nemesis.active && change.is_some_and(|it| it.at <= self.now) {
            client.wish = NextRequestKind::Reshape;
        }
        let change = change.map(|change| change.request.clone());
        let number = client.number;
        let node = client.node;
        let request = Request { client: index, number, node, job: client.job.spec.id, wish: client.wish, change };
        self.after(CALL_TIMEOUT, Event::ClientTimer { client: index, number });
        for delay in self.network.datagram(Process::Client(index), Process::Coordinator(node)) {
            self.after(delay, Event::Request { to: node, request: Box::new(request.clone()) });
        }
    }

    /// Handles a request on a coordinator.
    pub(crate) fn request(&mut self, to: Node, request: Request) {
        if !self.coordinators[to].life.up {
            return;
        }
        let Some(epoch) = self.coordinators[to].leads() else {
            let leader = self.coordinators[to].replica.leader().filter(|leader| *leader != to);
            return self.reply_to(&request, Reply::Again(leader));
        };
        let spec = &self.clients[request.client].job.spec;
        let body = match request.wish {
            NextRequestKind::StoreArtifact => {
                let blob = spec.artifact().expect("simulated jobs have artifacts");
                CommandBody::RegisterBlob { blob, size_bytes: 1000, holders: [node_id(to)].into() }
            }
            NextRequestKind::Submit => CommandBody::SubmitJob { spec: Box::new(spec.clone()) },
            NextRequestKind::Cancel if self.commits(to, request.job) => {
                self.note(&ObservedEvent::CommitUnwanted { job: request.job });
                let event = ActorMessage::Master(JobMasterEvent::CommitUnwanted);
                self.post_later(to, epoch, Actor::Master(request.job), event);
                return self.reply_to(&request, Reply::Again(None));
            }
            NextRequestKind::Cancel => CommandBody::CancelJob { job: request.job },
            NextRequestKind::Suspend => CommandBody::StopJob { job: request.job, how: StopMode::Suspend },
            NextRequestKind::StoreUpgrade => {
                let blob = request.change.as_ref().and_then(requested_artifact).expect("an upgrade lacked its program");
                CommandBody::RegisterBlob { blob, size_bytes: 1000, holders: [node_id(to)].into() }
            }
            NextRequestKind::Reshape => {
                let change = Box::new(request.change.clone().expect("a change is due"));
                CommandBody::Reshape { job: request.job, command: ReshapeCommand::Request(change) }
            }
            NextRequestKind::CancelReshape(number) => {
                CommandBody::Reshape { job: request.job, command: ReshapeCommand::Cancel { number } }
            }
            NextRequestKind::Watch => return self.read(to, Box::new(request)),
            NextRequestKind::Nothing => return,
        };
        self.propose(to, epoch, body, Proposer::Client { epoch, request: Box::new(request) });
    }

    fn commits(&self, node: Node, job: JobId) -> bool {
        let state = self.coordinators[node].state.jobs.get(&job);
        state.is_some_and(|state| state.status == JobStatus::Committing)
    }

    pub(crate) fn reply_to(&mut self, request: &Request, reply: Reply) {
        let client = request.client;
        let number = request.number;
        for delay in self.network.datagram(Process::Coordinator(request.node), Process::Client(client)) {
            self.after(delay, Event::Reply { client, number, reply: Box::new(reply.clone()) });
        }
    }

    pub(crate) fn reply(&mut self, index: usize, number: u64, reply: Reply) {
        if self.clients[index].number != number {
            return;
        }
        match reply {
            Reply::Again(leader) => {
                let client = &mut self.clients[index];
                let follow = leader.is_some_and(|leader| leader != client.node) && client.random.chance(900);
                match leader.filter(|_| follow) {
                    Some(leader) => {
                        client.node = leader;
                        self.ask(index);
                    }
                    None => self.ask_later(index, 50, 400),
                }
            }
            Reply::Applied(response) => self.applied(index, &response),
            Reply::Status(status) => self.status(index, status),
        }
    }

    fn ask_later(&mut self, index: usize, from: u64, to: u64) {
        let client = &mut self.clients[index];
        client.number += 1;
        let number = client.number;
        let delay = client.random.between(from, to) * MILLISECOND;
        self.after(delay, Event::ClientTimer { client: index, number });
    }

    fn applied(&mut self, index: usize, response: &Response) {
        let client = &mut self.clients[index];
        let job = client.job.spec.id;
        match (client.wish, response) {
            (NextRequestKind::StoreArtifact, Response::Done) => client.wish = NextRequestKind::Submit,
            (NextRequestKind::Submit, Response::Submitted { .. }) => {
                client.wish = NextRequestKind::Watch;
                client.submission_acknowledged = true;
                self.note(&ObservedEvent::SubmissionAcknowledged { job });
            }
            (NextRequestKind::Submit, Response::BlobMissing(_)) => client.wish = NextRequestKind::StoreArtifact,
            (NextRequestKind::Cancel, Response::Done) => {
                client.wish = NextRequestKind::Watch;
                client.wants_cancel = false;
                client.cancellation_acknowledged = true;
                self.note(&ObservedEvent::CancellationAcknowledged { job });
            }
            (NextRequestKind::Suspend, Response::Done) => {
                client.wish = NextRequestKind::Watch;
                client.wants_cancel = false;
            }
            (NextRequestKind::Reshape, Response::Done) => return self.change_accepted(index),
            (NextRequestKind::Reshape, Response::BlobMissing(_)) => client.wish = NextRequestKind::StoreUpgrade,
            (NextRequestKind::Reshape, Response::Rejected(_)) => {
                client.wish = NextRequestKind::Watch;
                if self.plan.scenario.is_none() && client.random.chance(300) {
                    client.job.changes.pop_front();
                }
                client.job.changes.iter_mut().for_each(|change| change.at = change.at.max(self.now + SECOND / 2));
            }
            (NextRequestKind::StoreUpgrade | NextRequestKind::CancelReshape(_), Response::Done) => {
                client.wish = NextRequestKind::Watch
            }
            // The job is already ending in another way.
            (NextRequestKind::Cancel | NextRequestKind::Suspend, Response::Refused { .. }) => {
                client.wish = NextRequestKind::Watch;
                client.wants_cancel = false;
            }
            (wish, response) => {
                let text = format!("client {index} wanted {wish:?} of job {job} and was answered: {response}");
                self.watch.wrong(Violation::Answer(text));
            }
        }
        self.ask_later(index, 1, 50);
    }

    fn change_accepted(&mut self, index: usize) {
        let client = &mut self.clients[index];
        let job = client.job.spec.id;
        let change = client.job.changes.pop_front().expect("a change was requested");
        let history = &self.watch.truth().jobs[&job].reshaping.history;
        let Some(reshape) = history.iter().find(|reshape| reshape.request == Some(change.request.id)) else {
            return self
                .watch
                .wrong(Violation::Answer(format!("a change of job {job} was accepted, and is not recorded")));
        };
        client.wish =
            change.withdrawn_after.map_or(NextRequestKind::Watch, |_| NextRequestKind::CancelReshape(reshape.number));
        let delay = change.withdrawn_after.map_or(1, |time| time / MILLISECOND);
        self.ask_later(index, delay, delay);
    }

    fn status(&mut self, index: usize, status: Option<JobStatus>) {
        let job = self.clients[index].job.spec.id;
        self.note(&ObservedEvent::StatusRead { job, status: status.as_ref() });
        match status.filter(JobStatus::is_terminal) {
            Some(status) => {
                let client = &mut self.clients[index];
                client.result = Some(status);
                client.wish = NextRequestKind::Nothing;
                client.number += 1;
            }
            None => self.ask_later(index, 200, 1200),
        }
    }
}
