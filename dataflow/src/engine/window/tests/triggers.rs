//! The built-in triggers, one behaviour at a time.

use std::sync::Arc;

use super::*;

fn with(assigner: Assigner, trigger: AnyTrigger<i64>, lateness: i64) -> SingleKeyHarness {
    SingleKeyHarness::of(assigner, Some(trigger), lateness)
}

fn values(driver: &mut SingleKeyHarness) -> Vec<Vec<i64>> {
    driver.fired().into_iter().map(|(_, _, values)| values).collect()
}

fn tumbling() -> Assigner {
    Assigner::tumbling(10, 0).unwrap()
}

fn delta(threshold: f64) -> AnyTrigger<i64> {
    AnyTrigger::Delta(threshold, Arc::new(|value| f64::from(i32::try_from(*value).unwrap())))
}

#[test]
fn count_windows_partition_the_stream_into_equal_chunks() {
    for seed in 0..50 {
        let mut numbers = SplitMix64(seed);
        let count = numbers.between(1, 9);
        let length = numbers.between(0, 60);
        let mut driver = SingleKeyHarness::new(WindowDefinition::count(u64::try_from(count).unwrap()).unwrap());
        (0..length).for_each(|value| assert_eq!(driver.add(value, i64::MIN), AddRecordOutcome::Kept));
        driver.watermark(i64::MAX);
        let all: Vec<_> = (0..length).collect();
        let expected: Vec<_> = all.chunks_exact(usize::try_from(count).unwrap()).map(<[i64]>::to_vec).collect();
        assert_eq!(values(&mut driver), expected);
        assert_eq!(driver.keys.is_empty(), length % count == 0);
        assert!(driver.effects.timers.is_empty());
    }
}

#[test]
fn sliding_count_window_contains_the_records_its_evictor_retains() {
    struct EvictingWindowCallbacks {
        evictor: AnyEvictor<i64>,
        fired: Vec<Vec<i64>>,
    }
    impl TimerRegistrar for EvictingWindowCallbacks {
        fn register(&mut self, _: TimeDomain, _: i64) {}
        fn delete(&mut self, _: TimeDomain, _: i64) {}
    }
    impl WindowCallbacks<i64, Vec<Stamped<i64>>> for EvictingWindowCallbacks {
        fn fold(&mut self, contents: &mut Option<Vec<Stamped<i64>>>, value: i64) {
            contents.get_or_insert_default().push(Stamped { timestamp: value, value });
        }
        fn merge(&mut self, into: &mut Vec<Stamped<i64>>, from: Vec<Stamped<i64>>) {
            into.extend(from);
        }
        fn emit(&mut self, window: TimeWindow, contents: FiredWindowContents<'_, Vec<Stamped<i64>>>) {
            let fired = &mut self.fired;
            self.evictor.around(window, contents, 0, |_, elements| {
                fired.push(elements.iter().map(|element| element.value).collect());
            });
        }
    }
    for (size, slide) in [(5i64, 2i64), (2, 5), (3, 3), (4, 1)] {
        let trigger = Some(AnyTrigger::Count(slide.unsigned_abs()));
        let windowing = WindowDefinition::new(Assigner::global(), trigger, 0, PaneSharingMode::Windows).unwrap();
        let evictor = AnyEvictor::count(usize::try_from(size).unwrap(), EvictionPhase::Before).unwrap();
        let mut keeper = EvictingWindowCallbacks { evictor, fired: Vec::new() };
        let mut keys = KeyWindows::default();
        let now = WatermarkAndProcessingTime { watermark: i64::MIN, processing_time: 0 };
        (0..30)
            .for_each(|value| assert_eq!(windowing.add(&mut keys, value, 0, now, &mut keeper), AddRecordOutcome::Kept));
        let ends = (1..=30).filter(|end| end % slide == 0);
        let expected: Vec<Vec<_>> = ends.map(|end| ((end - size).max(0)..end).collect()).collect();
        assert_eq!(keeper.fired, expected, "{size} {slide}");
    }
}

#[test]
fn count_trigger_fires_at_the_count_and_not_the_window_end() {
    let mut driver = with(tumbling(), AnyTrigger::Count(2), 0);
    (0..5).for_each(|value| assert_eq!(driver.add(value, value), AddRecordOutcome::Kept));
    assert_eq!(values(&mut driver), [vec![0, 1], vec![0, 1, 2, 3]]);
    driver.watermark(9);
    assert_eq!(values(&mut driver), [[0; 0]; 0]);
    assert!(driver.keys.is_empty() && driver.effects.timers.is_empty());
}

#[test]
fn count_trigger_sums_the_counts_of_merged_sessions() {
    let mut driver = with(Assigner::session(10).unwrap(), AnyTrigger::Count(4), 0);
    for (value, time) in [(1, 0), (2, 1), (3, 18)] {
        driver.add(value, time);
    }
    assert_eq!(values(&mut driver), [[0; 0]; 0]);
    driver.add(4, 9);
    assert_eq!(values(&mut driver), [[1, 2, 3, 4]]);
    driver.watermark(i64::MAX);
    assert!(driver.keys.is_empty());
}

#[test]
fn purging_trigger_clears_fired_contents() {
    let mut driver = with(tumbling(), AnyTrigger::EventTime.purging(), 20);
    driver.add(1, 3);
    driver.watermark(9);
    assert!(driver.keys.is_empty() && driver.effects.timers.is_empty());
    driver.add(2, 4);
    assert_eq!(values(&mut driver), [[1], [2]]);
    assert!(driver.keys.is_empty() && driver.effects.timers.is_empty());
}

#[test]
fn purged_count_window_deletes_its_timer() {
    let mut driver = with(tumbling(), AnyTrigger::Count(2).purging(), 0);
    driver.add(1, 3);
    assert_eq!(driver.effects.timers, BTreeSet::from([(TimeDomain::Event, 9)]));
    driver.add(2, 4);
    assert_eq!(values(&mut driver), [[1, 2]]);
    assert!(driver.keys.is_empty() && driver.effects.timers.is_empty());
}

#[test]
fn window_sets_one_timer_and_its_final_firing_copies_nothing() {
    for (lateness, given) in [(0, 1), (5, 0)] {
        let mut driver = with(tumbling(), AnyTrigger::EventTime, lateness);
        (0..10).for_each(|value| assert_eq!(driver.add(value, value), AddRecordOutcome::Kept));
        assert_eq!(driver.effects.registrations, 1);
        driver.watermark(9);
        assert_eq!((driver.effects.fired.len(), driver.effects.given), (1, given));
    }
}

#[test]
fn purged_session_keeps_its_start_and_end() {
    let mut driver = with(Assigner::session(10).unwrap(), AnyTrigger::Count(2).purging(), 0);
    for (value, time) in [(1, 0), (2, 5), (3, 12), (4, 20)] {
        driver.add(value, time);
    }
    assert_eq!(driver.fired(), [(0, 15, vec![1, 2]), (0, 30, vec![3, 4])]);
    driver.watermark(29);
    assert_eq!(driver.fired(), []);
    assert!(driver.keys.is_empty() && driver.effects.timers.is_empty());
}

#[test]
fn a_continuous_trigger_fires_at_each_interval_and_at_the_end() {
    let mut driver = with(tumbling(), AnyTrigger::ContinuousEventTime(4), 5);
    for (value, time) in [(1, 1), (2, 6), (3, 12)] {
        driver.add(value, time);
    }
    for (watermark, fired) in [(3, 0), (4, 1), (7, 0), (8, 1), (9, 1), (11, 0), (13, 0)] {
        driver.watermark(watermark);
        let expected = vec![vec![1, 2]; fired];
        assert_eq!(values(&mut driver), expected, "{watermark}");
    }
    driver.add(4, 2);
    assert_eq!(values(&mut driver), [[1, 2, 4]]);
    driver.watermark(i64::MAX);
    assert_eq!(values(&mut driver), [[3], [3]]);
    assert!(driver.keys.is_empty() && driver.effects.timers.is_empty());
}

#[test]
fn a_continuous_trigger_fires_before_the_epoch_and_in_the_global_window() {
    let mut driver = with(Assigner::global(), AnyTrigger::ContinuousEventTime(10), 0);
    driver.add(1, -15);
    driver.watermark(-11);
    assert_eq!(values(&mut driver), [[0; 0]; 0]);
    driver.watermark(-10);
    driver.watermark(0);
    assert_eq!(values(&mut driver), [[1], [1]]);
}

#[test]
fn merged_sessions_keep_the_earliest_trigger_time() {
    let mut driver = with(Assigner::session(30).unwrap(), AnyTrigger::ContinuousEventTime(20), 0);
    driver.add(1, 45);
    driver.add(2, 5);
    driver.add(3, 30);
    driver.watermark(20);
    assert_eq!(driver.fired(), [(5, 75, vec![1, 2, 3])]);
    driver.watermark(74);
    assert_eq!(driver.fired().len(), 3);
    assert!(driver.keys.is_empty());
}

#[test]
fn merging_into_an_ended_session_keeps_the_next_trigger_time() {
    let mut driver = with(Assigner::session(10).unwrap(), AnyTrigger::ContinuousEventTime(4), 100);
    driver.add(1, 0);
    driver.watermark(9);
    assert_eq!(driver.fired().len(), 3);
    driver.add(2, 15);
    driver.add(3, 9);
    driver.watermark(15);
    assert_eq!(driver.fired(), []);
    driver.watermark(16);
    assert_eq!(driver.fired(), [(0, 25, vec![1, 2, 3])]);
}

#[test]
fn delta_trigger_fires_beyond_its_threshold() {
    let mut driver = with(Assigner::global(), delta(10.0).purging(), 0);
    [0, 10, 11, 5, 1, 0, 30].into_iter().for_each(|value| assert_eq!(driver.add(value, 0), AddRecordOutcome::Kept));
    assert_eq!(values(&mut driver), [vec![0, 10, 11], vec![0, 1, 5], vec![30]]);
    assert!(!driver.keys.is_empty());
}

#[test]
fn the_global_window_never_fires_by_itself() {
    let mut driver = SingleKeyHarness::of(Assigner::global(), None, 0);
    driver.add(1, 5);
    driver.watermark(i64::MAX);
    driver.processing_time(i64::MAX);
    assert_eq!(driver.fired(), []);
    assert!(driver.effects.registrations == 0 && !driver.keys.is_empty());
    assert_eq!(driver.add(2, 5), AddRecordOutcome::Kept);
}

#[test]
fn the_global_window_can_fire_at_the_end_of_time() {
    let mut driver = with(Assigner::global(), AnyTrigger::EventTime, 0);
    driver.add(1, 5);
    driver.add(2, 3);
    driver.watermark(i64::MAX - 1);
    assert_eq!(driver.fired(), []);
    driver.watermark(i64::MAX);
    assert_eq!(driver.fired(), [(i64::MIN, i64::MAX, vec![1, 2])]);
}

#[test]
fn invalid_triggers_are_refused() {
    let refusal = |assigner, trigger| {
        WindowDefinition::new(assigner, Some(trigger), 0, PaneSharingMode::Panes).unwrap_err().to_string()
    };
    let global = Assigner::global();
    let table = [
        (refusal(global, AnyTrigger::Count(0)), "invalid trigger count of a window: 0; use a positive value"),
        (
            refusal(global, AnyTrigger::ContinuousEventTime(-5).purging()),
            "invalid trigger interval of a window: -5; use a positive value",
        ),
        (refusal(global, delta(f64::NAN)), "invalid delta trigger or evictor threshold: NaN; use a number"),
        (
            refusal(Assigner::session(1).unwrap(), delta(1.0).purging()),
            "cannot use a delta trigger on session windows: that trigger cannot merge; choose another",
        ),
    ];
    for (found, expected) in table {
        assert_eq!(found, expected);
    }
}
