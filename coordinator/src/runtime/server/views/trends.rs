//! Each job's main figures over the last hour, for the dashboard's charts.
//!
//! The leader takes a point every ten seconds. Followers copy each point when they ask for the time, so the charts
//! survive a takeover without entries in the log. A coordinator lacks the points from before its own start.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tidemill_model::id::JobId;
use tidemill_model::status::TrendPoint;
use tidemill_proto::{convert, pb};

pub(crate) const STEP: Duration = Duration::from_secs(10);

/// An hour.
const POINTS_PER_JOB: usize = 360;

/// A bound on all jobs' points, which take 88 bytes each. With more than a thousand jobs, the charts get shorter.
const POINTS_MAX: usize = 1000 * POINTS_PER_JOB;

/// The points of each job, the oldest first.
#[derive(Debug, Default)]
pub(crate) struct Trends(Mutex<BTreeMap<JobId, VecDeque<TrendPoint>>>);

impl Trends {
    fn jobs(&self) -> MutexGuard<'_, BTreeMap<JobId, VecDeque<TrendPoint>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn of(&self, job: JobId) -> Vec<TrendPoint> {
        self.jobs().get(&job).cloned().unwrap_or_default().into()
    }

    pub(crate) fn last(&self, job: JobId) -> Option<TrendPoint> {
        self.jobs().get(&job)?.back().copied()
    }

    pub(crate) fn retain(&self, is_known: impl Fn(&JobId) -> bool) {
        self.jobs().retain(|job, _| is_known(job));
    }

    /// Returns the time of the newest point, or 0.
    pub(crate) fn newest_ms(&self) -> u64 {
        self.jobs().values().filter_map(VecDeque::back).map(|point| point.at_ms).max().unwrap_or(0)
    }

    /// Returns each job's newest point, if that is later than `after_ms`.
    pub(crate) fn share(&self, after_ms: u64) -> Vec<pb::JobPoint> {
        let newest = |(job, points): (&JobId, &VecDeque<TrendPoint>)| {
            let point = *points.back().filter(|point| point.at_ms > after_ms)?;
            Some(pb::JobPoint { job: convert::uuid_bytes(job.0), point: Some(point.into()) })
        };
        self.jobs().iter().filter_map(newest).collect()
    }

    pub(crate) fn learn(&self, shared: Vec<pb::JobPoint>) {
        let point = |it: pb::JobPoint| Some((convert::job_id(&it.job, "job").ok()?, it.point?.into()));
        self.add(shared.into_iter().filter_map(point).collect());
    }

    /// Adds one round at once, so that a follower cannot see a part of it and miss the rest.
    pub(crate) fn add(&self, round: Vec<(JobId, TrendPoint)>) {
        let mut jobs = self.jobs();
        let kept = (POINTS_MAX / jobs.len().max(round.len()).max(1)).clamp(1, POINTS_PER_JOB);
        for (job, point) in round {
            let points = jobs.entry(job).or_default();
            // Doubling would leave a third of the memory unused.
            points.reserve_exact(1);
            points.push_back(point);
        }
        for points in jobs.values_mut() {
            points.drain(..points.len().saturating_sub(kept));
            points.shrink_to(kept + 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    fn round(jobs: u128, at_ms: u64) -> Vec<(JobId, TrendPoint)> {
        (0..jobs).map(|job| (JobId(Uuid::from_u128(job)), TrendPoint { at_ms, ..TrendPoint::default() })).collect()
    }

    #[test]
    fn follower_copies_each_point_once_and_retains_an_hour() {
        let leader = Trends::default();
        let follower = Trends::default();
        for at_ms in 1..=400 {
            leader.add(round(2, at_ms));
            follower.learn(leader.share(follower.newest_ms()));
            follower.learn(leader.share(follower.newest_ms()));
        }
        assert!(follower.of(JobId(Uuid::nil())).iter().map(|point| point.at_ms).eq(41..=400));
    }

    #[test]
    fn memory_is_bounded_with_many_jobs() {
        let trends = Trends::default();
        for at_ms in 0..40 {
            trends.add(round(12_000, at_ms));
        }
        let points: usize = trends.jobs().values().map(VecDeque::capacity).sum();
        assert!(points * size_of::<TrendPoint>() < 33_000_000, "{points}");
    }
}
