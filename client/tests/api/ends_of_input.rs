//! What functions emit at the end of input reaches its windows, and no record vanishes without a count.

use tidemill::testing::{TestEvent, TestHarness, TestStream};
use tidemill::{
    BoxedStream, Collector, KeyedContext, KeyedProcessFunction, OutputTag, ProcessContext, ProcessFunction,
    SubtaskList, SubtaskStates, TimeDomain, Timer, UserError, WatermarkStrategy, Windows,
};

use crate::rows::{Row, environment, ms, sliding, timed};

/// Passes rows on by the 300, and the rest at the end.
#[derive(Clone, Default)]
pub(crate) struct BatchingFunction(SubtaskList<Row>);

impl ProcessFunction<Row> for BatchingFunction {
    type Out = Row;

    fn open_state(&mut self, states: &mut SubtaskStates<'_>) -> Result<(), UserError> {
        states.list("rows").map(|rows| self.0 = rows)
    }

    fn process(
        &mut self,
        row: Row,
        context: &mut ProcessContext<'_>,
        out: &mut Collector<Row>,
    ) -> Result<(), UserError> {
        self.0.add(context, row);
        context.hold_watermark(row.0);
        if self.0.get_mut(context).len() == 300 { self.finish(context, out) } else { Ok(()) }
    }

    fn finish(&mut self, context: &mut ProcessContext<'_>, out: &mut Collector<Row>) -> Result<(), UserError> {
        self.0.clear(context).into_iter().for_each(|row| out.emit_at(row, row.0));
        context.release_watermark();
        Ok(())
    }
}

/// Emits each key as a row, from a later timer.
#[derive(Clone)]
struct EmitOnTimerFunction(TimeDomain);

impl KeyedProcessFunction<i64, Row> for EmitOnTimerFunction {
    type Out = Row;

    fn process(
        &mut self,
        row: Row,
        context: &mut KeyedContext<'_, i64>,
        _: &mut Collector<Row>,
    ) -> Result<(), UserError> {
        match self.0 {
            TimeDomain::Event => context.set_event_timer(row.0 + 250),
            TimeDomain::Processing => context.set_processing_timer(context.processing_time() + 600_000),
        }
        Ok(())
    }

    fn on_timer(
        &mut self,
        _: Timer,
        context: &mut KeyedContext<'_, i64>,
        out: &mut Collector<Row>,
    ) -> Result<(), UserError> {
        out.emit_at((*context.key(), 1), *context.key());
        Ok(())
    }
}

fn total(mode: &str, pipeline: fn(BoxedStream<Row>) -> BoxedStream<Row>) -> i64 {
    let env = environment(mode, 2);
    let sums =
        sliding(pipeline(env.generate(0..1000, |time| (time.cast_signed(), 1), None).boxed()), 100, 100, 0).collect();
    env.execute("total").unwrap().collected(&sums).unwrap().iter().map(|sum| sum.2).sum()
}

#[test]
fn records_emitted_at_the_end_of_input_are_not_late() {
    for mode in ["batch", "streaming"] {
        assert_eq!(total(mode, |rows| timed(rows.process(BatchingFunction::default()))), 1000, "{mode}");
        assert_eq!(total(mode, |rows| timed(rows).process(BatchingFunction::default()).boxed()), 1000, "{mode}");
    }
    assert_eq!(
        total("batch", |rows| timed(rows.key_by(|row| row.0).process(EmitOnTimerFunction(TimeDomain::Processing)))),
        1000
    );
    assert_eq!(
        total("batch", |rows| timed(rows).key_by(|row| row.0).process(EmitOnTimerFunction(TimeDomain::Event)).boxed()),
        1000
    );
}

#[test]
fn watermark_held_back_by_a_function_stays_held_after_a_restore() {
    let mut job = TestHarness::new(|rows: TestStream<Row>| rows.process(BatchingFunction::default())).unwrap();
    job.push((5, 1), 5).unwrap();
    job.checkpoint().unwrap();
    job.fail_and_restore().unwrap();
    job.watermark(100).unwrap();
    job.push_all((101..400).map(|time| ((time, 1), time))).unwrap();
    assert_eq!(job.events()[..2], [TestEvent::Watermark(4), TestEvent::Record((5, 1), Some(5))]);
    assert_eq!(job.events().last(), Some(&TestEvent::Watermark(100)));
}

#[test]
fn an_aggregate_before_a_window_is_refused_in_batch_mode() {
    let env = environment("batch", 1);
    let sums = timed(env.from_collection(vec![(1, 1)])).key_by(|row| row.0).sum(|row| &mut row.1);
    sliding(sums.map(|row| row).boxed(), 10, 10, 0).discard();
    let error = env.execute("refused").unwrap_err().to_string();
    assert!(error.contains("results of \"Sum\" cover the whole input"), "{error}");
}

#[derive(Clone)]
pub(crate) struct WatermarkPerRecordGenerator;

impl tidemill::WatermarkGenerator<Row> for WatermarkPerRecordGenerator {
    fn on_record(&mut self, _: &Row, time: i64) -> Option<i64> {
        Some(time)
    }

    fn on_interval(&mut self) -> Option<i64> {
        None
    }
}

#[test]
fn records_of_unread_side_outputs_are_counted() {
    let env = environment("streaming", 1);
    let rows = env.from_collection(vec![(500, 1), (0, 1), (700, -1)]);
    let rows = rows.try_map(|row| u8::try_from(row.1).map(|_| *row)).divert_errors(&OutputTag::new("bad"));
    let rows =
        rows.assign_timestamps_and_watermarks(WatermarkStrategy::new(|row: &Row| row.0, WatermarkPerRecordGenerator));
    let counts = rows.window_all(Windows::tumbling(ms(100))).late_output(&OutputTag::new("late")).count();
    counts.side_output(&OutputTag::<Row>::new("Late")).discard();
    counts.discard();
    let result = env.execute("late").unwrap();
    assert_eq!([result.counter("late-records-dropped"), result.counter("unread-side-output-records")], [Some(1); 2]);
}

#[test]
fn downstream_window_gets_the_final_upstream_window_results() {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("rows"), (0..2000).map(|time| format!("{time},1\n")).collect::<String>())
        .unwrap();
    for _ in 0..20 {
        let env = environment("streaming", 4);
        let rows = env.read_csv(folder.path()).with_watermarks(WatermarkStrategy::monotonous(|row: &Row| row.0));
        let sums = rows.key_by(|row| row.0 % 16).window(Windows::tumbling(ms(100))).sum(|row| &mut row.1);
        let totals = sliding(sums.boxed(), 100, 100, 0).collect();
        assert_eq!(
            env.execute("stages").unwrap().collected(&totals).unwrap().iter().map(|sum| sum.2).sum::<i64>(),
            2000
        );
    }
}

#[test]
fn whole_input_window_includes_untimestamped_records() {
    for mode in ["batch", "streaming"] {
        let env = environment(mode, 1);
        let untimed = env.generate(0..200, |time| (time.cast_signed(), 1), Some(2000)).without_event_time();
        let count = timed(env.from_collection(vec![(1, 1)]))
            .union(untimed)
            .window_all(Windows::whole_input())
            .count()
            .collect();
        assert_eq!(env.execute("whole").unwrap().collected(&count).unwrap(), [((), 201)], "{mode}");
    }
}

#[test]
fn outer_join_with_unmatched_records_never_idles() {
    let mut job = TestHarness::new(|rows: TestStream<Row>| {
        let (orders, payments) = rows.branch(|row| row.1 > 0);
        orders.key_by(|_| ()).interval_join(payments.key_by(|_| ()), 0, 100).left_outer(|order, _| *order)
    })
    .unwrap();
    job.push((10, 1), 10).and_then(|()| job.watermark(60)).and_then(|()| job.idle()).unwrap();
    assert_eq!(job.events(), [TestEvent::Watermark(-40)]);
}
