//! Tests of watermark emission, using a manually fed flow.

use tidemill_model::job::{JobSettings, RuntimeMode};

use super::*;
use crate::flow::FlowBuilder;
use crate::harness::TestEvent::{self, EndOfInput, Record, Watermark};
use crate::harness::{Harness, TestEndpoints};
use crate::support::counter::Counters;

/// Emits each record's time as a watermark.
#[derive(Clone)]
struct PunctuatedWatermarks;

impl WatermarkGenerator<i64> for PunctuatedWatermarks {
    fn on_record(&mut self, _record: &i64, time: Timestamp) -> Option<Timestamp> {
        Some(time)
    }

    fn on_interval(&mut self) -> Option<Timestamp> {
        None
    }
}

/// Returns the output events for records with these times.
fn events(mode: RuntimeMode, times: &[i64]) -> Vec<TestEvent<i64>> {
    let mut builder = FlowBuilder::new(Counters::default());
    let mut bench = TestEndpoints::default();
    let vertex = builder.add_vertex(1);
    builder.add_operator(vertex, "Source", Vec::new());
    let (records, feeder) = bench.input();
    let operator = builder.add_operator(vertex, "Timestamps/Watermarks", Vec::new());
    let assigner = |time: &i64, _: Timestamp| *time;
    let timed = AssignTimestamps::new(records, (assigner, PunctuatedWatermarks), WatermarkTiming::default(), operator);
    builder.add_operator(vertex, "Sink", Vec::new());
    let (sink, observations) = bench.output(1);
    builder.end_in_sink(vertex, timed, sink);
    let mut harness = Harness::start(builder.build(mode).unwrap(), bench, &JobSettings::default());
    times.iter().for_each(|time| harness.push(&feeder, *time, None).unwrap());
    harness.control(&feeder, ControlElement::EndOfInput).unwrap();
    observations.take()
}

#[test]
fn batch_mode_has_no_late_records_with_any_watermark_generator() {
    let late = Record(2_000, Some(2_000));
    let early = Record(500, Some(500));
    let end = [Watermark(END_OF_TIME), EndOfInput];
    let streaming = [&[late.clone(), Watermark(2_000), early.clone()], &end[..]].concat();
    assert_eq!(events(RuntimeMode::Streaming, &[2_000, 500]), streaming);
    // The highest watermark follows all records.
    assert_eq!(events(RuntimeMode::Batch, &[2_000, 500]), [&[late, early, Watermark(2_000)], &end[..]].concat());
}
