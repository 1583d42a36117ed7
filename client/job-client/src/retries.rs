//! Sends a call to one coordinator after another, until it is answered.
//!
//! Calls and answers are boxed, so that the search is compiled once for all kinds of calls.

use std::any::Any;
use std::future::Future;
use std::time::{Duration, Instant};

use futures::FutureExt;
use futures::future::BoxFuture;
use tidemill_proto::names;

use super::connections::{CallFailureKind, CallOptions, CoordinatorStub, judge};
use super::leader_search::{CallRouting, LeaderSearch, RetryableFailure, SearchStep};
use super::{Error, JobClient, pause};
use crate::clock;

type AnyAnswer = Box<dyn Any + Send>;
type PendingAnswer<'a> = BoxFuture<'a, Result<AnyAnswer, tonic::Status>>;
type AnyCall<'a> = &'a (dyn Fn(CoordinatorStub) -> PendingAnswer<'a> + Sync);

fn boxed<'a, T: Send + 'static>(
    answer: impl Future<Output = Result<T, tonic::Status>> + Send + 'a,
) -> PendingAnswer<'a> {
    Box::pin(async { Ok(Box::new(answer.await?) as AnyAnswer) })
}

fn unboxed<T: 'static>(answer: AnyAnswer) -> T {
    *answer.downcast().expect("an answer has the type of its call")
}

impl JobClient {
    /// Retries `call` across coordinators until it succeeds, fails permanently or times out.
    pub(super) async fn ask<T, F, A>(
        &self,
        audience: CallRouting,
        answer_timeout: Option<Duration>,
        call: F,
    ) -> Result<T, Error>
    where
        T: Send + 'static,
        F: Fn(CoordinatorStub) -> A + Sync,
        A: Future<Output = Result<T, tonic::Status>> + Send,
    {
        Ok(unboxed(self.search_any(self.new_search(), audience, answer_timeout, &|stub| boxed(call(stub))).await?))
    }

    /// Works like [`ask`](Self::ask) among the coordinators of `search`.
    pub(super) async fn search<T, F, A>(
        &self,
        search: LeaderSearch,
        audience: CallRouting,
        answer_timeout: Option<Duration>,
        call: F,
    ) -> Result<T, Error>
    where
        T: Send + 'static,
        F: Fn(CoordinatorStub) -> A + Sync,
        A: Future<Output = Result<T, tonic::Status>> + Send,
    {
        Ok(unboxed(self.search_any(search, audience, answer_timeout, &|stub| boxed(call(stub))).await?))
    }

    /// Sends `call` once to an address, which passes it on to the leader if the flag is set.
    pub(super) async fn try_one<T, F, A>(
        &self,
        audience: CallRouting,
        target: (&str, bool),
        answer_timeout: Option<Duration>,
        call: &F,
    ) -> Result<T, CallFailureKind>
    where
        T: Send + 'static,
        F: Fn(CoordinatorStub) -> A + Sync,
        A: Future<Output = Result<T, tonic::Status>> + Send,
    {
        Ok(unboxed(self.try_any(audience, target, answer_timeout, &|stub| boxed(call(stub))).await?))
    }

    fn new_search(&self) -> LeaderSearch {
        let start = fastrand::usize(0..self.coordinators.len().max(1));
        let mut search = LeaderSearch::new(self.coordinators.clone(), self.remembered_leader(), start);
        search.forwarded = self.is_forwarded();
        search
    }

    /// Boxes the search, because each crate that awaits an `async fn` compiles it again.
    fn search_any<'a>(
        &'a self,
        search: LeaderSearch,
        audience: CallRouting,
        answer_timeout: Option<Duration>,
        call: AnyCall<'a>,
    ) -> BoxFuture<'a, Result<AnyAnswer, Error>> {
        self.run_search(search, audience, answer_timeout, call).boxed()
    }

    async fn run_search(
        &self,
        mut search: LeaderSearch,
        audience: CallRouting,
        answer_timeout: Option<Duration>,
        call: AnyCall<'_>,
    ) -> Result<AnyAnswer, Error> {
        let deadline = clock::now() + self.timeout;
        // One coordinator that hangs must not use up the whole time limit.
        let share = Some(self.timeout / 2).filter(|share| !share.is_zero());
        let first_timeout = answer_timeout.map(|limit| limit.min(share.unwrap_or(limit)));
        let mut answer_timeout = first_timeout;
        let was_forwarded = search.forwarded;
        loop {
            let address = match search.step() {
                SearchStep::Try(address) => address,
                SearchStep::Pause(_) if clock::now() >= deadline => return Err(search.give_up()),
                SearchStep::Pause(pause_max) => {
                    self.before(deadline, pause(pause_max)).await;
                    continue;
                }
            };
            let tried = clock::now();
            let answer = self.try_any(audience, (&address, search.forwarded), answer_timeout, call);
            let answer = match answer_timeout {
                Some(_) => self.before(deadline, answer).await,
                None => Some(answer.await),
            };
            let Some(answer) = answer else {
                self.pass_over(&address);
                search.ran_out(&address, self.timeout);
                let may_take_effect = audience == CallRouting::Leader && answer_timeout > first_timeout;
                return Err(if may_take_effect { search.give_up().with_unknown_outcome() } else { search.give_up() });
            };
            match answer {
                Ok(value) => {
                    if search.forwarded && !was_forwarded {
                        self.forward_calls();
                    }
                    match audience {
                        // Remembering a follower is harmless: it redirects leader-only calls.
                        CallRouting::Leader | CallRouting::Upload | CallRouting::Reader => {
                            self.remember_leader(Some(address))
                        }
                        CallRouting::Anyone | CallRouting::Itself => {}
                    }
                    return Ok(value);
                }
                Err(CallFailureKind::Final(error)) => return Err(error),
                Err(CallFailureKind::Next(refusal)) => search.refused(&address, refusal)?,
            }
            if let Some(limit) = answer_timeout.filter(|limit| share.is_some() && clock::now() >= tried + *limit) {
                answer_timeout = Some(limit * 2);
            }
        }
    }

    async fn try_any(
        &self,
        audience: CallRouting,
        (address, forwarded): (&str, bool),
        answer_timeout: Option<Duration>,
        call: AnyCall<'_>,
    ) -> Result<AnyAnswer, CallFailureKind> {
        names::prefetch(&self.coordinators);
        names::prepare(address).await;
        let stub = self
            .connections
            .stub(
                address,
                CallOptions {
                    forwarded,
                    upload: audience == CallRouting::Upload,
                    stays: audience == CallRouting::Itself,
                },
            )
            .map_err(CallFailureKind::Next)?;
        let answer = match answer_timeout {
            None => call(stub).await,
            Some(limit) => match tokio::time::timeout(limit, call(stub)).await {
                Ok(answer) => answer,
                Err(_) => Err(tonic::Status::deadline_exceeded(format!("no answer within {limit:?}"))),
            },
        };
        let answer = answer.map_err(|status| judge(audience, address, &status));
        if matches!(answer, Err(CallFailureKind::Next(RetryableFailure::Unreachable(_)))) {
            self.connections.forget(address);
        }
        answer
    }

    /// Returns `None` if `work` has not ended at the deadline. Without a time limit, it always ends.
    pub(super) async fn before<T>(&self, deadline: Instant, work: impl Future<Output = T>) -> Option<T> {
        if self.timeout.is_zero() {
            return Some(work.await);
        }
        let left = deadline.checked_duration_since(clock::now())?;
        tokio::time::timeout(left, work).await.ok()
    }

    /// Makes the next call begin behind a coordinator that has used up the time limit.
    fn pass_over(&self, silent: &str) {
        let mut behind = self.coordinators.iter().skip_while(|address| *address != silent).skip(1);
        self.remember_leader(behind.next().or(self.coordinators.first()).cloned());
    }
}
