//! Tests emission order under different completion orders.

use super::*;

fn drain(pending: &mut PendingCalls<&'static str>) -> Vec<ReadyElement<&'static str>> {
    std::iter::from_fn(|| pending.pop()).collect()
}

fn watermark(time: Timestamp) -> ReadyElement<&'static str> {
    ReadyElement::Control(ControlElement::Watermark(time))
}

#[test]
fn ordered_results_come_out_in_the_order_of_their_records() {
    let mut pending = PendingCalls::new(OutputOrder::Ordered, 3);
    let tickets = [1, 2, 3].map(|time| pending.begin(time));
    assert!(!pending.has_room());
    pending.complete(tickets[2], "c");
    pending.complete(tickets[1], "b");
    assert_eq!(drain(&mut pending), []);
    pending.complete(tickets[0], "a");
    let results = [("a", 1), ("b", 2), ("c", 3)].map(|(result, time)| ReadyElement::Result(result, time));
    assert_eq!(drain(&mut pending), results);
    assert!(pending.has_room() && pending.is_empty());
}

#[test]
fn unordered_results_do_not_overtake_control_signals() {
    let mut pending = PendingCalls::new(OutputOrder::Unordered, 4);
    let first = pending.begin(1);
    let second = pending.begin(2);
    pending.control(ControlElement::Watermark(2));
    let third = pending.begin(3);
    pending.complete(second, "b");
    pending.complete(third, "c");
    assert_eq!(drain(&mut pending), [ReadyElement::Result("b", 2)]);
    pending.complete(first, "a");
    assert_eq!(drain(&mut pending), [ReadyElement::Result("a", 1), watermark(2), ReadyElement::Result("c", 3)]);
    assert!(pending.is_empty());
}

#[test]
fn barriers_and_idleness_wait_for_earlier_records_in_both_modes() {
    for order in [OutputOrder::Ordered, OutputOrder::Unordered] {
        let mut pending = PendingCalls::new(order, 2);
        let ticket = pending.begin(1);
        pending.control(ControlElement::Idle);
        pending.control(ControlElement::Active);
        pending.control(ControlElement::Barrier(7));
        assert_eq!(drain(&mut pending), []);
        pending.complete(ticket, "a");
        let control =
            [ControlElement::Idle, ControlElement::Active, ControlElement::Barrier(7)].map(ReadyElement::Control);
        assert_eq!(drain(&mut pending), [&[ReadyElement::Result("a", 1)][..], &control[..]].concat());
        assert!(pending.is_empty());
    }
}

#[test]
fn watermark_is_emitted_at_once_if_no_async_call_is_pending() {
    let mut pending = PendingCalls::new(OutputOrder::Unordered, 1);
    pending.control(ControlElement::Watermark(1));
    assert_eq!(drain(&mut pending), [watermark(1)]);
    let ticket = pending.begin(2);
    pending.complete(ticket, "a");
    assert_eq!(drain(&mut pending), [ReadyElement::Result("a", 2)]);
    pending.control(ControlElement::Watermark(2));
    assert_eq!(drain(&mut pending), [watermark(2)]);
}

#[test]
fn watermarks_behind_a_slow_call_are_coalesced() {
    let mut pending = PendingCalls::new(OutputOrder::Unordered, 2);
    let ticket = pending.begin(0);
    for time in 0..100 {
        pending.control(ControlElement::Watermark(time));
    }
    assert!(pending.has_room());
    let mut count = 0;
    while pending.has_room() {
        pending.control(ControlElement::Barrier(count));
        count += 1;
    }
    assert!(count < 10, "{count}");
    pending.complete(ticket, "a");
    let all = drain(&mut pending);
    assert_eq!(all[..2], [ReadyElement::Result("a", 0), watermark(99)]);
    assert_eq!(all.len() as u64, 2 + count);
    assert!(pending.has_room());
}

/// Checks random histories for lost results, misplaced control elements and reordering.
#[test]
fn randomly_completed_calls_respect_the_output_order() {
    for seed in 0..200u64 {
        let order = if seed % 2 == 0 { OutputOrder::Ordered } else { OutputOrder::Unordered };
        let mut state = seed;
        let mut random = move |below: u64| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (state >> 33) % below
        };
        let mut pending = PendingCalls::new(order, 8);
        let mut running = Vec::new();
        let mut out = Vec::new();
        let mut next = 0i64;
        let mut barriers = Vec::new();
        while next < 200 || !pending.is_empty() {
            let room = next < 200 && pending.has_room();
            if room && random(5) == 0 {
                pending.control(ControlElement::Barrier(u64::try_from(next).unwrap()));
                barriers.push(next);
            } else if room && random(2) == 0 {
                running.push((pending.begin(next), next));
                next += 1;
            } else if !running.is_empty() {
                let index = usize::try_from(random(running.len() as u64)).unwrap();
                let (ticket, number) = running.swap_remove(index);
                pending.complete(ticket, number);
            }
            out.extend(std::iter::from_fn(|| pending.pop()));
        }
        let mut numbers = Vec::new();
        let mut seen = Vec::new();
        for output in out {
            match output {
                ReadyElement::Result(number, time) => {
                    assert_eq!(number, time);
                    assert!(seen.last().is_none_or(|barrier| number >= *barrier), "seed {seed}");
                    numbers.push(number);
                }
                ReadyElement::Control(ControlElement::Barrier(before)) => {
                    let before = i64::try_from(before).unwrap();
                    let mut sorted = numbers.clone();
                    sorted.sort_unstable();
                    assert_eq!(sorted, (0..before).collect::<Vec<_>>(), "seed {seed}");
                    seen.push(before);
                }
                ReadyElement::Control(other) => panic!("seed {seed}: {other:?}"),
            }
        }
        assert_eq!(seen, barriers, "seed {seed}");
        if order == OutputOrder::Unordered {
            numbers.sort_unstable();
        }
        assert_eq!(numbers, (0..200).collect::<Vec<_>>(), "seed {seed}");
    }
}
