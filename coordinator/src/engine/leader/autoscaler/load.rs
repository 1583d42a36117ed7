//! Estimates from busy time and backlog how much work each vertex has to do.
//!
//! The model is that of DS2 (Kalavri et al., 2018): a subtask's capacity is its records per busy second.

use std::collections::BTreeMap;
use std::time::Duration;

use tidemill_model::id::JobVertexId;
use tidemill_model::job_graph::{JobGraph, JobVertex, Partitioning};
use tidemill_model::status::{SubtaskFigures, Work};

/// The busy share that a change aims at. The rest absorbs bursts and restarts.
const TARGET_BUSY: f64 = 0.7;

/// A busy share that hides how much more work there is.
const SATURATED: f64 = 0.95;

/// A backlog is long if it has this many records, and takes this many seconds to read. Less comes and goes in bursts.
const LONG_BACKLOG_RECORDS: f64 = 100.0;
const LONG_BACKLOG_SECONDS: f64 = 10.0;

/// A source falls behind if its backlog grows by more than this share of the rate that it reads.
const BACKLOG_GROWTH_MAX: f64 = 0.05;

/// The figures of each vertex's running subtasks, in their order.
pub(in crate::engine::leader) type Sample = BTreeMap<JobVertexId, Vec<SubtaskSample>>;

#[derive(Debug, Clone, Copy, Default)]
pub(in crate::engine::leader) struct SubtaskSample {
    pub(super) total: Work,
    pub(super) backlog_records: Option<u64>,
    pub(super) backlog_splits: Option<u64>,
}

impl From<&SubtaskFigures> for SubtaskSample {
    fn from(&SubtaskFigures { total, backlog_records, backlog_splits, .. }: &SubtaskFigures) -> Self {
        Self { total, backlog_records, backlog_splits }
    }
}

/// One vertex between two samples. Rates are records per second.
#[derive(Debug, Clone, Default)]
pub(super) struct VertexLoad {
    /// The sum of the subtasks' busy shares.
    pub(super) busy: f64,
    pub(super) busy_max: f64,
    pub(super) rate_in: f64,
    rate_out: f64,
    /// The needed rate as a multiple of the current one; `None` if no source upstream knows its backlog.
    demand: Option<f64>,
    /// `None` unless the vertex is a source that knows its backlog.
    pub(super) backlog: Option<u64>,
    backlog_growth: f64,
    /// The splits that such a source has records in. It cannot use more subtasks.
    pub(super) splits: Option<u64>,
    /// Those of the busiest subtask.
    busiest_splits: u64,
    is_keyed: bool,
}

impl VertexLoad {
    /// Returns `None` unless every subtask has measured again. The backlog is to be read within `catch_up`.
    fn between(earlier: &[SubtaskSample], later: &[SubtaskSample], catch_up: Duration) -> Option<Self> {
        let mut load = Self::default();
        for (before, after) in earlier.iter().zip(later) {
            let work = Some(after.total - before.total).filter(|work| work.period_ms() > 0)?;
            let busy = work.per_second(work.busy_ms) / 1000.0;
            load.busy += busy;
            load.busy_max = load.busy_max.max(busy);
            load.rate_in += work.per_second(work.records_in);
            load.rate_out += work.per_second(work.records_out);
            if let Some(backlog) = after.backlog_records {
                load.backlog_growth +=
                    work.per_second(backlog) - work.per_second(before.backlog_records.unwrap_or(backlog));
                load.backlog = Some(backlog.saturating_add(load.backlog.unwrap_or(0)));
                // A subtask that keeps up has a split too.
                let splits = after.backlog_splits.map_or(0, |splits| splits.max((work.records_in > 0).into()));
                if busy >= load.busy_max {
                    load.busiest_splits = splits;
                }
                load.splits = Some(load.splits.unwrap_or(0) + splits).filter(|it| *it > 0);
            }
        }
        let arrivals = (load.rate_in + load.backlog_growth).max(0.0);
        let needed = load.backlog.map(|backlog| arrivals + backlog as f64 / catch_up.as_secs_f64());
        load.demand = needed.filter(|_| load.rate_in > 0.0).map(|needed| needed / load.rate_in);
        Some(load)
    }

    pub(super) fn has_long_backlog(&self) -> bool {
        self.backlog
            .is_some_and(|backlog| backlog as f64 >= LONG_BACKLOG_RECORDS.max(LONG_BACKLOG_SECONDS * self.rate_in))
    }

    pub(super) fn falls_behind(&self) -> bool {
        self.has_long_backlog() && self.backlog_growth > BACKLOG_GROWTH_MAX * self.rate_in
    }

    /// Treats a source's readers as saturated. One that falls behind waits for its system, and has no time to spare.
    pub(super) fn count_waits_as_work(&mut self, vertex: &JobVertex) {
        let readers = self.splits.unwrap_or(u64::MAX).min(vertex.parallelism.into());
        self.busy = readers as f64;
        self.busy_max = 1.0;
    }

    /// Returns the number of subtasks that the demand would keep fully busy.
    pub(super) fn work(&self) -> f64 {
        self.busy * self.demand.unwrap_or(1.0)
    }

    /// Returns the lowest parallelism at which the largest share of the work fits.
    pub(super) fn needed(&self, vertex: &JobVertex) -> u32 {
        let groups = vertex.max_parallelism;
        if self.demand.is_none() && self.busy >= SATURATED * f64::from(vertex.parallelism) {
            return groups.min(2 * vertex.parallelism);
        }
        let share = |count: u32| {
            if self.is_keyed {
                f64::from(groups.div_ceil(count)) / f64::from(groups)
            } else if let Some(splits) = self.splits.filter(|splits| *splits > count.into()) {
                splits.div_ceil(count.into()) as f64 / splits as f64
            } else {
                1.0 / f64::from(count)
            }
        };
        (1..groups).find(|count| self.work() * share(*count) <= TARGET_BUSY).unwrap_or(groups)
    }

    /// Tells whether one subtask works more than twice as much as the others do on average, and has no split to give away.
    pub(super) fn is_skewed(&self, vertex: &JobVertex) -> bool {
        self.busiest_splits <= 1
            && self.busy_max * f64::from(vertex.parallelism - 1) > 2.0 * (self.busy - self.busy_max)
    }
}

/// Returns `None` if the samples are not comparable yet.
pub(super) fn estimate<'a>(
    graph: &'a JobGraph,
    earlier: &Sample,
    later: &Sample,
    catch_up: Duration,
) -> Option<Vec<(&'a JobVertex, VertexLoad)>> {
    let mut loads = BTreeMap::new();
    for (id, subtasks) in later {
        let before = earlier.get(id).filter(|before| before.len() == subtasks.len())?;
        loads.insert(*id, VertexLoad::between(before, subtasks, catch_up)?);
    }
    // A vertex's demand is that of its inputs, weighted by their rates. Each pass settles at least one more vertex.
    for _ in 0..loads.len() {
        let mut has_changed = false;
        for id in later.keys() {
            let edges = graph.edges.iter().filter(|edge| edge.target == *id);
            let inputs = edges.clone().filter_map(|edge| loads.get(&edge.source)).filter(|input| input.rate_out > 0.0);
            let rate: f64 = inputs.clone().map(|input| input.rate_out).sum();
            let needed: f64 = inputs.clone().map(|input| input.rate_out * input.demand.unwrap_or(1.0)).sum();
            let demand = inputs.clone().any(|input| input.demand.is_some()).then(|| needed / rate);
            let load = loads.get_mut(id)?;
            load.is_keyed = edges.clone().any(|edge| edge.partitioning == Partitioning::Hash);
            if load.backlog.is_none() {
                has_changed |= std::mem::replace(&mut load.demand, demand) != demand;
            }
        }
        if !has_changed {
            break;
        }
    }
    Some(graph.vertices.iter().filter_map(|vertex| Some((vertex, loads.remove(&vertex.id)?))).collect())
}
