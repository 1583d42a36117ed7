//! Runs the autoscaler against a model of a source and a keyed operator.

use tidemill_model::id::JobVertexId;
use tidemill_model::status::Work;

use super::load::SubtaskSample;
use super::*;
use crate::engine::fixture::spec;

/// Records per busy second of the keyed operator.
const CAPACITY: u64 = 1000;

#[derive(Default)]
struct ModelJob {
    autoscaler: Autoscaler,
    seconds: u64,
    parallelism: u32,
    backlog: u64,
    hides_backlog: bool,
    has_one_key: bool,
    /// Whether the operator seems idle until its calls reach their limit.
    is_async: bool,
    /// Whether the subtasks spend their time waiting for the source's system, which counts as idle.
    waits_for_input: bool,
    /// The memory of all state. A slot has 1,000 bytes.
    state_bytes: Option<u64>,
    /// The rate of a shared system, for which all subtasks wait.
    limit: Option<u64>,
    sample: Sample,
    reason: String,
}

impl ModelJob {
    fn new(parallelism: u32) -> Self {
        Self { parallelism, ..Self::default() }
    }

    /// Returns each new parallelism. The arrivals vary by a tenth.
    fn run(&mut self, minutes: u64, arrivals: u64) -> Vec<u32> {
        let mut changes = Vec::new();
        for _ in 0..minutes * 60 {
            self.seconds += 1;
            self.work(arrivals * (90 + self.seconds / 7 * 8 % 21) / 100);
            let mut graph = spec(5).graph;
            for vertex in &mut graph.vertices {
                vertex.parallelism = self.parallelism;
                vertex.max_parallelism = 128;
            }
            let now = Instant::from_origin(Duration::from_secs(self.seconds));
            self.autoscaler.memory = self
                .state_bytes
                .map(|used_bytes| JobMemory { used_bytes, limit_bytes: 1000 * u64::from(self.parallelism) });
            let advice =
                self.autoscaler.advise(now, &ScalingPolicy::new(1, 16), &graph, self.parallelism, self.sample.clone());
            self.reason = advice.reason;
            if let Some(parallelism) = advice.parallelism {
                changes.push(parallelism);
                self.parallelism = parallelism;
                self.sample.clear();
                self.autoscaler.restart();
            }
        }
        changes
    }

    fn work(&mut self, arrivals: u64) {
        let workers = if self.has_one_key { 1 } else { u64::from(self.parallelism) };
        let capacity = self.limit.unwrap_or(workers * CAPACITY);
        let done = capacity.min(self.backlog + arrivals);
        self.backlog = self.backlog + arrivals - done;
        let busy_ms =
            if self.waits_for_input || self.is_async && done < capacity { 100 } else { 1000 * done / capacity };
        for (vertex, busy_ms) in [(0, 10), (1, busy_ms)] {
            let subtasks = self.sample.entry(JobVertexId(vertex)).or_default();
            subtasks.resize(self.parallelism as usize, SubtaskSample::default());
            for (index, subtask) in (0..).zip(subtasks) {
                let (records, busy_ms) = if index < workers { (done / workers, busy_ms) } else { (0, 0) };
                subtask.total = subtask.total
                    + Work {
                        records_in: records,
                        records_out: records,
                        busy_ms,
                        idle_ms: 1000 - busy_ms,
                        ..Work::default()
                    };
                subtask.backlog_records = (vertex == 0 && index == 0 && !self.hides_backlog).then_some(self.backlog);
            }
        }
    }
}

#[test]
fn four_times_the_load_takes_at_most_three_changes() {
    for hides_backlog in [false, true] {
        for (parallelism, arrivals) in [(1, 400), (1, 700), (2, 1000), (2, 1500)] {
            let mut job = ModelJob { hides_backlog, ..ModelJob::new(parallelism) };
            assert_eq!(job.run(60, arrivals), [0; 0]);
            let changes = job.run(30, 4 * arrivals);
            assert!((1..=3).contains(&changes.len()) && job.backlog == 0, "{hides_backlog} {arrivals}: {changes:?}");
            assert_eq!(job.run(60, 4 * arrivals), [0; 0], "{hides_backlog} {arrivals}: after {changes:?}");
        }
    }
}

#[test]
fn an_idle_job_shrinks_late_and_by_halves() {
    let mut job = ModelJob::new(8);
    assert_eq!(job.run(10, 0), [0; 0]);
    assert_eq!(job.run(60, 0), [4, 2, 1]);
}

#[test]
fn a_job_shrinks_only_as_far_as_its_state_fits() {
    let mut job = ModelJob { state_bytes: Some(1400), ..ModelJob::new(8) };
    assert_eq!(job.run(120, 0), [4, 3]);
    assert!(job.reason.contains("would not fit into the memory"), "{}", job.reason);
}

#[test]
fn an_idle_source_that_falls_behind_grows() {
    let mut job = ModelJob { waits_for_input: true, ..ModelJob::new(4) };
    let changes = job.run(9, 5000);
    assert!(!changes.is_empty() && changes.iter().all(|count| *count > 4) && job.backlog == 0, "{changes:?}");
    // One shrink may teach the autoscaler what a subtask can read.
    job.run(120, 5000);
    assert_eq!(job.run(240, 5000), [0; 0]);
    assert!(job.backlog < 5000, "{}", job.backlog);
}

#[test]
fn a_job_with_a_long_backlog_does_not_shrink() {
    let mut job = ModelJob { waits_for_input: true, limit: Some(1000), ..ModelJob::new(4) };
    let changes = job.run(120, 2000);
    assert!(changes.iter().all(|count| *count >= 4), "{changes:?}");
}

#[test]
fn a_short_burst_changes_nothing() {
    let mut job = ModelJob::new(2);
    job.run(1, 1000);
    job.backlog = 20_000;
    assert_eq!(job.run(5, 1000), [0; 0]);
}

#[test]
fn a_hot_key_causes_no_change() {
    let mut job = ModelJob { has_one_key: true, ..ModelJob::new(4) };
    assert_eq!(job.run(30, 2000), [0; 0]);
    assert!(job.reason.contains("one subtask has most of the work"), "{}", job.reason);
}

#[test]
fn useless_growth_is_undone_for_an_hour() {
    let mut job = ModelJob { limit: Some(1000), hides_backlog: true, ..ModelJob::new(2) };
    assert_eq!(job.run(60, 2000), [4, 2]);
    assert!(job.reason.contains("did not help"), "{}", job.reason);
    assert_eq!(job.run(5, 2000), [4, 2]);
}

#[test]
fn the_parallelism_stays_within_the_bounds() {
    let mut job = ModelJob::new(20);
    assert_eq!(job.run(10, 50_000), [16]);
    assert!(job.reason.contains("may have only 16"), "{}", job.reason);
}

#[test]
fn a_source_grows_no_further_than_its_splits() {
    let vertex = &spec(5).graph.vertices[0];
    let mut load = VertexLoad::default();
    (load.busy, load.busy_max, load.rate_in) = (2.0, 1.0, 100.0);
    for (splits, expected) in [(2, None), (3, Some(3)), (9, Some(4))] {
        load.splits = Some(splits);
        assert_eq!(relief(vertex, &load, 2).ok(), expected);
    }
}

#[test]
fn a_shrink_that_overloaded_the_job_is_not_repeated() {
    let mut job = ModelJob { is_async: true, ..ModelJob::new(3) };
    assert_eq!(job.run(40, 2200)[0], 2);
    assert_eq!(job.run(240, 2200), [0; 0]);
}

#[test]
fn unevenly_dealt_splits_get_a_subtask_each() {
    let mut graph = spec(5).graph;
    (graph.vertices[0].parallelism, graph.vertices[0].max_parallelism) = (3, 128);
    let subtask = |busy_ms, splits| SubtaskSample {
        total: Work { records_in: busy_ms, busy_ms, idle_ms: 1000 - busy_ms, ..Work::default() },
        backlog_records: Some(splits),
        backlog_splits: Some(splits),
    };
    let earlier = [(JobVertexId(0), vec![SubtaskSample::default(); 3])].into();
    let later = [(JobVertexId(0), vec![subtask(1000, 2), subtask(450, 0), subtask(450, 0)])].into();
    let (vertex, load) = load::estimate(&graph, &earlier, &later, Duration::from_secs(60)).unwrap().remove(0);
    assert_eq!(relief(vertex, &load, 3), Ok(4));
}
