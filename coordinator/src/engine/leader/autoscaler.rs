//! Chooses a job's default parallelism from its load. Vertices share slots, so the busiest one decides for all.

mod load;
mod memory;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::time::Duration;

use tidemill_model::job_graph::{JobGraph, JobVertex};
use tidemill_model::reshape::ScalingPolicy;
use tidemill_model::status::FIGURES_INTERVAL;
use tidemill_model::time::Instant;

pub(super) use self::load::Sample;
use self::load::VertexLoad;
pub(super) use self::memory::JobMemory;

/// Busy shares above and below which the parallelism changes.
const OVERLOADED: f64 = 0.85;
const UNDERUSED: f64 = 0.45;

/// Growth is undone if it gains less than this share of the predicted rate.
const GAIN_MIN: f64 = 0.1;

/// Time without growth after growth was undone.
const GROWTH_BAN: Duration = Duration::from_secs(3600);

/// The longest span of one measurement.
const SPAN_MAX: Duration = Duration::from_secs(20);

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Advice {
    /// `None` retains the parallelism.
    pub(super) parallelism: Option<u32>,
    pub(super) reason: String,
}

impl Advice {
    pub(super) fn stay(reason: impl Into<String>) -> Self {
        Self { parallelism: None, reason: reason.into() }
    }
}

/// One job's measurements under one leader.
#[derive(Debug, Default)]
pub(super) struct Autoscaler {
    run: RunMeasurements,
    /// The parallelism and the records per second when growth was last advised; `None` once that growth is judged.
    before_growth: Option<(u32, f64)>,
    /// `None` unless growth was undone.
    growth_ban_end: Option<Instant>,
    /// Number of growths since the job last kept up.
    growths: u32,
    /// The parallelism that the last shrink chose, and the records per second before it.
    last_shrink: Option<(u32, f64)>,
    /// A subtask's records per second, if a shrink has overloaded the job. Busy time misses waits that overlap.
    capacity: Option<f64>,
    /// `None` if memory does not limit a shrink.
    pub(super) memory: Option<JobMemory>,
}

/// Measurements of the current attempts. Each time is `None` unless its condition holds.
#[derive(Debug, Default)]
struct RunMeasurements {
    began: Option<Instant>,
    samples: VecDeque<(Instant, Sample)>,
    overloaded_since: Option<Instant>,
    /// With the highest parallelism that was needed since.
    underused_since: Option<(Instant, u32)>,
}

type Loads<'a> = [(&'a JobVertex, VertexLoad)];

impl Autoscaler {
    /// Discards the measurements, because the job's attempts have changed or cannot work.
    pub(super) fn restart(&mut self) {
        self.run = RunMeasurements::default();
    }

    /// Adds a sample. Vertices whose parallelism differs from `current` count as fixed.
    pub(super) fn advise(
        &mut self,
        now: Instant,
        policy: &ScalingPolicy,
        graph: &JobGraph,
        current: u32,
        sample: Sample,
    ) -> Advice {
        let bounded = current.clamp(policy.parallelism_min, policy.parallelism_max);
        if bounded != current {
            return Advice { parallelism: Some(bounded), reason: format!("{current} is outside the bounds") };
        }
        let span = (policy.grow_after / 3).clamp(2 * FIGURES_INTERVAL, SPAN_MAX);
        let run = &mut self.run;
        while run.samples.get(1).is_some_and(|(at, _)| now.since(*at) >= span) {
            run.samples.pop_front();
        }
        let catch_up = policy.grow_after.max(span).saturating_mul(2);
        let loads = run.samples.front().and_then(|(_, earlier)| load::estimate(graph, earlier, &sample, catch_up));
        run.samples.push_back((now, sample));
        // Cold caches look like load.
        let is_warm = now.since(*run.began.get_or_insert(now)) >= policy.grow_after;
        let Some(mut loads) = loads.filter(|_| is_warm) else { return Advice::stay("measuring the load") };
        let Some((vertex, busiest)) = loads.iter().max_by(|one, other| one.1.busy_max.total_cmp(&other.1.busy_max))
        else {
            return Advice::stay("measuring the load");
        };
        let backlog = loads.iter().filter_map(|(_, load)| load.backlog).fold(0, u64::saturating_add);
        let mut facts = format!("{:?} is {:.0} % busy", vertex.name(), 100.0 * busiest.busy_max);
        if backlog > 0 {
            facts += &format!(", and {backlog} records wait");
        }
        let mut is_overloaded = busiest.busy_max > OVERLOADED;
        if !is_overloaded {
            for (vertex, source) in loads.iter_mut().filter(|(_, load)| load.falls_behind()) {
                facts += &format!("; {:?} falls behind, although it is not busy", vertex.name());
                source.count_waits_as_work(vertex);
                is_overloaded = true;
            }
        }
        let verdict = if is_overloaded {
            self.run.underused_since = None;
            if let Some(advice) = self.undo_growth(now, policy, &loads, current) {
                return advice;
            }
            self.grow(now, policy, &loads, current)
        } else {
            self.run.overloaded_since = None;
            self.before_growth = None;
            self.growths = 0;
            self.shrink(now, policy, &loads, current)
        };
        match verdict {
            Ok(parallelism) => Advice { parallelism: Some(parallelism), reason: facts },
            Err(reason) => Advice::stay(format!("{facts}; {reason}")),
        }
    }

    fn undo_growth(&mut self, now: Instant, policy: &ScalingPolicy, loads: &Loads<'_>, current: u32) -> Option<Advice> {
        let (before, rate_before) =
            self.before_growth.take().filter(|(before, _)| (policy.parallelism_min..current).contains(before))?;
        self.growths += 1;
        let gain = rate(loads) / rate_before - 1.0;
        if gain >= GAIN_MIN * (f64::from(current) / f64::from(before) - 1.0) {
            return None;
        }
        self.growths = 0;
        self.growth_ban_end = Some(now + GROWTH_BAN);
        Some(Advice {
            parallelism: Some(before),
            reason: format!("growing to {current} changed the rate by {:+.0} %", 100.0 * gain),
        })
    }

    /// An error is the reason to stay.
    fn grow(&mut self, now: Instant, policy: &ScalingPolicy, loads: &Loads<'_>, current: u32) -> Result<u32, String> {
        let since = self.run.overloaded_since.take().unwrap_or(now);
        let overloaded = loads.iter().filter(|(_, load)| load.busy_max > OVERLOADED);
        let verdicts: Vec<_> = overloaded.map(|(vertex, load)| relief(vertex, load, current)).collect();
        let Some(&needed) = verdicts.iter().flatten().max() else {
            return Err(verdicts.into_iter().find_map(Result::err).unwrap_or_default().to_owned());
        };
        if current == policy.parallelism_max {
            return Err(format!("the job needs {needed} subtasks, but may have only {current}"));
        }
        if self.growth_ban_end.is_some_and(|end| now < end) {
            return Err("more subtasks did not help, so the job waits an hour before it tries again".to_owned());
        }
        self.run.overloaded_since = Some(since);
        // An unknown backlog keeps a job saturated for a while after it has become large enough.
        let may_catch_up = self.growths >= 2 && loads.iter().all(|(_, load)| load.backlog.is_none());
        let delay = policy.grow_after.saturating_mul(if may_catch_up { 8 } else { 1 });
        if now.since(since) < delay {
            return Err(format!("the job grows if this lasts for {delay:?}"));
        }
        self.before_growth = Some((current, rate(loads)));
        if self.last_shrink.is_some_and(|(to, before)| to == current && rate(loads) * OVERLOADED <= before) {
            self.capacity = Some(rate(loads) / f64::from(current));
        }
        Ok(needed.min(policy.parallelism_max))
    }

    /// An error is the reason to stay.
    fn shrink(&mut self, now: Instant, policy: &ScalingPolicy, loads: &Loads<'_>, current: u32) -> Result<u32, String> {
        let (since, highest) = self.run.underused_since.take().unwrap_or((now, 0));
        let scalable = || loads.iter().filter(|(vertex, _)| vertex.parallelism == current);
        let is_underused =
            scalable().all(|(_, load)| load.busy_max < UNDERUSED && load.work() < UNDERUSED * f64::from(current));
        let lowest = current.div_ceil(2).max(policy.parallelism_min).max(highest);
        let needed = scalable().map(|(vertex, load)| load.needed(vertex)).fold(lowest, u32::max);
        let is_enough =
            |count: &u32| self.capacity.is_none_or(|capacity| rate(loads) <= OVERLOADED * capacity * f64::from(*count));
        let needed = (needed..current).find(is_enough).unwrap_or(current);
        if !is_underused || needed >= current {
            return Err("the parallelism fits".to_owned());
        }
        if loads.iter().any(|(_, load)| load.has_long_backlog()) {
            return Err("the job does not shrink before it has caught up".to_owned());
        }
        let fits = |count: &u32| self.memory.is_none_or(|memory| memory.fits(current, *count));
        let Some(needed) = (needed..current).find(fits) else {
            return Err("the state would not fit into the memory of fewer slots".to_owned());
        };
        self.run.underused_since = Some((since, needed));
        if now.since(since) < policy.shrink_after {
            return Err(format!("the job shrinks if this lasts for {:?}", policy.shrink_after));
        }
        self.last_shrink = Some((needed, rate(loads)));
        Ok(needed)
    }
}

/// Returns the parallelism that relieves an overloaded vertex, or the reason why more subtasks do not.
fn relief(vertex: &JobVertex, load: &VertexLoad, current: u32) -> Result<u32, &'static str> {
    let splits = load.splits.and_then(|splits| u32::try_from(splits).ok()).unwrap_or(u32::MAX);
    if vertex.parallelism != current {
        Err("the program fixes that operator's parallelism")
    } else if load.rate_in == 0.0 {
        Err("that operator handles no records, so more subtasks would not help")
    } else if load.is_skewed(vertex) {
        Err("one subtask has most of the work, so more subtasks would not help")
    } else if load.needed(vertex) <= current {
        Err("the job keeps up with its input")
    } else if splits <= current {
        Err("the source has no splits for more subtasks")
    } else {
        Ok(load.needed(vertex).min(splits))
    }
}

/// Returns the records per second of the vertex that takes the most. Unlike a sum, it does not depend on the chaining.
fn rate(loads: &Loads<'_>) -> f64 {
    loads.iter().map(|(_, load)| load.rate_in).fold(0.0, f64::max)
}
