//! A restore is invisible: watermarks, lists and windows go on as if the job had not stopped.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use tidemill::testing::{TestHarness, TestJob, TestStream};
use tidemill::{
    BoxedStream, BroadcastProcessFunction, Collector, Environment, Files, ProcessContext, ProcessFunction, UserError,
    WatermarkStrategy, Windows,
};

use self::RecordOrWatermark::{At, Mark};
use crate::ends_of_input::BatchingFunction;
use crate::rows::{Row, Sum, environment, ms, sessions, sliding, timed};

#[derive(Clone, Copy)]
enum RecordOrWatermark {
    At(i64, i64),
    Mark(i64),
}

type Stage<'a> = (&'a dyn Fn(BoxedStream<Row>) -> BoxedStream<Sum>, &'a [RecordOrWatermark]);

/// Runs each stage from the savepoint of the one before, and returns the sorted output of the last.
fn across(stages: &[Stage<'_>], options: &[&str]) -> Vec<Sum> {
    let folder = tempfile::tempdir().unwrap();
    let saved = |index: usize| format!("{}/{index}", folder.path().display());
    let mut sums = Vec::new();
    for (index, (pipeline, steps)) in stages.iter().enumerate() {
        let from = index.checked_sub(1).map(|before| format!("-Dexecution.state-recovery.path={}", saved(before)));
        let options = options.iter().filter(|_| index > 0).map(|option| (*option).to_owned());
        let mut job = TestJob::with_arguments(from.into_iter().chain(options)).unwrap();
        let (input, rows) = job.input();
        let output = job.output(pipeline(rows.uid("rows").boxed()));
        for step in *steps {
            match *step {
                At(time, value) => job.push(&input, (time, value), time).unwrap(),
                Mark(time) => job.watermark(&input, time).unwrap(),
            }
        }
        job.save(&saved(index)).and_then(|()| job.end_input(&input)).unwrap();
        sums = output.records();
    }
    sums.sort_unstable();
    sums
}

#[test]
fn windows_refired_after_a_watermark_reset_hold_only_replayed_records() {
    let (windows, before) = (|rows| sliding(rows, 60, 20, 0), [At(10, 1), At(30, 10), At(50, 100), Mark(59)]);
    let ignore = ["-Dexecution.state-recovery.ignore-watermarks=true"];
    let quiet = across(&[(&windows, &before), (&windows, &[At(70, 1000)])], &ignore);
    assert_eq!(quiet, [(20, 80, 1110), (40, 100, 1100), (60, 120, 1000)]);
    let replayed = across(&[(&windows, &before), (&windows, &before)], &ignore);
    assert_eq!(replayed[..3], [(-40, 20, 1), (-20, 40, 11), (0, 60, 111)]);
}

#[test]
fn raising_allowed_lateness_does_not_reopen_expired_windows() {
    let (strict, lenient) = (|rows| sliding(rows, 10, 10, 0), |rows| sliding(rows, 10, 10, 60));
    let stages: [Stage<'_>; 3] =
        [(&strict, &[At(1, 500), At(11, 5), Mark(15)]), (&lenient, &[Mark(25)]), (&lenient, &[At(2, 1), At(12, 1)])];
    assert_eq!(across(&stages, &[]), [(10, 20, 6)]);
}

#[test]
fn changed_session_gap_applies_to_restored_sessions() {
    let (short, long) = (|rows| sessions(rows, 5, 0), |rows| sessions(rows, 20, 0));
    assert_eq!(across(&[(&short, &[At(0, 1), At(8, 1), Mark(1)]), (&long, &[At(20, 1)])], &[]), [(0, 40, 3)]);
    assert_eq!(across(&[(&long, &[At(0, 1), Mark(1)]), (&short, &[At(10, 1)])], &[]), [(0, 5, 1), (10, 15, 1)]);
    assert_eq!(across(&[(&long, &[At(0, 1), Mark(9)]), (&short, &[])], &[]), [(0, 11, 1)], "it is overdue");
}

#[test]
fn fold_restores_between_tumbling_and_sliding_windows() {
    let fold = |slide| {
        move |rows: BoxedStream<Row>| {
            let windows = rows.window_all(Windows::sliding(ms(60), ms(slide))).with_window();
            windows
                .fold(0, |sum, row| *sum += row.1)
                .uid("sums")
                .map(|((), window, sum)| (window.start, window.end, sum))
                .boxed()
        }
    };
    let (first, second) = ([At(1, 1)], [At(2, 10)]);
    assert_eq!(across(&[(&fold(60), &first), (&fold(20), &second)], &[]), [(-40, 20, 10), (-20, 40, 10), (0, 60, 11)]);
    assert_eq!(across(&[(&fold(20), &first), (&fold(60), &second)], &[]), [(-40, 20, 1), (-20, 40, 1), (0, 60, 11)]);
}

#[derive(Clone)]
struct EmitWatermarkFunction;

impl ProcessFunction<Row> for EmitWatermarkFunction {
    type Out = i64;

    fn process(&mut self, _: Row, context: &mut ProcessContext<'_>, out: &mut Collector<i64>) -> Result<(), UserError> {
        out.emit(context.watermark());
        Ok(())
    }
}

#[test]
fn quiet_input_regains_its_watermark_after_a_restore() {
    let mut job = TestHarness::new(|rows: TestStream<Row>| {
        let (quiet, busy) = rows.branch(|row| row.0 == 1000);
        timed(quiet).union(timed(busy)).process(EmitWatermarkFunction)
    })
    .unwrap();
    job.push_all([((1000, 1), None), ((100, 1), None)]).unwrap();
    job.set_processing_time(200).and_then(|()| job.checkpoint()).and_then(|()| job.fail_and_restore()).unwrap();
    job.push((500, 1), None)
        .and_then(|()| job.set_processing_time(400))
        .and_then(|()| job.push((501, 1), None))
        .unwrap();
    assert_eq!(job.records()[2..], [99, 499]);
}

#[test]
fn each_restored_list_element_goes_to_one_subtask() {
    let spread = |count| {
        move |rows: BoxedStream<Row>| {
            rows.rebalance_to(count).process(BatchingFunction::default()).uid("list").map(|row| (row.0, 0, 0)).boxed()
        }
    };
    let rows: Vec<_> = (0..10).map(|time| At(time, 1)).collect();
    let expected: Vec<Sum> = (0..10).map(|time| (time, 0, 0)).collect();
    assert_eq!(across(&[(&spread(2), &rows), (&spread(3), &[])], &[]), expected);
    assert_eq!(across(&[(&spread(3), &rows), (&spread(2), &[])], &[]), expected);
}

fn put(folder: &Path, name: &str, times: impl Iterator<Item = i64>) {
    fs::write(folder.join(".new"), times.map(|time| format!("{time:99},1\n")).collect::<String>()).unwrap();
    fs::rename(folder.join(".new"), folder.join(name)).unwrap();
}

#[test]
fn an_ordered_file_has_no_late_line_after_rescaling() {
    const LINES: i64 = 40_000;
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name).display().to_string();
    put(folder.path(), "input", 0..LINES);
    let mut total = 0;
    for (stage, parallelism) in [(0, 4), (1, 1)] {
        let mut builder = Environment::builder().option("execution.runtime-mode", "streaming").parallelism(parallelism);
        if stage > 0 {
            builder = builder.option("execution.state-recovery.path", path("saved"));
        }
        let env = builder.checkpoints(ms(60_000), &path("checkpoints")).with_arguments([""; 0]).unwrap();
        let read = Arc::new(AtomicU32::new(0));
        let (counted, never) = (Arc::clone(&read), Arc::new(crossbeam_channel::never::<()>()));
        let rows = env.read_csv::<Row>(path("input")).uid("rows").inspect(move |_| {
            if counted.fetch_add(1, Ordering::SeqCst) % 50 == 0 {
                never.recv_timeout(ms(if stage == 0 { 100 } else { 1 })).ok();
            }
        });
        let times = WatermarkStrategy::monotonous(|row: &Row| row.0).with_interval(ms(1));
        let (sums, rows) = {
            let rows = rows.assign_timestamps_and_watermarks(times).share();
            (sliding(rows.stream().boxed(), 100, 100, 0).receiver(), rows.stream().receiver())
        };
        let mut job = env.execute_async("ordered").unwrap();
        if stage == 0 {
            // Two subtasks are within their ranges.
            rows.iter().find(|row| row.0 > 1000).unwrap();
            job.stop_at_savepoint(&path("saved")).unwrap();
            assert!(i64::from(read.load(Ordering::SeqCst)) < LINES);
        } else {
            assert_eq!(job.wait().unwrap().counter("late-records-dropped"), None);
        }
        total += sums.iter().map(|sum| sum.2).sum::<i64>();
    }
    assert_eq!(total, LINES);
}

#[derive(Clone)]
struct PassThrough;

impl BroadcastProcessFunction<Row, String> for PassThrough {
    type State = ();
    type Out = Row;

    fn process(
        &mut self,
        row: Row,
        (): &(),
        _: &mut ProcessContext<'_>,
        out: &mut Collector<Row>,
    ) -> Result<(), UserError> {
        out.emit(row);
        Ok(())
    }

    fn process_broadcast(
        &mut self,
        _: String,
        (): &mut (),
        _: &mut ProcessContext<'_>,
        _: &mut Collector<Row>,
    ) -> Result<(), UserError> {
        Ok(())
    }
}

#[test]
fn fileless_subtasks_and_untimed_inputs_do_not_block_watermarks() {
    let (folder, env) = (tempfile::tempdir().unwrap(), environment("streaming", 3));
    let rows = timed(env.read_csv(Files::new(folder.path()).watch(ms(5))));
    let rules = env.from_stream(futures::stream::pending::<String>);
    let settings = timed(env.from_stream(futures::stream::pending::<Row>)).without_event_time();
    let sums =
        sliding(rows.connect_broadcast(rules).process(PassThrough).union(settings).boxed(), 10, 10, 0).receiver();
    let job = env.execute_async("watched").unwrap();
    for start in (0..100).step_by(10) {
        put(folder.path(), &start.to_string(), start + 1..=start + 10);
        assert_eq!(
            sums.recv_timeout(Duration::from_secs(120)),
            Ok((start, start + 10, if start == 0 { 9 } else { 10 }))
        );
    }
    assert_eq!(job.drain().unwrap().counter("late-records-dropped"), None);
}

#[test]
fn empty_watched_folder_holds_back_the_watermark() {
    for per_split in [false, true] {
        let (folders, env) = ([(); 2].map(|()| tempfile::tempdir().unwrap()), environment("streaming", 2));
        let [early, late] = folders.each_ref().map(|folder| {
            let rows = env.read_csv(Files::new(folder.path()).watch(ms(5)));
            if per_split {
                rows.with_watermarks(WatermarkStrategy::monotonous(|row: &Row| row.0)).boxed()
            } else {
                timed(rows)
            }
        });
        let both = early.union(late).share();
        let (rows, sums) = (both.stream().receiver(), sliding(both.stream().boxed(), 50, 50, 0).receiver());
        let job = env.execute_async("folders").unwrap();
        for folder in &folders {
            put(folder.path(), "first", 0..100);
            assert_eq!(rows.iter().take(100).count(), 100);
        }
        assert_eq!(sums.recv_timeout(Duration::from_secs(120)), Ok((0, 50, 100)));
        assert_eq!(job.drain().unwrap().counter("late-records-dropped"), None);
    }
}

#[test]
fn backfill_from_overlapping_files_has_no_late_records() {
    let (folders, env) = ([(); 2].map(|()| tempfile::tempdir().unwrap()), environment("streaming", 1));
    ["a", "b", "c"].iter().for_each(|name| put(folders[0].path(), name, 0..100));
    put(folders[1].path(), "d", 100..200);
    let rows = env.read_csv::<Row>(folders[0].path()).followed_by(env.read_csv(folders[1].path()));
    let rows = rows.assign_timestamps_and_watermarks(WatermarkStrategy::new(
        |row: &Row| row.0,
        crate::ends_of_input::WatermarkPerRecordGenerator,
    ));
    let sums = sliding(rows.boxed(), 50, 50, 0).collect();
    let sums = env.execute("history").unwrap().collected(&sums).unwrap();
    assert_eq!(sums.iter().map(|sum| sum.2).collect::<Vec<_>>(), [150, 150, 50, 50]);
}

#[test]
fn an_outer_join_may_change_its_interval() {
    let unpaid = |upper| {
        move |rows: BoxedStream<Row>| {
            let (orders, payments) = rows.branch(|row| row.1 > 0);
            let joined = orders.key_by(|_| ()).interval_join(payments.key_by(|_| ()), 0, upper);
            sliding(joined.left_outer(|order, _| *order).uid("join").boxed(), 50, 50, 0)
        }
    };
    let (before, after) = ([At(10, 1), At(15, 1), Mark(20)], [Mark(150), Mark(205)]);
    for (old, new) in [(100, 200), (200, 100), (100, 1000)] {
        assert_eq!(across(&[(&unpaid(old), &before), (&unpaid(new), &after)], &[]), [(0, 50, 2)], "{old} to {new}");
    }
}

#[test]
fn watermark_assigners_on_shared_stream_need_own_uids() {
    let folder = tempfile::tempdir().unwrap();
    let builder = Environment::builder().checkpoints(ms(100), folder.path().to_str().unwrap());
    let env = builder.option("execution.runtime-mode", "streaming").with_arguments([""; 0]).unwrap();
    let rows = env.from_collection(vec![(1, 1)]).uid("rows").share();
    timed(rows.stream()).discard();
    timed(rows.stream()).discard();
    assert_eq!(env.execute("two").unwrap_err().to_string().matches(".uid(\"").count(), 2);
}

#[test]
fn union_watermark_advances_despite_fileless_subtasks() {
    let (folders, env) = ([(); 2].map(|()| tempfile::tempdir().unwrap()), environment("streaming", 4));
    let [one, other] = folders.each_ref().map(|folder| timed(env.read_csv(Files::new(folder.path()).watch(ms(5)))));
    let both = one.union(other).share();
    let (rows, sums) = (both.stream().receiver(), sliding(both.stream().boxed(), 50, 50, 0).receiver());
    let job = env.execute_async("folders").unwrap();
    // Readers take files in turn, so the last files of the two folders go to different subtasks.
    for (folder, times) in [(0, 0..40), (0, 40..100), (1, 0..100)] {
        put(folders[folder].path(), &times.start.to_string(), times.clone());
        assert_eq!(rows.iter().take(times.clone().count()).count(), times.count());
    }
    assert_eq!(sums.recv_timeout(Duration::from_secs(120)), Ok((0, 50, 100)));
    assert_eq!(job.drain().unwrap().counter("late-records-dropped"), None);
}

#[test]
fn restore_with_a_larger_top_n_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    let saved = format!("{}/saved", folder.path().display());
    let run = |count, options: Option<String>| {
        let mut job = TestJob::with_arguments(options)?;
        let (input, rows) = job.input::<Row>();
        let top = rows.uid("rows").window_all(Windows::tumbling(ms(10))).top_by(count, |row| row.1);
        let _output = job.output(top.uid("top"));
        job.push(&input, (1, 1), 1).map(|()| job)
    };
    run(2, None).and_then(|mut job| job.save(&saved)).unwrap();
    let restored = |count| run(count, Some(format!("-Dexecution.state-recovery.path={saved}"))).map(drop);
    assert!(restored(1).is_ok() && restored(2).is_ok());
    assert!(restored(4).unwrap_err().to_string().contains("have only their top 2"));
}

#[test]
fn a_stream_loses_nothing_at_a_stop_or_drain() {
    let folder = tempfile::tempdir().unwrap();
    let (saved, taken) = (format!("{}/saved", folder.path().display()), Arc::new(AtomicU32::new(0)));
    let start = |from: Option<String>| {
        let dir = format!("-Dexecution.checkpointing.dir={}/checkpoints", folder.path().display());
        let options = ["-p", "1", "-Dexecution.checkpointing.interval=1 h", &dir].map(str::to_owned);
        let (env, taken) = (Environment::with_arguments(options.into_iter().chain(from)).unwrap(), taken.clone());
        let numbers = env.from_stream_at(move |read| {
            let taken = taken.clone();
            futures::stream::iter((read..).inspect(move |_| _ = taken.fetch_add(1, Ordering::Relaxed)))
        });
        let seen = Arc::new(std::sync::Mutex::new(Vec::new()));
        let written = seen.clone();
        numbers.uid("numbers").for_each(move |number| written.lock().unwrap().push(number));
        let job = env.execute_async("stream").unwrap();
        while seen.lock().unwrap().is_empty() {
            std::thread::yield_now();
        }
        (job, seen)
    };
    let (mut job, before) = start(None);
    job.stop_at_savepoint(&saved).unwrap();
    let (job, after) = start(Some(format!("-Dexecution.state-recovery.path={saved}")));
    job.drain().unwrap();
    let all = [before, after].map(|seen| seen.lock().unwrap().clone()).concat();
    assert!(all.into_iter().eq(0..taken.load(Ordering::Relaxed).into()));
}

#[test]
fn drain_counts_unread_input_files() {
    let (folder, env) = (tempfile::tempdir().unwrap(), environment("streaming", 1));
    (0..4).for_each(|file| put(folder.path(), &file.to_string(), 0..200_000));
    let (started, first) = crossbeam_channel::bounded(1);
    let rows = env.read_csv(Files::new(folder.path()).watch(ms(5)));
    // A slow consumer keeps the backlog.
    rows.for_each(move |row: Row| _ = started.send_timeout(row, ms(1)));
    let job = env.execute_async("backlog").unwrap();
    first.recv().unwrap();
    assert_eq!(job.drain().unwrap().counter("splits-unread-at-drain"), Some(4));
}
