//! Plays the loss of each zone away from the async threads, and only if the slots or the jobs have changed.
//!
//! Without named zones, a large cluster has hundreds of losses to play, and its jobs change all the time. It therefore
//! repeats its last forecast for a while.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tidemill_model::id::TaskManagerId;
use tidemill_model::status::AffectedJob;
use tidemill_model::time::Instant;
use tokio::sync::Mutex;

use crate::engine::leader::LossForecast;
use crate::runtime::clock::Clock;
use crate::runtime::spawn::compute;

/// With fewer jobs, a forecast is always current.
const JOBS_OF_LARGE_CLUSTER: usize = 100;

/// A large cluster repeats a forecast for this multiple of the time that it took.
const REPEAT_FACTOR: u32 = 20;

/// The task managers of each zone.
pub(crate) type ZoneHosts = BTreeMap<String, BTreeSet<TaskManagerId>>;

type AffectedJobs = BTreeMap<String, Vec<AffectedJob>>;

struct PlayedLosses {
    forecast: LossForecast,
    zones: ZoneHosts,
    affected: Arc<AffectedJobs>,
    repeated_until: Instant,
}

/// The last forecast. Its lock lets one be played at a time, however many callers ask or give up.
#[derive(Default)]
pub(crate) struct ZoneForecasts {
    last: Arc<Mutex<Option<PlayedLosses>>>,
    clock: Clock,
}

impl ZoneForecasts {
    /// Returns the jobs that each zone's loss would disturb.
    pub(crate) async fn affected_jobs(&self, forecast: LossForecast, zones: ZoneHosts) -> Arc<AffectedJobs> {
        let mut last = Arc::clone(&self.last).lock_owned().await;
        let clock = self.clock;
        let play = move || {
            let began = clock.now();
            let serves =
                |last: &&PlayedLosses| began < last.repeated_until || last.zones == zones && last.forecast == forecast;
            if let Some(last) = last.as_ref().filter(serves) {
                return Arc::clone(&last.affected);
            }
            let affected = zones.iter().map(|(name, hosts)| (name.clone(), forecast.affected_jobs(hosts))).collect();
            let factor = if forecast.job_count() < JOBS_OF_LARGE_CLUSTER { 0 } else { REPEAT_FACTOR };
            let repeated_until = began + clock.now().since(began) * factor;
            Arc::clone(
                &last.insert(PlayedLosses { forecast, zones, affected: Arc::new(affected), repeated_until }).affected,
            )
        };
        compute(play).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::fixture::task_manager;
    use crate::engine::leader::SlotPool;
    use crate::engine::replicated::ClusterState;

    #[tokio::test]
    async fn losses_are_played_again_only_after_a_change() {
        let forecasts = ZoneForecasts::default();
        let host = task_manager(1).id;
        let ask = |slots: u32, zone: &str| {
            let mut pool = SlotPool::default();
            pool.offer(host, slots);
            let forecast = LossForecast::new(&ClusterState::default(), pool);
            forecasts.affected_jobs(forecast, [(zone.to_owned(), [host].into())].into())
        };
        let first = ask(2, "a").await;
        assert!(Arc::ptr_eq(&first, &ask(2, "a").await));
        assert!(!Arc::ptr_eq(&first, &ask(3, "a").await));
        assert!(ask(3, "b").await.contains_key("b"));
    }
}
