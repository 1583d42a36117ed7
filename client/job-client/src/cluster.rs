//! Cluster initialization and status queries.

use futures::stream::{FuturesUnordered, StreamExt};
use tidemill_model::id::ClusterId;
use tidemill_proto::{convert, pb};

use super::connections::{CallFailureKind, CoordinatorStub};
use super::leader_search::{CallRouting, LeaderSearch, RetryableFailure};
use super::{ANSWER_TIMEOUT, ATTACH_PAUSE_MAX, ClusterStatus, Error, JobClient, pause};
use crate::clock;

/// Maximum number of unlisted leaders to query per round. A removed coordinator may name a former leader.
const NAMED_MAX: usize = 3;

impl JobClient {
    /// Queries every coordinator's status concurrently, without retries.
    ///
    /// ```no_run
    /// # async fn example(client: tidemill_job_client::JobClient)
    /// # -> Result<(), Box<dyn std::error::Error>> {
    /// for (address, status) in client.cluster_status().await {
    ///     println!("{address} answers: {}", status.is_ok());
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub async fn cluster_status(&self) -> Vec<(String, Result<ClusterStatus, Error>)> {
        let ask = |address: &String| {
            let address = address.clone();
            async move {
                let status = self.status_of(&address).await;
                (address, status)
            }
        };
        futures::future::join_all(self.coordinators.iter().map(ask)).await
    }

    /// Finds the leader and returns its view of the cluster.
    ///
    /// # Errors
    ///
    /// When no leader answers.
    pub async fn leader_status(&self) -> Result<ClusterStatus, Error> {
        let deadline = clock::now() + self.timeout;
        let mut silence = LeaderSearch::new(self.coordinators.clone(), None, 0);
        for address in &self.coordinators {
            silence.ran_out(address, self.timeout);
        }
        let mut failure = silence.give_up();
        let found = self.before(deadline, self.search_leader(&mut failure)).await;
        found.unwrap_or(Err(failure))
    }

    /// Asks all coordinators at once, round after round. Leaves the reason for the newest round's failure in `failure`.
    async fn search_leader(&self, failure: &mut Error) -> Result<ClusterStatus, Error> {
        let ask = |address: String| async move {
            let answer = self.status_of(&address).await;
            (address, answer)
        };
        let mut is_first_round = true;
        loop {
            let mut search = LeaderSearch::new(self.coordinators.clone(), None, 0);
            let mut asked = self.coordinators.clone();
            let mut answers: FuturesUnordered<_> = asked.iter().cloned().map(ask).collect();
            while let Some((address, answer)) = answers.next().await {
                match answer {
                    Ok(status) if status.from_leader() => return Ok(status),
                    Ok(status) => {
                        let leader = status.leader().map(|leader| leader.client_address.clone());
                        if let Some(leader) = &leader
                            && !asked.contains(leader)
                            && asked.len() < self.coordinators.len() + NAMED_MAX
                        {
                            asked.push(leader.clone());
                            answers.push(ask(leader.clone()));
                        }
                        // A proxy or a load balancer hides the coordinator's own address.
                        let hidden =
                            status.nodes.iter().find(|node| node.id == status.node && node.client_address != address);
                        let refusal = match hidden.filter(|_| leader.is_none()) {
                            Some(node) => RetryableFailure::NoLeader(format!(
                                "coordinator {} knows no leader",
                                node.client_address
                            )),
                            None => RetryableFailure::NotLeader { leader },
                        };
                        search.refused(&address, refusal)?;
                    }
                    Err(Error::NotInitialized) => search.refused(&address, RetryableFailure::NotInitialized)?,
                    Err(Error::Refused(message)) => search.refused(&address, RetryableFailure::Denied(message))?,
                    Err(Error::AllUnreachable { last, .. }) => {
                        let reason = last.strip_prefix(&format!("{address}: ")).unwrap_or(&last);
                        search.refused(&address, RetryableFailure::Unreachable(reason.to_owned()))?;
                    }
                    Err(error) => search.refused(&address, RetryableFailure::Unreachable(error.to_string()))?,
                }
                if is_first_round {
                    *failure = search.give_up();
                }
            }
            is_first_round = false;
            *failure = search.give_up();
            if search.forwarded
                && let Some(status) = self.leader_through_follower().await
            {
                return Ok(status);
            }
            if self.timeout.is_zero() {
                return Err(search.give_up());
            }
            pause(ATTACH_PAUSE_MAX).await;
        }
    }

    /// Initializes the cluster. Repeating the call returns the same id.
    ///
    /// Contacts only the first coordinator, so a lost response cannot create two clusters. That coordinator refuses to
    /// form a cluster with fewer members than the client has addresses.
    ///
    /// # Errors
    ///
    /// [`Error::Refused`] when a coordinator belongs to another cluster.
    pub async fn init_cluster(&self) -> Result<ClusterId, Error> {
        let first: Vec<String> = self.coordinators.iter().take(1).cloned().collect();
        let search = LeaderSearch::new(first, None, 0);
        let request =
            pb::InitClusterRequest { coordinators: u32::try_from(self.coordinators.len()).unwrap_or(u32::MAX) };
        let call = |mut stub: CoordinatorStub| async move { stub.init_cluster(request).await };
        let answer = self.search(search, CallRouting::Anyone, None, call).await?.into_inner();
        convert::cluster_id(&answer.cluster_id, "InitClusterResponse.cluster_id")
            .map_err(|error| self.malformed(&error))
    }

    /// Queries one coordinator's status, without retries.
    pub(crate) async fn status_of(&self, address: &str) -> Result<ClusterStatus, Error> {
        self.status_at(address, false).await
    }

    /// Asks each coordinator to fetch the leader's status. Returns `None` if none can.
    pub(crate) async fn leader_through_follower(&self) -> Option<ClusterStatus> {
        let mut answers: FuturesUnordered<_> =
            self.coordinators.iter().map(|address| self.status_at(address, true)).collect();
        while let Some(answer) = answers.next().await {
            if let Some(status) = answer.ok().filter(ClusterStatus::from_leader) {
                self.forward_calls();
                return Some(status);
            }
        }
        None
    }

    async fn status_at(&self, address: &str, forwarded: bool) -> Result<ClusterStatus, Error> {
        let call =
            |mut stub: CoordinatorStub| async move { stub.cluster_status(pb::ClusterStatusRequest::default()).await };
        match self.try_one(CallRouting::Leader, (address, forwarded), Some(ANSWER_TIMEOUT), &call).await {
            Ok(answer) => ClusterStatus::try_from(answer.into_inner()).map_err(|error| self.malformed(&error)),
            Err(CallFailureKind::Final(error)) => Err(error),
            Err(CallFailureKind::Next(refusal)) => {
                let mut search = LeaderSearch::new(vec![address.to_owned()], None, 0);
                search.refused(address, refusal)?;
                Err(search.give_up())
            }
        }
    }
}
