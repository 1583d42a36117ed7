//! A job is healthy only with evidence, and each missing piece is explained.

mod remedies;
mod slow_sinks;

use super::*;
use crate::id::CheckpointId;
use crate::status::symptoms::{
    ASYNC_TIMEOUTS, FIELD_EXPECTED, HEAP_WITH_LOSSY_TYPE, HEAP_WITHOUT_ROCKSDB, LATENESS_MS, MESSAGES_WITHOUT,
    ROWS_WITH_PARTNER, ROWS_WITHOUT_PARTNER,
};
use crate::status::{
    CheckpointActivity, CheckpointFailure, CheckpointOverview, CommitFigures, MetricValue, Number, PendingCheckpoint,
    Reshape, ReshapeKind, ReshapePhase, RetainedCheckpoint, TrendPoint, UnreadSplit, UserMetric, VertexFigures,
    WaitFigures,
};

const NOW_MS: i64 = 1_800_000_000_000;

/// Builds a job that has run for an hour, with a checkpoint every second and a sink that commits.
fn working() -> JobDetails {
    let mut job = job();
    job.observed = Some(Timestamp(NOW_MS.cast_unsigned()));
    job.latest_checkpoint = Some(CheckpointId(7));
    let newest = RetainedCheckpoint {
        id: CheckpointId(7),
        triggered: Timestamp(0),
        completed: Timestamp(20),
        size_bytes: 1,
        notified: true,
    };
    let activity = CheckpointActivity {
        failed: 0,
        last_failure: None,
        pending: Vec::new(),
        newest: None,
        newest_subtasks: Vec::new(),
    };
    job.checkpoints = Some(CheckpointOverview {
        interval: Duration::from_secs(1),
        directory: "/checkpoints".to_owned(),
        retained: vec![newest],
        newest_age: Some(Duration::from_secs(1)),
        activity: Some(activity),
    });
    for vertex in 0..4 {
        set_waits(&mut job, vertex, WaitFigures::default());
    }
    edit(&mut job, 3, &[0, 1], |it| it.total.records_written = 1000);
    set_commits(&mut job, committing());
    job
}

fn committing() -> CommitFigures {
    CommitFigures { age_ms: Some(1000), writing_ms: 0, previous_write_ms: 0, gathering_ms: Some(0), is_endless: true }
}

fn set_commits(job: &mut JobDetails, commits: CommitFigures) {
    edit(job, 3, &[0, 1], |it| it.commits = Some(commits));
}

fn set_waits(job: &mut JobDetails, vertex: usize, waits: WaitFigures) {
    edit(job, vertex, &[0, 1], |it| it.waits = Some(waits));
}

fn gauge(prefix: &str, subject: &str, value: u64) -> UserMetric {
    UserMetric { name: format!("{prefix}{subject}"), value: MetricValue::Gauge(Number(value as f64)) }
}

fn upgrade() -> Reshape {
    Reshape {
        number: 1,
        request: None,
        kind: ReshapeKind::Upgrade,
        description: String::new(),
        phase: ReshapePhase::Switching,
        began: Timestamp(0),
        ended: None,
        pause: None,
        cold_reason: None,
        reason: None,
    }
}

/// Lets the newest checkpoint be a minute old.
fn overdue(job: &mut JobDetails) -> &mut CheckpointActivity {
    let overview = job.checkpoints.as_mut().unwrap();
    overview.newest_age = Some(Duration::from_secs(60));
    overview.activity.as_mut().unwrap()
}

/// Checks the verdict, and that the first cause, or else the first doubt, has the text.
#[track_caller]
fn assert_verdict(job: &JobDetails, verdict: Verdict, text: &str) {
    let health = assess(job);
    let doubts = health.evidence.iter().filter(|it| !it.is_confirmed).map(|it| it.finding.clone());
    let first = health.causes.iter().map(ToString::to_string).chain(doubts).next().unwrap_or_default();
    assert!(health.verdict == verdict && first.contains(text), "{health:#?}");
}

#[test]
fn healthy_job_has_evidence_of_each_part() {
    let health = assess(&working());
    assert_eq!(health.verdict, Verdict::Healthy);
    expect![[r#"
        "Orders" has read 2000 records, lately 200 records/s
        "Refunds" has read 2000 records, lately 200 records/s
        checkpoint 7 completed 1s ago, and took 20ms
        "Out" has taken 2000 records, and last committed 1s ago
    "#]]
    .assert_eq(&health.evidence.iter().map(|it| it.finding.clone() + "\n").collect::<String>());
}

#[test]
fn missing_figures_confirm_nothing() {
    assert_verdict(&job(), Verdict::Unconfirmed, "earlier release");
    let mut job = working();
    job.attempts[5].figures = None;
    assert_verdict(&job, Verdict::Unconfirmed, "not all have current figures");
}

#[test]
fn failing_checkpoints_are_named_with_their_error() {
    let mut job = working();
    overdue(&mut job).failed = 648;
    assert_verdict(&job, Verdict::Unconfirmed, "although the interval is 1s");
    let failure = |id| {
        Some(CheckpointFailure {
            id: CheckpointId(id),
            reason: "disk full".to_owned(),
            held_up_by: Vec::new(),
            in_a_row: id - 7,
        })
    };
    overdue(&mut job).last_failure = failure(8);
    assert_verdict(&job, Verdict::Unconfirmed, "checkpoint 8 failed: disk full");
    overdue(&mut job).last_failure = failure(655);
    assert_verdict(
        &job,
        Verdict::Troubled,
        "(648 in a row), so exactly-once sinks commit nothing; checkpoint 655 failed: disk full",
    );
}

#[test]
fn slow_checkpoint_names_the_first_missing_subtask() {
    let mut job = working();
    let missing = job.graph.execution_vertices().skip(5).collect();
    overdue(&mut job).pending = vec![PendingCheckpoint { id: CheckpointId(8), age: Duration::from_secs(59), missing }];
    assert_verdict(&job, Verdict::Troubled, "checkpoint 8 has waited 59s for subtask 1 of \"Count");
    edit(&mut job, 3, &[0], |it| it.recent = work(0, 10_000, 0));
    assert_verdict(&job, Verdict::Troubled, "for subtask 0 of \"Out");
    assert_eq!(TrendPoint::of(&job, None).unwrap().checkpoint_ms, Some(59_000.0));
    job.reshapes.push(upgrade());
    assert_verdict(&job, Verdict::Troubled, "wait for the change");
}

#[test]
fn only_many_bad_records_are_a_cause() {
    let mut job = working();
    for (count, verdict, text) in [(20, Verdict::Healthy, ""), (300, Verdict::Troubled, "for example: no date")] {
        edit(&mut job, 0, &[0, 1], |it| {
            it.recent.bad_records = count;
            it.total.bad_records = count;
            it.bad_record = Some("no date".to_owned());
        });
        assert_verdict(&job, verdict, text);
    }
    job.hide_keys();
    assert!(!format!("{:?}", assess(&job)).contains("no date"));
}

#[test]
fn deadlock_in_one_subtask_is_no_skew() {
    let mut job = working();
    edit(&mut job, 2, &[1], |it| {
        it.recent = work(0, 10_000, 0);
        it.waits = Some(WaitFigures { call_ms: 60_000, ..WaitFigures::default() });
    });
    assert_verdict(&job, Verdict::Troubled, "has processed nothing for 1m in subtask 1 on w1");
    assert_eq!(diagnose(&job).len(), 1);
}

#[test]
fn standing_watermark_matters_only_if_a_step_waits_for_it() {
    let mut job = working();
    job.is_sql = true;
    edit(&mut job, 1, &[0, 1], |it| it.recent = work(0, 0, 0));
    edit(&mut job, 2, &[0, 1], |it| it.inputs = vec![input(0, NOW_MS, 0), input(1, 60, 15_000)]);
    assert_verdict(&job, Verdict::Healthy, "");
    set_waits(&mut job, 3, WaitFigures { for_watermark: true, ..WaitFigures::default() });
    assert_verdict(&job, Verdict::Troubled, "SET 'table.exec.source.idle-timeout'");
}

#[test]
fn output_must_be_committed() {
    let mut job = working();
    for (commits, verdict, text) in [
        (
            CommitFigures { age_ms: None, gathering_ms: Some(1_800_000), ..committing() },
            Verdict::Unconfirmed,
            "up to 30m",
        ),
        (CommitFigures { age_ms: Some(600_000), ..committing() }, Verdict::Unconfirmed, "last committed 10m ago"),
        (CommitFigures { writing_ms: 40_000, ..committing() }, Verdict::Troubled, "waited 40s for its destination"),
        (CommitFigures { gathering_ms: None, ..committing() }, Verdict::Troubled, "commits only when the job ends"),
    ] {
        set_commits(&mut job, commits);
        assert_verdict(&job, verdict, text);
    }
}

#[test]
fn silence_is_healthy_only_before_a_window_whose_time_advances() {
    let mut job = working();
    set_waits(&mut job, 3, WaitFigures { input_ms: 600_000, output_ms: 600_000, ..WaitFigures::default() });
    assert_verdict(&job, Verdict::Unconfirmed, "passes none on; the cause is unknown");
    set_waits(&mut job, 2, WaitFigures { for_watermark: true, ..WaitFigures::default() });
    edit(&mut job, 2, &[0, 1], |it| it.inputs = vec![input(0, NOW_MS - 5000, 0)]);
    assert_verdict(&job, Verdict::Unconfirmed, "check whether the inputs' keys and times match");
    job.graph.edges[1].target = job.graph.edges[0].source;
    assert_verdict(&job, Verdict::Healthy, "");
    edit(&mut job, 3, &[0, 1], |it| it.total = work(0, 0, 0));
    assert_verdict(&job, Verdict::Unconfirmed, "which has reached 2027-01-15 07:59:55 UTC (5s behind the clock)");
}

#[test]
fn one_source_may_be_quiet_but_not_all() {
    let mut job = working();
    for (source, verdict, text) in [(1, Verdict::Healthy, ""), (0, Verdict::Unconfirmed, "but none for 10m")] {
        set_waits(&mut job, source, WaitFigures { input_ms: 600_000, ..WaitFigures::default() });
        assert_verdict(&job, verdict, text);
    }
}

#[test]
fn full_load_is_a_cause_only_if_it_lasts_in_a_stream() {
    let mut job = working();
    edit(&mut job, 2, &[0, 1], |it| it.recent = work(1000, 10_000, 0));
    assert_verdict(&job, Verdict::Unconfirmed, "has not lasted 30s");
    set_waits(&mut job, 2, WaitFigures { loaded_ms: 30_000, ..WaitFigures::default() });
    assert_verdict(&job, Verdict::Troubled, "is busy 100 %");
    job.is_batch = true;
    assert_verdict(&job, Verdict::Healthy, "");
}

#[test]
fn advice_on_late_records_depends_on_the_watermark() {
    let mut job = working();
    for (lead_ms, text) in [(-5000, "allow more out-of-orderness"), (86_400_000, "future-limit")] {
        edit(&mut job, 2, &[0, 1], |it| {
            it.recent.late_records = 300;
            it.inputs = vec![input(0, NOW_MS + lead_ms, 0)];
        });
        assert_verdict(&job, Verdict::Troubled, text);
    }
}

#[test]
fn one_unread_split_of_an_idle_source_is_a_cause() {
    let mut job = working();
    for (unread_ms, verdict, text) in [
        (8000, Verdict::Healthy, ""),
        (72_000, Verdict::Unconfirmed, "open transaction may hide them"),
        (600_000, Verdict::Troubled, "nothing from orders-2 for 10m, although 600 records wait"),
    ] {
        let split = UnreadSplit { name: "orders-2".to_owned(), backlog_records: 600, unread_ms };
        edit(&mut job, 0, &[1], |it| it.unread_split = Some(split.clone()));
        assert_verdict(&job, verdict, text);
    }
    edit(&mut job, 0, &[1], |it| it.recent = work(1000, 7000, 0));
    assert_verdict(&job, Verdict::Healthy, "");
}

#[test]
fn old_backlog_is_not_charted() {
    let mut job = working();
    edit(&mut job, 0, &[0, 1], |it| it.backlog_records = Some(0));
    for (backlog_age_ms, charted) in [(0, Some(0.0)), (60_000, None)] {
        set_waits(&mut job, 0, WaitFigures { backlog_age_ms, ..WaitFigures::default() });
        assert_eq!(TrendPoint::of(&job, None).unwrap().backlog_records, charted);
        assert_eq!(assess(&job).evidence[0].finding.ends_with("before it was held up"), charted.is_none());
    }
}

#[test]
fn mapped_files_and_state_on_disk_are_no_leak() {
    let mut job = working();
    for (megabytes, disk_bytes, verdict) in
        [(80, 0, Verdict::Healthy), (190, 1, Verdict::Healthy), (190, 0, Verdict::Troubled)]
    {
        let process = ProcessFigures {
            memory_bytes: 195 << 20,
            limited_bytes: Some(megabytes << 20),
            memory_limit_bytes: Some(200 << 20),
            ..Default::default()
        };
        let task_manager = TaskManagerName("w1".to_owned());
        job.executors =
            vec![ExecutorDetails { task_manager, attempt: AttemptNumber(0), figures_age: Duration::ZERO, process }];
        edit(&mut job, 2, &[1], |it| it.state = Some(StateFigures { memory_bytes: 1, disk_bytes }));
        assert_verdict(&job, verdict, "");
    }
}

#[test]
fn failure_stays_the_cause_while_its_subtasks_open() {
    let mut job = working();
    let failure = Failure::new(FailureKind::Io, "no broker".to_owned());
    job.history =
        [Some(failure), None].map(|cause| HistoryEntry { at: Timestamp(0), status: String::new(), cause }).into();
    assert_verdict(&job, Verdict::Healthy, "");
    job.attempts[7].figures = None;
    assert_verdict(&JobDetails { observed: Some(Timestamp(3000)), ..job.clone() }, Verdict::Troubled, "no broker");
    assert_verdict(&job, Verdict::Unconfirmed, "current figures");
    job.attempts[7].report.state = ExecutionState::Initializing;
    assert_verdict(&job, Verdict::Troubled, "no broker");
}

#[test]
fn exhausted_memory_stays_a_cause_after_the_restart() {
    let mut job = working();
    let failure = Failure::new(FailureKind::ExecutorLost, "killed".to_owned())
        .with_cause(&crate::facts::FailureCause::OutOfMemory);
    for (age_ms, verdict) in [(30_000, Verdict::Troubled), (3_600_000, Verdict::Healthy)] {
        let at = Timestamp(NOW_MS.cast_unsigned() - age_ms);
        job.history =
            [Some(failure.clone()), None].map(|cause| HistoryEntry { at, status: String::new(), cause }).into();
        assert_verdict(&job, verdict, "");
        let mut unmeasured = job.clone();
        unmeasured.attempts[0].figures = None;
        assert_eq!(diagnose(&unmeasured), diagnose(&job));
    }
}

#[test]
fn many_fallbacks_point_to_the_called_system() {
    let mut job = working();
    edit(&mut job, 2, &[0, 1], |it| {
        it.recent.bad_records = 900;
        it.total.bad_records = 900;
        it.metrics = vec![UserMetric { name: ASYNC_TIMEOUTS.to_owned(), value: MetricValue::Counter(900) }];
    });
    assert_verdict(&job, Verdict::Troubled, "1800 asynchronous calls of \"Count");
}

#[test]
fn state_beyond_the_heap_limit_is_named() {
    for (name, reason) in [(HEAP_WITHOUT_ROCKSDB, "has no RocksDB"), (HEAP_WITH_LOSSY_TYPE, "could lose a field")] {
        let mut job = working();
        edit(&mut job, 2, &[1], |it| it.metrics = vec![gauge(name, "", 50 << 20)]);
        assert_verdict(&job, Verdict::Troubled, "keeps 50 MiB on the heap");
        assert_verdict(&job, Verdict::Troubled, reason);
    }
}

#[test]
fn load_lasts_while_subtasks_take_turns() {
    let mut job = working();
    edit(&mut job, 2, &[0], |it| it.recent = work(1000, 10_000, 0));
    edit(&mut job, 2, &[1], |it| {
        it.recent = work(1000, 9000, 0);
        it.waits = Some(WaitFigures { loaded_ms: 90_000, ..WaitFigures::default() });
    });
    assert_verdict(&job, Verdict::Troubled, "is busy 100 %");
}

#[test]
fn failure_stays_the_cause_until_a_record_passes() {
    let mut job = working();
    let vertex = job.graph.execution_vertices().next();
    let failure = Failure { vertex, ..Failure::new(FailureKind::Io, "no registry".to_owned()) };
    let at = Timestamp(NOW_MS.cast_unsigned() - 7000);
    job.history = [Some(failure), None].map(|cause| HistoryEntry { at, status: String::new(), cause }).into();
    for (total, verdict, text) in [
        (work(0, 9800, 0), Verdict::Troubled, "no registry"),
        (work(0, 0, 0), Verdict::Healthy, ""),
        (work(5, 9800, 0), Verdict::Healthy, ""),
    ] {
        edit(&mut job, 0, &[0], |it| it.total = total);
        assert_verdict(&job, verdict, text);
    }
}

#[test]
fn join_is_a_cause_once_all_its_subtasks_stop_matching() {
    for (subtasks, rows, matches, verdict, text) in [
        (&[0, 1][..], 1500, 400, Verdict::Troubled, "no partner for its last 3000 rows, but for 800 before"),
        (&[0, 1], 1500, 0, Verdict::Unconfirmed, "\"Lookup\" has found no partner for its last 3000 rows; unless"),
        (&[0, 1], 200, 400, Verdict::Healthy, ""),
        (&[1], 1500, 400, Verdict::Healthy, ""),
    ] {
        let mut job = working();
        edit(&mut job, 2, subtasks, |it| {
            it.metrics = vec![gauge(ROWS_WITHOUT_PARTNER, "Lookup", rows), gauge(ROWS_WITH_PARTNER, "Lookup", matches)];
        });
        assert_verdict(&job, verdict, text);
    }
}

#[test]
fn absent_field_is_shown_and_doubted_only_if_expected() {
    let mut job = working();
    edit(&mut job, 0, &[0], |it| it.metrics = vec![gauge(MESSAGES_WITHOUT, "coupon", 300)]);
    assert_verdict(&job, Verdict::Healthy, "");
    assert!(assess(&job).evidence.iter().any(|it| it.finding.contains("no field coupon in 300 messages")));
    assert_verdict(&JobDetails { restarts: 1, ..job.clone() }, Verdict::Unconfirmed, "renamed or dropped");
    edit(&mut job, 0, &[0], |it| it.metrics.push(gauge(FIELD_EXPECTED, "coupon", 1)));
    assert_verdict(&job, Verdict::Unconfirmed, "renamed or dropped");
}

#[test]
fn lateness_points_to_a_time_zone_or_to_seconds() {
    let mut job = working();
    for (lateness_ms, text) in [
        (597_866, "9m 58s behind the watermark; allow more"),
        (3_600_000, "time zone"),
        (1_798_200_000_000, "are seconds"),
    ] {
        edit(&mut job, 2, &[0, 1], |it| {
            it.recent.late_records = 300;
            it.metrics = vec![gauge(LATENESS_MS, "", lateness_ms)];
            it.inputs = vec![input(0, NOW_MS, 0)];
        });
        assert_verdict(&job, Verdict::Troubled, text);
    }
}

#[test]
fn standstill_is_followed_through_a_step_without_input() {
    let mut job = working();
    set_waits(&mut job, 3, WaitFigures { for_watermark: true, ..WaitFigures::default() });
    for vertex in [1, 2] {
        edit(&mut job, vertex, &[0, 1], |it| it.recent = work(0, 0, 0));
        edit(&mut job, vertex + 1, &[0, 1], |it| it.inputs = vec![input(vertex.try_into().unwrap(), 60, 15_000)]);
    }
    assert_verdict(&job, Verdict::Troubled, "subtask 1 of \"Refunds\" sends no records");
    edit(&mut job, 1, &[0, 1], |it| it.inputs = vec![input(2, 60, 15_000)]);
    assert_eq!(diagnose(&job), []);
}

#[test]
fn silent_input_stays_the_first_cause_of_a_busy_window() {
    let mut job = working();
    set_waits(&mut job, 2, WaitFigures { for_watermark: true, loaded_ms: 90_000, ..WaitFigures::default() });
    edit(&mut job, 1, &[0, 1], |it| it.recent = work(0, 0, 0));
    for (records, output_ms, text) in
        [(9, 11_000, "busy 100 %"), (9, 90_000, "stood still"), (0, 90_000, "stood still")]
    {
        set_waits(&mut job, 1, WaitFigures { output_ms, ..WaitFigures::default() });
        edit(&mut job, 2, &[0, 1], |it| {
            it.recent = work(records, 10_000, 0);
            it.inputs = vec![input(0, NOW_MS, 0), input(1, 60, 90_000)];
        });
        assert_verdict(&job, Verdict::Troubled, text);
    }
}

#[test]
fn full_load_is_no_cause_while_each_subtask_catches_up() {
    let mut job = working();
    edit(&mut job, 2, &[0, 1], |it| it.recent = work(1000, 10_000, 0));
    set_waits(&mut job, 2, WaitFigures { loaded_ms: 90_000, ..WaitFigures::default() });
    for (growths, backlog_age_ms, verdict, text) in [
        ([-9000, -3000], 0, Verdict::Unconfirmed, "catches up, which takes about 10m more"),
        ([-9000, -3000], 90_000, Verdict::Troubled, "busy 100 %"),
        ([-9000, 600], 0, Verdict::Troubled, "busy 100 %"),
        ([-300, -300], 0, Verdict::Troubled, "busy 100 %"),
    ] {
        set_waits(&mut job, 0, WaitFigures { backlog_age_ms, ..WaitFigures::default() });
        for (subtask, growth) in growths.into_iter().enumerate() {
            edit(&mut job, 0, &[subtask], |it| {
                it.backlog_records = Some(30_000);
                it.backlog_growth_per_minute = Some(growth);
            });
        }
        assert_verdict(&job, verdict, text);
    }
    assert!(assess(&job).evidence[0].finding.contains("60000 records that shrinks by 10 records/s"));
}

#[test]
fn busy_lookup_is_shown_with_its_results_and_its_remedy() {
    let mut job = working();
    job.is_sql = true;
    job.graph.vertices[3].operators[0].name = "Left lookup on id = id in shops".into();
    let task_manager = TaskManagerName("w1".to_owned());
    let process = ProcessFigures::default();
    job.executors =
        vec![ExecutorDetails { task_manager, attempt: AttemptNumber(0), figures_age: Duration::ZERO, process }];
    set_waits(&mut job, 3, WaitFigures { loaded_ms: 90_000, ..WaitFigures::default() });
    edit(&mut job, 3, &[0, 1], |it| {
        it.recent = work(10, 10_000, 0);
        it.total.records_out = 50_000;
    });
    assert_verdict(&job, Verdict::Troubled, "gives 50 results; check the database, index");
}

#[test]
fn lateness_of_subtasks_is_not_summed() {
    let subtask = SubtaskFigures { metrics: vec![gauge(LATENESS_MS, "", 7)], ..SubtaskFigures::default() };
    assert_eq!(VertexFigures::of([&subtask, &subtask]).unwrap().metrics, subtask.metrics);
}

#[test]
fn gulp_of_a_slow_sink_is_neither_health_nor_catching_up() {
    let mut job = working();
    set_waits(&mut job, 3, WaitFigures { loaded_ms: 90_000, ..WaitFigures::default() });
    for (waiting_ms, growth, backlog_age_ms, verdict, text) in [
        (9000, -1400, 0, Verdict::Troubled, "check that system"),
        (9000, -5000, 17_000, Verdict::Troubled, "check that system"),
        (9000, -5000, 0, Verdict::Unconfirmed, "catches up"),
        (4500, -1400, 0, Verdict::Unconfirmed, "45 KiB left to write; its vertex waits for another system 45 %"),
    ] {
        set_waits(&mut job, 0, WaitFigures { backlog_age_ms, ..WaitFigures::default() });
        edit(&mut job, 0, &[0, 1], |it| {
            it.backlog_records = Some(1);
            it.backlog_growth_per_minute = Some(growth);
        });
        edit(&mut job, 3, &[0, 1], |it| {
            it.unwritten_bytes = Some(23_000);
            it.recent = Work { waiting_ms, ..work(1000, waiting_ms, 0) };
        });
        assert_verdict(&job, verdict, text);
    }
}

#[test]
fn work_without_records_points_to_timers() {
    let mut job = working();
    edit(&mut job, 2, &[0, 1], |it| it.recent = work(0, 10_000, 0));
    for (for_watermark, text) in [(true, "timer that is already due"), (false, "make it faster")] {
        set_waits(
            &mut job,
            2,
            WaitFigures { for_watermark, input_ms: 72_000, loaded_ms: 72_000, ..WaitFigures::default() },
        );
        assert_verdict(&job, Verdict::Troubled, text);
    }
}

#[test]
fn first_call_may_take_longer() {
    let mut job = working();
    for (call_ms, verdict, text) in
        [(14_000, Verdict::Unconfirmed, "not lasted"), (30_000, Verdict::Troubled, "one call")]
    {
        set_waits(&mut job, 2, WaitFigures { call_ms, ..WaitFigures::default() });
        edit(&mut job, 2, &[0, 1], |it| {
            it.recent = work(0, 10_000, 0);
            it.total = Work { records_in: 1, busy_ms: call_ms, ..Work::default() };
        });
        assert_verdict(&job, verdict, text);
    }
}

#[test]
fn young_and_mostly_busy_job_is_not_yet_healthy() {
    let mut job = working();
    let recent = work(22, 8300, 0);
    for (total, verdict, text) in [(recent, Verdict::Unconfirmed, "too early"), (recent + recent, Verdict::Healthy, "")]
    {
        edit(&mut job, 2, &[0], |it| {
            it.recent = recent;
            it.total = total;
        });
        assert_verdict(&job, verdict, text);
    }
}

#[test]
fn backlog_between_bursts_is_compared_with_the_average() {
    let mut job = working();
    for (backlog, verdict, text) in [(163, Verdict::Healthy, ""), (7000, Verdict::Unconfirmed, "in a minute")] {
        edit(&mut job, 0, &[0, 1], |it| {
            it.recent = work(0, 0, 0);
            it.backlog_records = Some(backlog);
        });
        assert_verdict(&job, verdict, text);
    }
}
