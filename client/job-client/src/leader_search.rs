//! Pure state machine that chooses the next coordinator to try, based on earlier refusals.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use super::error::Error;

/// Initial upper bound on the backoff between rounds.
const FIRST_PAUSE: Duration = Duration::from_millis(20);
/// Rounds before the backoff starts to double. They cover the replacement of a dead leader.
const QUICK_ROUNDS: u32 = 8;
/// Maximum backoff. A longer one would delay calls after an election.
const LONGEST_PAUSE: Duration = Duration::from_millis(500);
/// Prevents a busy loop when two followers redirect to each other.
const REDIRECTS_PER_ROUND: u32 = 3;

/// Coordinators that can serve a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CallRouting {
    /// Only the leader.
    Leader,
    /// Only the leader, and the request may be large.
    Upload,
    /// Any coordinator that can reach the leader.
    Reader,
    /// Any coordinator that has the data.
    Anyone,
    /// Any coordinator, from its own state.
    Itself,
}

/// Failure at one coordinator, after which another may still serve the call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum RetryableFailure {
    /// The coordinator is a follower.
    NotLeader {
        /// The leader's address; `None` if unknown.
        leader: Option<String>,
    },
    /// The coordinator reported no leader or an unknown outcome.
    NoLeader(String),
    /// The coordinator belongs to no cluster yet.
    NotInitialized,
    /// The coordinator lacks the resource, but others may have it.
    NotFound(String),
    Unreachable(String),
    /// The coordinator does not know the caller. Another may: a server trusts its own user only on its own machine.
    Denied(String),
}

/// Next action of a search.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum SearchStep {
    /// Ask this coordinator.
    Try(String),
    /// The round is over. Give up if the deadline has passed; otherwise wait up to this long.
    Pause(Duration),
}

/// One search for a coordinator that answers.
#[derive(Debug)]
pub(crate) struct LeaderSearch {
    coordinators: Vec<String>,
    /// Coordinators still to try in this round.
    queue: VecDeque<String>,
    redirects: u32,
    rounds: u32,
    /// Whether followers must pass the call on, because the leader cannot be reached at its advertised address.
    pub(crate) forwarded: bool,
    /// Each coordinator's last refusal.
    refusals: BTreeMap<String, RetryableFailure>,
}

impl LeaderSearch {
    /// Creates a search that tries `preferred` first, then the others from index `start`.
    pub(crate) fn new(coordinators: Vec<String>, preferred: Option<String>, start: usize) -> Self {
        let count = coordinators.len().max(1);
        let mut queue: VecDeque<String> = coordinators.iter().cloned().collect();
        queue.rotate_left(if queue.is_empty() { 0 } else { start % count });
        let mut search =
            Self { coordinators, queue, redirects: 0, rounds: 0, forwarded: false, refusals: BTreeMap::new() };
        if let Some(preferred) = preferred {
            search.put_first(preferred);
        }
        search
    }

    /// Returns the next step. A pause begins a new round.
    pub(crate) fn step(&mut self) -> SearchStep {
        if let Some(address) = self.queue.pop_front() {
            return SearchStep::Try(address);
        }
        self.queue = self.coordinators.iter().cloned().collect();
        self.redirects = 0;
        self.rounds = self.rounds.saturating_add(1);
        SearchStep::Pause(LONGEST_PAUSE.min(FIRST_PAUSE * 2_u32.pow(self.rounds.saturating_sub(QUICK_ROUNDS).min(8))))
    }

    /// Records a refusal. Fails if all coordinators are uninitialized or all lack the resource.
    pub(crate) fn refused(&mut self, by: &str, refusal: RetryableFailure) -> Result<(), Error> {
        if let RetryableFailure::NotLeader { leader: Some(leader) } = &refusal
            && leader != by
            && self.redirects < REDIRECTS_PER_ROUND
        {
            self.redirects += 1;
            self.put_first(leader.clone());
        }
        self.refusals.insert(by.to_owned(), refusal);
        if !self.forwarded
            && let Some(follower) = self.follower_of_unreachable_leader()
        {
            self.forwarded = true;
            self.put_first(follower);
        }
        // A single uninitialized coordinator may be a wiped replica of a running cluster.
        if self.all_said(|refusal| matches!(refusal, RetryableFailure::NotInitialized)) {
            return Err(Error::NotInitialized);
        }
        let denied = |refusal: &RetryableFailure| matches!(refusal, RetryableFailure::Denied(_));
        let shut_out = self.all_said(|refusal| denied(refusal) || matches!(refusal, RetryableFailure::Unreachable(_)))
            && !self.all_said(|refusal| !denied(refusal));
        if shut_out || self.all_said(|refusal| matches!(refusal, RetryableFailure::NotFound(_))) {
            return Err(self.give_up());
        }
        Ok(())
    }

    /// Records that the time limit has ended a try. An earlier refusal of that coordinator tells more.
    pub(crate) fn ran_out(&mut self, at: &str, limit: Duration) {
        let silence = RetryableFailure::Unreachable(format!("no answer within {limit:?}"));
        self.refusals.entry(at.to_owned()).or_insert(silence);
    }

    /// Summarizes the refusals as one error.
    pub(crate) fn give_up(&self) -> Error {
        let mut no_leader = None;
        let mut unreachable: Vec<String> = Vec::new();
        let mut not_found = None;
        let mut denied = None;
        let mut not_initialized = false;
        for (address, refusal) in &self.refusals {
            match refusal {
                RetryableFailure::NotLeader { leader: None } => no_leader = Some(format!("{address} knows no leader")),
                RetryableFailure::NotLeader { leader: Some(leader) } => {
                    no_leader = Some(match self.refusals.get(leader) {
                        Some(RetryableFailure::Unreachable(reason)) => format!("{address} names {leader}: {reason}"),
                        Some(_) | None => format!("{address} redirects to {leader}, which is not the leader"),
                    });
                }
                RetryableFailure::NoLeader(reason) => no_leader = Some(format!("{address}: {reason}")),
                RetryableFailure::NotInitialized => not_initialized = true,
                RetryableFailure::Denied(message) => denied = Some(message.clone()),
                RetryableFailure::NotFound(message) => not_found = Some(message.clone()),
                RetryableFailure::Unreachable(reason) => unreachable.push(format!("{address}: {reason}")),
            }
        }
        let coordinators = self.coordinators.clone();
        // A removed coordinator knows no leader, which must not hide that the members refuse the caller.
        let denials = self.refusals.values().filter(|refusal| matches!(refusal, RetryableFailure::Denied(_))).count();
        match (no_leader.filter(|_| 2 * denials <= self.refusals.len()), not_found, not_initialized) {
            (Some(last), _, _) => Error::NoLeader { coordinators, last },
            (None, Some(message), _) => Error::NotFound(message),
            (None, None, true) => Error::NotInitialized,
            (None, None, false) => {
                let last =
                    if unreachable.is_empty() { "no addresses were given".to_owned() } else { unreachable.join("; ") };
                denied.map_or(Error::AllUnreachable { coordinators, last }, Error::Refused)
            }
        }
    }

    /// Finds a follower whose leader this client cannot reach, or is refused by.
    fn follower_of_unreachable_leader(&self) -> Option<String> {
        self.refusals.iter().find_map(|(follower, refusal)| {
            let RetryableFailure::NotLeader { leader: Some(leader) } = refusal else { return None };
            matches!(self.refusals.get(leader)?, RetryableFailure::Unreachable(_) | RetryableFailure::Denied(_))
                .then(|| follower.clone())
        })
    }

    fn put_first(&mut self, address: String) {
        self.queue.retain(|other| *other != address);
        self.queue.push_front(address);
    }

    fn all_said(&self, said: impl Fn(&RetryableFailure) -> bool) -> bool {
        self.coordinators.iter().all(|address| self.refusals.get(address).is_some_and(&said))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn search(preferred: Option<&str>) -> LeaderSearch {
        let coordinators = ["a:1", "b:1", "c:1"].map(str::to_owned).to_vec();
        LeaderSearch::new(coordinators, preferred.map(str::to_owned), 0)
    }

    fn tried(search: &mut LeaderSearch) -> String {
        match search.step() {
            SearchStep::Try(address) => address,
            SearchStep::Pause(pause) => panic!("paused {pause:?}"),
        }
    }

    fn unreachable() -> RetryableFailure {
        RetryableFailure::Unreachable("connection refused".to_owned())
    }

    #[test]
    fn search_asks_the_known_leader_first_and_others_once() {
        let mut search = search(Some("b:1"));
        assert_eq!(["b:1", "a:1", "c:1"].map(str::to_owned), [(); 3].map(|()| tried(&mut search)));
        assert_eq!(search.step(), SearchStep::Pause(FIRST_PAUSE));
    }

    #[test]
    fn follower_passes_calls_on_to_a_listed_leader_out_of_reach() {
        let mut refusals =
            [("a:1", unreachable()), ("b:1", RetryableFailure::NotLeader { leader: Some("a:1".to_owned()) })];
        for _ in 0..2 {
            let mut search = search(None);
            for (by, refusal) in refusals.clone() {
                search.refused(by, refusal).unwrap();
            }
            assert!(search.forwarded);
            assert_eq!(tried(&mut search), "b:1");
            refusals.reverse();
        }
    }

    #[test]
    fn leader_hint_is_followed_even_outside_the_address_list() {
        let mut search = search(None);
        let first = tried(&mut search);
        search.refused(&first, RetryableFailure::NotLeader { leader: Some("new:1".to_owned()) }).unwrap();
        assert_eq!(tried(&mut search), "new:1");
    }

    #[test]
    fn circular_leader_hints_cause_a_pause() {
        let mut search = search(None);
        let mut asked = 0;
        while let SearchStep::Try(address) = search.step() {
            let other = if address == "a:1" { "b:1" } else { "a:1" };
            search.refused(&address, RetryableFailure::NotLeader { leader: Some(other.to_owned()) }).unwrap();
            asked += 1;
        }
        assert!(asked <= 3 + REDIRECTS_PER_ROUND, "asked {asked}");
    }

    #[test]
    fn retry_backoff_grows_to_its_maximum() {
        let mut search = search(None);
        let mut pauses = Vec::new();
        while pauses.len() < 14 {
            if let SearchStep::Pause(pause) = search.step() {
                pauses.push(pause.as_millis());
            }
        }
        assert_eq!(pauses, [20, 20, 20, 20, 20, 20, 20, 20, 40, 80, 160, 320, 500, 500]);
    }

    #[test]
    fn cluster_is_uninitialized_only_if_all_coordinators_are() {
        let mut search = search(None);
        search.refused("a:1", RetryableFailure::NotInitialized).unwrap();
        search.refused("b:1", unreachable()).unwrap();
        search.refused("c:1", RetryableFailure::NotInitialized).unwrap();
        assert_eq!(search.give_up(), Error::NotInitialized);
        assert_eq!(search.refused("b:1", RetryableFailure::NotInitialized), Err(Error::NotInitialized));
    }

    #[test]
    fn search_failure_reports_whether_any_coordinator_answered() {
        let mut search = search(None);
        search.refused("a:1", unreachable()).unwrap();
        assert!(matches!(search.give_up(), Error::AllUnreachable { last, .. } if last == "a:1: connection refused"));
        search.refused("b:1", RetryableFailure::NoLeader("no quorum".to_owned())).unwrap();
        assert!(matches!(search.give_up(), Error::NoLeader { last, .. } if last == "b:1: no quorum"));
        for member in ["a:1", "c:1"] {
            search.refused(member, RetryableFailure::Denied("access denied".to_owned())).unwrap();
        }
        assert_eq!(search.give_up(), Error::Refused("access denied".to_owned()));
    }

    #[test]
    fn empty_address_list_is_reported() {
        let mut search = LeaderSearch::new(Vec::new(), None, 5);
        assert!(matches!(search.step(), SearchStep::Pause(_)));
        assert!(search.give_up().to_string().contains("no addresses were given"));
    }
}
