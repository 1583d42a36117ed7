//! One channel of a gate, with its queue of waiting elements.

use std::collections::VecDeque;

use super::element::{ChannelItem, ChannelReadMode, Element};
use crate::network::wiring::ReceivingHalf;
use crate::network::{ChannelId, WireElement};
use crate::support::any_batch::{AnyBatch, SizeEstimate, StreamElement};

/// Most elements queued per channel. A blocked producer sends fewer before its barrier, unless one batch expands into
/// many.
const WAITING_MAX: usize = 64;

pub(crate) struct InputChannel {
    pub(super) id: ChannelId,
    pub(super) half: ReceivingHalf,
    pub(super) size: SizeEstimate,
    /// Elements to process before new input: restored in-flight data, the rest of a split batch, and elements read
    /// ahead.
    waiting: VecDeque<Element>,
    /// Number of waiting elements that count against the channel's capacity.
    ///
    /// Invariant: they are the last elements of `waiting`.
    held: usize,
}

impl InputChannel {
    /// Creates a channel that delivers `restored` first.
    pub(crate) fn new(id: ChannelId, half: ReceivingHalf, restored: Vec<WireElement>) -> Self {
        // A remote producer's credits cover only the elements that it sends, so restored elements hold none.
        let held = match &half {
            ReceivingHalf::Local(receiver) => {
                receiver.hold(restored.len());
                restored.len()
            }
            ReceivingHalf::Remote(_) => 0,
        };
        Self {
            id,
            half,
            size: SizeEstimate::default(),
            waiting: restored.into_iter().map(Element::Encoded).collect(),
            held,
        }
    }

    pub(super) fn pop_waiting(&mut self) -> Option<Element> {
        let element = self.waiting.pop_front()?;
        if self.waiting.len() < self.held {
            self.held -= 1;
            self.half.release();
        }
        Some(element)
    }

    /// Takes a new element without blocking. Call only when the waiting queue is empty.
    pub(super) fn try_take(&self, turn: ChannelReadMode) -> Option<ChannelItem> {
        let taken = self.half.try_hold();
        if let Some(Ok(element)) = &taken
            && (turn == ChannelReadMode::Come || element.control().is_some())
        {
            self.half.release();
        }
        taken
    }

    /// Returns whether the channel certainly has nothing to read until it rings again.
    pub(super) fn is_drained(&self) -> bool {
        self.waiting.is_empty() && matches!(&self.half, ReceivingHalf::Local(receiver) if receiver.is_drained())
    }

    /// Puts the rest of a split batch at the front of the queue.
    pub(super) fn push_rest(&mut self, rest: Box<dyn AnyBatch>) {
        self.waiting.push_front(Element::Local(StreamElement::Batch(rest)));
    }

    pub(super) fn push_early(&mut self, element: Element) {
        self.held += 1;
        self.waiting.push_back(element);
    }

    /// Returns whether the gate may read further ahead.
    pub(super) fn has_room(&self) -> bool {
        self.waiting.len() < WAITING_MAX
    }

    /// Removes the waiting elements that `keep` rejects, and frees their capacity.
    pub(super) fn retain(&mut self, mut keep: impl FnMut(&Element) -> bool) {
        let late = self.waiting.len() - self.held;
        let mut number = 0;
        let held = &mut self.held;
        let half = &self.half;
        self.waiting.retain(|element| {
            let kept = keep(element);
            number += 1;
            if !kept && number > late {
                *held -= 1;
                half.release();
            }
            kept
        });
    }
}
