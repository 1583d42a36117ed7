//! Tests interleavings of control elements on several channels.

use super::*;
use ControlElement::{Active, Barrier, EndOfInput, Idle, Watermark};

#[test]
fn the_gate_ends_with_its_last_channel() {
    let mut alignment = GateAlignment::new(2, CheckpointingMode::ExactlyOnce);
    assert_eq!(alignment.step(1, EndOfInput), vec![]);
    assert!(alignment.readable(0) && !alignment.readable(1));
    assert_eq!(alignment.step(0, EndOfInput), vec![EndOfInput]);
    assert!(alignment.ended());
}

#[test]
fn merged_watermark_is_the_minimum_and_monotonic() {
    let mut alignment = GateAlignment::new(2, CheckpointingMode::ExactlyOnce);
    assert_eq!(alignment.step(0, Watermark(5)), vec![]);
    assert_eq!(alignment.step(1, Watermark(3)), vec![Watermark(3)]);
    assert_eq!(alignment.step(1, Watermark(3)), vec![]);
    assert_eq!(alignment.step(1, Watermark(9)), vec![Watermark(5)]);
    assert_eq!(alignment.step(0, EndOfInput), vec![Watermark(9)]);
}

#[test]
fn channel_with_the_strictly_lowest_watermark_counts_as_lagging() {
    let mut alignment = GateAlignment::new(2, CheckpointingMode::ExactlyOnce);
    for (channel, time, lagging) in [(0, 5, None), (1, 3, Some(1)), (1, 5, None), (1, 9, Some(0)), (0, 9, None)] {
        alignment.step(channel, Watermark(time));
        assert_eq!((0..2).find(|channel| alignment.lags(*channel)), lagging);
    }
    alignment.step(0, Watermark(END_OF_TIME));
    assert!(!alignment.lags(1), "a stream of rules without event time retains its turns");
}

#[test]
fn channel_is_blocked_until_all_channels_deliver_the_barrier() {
    let mut alignment = GateAlignment::new(3, CheckpointingMode::ExactlyOnce);
    assert_eq!(alignment.step(0, Barrier(1)), vec![]);
    assert!(!alignment.readable(0) && alignment.readable(1));
    assert_eq!(alignment.step(1, Barrier(1)), vec![]);
    assert_eq!(alignment.step(2, EndOfInput), vec![Barrier(1)]);
    assert!(alignment.readable(0) && alignment.readable(1));
}

#[test]
fn at_least_once_barriers_block_no_channel() {
    let mut alignment = GateAlignment::new(2, CheckpointingMode::AtLeastOnce);
    assert_eq!(alignment.step(0, Barrier(1)), vec![]);
    assert!(alignment.readable(0) && alignment.readable(1));
    assert_eq!(alignment.step(1, Barrier(1)), vec![Barrier(1)]);
}

#[test]
fn newer_barrier_aborts_an_older_barriers_alignment() {
    let mut alignment = GateAlignment::new(2, CheckpointingMode::ExactlyOnce);
    assert_eq!(alignment.step(0, Barrier(1)), vec![]);
    assert_eq!(alignment.step(1, Barrier(2)), vec![]);
    assert!(alignment.readable(0) && !alignment.readable(1));
    assert_eq!(alignment.step(0, Barrier(2)), vec![Barrier(2)]);
}

#[test]
fn aborted_checkpoint_unblocks_channels_and_ignores_barriers() {
    let mut alignment = GateAlignment::new(2, CheckpointingMode::ExactlyOnce);
    assert_eq!(alignment.step(0, Barrier(1)), vec![]);
    alignment.abort(1);
    assert!(alignment.readable(0) && alignment.readable(1));
    assert_eq!(alignment.step(1, Barrier(1)), vec![]);
    assert!(alignment.readable(1));
    assert_eq!(alignment.step(1, Barrier(3)), vec![]);
    assert_eq!(alignment.step(1, EndOfInput), vec![]);
    assert_eq!(alignment.step(0, Barrier(3)), vec![Barrier(3)]);
}

#[test]
fn idle_channel_neither_holds_nor_lowers_the_watermark() {
    let mut alignment = GateAlignment::new(2, CheckpointingMode::ExactlyOnce);
    assert_eq!(alignment.step(0, Watermark(5)), vec![]);
    assert_eq!(alignment.step(1, Idle), vec![Watermark(5)]);
    assert_eq!(alignment.step(0, Watermark(7)), vec![Watermark(7)]);
    assert_eq!(alignment.step(1, Active), vec![]);
    assert_eq!(alignment.step(1, Watermark(3)), vec![]);
    assert_eq!(alignment.step(0, Watermark(9)), vec![]);
    assert_eq!(alignment.step(1, Watermark(8)), vec![Watermark(8)]);
}

#[test]
fn a_gate_is_idle_when_all_its_channels_are() {
    let mut alignment = GateAlignment::new(2, CheckpointingMode::ExactlyOnce);
    assert_eq!(alignment.step(0, Watermark(5)), vec![]);
    assert_eq!(alignment.step(1, Watermark(3)), vec![Watermark(3)]);
    assert_eq!(alignment.step(1, Idle), vec![Watermark(5)]);
    assert_eq!(alignment.step(0, Idle), vec![Idle]);
    assert_eq!(alignment.step(1, Active), vec![Active]);
    assert_eq!(alignment.step(1, EndOfInput), vec![Idle]);
    assert_eq!(alignment.step(0, Active), vec![Active]);
    assert_eq!(alignment.step(0, EndOfInput), vec![EndOfInput]);
}

#[test]
fn idle_channel_holds_back_the_final_watermark() {
    let mut alignment = GateAlignment::new(3, CheckpointingMode::ExactlyOnce);
    assert_eq!(alignment.step(0, Watermark(5)), vec![]);
    assert_eq!(alignment.step(1, Idle), vec![]);
    assert_eq!(alignment.step(2, Idle), vec![Watermark(5)]);
    assert_eq!(alignment.step(2, Watermark(END_OF_TIME)), vec![]);
    assert_eq!(alignment.step(2, EndOfInput), vec![]);
    assert_eq!(alignment.step(0, Watermark(END_OF_TIME)), vec![Idle]);
    assert_eq!(alignment.step(0, EndOfInput), vec![]);
    assert_eq!(alignment.step(1, Active), vec![Active]);
    assert_eq!(alignment.step(1, Watermark(7)), vec![Watermark(7)]);
    assert_eq!(alignment.step(1, Idle), vec![Idle]);
    assert_eq!(alignment.step(1, Watermark(END_OF_TIME)), vec![Watermark(END_OF_TIME)]);
    assert_eq!(alignment.step(1, EndOfInput), vec![EndOfInput]);
}

#[test]
fn unaligned_snapshot_starts_at_its_deadline() {
    let mut alignment = GateAlignment::new(3, CheckpointingMode::ExactlyOnce);
    assert_eq!(alignment.step(0, Barrier(4)), vec![]);
    alignment.expect(4, 100);
    assert_eq!((alignment.overtakes_at(), alignment.overtake(99)), (Some(100), None));
    assert_eq!(alignment.overtake(100), Some(4));
    // The first channel was aligned, so it resumes without in-flight elements.
    assert_eq!([0, 1, 2].map(|channel| alignment.is_in_flight(channel)), [false, true, true]);
    assert!([0, 1, 2].iter().all(|channel| alignment.readable(*channel)));
    assert_eq!(alignment.arrive(1, Watermark(7)), InFlightElementKind::InFlight);
    assert_eq!(alignment.arrive(1, Idle), InFlightElementKind::Other);
    assert_eq!(alignment.arrive(1, Barrier(4)), InFlightElementKind::Barrier);
    assert_eq!(alignment.arrive(1, Watermark(8)), InFlightElementKind::Other);
    assert_eq!((alignment.overtaking(), alignment.take_overtaken()), (Some(4), None));
    // An end of input comes instead of a barrier.
    assert_eq!(alignment.arrive(2, EndOfInput), InFlightElementKind::Other);
    assert_eq!(alignment.take_overtaken(), Some(4));
    assert_eq!((alignment.overtaking(), alignment.overtakes_at()), (None, None));
}

#[test]
fn checkpoint_aligned_before_its_timeout_stays_aligned() {
    let mut alignment = GateAlignment::new(2, CheckpointingMode::ExactlyOnce);
    alignment.expect(1, 100);
    assert_eq!(alignment.step(0, Barrier(1)), vec![]);
    assert_eq!(alignment.step(1, Barrier(1)), vec![Barrier(1)]);
    assert_eq!((alignment.overtakes_at(), alignment.overtake(100)), (None, None));
    // A late or duplicate announcement.
    alignment.expect(1, 0);
    assert_eq!(alignment.overtake(100), None);
}

#[test]
fn repeated_trigger_does_not_extend_the_alignment_timeout() {
    let mut alignment = GateAlignment::new(1, CheckpointingMode::ExactlyOnce);
    alignment.expect(1, 100);
    alignment.expect(1, 200);
    assert_eq!(alignment.overtakes_at(), Some(100));
    alignment.expect(2, 300);
    assert_eq!((alignment.overtake(100), alignment.overtake(300)), (None, Some(2)));
}

#[test]
fn aborted_checkpoint_has_no_in_flight_data() {
    let overtaking = || {
        let mut alignment = GateAlignment::new(2, CheckpointingMode::ExactlyOnce);
        alignment.expect(1, 0);
        assert_eq!(alignment.overtake(0), Some(1));
        alignment
    };
    // The checkpoint is aborted.
    let mut alignment = overtaking();
    alignment.abort(1);
    assert_eq!((alignment.overtaking(), alignment.is_in_flight(0)), (None, false));
    assert_eq!((alignment.step(0, Barrier(1)), alignment.readable(0)), (vec![], true));
    // A producer never sent its barrier.
    let mut alignment = overtaking();
    assert_eq!(alignment.arrive(0, Barrier(2)), InFlightElementKind::Other);
    assert_eq!((alignment.overtaking(), alignment.is_in_flight(1)), (None, false));
    assert_eq!(alignment.step(0, Barrier(2)), vec![]);
    assert!(!alignment.readable(0) && alignment.readable(1));
    assert_eq!(alignment.step(1, Barrier(2)), vec![Barrier(2)]);
    // The next checkpoint is also unaligned.
    let mut alignment = overtaking();
    alignment.expect(2, 0);
    assert_eq!(alignment.overtake(0), Some(2));
    assert_eq!(alignment.arrive(0, Barrier(1)), InFlightElementKind::Other);
    assert_eq!([0, 1].map(|channel| alignment.arrive(channel, Barrier(2))), [InFlightElementKind::Barrier; 2]);
    assert_eq!(alignment.take_overtaken(), Some(2));
}

#[test]
fn ended_gate_starts_no_unaligned_snapshot() {
    let mut alignment = GateAlignment::new(1, CheckpointingMode::ExactlyOnce);
    alignment.expect(1, 0);
    assert_eq!(alignment.step(0, EndOfInput), vec![EndOfInput]);
    assert_eq!(alignment.overtake(0), None);
}

/// Model of a gate: elements in transit, queued elements and the snapshot of checkpoint 1.
#[derive(Clone)]
struct GateModel {
    alignment: GateAlignment,
    under_way: [Vec<Element>; 2],
    waiting: [Vec<Element>; 2],
    processed: Vec<u32>,
    snapshot: Option<Vec<u32>>,
    in_flight: [Vec<u32>; 2],
    whole: bool,
}

#[derive(Clone, Copy)]
enum Element {
    Record(u32),
    Control(ControlElement),
}

impl GateModel {
    fn take_in(&mut self, channel: usize) {
        if self.under_way[channel].is_empty() {
            return;
        }
        let element = self.under_way[channel].remove(0);
        if let Some(element) = self.look_at(channel, element) {
            self.waiting[channel].push(element);
        }
    }

    /// Records an element if in flight. Returns `None` for the awaited barrier.
    fn look_at(&mut self, channel: usize, element: Element) -> Option<Element> {
        match element {
            Element::Record(record) if self.alignment.is_in_flight(channel) => self.in_flight[channel].push(record),
            Element::Record(_) => {}
            Element::Control(control) => {
                if self.alignment.arrive(channel, control) == InFlightElementKind::Barrier {
                    self.whole |= self.alignment.take_overtaken() == Some(1);
                    return None;
                }
                self.whole |= self.alignment.take_overtaken() == Some(1);
            }
        }
        Some(element)
    }

    fn process(&mut self, channel: usize) {
        if self.waiting[channel].is_empty() || !self.alignment.readable(channel) {
            return;
        }
        match self.waiting[channel].remove(0) {
            Element::Record(record) => self.processed.push(record),
            Element::Control(control) => {
                if self.alignment.step(channel, control).contains(&Barrier(1)) {
                    self.snapshot = Some(self.processed.clone());
                    self.whole = true;
                }
            }
        }
    }

    fn overtake(&mut self) {
        if self.alignment.overtake(0) != Some(1) {
            return;
        }
        self.snapshot = Some(self.processed.clone());
        for channel in 0..2 {
            let waiting = std::mem::take(&mut self.waiting[channel]);
            self.waiting[channel] = waiting.into_iter().filter_map(|element| self.look_at(channel, element)).collect();
        }
    }

    /// Explores all interleavings and counts the snapshots with in-flight records.
    fn explore(&self, before: &[u32]) -> usize {
        let mut overtaken = 0;
        let mut over = true;
        for next in 0..5 {
            let mut small = self.clone();
            match next {
                0 | 1 => small.take_in(next),
                2 | 3 => small.process(next - 2),
                _ => small.overtake(),
            }
            let left = |small: &Self| {
                let elements = small.under_way.iter().chain(&small.waiting);
                (elements.map(Vec::len).sum::<usize>(), small.waiting[0].len() + small.waiting[1].len())
            };
            if left(&small) != left(self) || small.snapshot.is_some() != self.snapshot.is_some() {
                over = false;
                overtaken += small.explore(before);
            }
        }
        if over {
            assert!(self.whole, "the snapshot is whole when every element was processed");
            let mut kept = self.snapshot.clone().unwrap();
            kept.extend(self.in_flight.iter().flatten());
            kept.sort_unstable();
            assert_eq!(kept, before, "each record before the barriers is kept once, and none after them");
            overtaken = usize::from(self.in_flight.iter().any(|records| !records.is_empty()));
        }
        overtaken
    }
}

#[test]
fn pre_barrier_records_are_snapshotted_once_in_every_interleaving() {
    use Element::{Control as Said, Record};
    let barrier = [Record(0), Said(Barrier(1)), Record(10)];
    for end in [Barrier(1), EndOfInput] {
        let mut alignment = GateAlignment::new(2, CheckpointingMode::ExactlyOnce);
        alignment.expect(1, 0);
        let small = GateModel {
            alignment,
            under_way: [barrier.to_vec(), vec![Record(1), Said(end)]],
            waiting: [vec![], vec![]],
            processed: vec![],
            snapshot: None,
            in_flight: [vec![], vec![]],
            whole: false,
        };
        assert!(small.explore(&[0, 1]) > 0, "in some order, records are in flight");
    }
}

#[test]
fn highest_watermark_is_emitted_before_the_final_one() {
    let end = Watermark(END_OF_TIME);
    for (first, last) in [((0, 100), (1, 50)), ((1, 50), (0, 100))] {
        let mut alignment = GateAlignment::new(2, CheckpointingMode::ExactlyOnce);
        let mut said = Vec::new();
        for (channel, time) in [first, last] {
            for control in [Watermark(time), end, EndOfInput] {
                said.extend(alignment.step(channel, control));
            }
        }
        assert_eq!(said[said.len() - 3..], [Watermark(100), end, EndOfInput], "{said:?}");
    }
    let mut restored = GateAlignment::new(2, CheckpointingMode::ExactlyOnce);
    restored.reach_time(100);
    assert_eq!(restored.step(0, end), vec![]);
    assert_eq!(restored.step(1, Watermark(50)), vec![Watermark(50)]);
    assert_eq!(restored.step(1, end), vec![Watermark(100), end]);
}

#[test]
fn idle_channel_holds_the_watermark_while_new_splits_are_assigned() {
    let round = |number| ControlElement::Round(crate::record::SplitDiscoveryRound { source: 0, number });
    let mut gate = GateAlignment::new(2, CheckpointingMode::ExactlyOnce);
    for channel in 0..2 {
        gate.step(channel, round(0));
        gate.step(channel, ControlElement::Idle);
    }
    assert_eq!(gate.step(0, ControlElement::Active), [ControlElement::Active]);
    assert_eq!(gate.step(0, round(1)), [round(1)]);
    assert_eq!(gate.step(0, ControlElement::Watermark(9)), [], "the other subtask may have got an earlier file");
    assert_eq!((gate.watermarks().merged, gate.watermarks().slowest()), (None, Some(1)));
    assert_eq!(gate.step(1, round(1)), [ControlElement::Watermark(9)]);
}

#[test]
fn final_watermark_waits_for_a_bounded_untimed_input() {
    let mut gate = GateAlignment::new(2, CheckpointingMode::ExactlyOnce);
    gate.expect_end();
    assert_eq!(gate.step(0, ControlElement::Watermark(END_OF_TIME)), []);
    assert_eq!(gate.step(1, ControlElement::Ending), [ControlElement::Ending]);
}

#[test]
fn input_without_any_splits_holds_back_the_watermark() {
    let mut gate = GateAlignment::new(4, CheckpointingMode::ExactlyOnce);
    gate.set_edges([0, 0, 1, 1]);
    let steps =
        [(1, ControlElement::Vacant), (2, ControlElement::Vacant), (3, ControlElement::Vacant), (0, Watermark(9))];
    assert_eq!(steps.map(|(channel, control)| gate.step(channel, control)), [[]; 4]);
    assert_eq!([gate.step(3, Active), gate.step(3, Watermark(5))].concat(), [Watermark(5)]);
    assert_eq!([gate.step(3, ControlElement::Vacant), gate.step(2, Idle), gate.step(3, Idle)].concat(), [Watermark(9)]);
}

#[test]
fn idle_channel_holds_the_watermark_while_its_source_is_finishing() {
    let mut gate = GateAlignment::new(2, CheckpointingMode::ExactlyOnce);
    let steps =
        [(0, Watermark(1)), (1, Watermark(1)), (0, Idle), (1, Idle), (1, ControlElement::Ending), (1, Watermark(9))];
    assert_eq!(steps.map(|(channel, control)| gate.step(channel, control)).concat(), [Watermark(1), Idle, Active]);
}

#[test]
fn incremental_watermark_merge_matches_a_full_recomputation() {
    for seed in 0..3000 {
        let mut rng = fastrand::Rng::with_seed(seed);
        let mut alignment = GateAlignment::new(4, CheckpointingMode::AtLeastOnce);
        alignment.set_edges([0, 0, rng.u32(0..2), 1]);
        if rng.bool() {
            alignment.expect_end();
        }
        for step in 1.. {
            let Some(channel) = rng.choice((0..4).filter(|index| alignment.readable(*index)).collect::<Vec<_>>())
            else {
                break;
            };
            let time = alignment.channels[channel].watermark.unwrap_or(0).saturating_add(rng.i64(0..3));
            let control = match rng.u8(0..12) {
                0 => Idle,
                1 => ControlElement::Vacant,
                2 | 3 => Active,
                4 => ControlElement::Ending,
                5 => Watermark(END_OF_TIME),
                6 => EndOfInput,
                7 => Barrier(alignment.settled + 1),
                _ => Watermark(time),
            };
            alignment.step(channel, control);
            assert_eq!(alignment.merge(), [], "seed {seed}, step {step}: {control:?} on channel {channel}");
        }
    }
}
