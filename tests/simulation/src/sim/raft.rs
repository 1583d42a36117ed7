//! A model of one Raft replica, with elections, log replication, truncation, transfers and a leader lease.
//!
//! It has no pre-votes, snapshots or membership changes. Only term, vote and log survive a crash. Messages may be lost,
//! duplicated, delayed and reordered.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use tidemill_coordinator::engine::replicated::Command;
use tidemill_model::mutant::{self, Mutant};

use super::clock::{MILLISECOND, Time};
use super::random::SplitMix64;

/// A replica's index in the list of coordinators.
pub(crate) type Node = usize;

const HEARTBEAT: Time = 100 * MILLISECOND;

/// A leader's silence after which a follower stands for election.
const ELECTION: (Time, Time) = (1500 * MILLISECOND, 2000 * MILLISECOND);

/// The same if the leader's port refuses connections.
const ELECTION_AFTER_DEATH: (Time, Time) = (20 * MILLISECOND, 180 * MILLISECOND);

/// Time after which a candidate tries again.
const CANDIDACY: (Time, Time) = (1000 * MILLISECOND, 1500 * MILLISECOND);

/// Time without a quorum's response after which the quorum has lapsed. Later responses do not count.
const LEASE: Time = 1000 * MILLISECOND;

/// Time for which a leader sends nothing once its leadership has ended, so that the others can elect.
const SILENCE: Time = 3000 * MILLISECOND;

/// Time without a quorum's response after which a leadership ends.
const LAPSE_MAX: Time = 4000 * MILLISECOND;

/// Batch limit; a lagging replica catches up over several messages.
const ENTRIES_PER_MESSAGE: usize = 32;

/// Links a log entry to its waiting proposer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ProposalId(pub(crate) u64);

/// A log entry. A new leader's blank entry has no command.
#[derive(Debug, Clone)]
pub(crate) struct Entry {
    pub(crate) term: u64,
    pub(crate) command: Option<Rc<Command>>,
    pub(crate) proposal: Option<ProposalId>,
}

#[derive(Debug, Clone)]
pub(crate) enum Message {
    RequestVote {
        term: u64,
        last_term: u64,
        last_index: u64,
        is_transfer: bool,
    },
    /// A leader's last `Append`, after which the receiver stands for election.
    Transfer(Box<Message>),
    Vote {
        term: u64,
    },
    Append {
        term: u64,
        sent: Time,
        previous_term: u64,
        previous_index: u64,
        entries: Vec<Entry>,
        commit: u64,
    },
    Appended {
        term: u64,
        sent: Time,
        outcome: AppendResult,
    },
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum AppendResult {
    /// The logs agree up to this index.
    Matched(u64),
    /// The receiver follows, and is still syncing its log.
    Syncing,
    /// The logs differ at the previous index; the leader should retry after `last_index`.
    Differs { last_index: u64 },
    /// The receiver knows a higher term.
    Behind,
}

#[derive(Debug, Clone, Copy)]
struct FollowerProgress {
    next: u64,
    matched: u64,
    /// Send time of the newest acknowledged message, if any.
    acknowledged: Option<Time>,
}

#[derive(Debug, Clone)]
enum Role {
    Follower,
    Candidate { votes: BTreeSet<Node> },
    Leader { peers: BTreeMap<Node, FollowerProgress>, next_heartbeat: Time },
}

#[derive(Debug)]
pub(crate) struct Replica {
    me: Node,
    size: usize,
    // On disk.
    term: u64,
    vote: Option<Node>,
    log: Vec<Entry>,
    // Lost in a crash.
    role: Role,
    leader: Option<Node>,
    commit: u64,
    heard: Option<Time>,
    election_at: Time,
    last_tick: Time,
    /// The later of the last election that this replica has won, and the end of its last pause.
    active_since: Time,
    random: SplitMix64,
}

impl Replica {
    pub(crate) fn new(me: Node, size: usize, mut random: SplitMix64) -> Self {
        // A new cluster has no leader to wait for.
        let election_at = (me as u64 + 1) * 2 * HEARTBEAT + random.below(HEARTBEAT);
        Self {
            me,
            size,
            term: 0,
            vote: None,
            log: Vec::new(),
            role: Role::Follower,
            leader: None,
            commit: 0,
            heard: None,
            election_at,
            last_tick: 0,
            active_since: 0,
            random,
        }
    }

    /// Resets the volatile state.
    pub(crate) fn restart(&mut self, now: Time) {
        self.role = Role::Follower;
        self.leader = None;
        self.commit = 0;
        self.heard = None;
        self.put_off_election(now);
    }

    pub(crate) fn commit(&self) -> u64 {
        self.commit
    }

    pub(crate) fn entry(&self, index: u64) -> &Entry {
        &self.log[position(index)]
    }

    pub(crate) fn leader(&self) -> Option<Node> {
        self.leader
    }

    /// Returns the term if this replica leads. A short lapse of its quorum is only a pause.
    pub(crate) fn leads(&self, now: Time) -> Option<u64> {
        let limit = if mutant::active(Mutant::LapseEndsEpoch) { LEASE } else { LAPSE_MAX };
        let acknowledged = self.quorum_acknowledged(now)?;
        (now.saturating_sub(acknowledged) <= limit).then_some(self.term)
    }

    /// Returns the time by which the quorum's responses are overdue.
    pub(crate) fn quorum_delay(&self, now: Time) -> Time {
        now.saturating_sub(self.quorum_acknowledged(now).unwrap_or(0) + HEARTBEAT)
    }

    /// Tells whether a leader without a quorum is between two tries to regain it.
    fn is_silent(&self, now: Time) -> bool {
        let waited = now - self.quorum_acknowledged(now).unwrap_or(0).max(self.active_since);
        waited > LAPSE_MAX
            && (waited - LAPSE_MAX) % (SILENCE + LEASE) < SILENCE
            && !mutant::active(Mutant::LapsedLeaderHeard)
    }

    /// Notes that a replica's port refuses connections.
    pub(crate) fn note_death(&mut self, now: Time, node: Node) {
        if self.leader.take_if(|leader| *leader == node).is_some() {
            self.election_at = now + self.random.between(ELECTION_AFTER_DEATH.0, ELECTION_AFTER_DEATH.1);
        }
    }

    /// Returns the latest send time acknowledged by a quorum. `None` means not leading, or no quorum yet.
    pub(crate) fn quorum_acknowledged(&self, now: Time) -> Option<Time> {
        let Role::Leader { peers, .. } = &self.role else { return None };
        let mut times: Vec<Time> = peers.values().filter_map(|peer| peer.acknowledged).collect();
        times.sort_unstable_by(|a, b| b.cmp(a));
        let others = self.quorum() - 1;
        if others == 0 { Some(now) } else { times.get(others - 1).copied() }
    }

    /// Appends a command, if this replica believes that it leads.
    pub(crate) fn append(&mut self, command: Rc<Command>, proposal: ProposalId) -> bool {
        if !matches!(self.role, Role::Leader { .. }) {
            return false;
        }
        self.log.push(Entry { term: self.term, command: Some(command), proposal: Some(proposal) });
        self.hurry();
        self.advance_commit();
        true
    }

    /// Steps down, and returns the message that makes `successor` stand for election.
    pub(crate) fn transfer(&mut self, now: Time, successor: Node) -> Vec<(Node, Message)> {
        let mut appends = Vec::new();
        self.replicate(now, &mut appends);
        self.follow(now, self.term, None);
        appends.retain(|(to, _)| *to == successor);
        appends.into_iter().map(|(to, append)| (to, Message::Transfer(Box::new(append)))).collect()
    }

    /// Sends heartbeats or starts an election when due.
    pub(crate) fn tick(&mut self, now: Time, out: &mut Vec<(Node, Message)>) {
        // After its own pause, a replica cannot judge the silence of the others.
        if now - std::mem::replace(&mut self.last_tick, now) > LEASE / 2 {
            self.active_since = now;
            self.put_off_election(now);
        }
        match &mut self.role {
            Role::Leader { next_heartbeat, .. } if *next_heartbeat <= now => {
                *next_heartbeat = now + HEARTBEAT;
                if !self.is_silent(now) {
                    self.replicate(now, out);
                }
            }
            Role::Leader { .. } => {}
            Role::Follower | Role::Candidate { .. } if self.election_at <= now => self.stand(now, false, out),
            Role::Follower | Role::Candidate { .. } => {}
        }
    }

    pub(crate) fn receive(&mut self, now: Time, from: Node, message: Message, out: &mut Vec<(Node, Message)>) {
        match message {
            Message::Transfer(append) => {
                self.receive(now, from, *append, out);
                if self.leader == Some(from) {
                    self.stand(now, true, out);
                }
            }
            Message::RequestVote { term, last_term, last_index, is_transfer } => {
                // The leader has given up its lease.
                self.heard.take_if(|_| is_transfer && term > self.term);
                self.vote(now, from, term, (last_term, last_index), out);
            }
            Message::Vote { term } if term == self.term => self.count_vote(now, from, out),
            Message::Vote { .. } => {}
            Message::Append { term, sent, .. } if term < self.term => {
                out.push((from, Message::Appended { term: self.term, sent, outcome: AppendResult::Behind }));
            }
            Message::Append { term, sent, previous_term, previous_index, entries, commit } => {
                self.follow(now, term, Some(from));
                let outcome = self.take(previous_term, previous_index, entries, commit);
                out.push((from, Message::Appended { term, sent, outcome }));
            }
            Message::Appended { term, .. } if term > self.term => self.follow(now, term, None),
            Message::Appended { term, sent, outcome } if term == self.term => {
                self.acknowledged(from, Some(sent).filter(|sent| now - sent <= LEASE), outcome);
            }
            Message::Appended { .. } => {}
        }
    }

    fn quorum(&self) -> usize {
        self.size / 2 + 1
    }

    fn last_index(&self) -> u64 {
        self.log.len() as u64
    }

    fn term_at(&self, index: u64) -> u64 {
        if index == 0 { 0 } else { self.log[position(index)].term }
    }

    fn others(&self) -> impl Iterator<Item = Node> + use<> {
        let me = self.me;
        (0..self.size).filter(move |node| *node != me)
    }

    fn put_off_election(&mut self, now: Time) {
        self.election_at = now + self.random.between(ELECTION.0, ELECTION.1);
    }

    fn stand(&mut self, now: Time, is_transfer: bool, out: &mut Vec<(Node, Message)>) {
        self.term += 1;
        self.vote = Some(self.me);
        self.leader = None;
        self.role = Role::Candidate { votes: BTreeSet::from([self.me]) };
        self.election_at = now + self.random.between(CANDIDACY.0, CANDIDACY.1);
        let last_index = self.last_index();
        let request =
            Message::RequestVote { term: self.term, last_term: self.term_at(last_index), last_index, is_transfer };
        out.extend(self.others().map(|other| (other, request.clone())));
        self.lead_if_elected(now, out);
    }

    fn vote(&mut self, now: Time, from: Node, term: u64, last: (u64, u64), out: &mut Vec<(Node, Message)>) {
        // Refuse to vote while the current leader's lease lasts.
        let served = self.heard.is_some_and(|heard| now.saturating_sub(heard) < LEASE);
        if term < self.term || (served && self.leader.is_some()) {
            return;
        }
        if term > self.term {
            // A candidate with a shorter log must not delay a better one.
            let election_at = self.election_at.max(now + HEARTBEAT);
            self.follow(now, term, None);
            self.election_at = election_at;
        }
        let last_index = self.last_index();
        let free = self.vote.is_none_or(|vote| vote == from);
        if free && last >= (self.term_at(last_index), last_index) && matches!(self.role, Role::Follower) {
            self.vote = Some(from);
            self.put_off_election(now);
            out.push((from, Message::Vote { term }));
        }
    }

    fn count_vote(&mut self, now: Time, from: Node, out: &mut Vec<(Node, Message)>) {
        if let Role::Candidate { votes } = &mut self.role {
            votes.insert(from);
            self.lead_if_elected(now, out);
        }
    }

    fn lead_if_elected(&mut self, now: Time, out: &mut Vec<(Node, Message)>) {
        let Role::Candidate { votes } = &self.role else { return };
        if votes.len() < self.quorum() {
            return;
        }
        let next = self.last_index() + 1;
        let peers =
            self.others().map(|other| (other, FollowerProgress { next, matched: 0, acknowledged: None })).collect();
        self.leader = Some(self.me);
        self.active_since = now;
        self.role = Role::Leader { peers, next_heartbeat: now + HEARTBEAT };
        self.log.push(Entry { term: self.term, command: None, proposal: None });
        self.advance_commit();
        self.replicate(now, out);
    }

    fn follow(&mut self, now: Time, term: u64, leader: Option<Node>) {
        if term > self.term {
            self.term = term;
            self.vote = None;
        }
        self.role = Role::Follower;
        self.leader = leader;
        if leader.is_some() {
            self.heard = Some(now);
        }
        self.put_off_election(now);
    }

    /// Appends the leader's entries and truncates conflicting ones.
    fn take(&mut self, previous_term: u64, previous_index: u64, entries: Vec<Entry>, commit: u64) -> AppendResult {
        let last_index = self.last_index();
        if previous_index > last_index || self.term_at(previous_index) != previous_term {
            return AppendResult::Differs { last_index: last_index.min(previous_index.saturating_sub(1)) };
        }
        let mut index = previous_index;
        for entry in entries {
            index += 1;
            if index <= self.last_index() {
                if self.term_at(index) == entry.term {
                    continue;
                }
                assert!(index > self.commit, "the model would truncate what is committed");
                self.log.truncate(position(index));
            }
            self.log.push(entry);
        }
        self.commit = self.commit.max(commit.min(index));
        AppendResult::Matched(index)
    }

    fn acknowledged(&mut self, from: Node, sent: Option<Time>, outcome: AppendResult) {
        let Role::Leader { peers, .. } = &mut self.role else { return };
        let Some(peer) = peers.get_mut(&from) else { return };
        peer.acknowledged = peer.acknowledged.max(sent);
        match outcome {
            AppendResult::Matched(index) => {
                let is_news = index > peer.matched;
                peer.matched = peer.matched.max(index);
                peer.next = peer.next.max(peer.matched + 1);
                let behind = peer.next <= self.log.len() as u64;
                self.advance_commit();
                if behind && is_news {
                    self.hurry();
                }
            }
            AppendResult::Differs { last_index } => {
                peer.next = (last_index + 1).max(peer.matched + 1).min(peer.next);
                self.hurry();
            }
            AppendResult::Syncing | AppendResult::Behind => {}
        }
    }

    /// Makes the next tick replicate immediately.
    fn hurry(&mut self) {
        if let Role::Leader { next_heartbeat, .. } = &mut self.role {
            *next_heartbeat = 0;
        }
    }

    /// Returns whether replication is due before the regular tick.
    pub(crate) fn hurries(&self) -> bool {
        matches!(self.role, Role::Leader { next_heartbeat: 0, .. })
    }

    /// Commits up to the quorum's index, if that entry is from the current term.
    fn advance_commit(&mut self) {
        let Role::Leader { peers, .. } = &self.role else { return };
        let mut matched: Vec<u64> = peers.values().map(|peer| peer.matched).chain([self.log.len() as u64]).collect();
        matched.sort_unstable_by(|a, b| b.cmp(a));
        let index = matched[self.quorum() - 1];
        if index > self.commit && self.term_at(index) == self.term {
            self.commit = index;
        }
    }

    fn replicate(&mut self, now: Time, out: &mut Vec<(Node, Message)>) {
        let Role::Leader { peers, .. } = &mut self.role else { return };
        for (&other, peer) in peers {
            let previous_index = peer.next - 1;
            let start = usize::try_from(previous_index).expect("an index of a log in memory");
            let end = self.log.len().min(start + ENTRIES_PER_MESSAGE);
            let entries = self.log[start..end].to_vec();
            let previous_term = if previous_index == 0 { 0 } else { self.log[start - 1].term };
            let term = self.term;
            let commit = self.commit;
            out.push((other, Message::Append { term, sent: now, previous_term, previous_index, entries, commit }));
        }
    }
}

/// Converts a 1-based log index to a vector position.
fn position(index: u64) -> usize {
    usize::try_from(index).expect("an index of a log in memory") - 1
}
