//! Tests of event-time and processing-time timers in keyed process functions.

use serde::{Deserialize, Serialize};
use tidemill::testing::TestEvent::{EndOfInput, Record, Watermark};
use tidemill::testing::{TestHarness, TestStream};
use tidemill::{Collector, KeyedContext, KeyedProcessFunction, OutputTag, TimeDomain, Timer, UserError};

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
enum TimerRequest {
    Set(i64),
    Delete(i64),
    SetByClock(i64),
    DeleteByClock(i64),
}

/// Applies each `TimerRequest` and reports fired timers. With `again`, a fired timer registers another after that delay.
#[derive(Clone)]
struct TimerFunction {
    again: Option<i64>,
    side: OutputTag<i64>,
}

impl KeyedProcessFunction<char, (char, TimerRequest)> for TimerFunction {
    type Out = String;

    fn process(
        &mut self,
        (_, act): (char, TimerRequest),
        context: &mut KeyedContext<'_, char>,
        _out: &mut Collector<String>,
    ) -> Result<(), UserError> {
        match act {
            TimerRequest::Set(time) => context.set_event_timer(time),
            TimerRequest::Delete(time) => context.delete_event_timer(time),
            TimerRequest::SetByClock(time) => context.set_processing_timer(time),
            TimerRequest::DeleteByClock(time) => context.delete_processing_timer(time),
        }
        Ok(())
    }

    fn on_timer(
        &mut self,
        timer: Timer,
        context: &mut KeyedContext<'_, char>,
        out: &mut Collector<String>,
    ) -> Result<(), UserError> {
        let key = *context.key();
        let time = timer.time;
        match timer.domain {
            TimeDomain::Event => {
                assert_eq!(context.timestamp(), Some(time));
                out.emit(format!("{key}{time}"));
                if let Some(again) = self.again {
                    context.set_event_timer(time.saturating_add(again));
                }
            }
            TimeDomain::Processing => {
                assert_eq!(context.timestamp(), None);
                out.emit(format!("{key}{time} by clock"));
                if let Some(again) = self.again {
                    context.set_processing_timer(time.saturating_add(again));
                }
            }
        }
        context.output(&self.side, time);
        Ok(())
    }
}

type Harness = TestHarness<(char, TimerRequest), String>;

fn harness(again: Option<i64>) -> Harness {
    let function = TimerFunction { again, side: OutputTag::new("side") };
    TestHarness::new(|acts: TestStream<(char, TimerRequest)>| acts.key_by(|act| act.0).process(function)).unwrap()
}

fn tell(harness: &mut Harness, acts: &[(char, TimerRequest)]) {
    for act in acts {
        harness.push(*act, 0).unwrap();
    }
}

/// Advances the watermark and returns the records emitted before the watermark is forwarded.
fn at_watermark(harness: &mut Harness, time: i64) -> Vec<String> {
    harness.watermark(time).unwrap();
    let records = harness.records();
    assert_eq!(harness.take_events().pop(), Some(Watermark(time)), "timers come before the watermark");
    records
}

fn at_clock(harness: &mut Harness, time: i64) -> Vec<String> {
    harness.set_processing_time(time).unwrap();
    let records = harness.records();
    drop(harness.take_events());
    records
}

#[test]
fn event_timers_fire_in_time_order_after_the_watermark() {
    let mut harness = harness(None);
    tell(
        &mut harness,
        &[
            ('b', TimerRequest::Set(20)),
            ('a', TimerRequest::Set(10)),
            ('a', TimerRequest::Set(-5)),
            ('c', TimerRequest::Set(11)),
        ],
    );
    assert_eq!(harness.events(), []);
    assert_eq!(at_watermark(&mut harness, 9), ["a-5"]);
    assert_eq!(at_watermark(&mut harness, 19), ["a10", "c11"]);
    assert_eq!(at_watermark(&mut harness, 20), ["b20"]);
    assert_eq!(at_watermark(&mut harness, 1_000), [] as [&str; 0]);
}

#[test]
fn a_timer_emits_with_its_own_time_and_to_side_outputs() {
    let mut harness = harness(None);
    let side = harness.side_output(&OutputTag::<i64>::new("side"));
    tell(&mut harness, &[('a', TimerRequest::Set(10)), ('a', TimerRequest::SetByClock(3))]);
    harness.set_processing_time(3).unwrap();
    harness.watermark(15).unwrap();
    let events = [Record("a3 by clock".to_owned(), None), Record("a10".to_owned(), Some(10)), Watermark(15)];
    assert_eq!(harness.events(), events);
    assert_eq!(side.events(), [Record(3, None), Record(10, Some(10)), Watermark(15)]);
}

#[test]
fn timers_are_deduplicated_per_key_and_time_domain() {
    let mut harness = harness(None);
    tell(
        &mut harness,
        &[
            ('a', TimerRequest::Set(5)),
            ('a', TimerRequest::Set(5)),
            ('b', TimerRequest::Set(5)),
            ('a', TimerRequest::SetByClock(5)),
        ],
    );
    tell(&mut harness, &[('a', TimerRequest::SetByClock(5))]);
    let mut due = at_watermark(&mut harness, 5);
    due.sort();
    assert_eq!(due, ["a5", "b5"]);
    assert_eq!(at_clock(&mut harness, 5), ["a5 by clock"]);
}

#[test]
fn deleted_timer_does_not_fire() {
    let mut harness = harness(None);
    tell(
        &mut harness,
        &[
            ('a', TimerRequest::Set(5)),
            ('b', TimerRequest::Set(5)),
            ('a', TimerRequest::SetByClock(5)),
            ('a', TimerRequest::Delete(6)),
        ],
    );
    tell(
        &mut harness,
        &[('a', TimerRequest::Delete(5)), ('a', TimerRequest::Delete(5)), ('c', TimerRequest::Delete(5))],
    );
    assert_eq!(at_watermark(&mut harness, 5), ["b5"]);
    tell(&mut harness, &[('b', TimerRequest::DeleteByClock(5)), ('a', TimerRequest::DeleteByClock(5))]);
    assert_eq!(at_clock(&mut harness, 10), [] as [&str; 0]);
    tell(&mut harness, &[('a', TimerRequest::Set(7)), ('a', TimerRequest::Delete(7)), ('a', TimerRequest::Set(7))]);
    assert_eq!(at_watermark(&mut harness, 7), ["a7"], "what is set again after it was deleted comes");
}

#[test]
fn late_timer_fires_at_the_next_watermark() {
    let mut harness = harness(None);
    assert_eq!(at_watermark(&mut harness, 100), [] as [&str; 0]);
    tell(&mut harness, &[('a', TimerRequest::Set(50)), ('a', TimerRequest::Set(i64::MIN + 1))]);
    assert_eq!(harness.events(), []);
    assert_eq!(at_watermark(&mut harness, 101), [format!("a{}", i64::MIN + 1), "a50".to_owned()]);
}

#[test]
fn due_processing_timer_fires_without_input() {
    let mut harness = harness(None);
    harness.set_processing_time(100).unwrap();
    tell(
        &mut harness,
        &[
            ('a', TimerRequest::SetByClock(100)),
            ('a', TimerRequest::SetByClock(-1)),
            ('a', TimerRequest::SetByClock(101)),
        ],
    );
    assert_eq!(harness.records(), ["a100 by clock", "a-1 by clock"]);
    drop(harness.take_events());
    assert_eq!(at_clock(&mut harness, 102), ["a101 by clock"]);
}

#[test]
fn clock_jumps_fire_timers_in_order_and_never_backwards() {
    let mut harness = harness(None);
    tell(
        &mut harness,
        &[
            ('c', TimerRequest::SetByClock(30)),
            ('a', TimerRequest::SetByClock(10)),
            ('b', TimerRequest::SetByClock(20)),
        ],
    );
    assert_eq!(at_clock(&mut harness, 25), ["a10 by clock", "b20 by clock"]);
    assert_eq!(at_clock(&mut harness, 5), [] as [&str; 0]);
    assert_eq!(at_clock(&mut harness, 29), [] as [&str; 0]);
    assert_eq!(at_clock(&mut harness, 30), ["c30 by clock"]);
}

#[test]
fn timer_set_by_a_timer_fires_when_due() {
    let mut harness = harness(Some(10));
    tell(&mut harness, &[('a', TimerRequest::Set(5)), ('b', TimerRequest::SetByClock(5))]);
    assert_eq!(at_watermark(&mut harness, 27), ["a5", "a15", "a25"]);
    assert_eq!(at_clock(&mut harness, 15), ["b5 by clock", "b15 by clock"]);
    assert_eq!(at_clock(&mut harness, 24), [] as [&str; 0]);
    assert_eq!(at_watermark(&mut harness, 35), ["a35"]);
}

#[test]
fn end_of_input_fires_each_existing_timer_once() {
    let mut harness = harness(Some(10));
    tell(
        &mut harness,
        &[('a', TimerRequest::Set(5)), ('a', TimerRequest::Set(i64::MAX)), ('b', TimerRequest::SetByClock(1_000))],
    );
    harness.end_input().unwrap();
    let record = |text: &str, time| Record(text.to_owned(), time);
    let events = [
        record("a5", Some(5)),
        record(&format!("a{}", i64::MAX), Some(i64::MAX)),
        record("b1000 by clock", None),
        Watermark(i64::MAX),
        EndOfInput,
    ];
    assert_eq!(harness.events(), events, "the timers for 15, for 1010 and for the end of time again do not come");
}
