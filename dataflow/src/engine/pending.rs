//! Orders the results of asynchronous calls and the control elements between them.

use std::collections::VecDeque;

use crate::record::{ControlElement, Timestamp};

/// Emission order of results.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OutputOrder {
    /// Input order.
    Ordered,
    /// Completion order, without crossing control elements.
    Unordered,
}

/// Identifies a started call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AsyncCallId {
    segment: u64,
    time: Timestamp,
}

/// An element ready for emission.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ReadyElement<R> {
    /// The result of a call with its record's event time.
    Result(R, Timestamp),
    /// A control element.
    Control(ControlElement),
}

/// Calls whose results may be reordered, and the control element that follows them.
#[derive(Debug)]
struct UnorderedCallGroup<R> {
    running: usize,
    ready: VecDeque<(R, Timestamp)>,
    /// Whether the segment accepts no more calls.
    closed: bool,
    end: Option<ControlElement>,
}

impl<R> UnorderedCallGroup<R> {
    fn new() -> Self {
        Self { running: 0, ready: VecDeque::new(), closed: false, end: None }
    }
}

/// An operator's pending calls and queued control elements.
///
/// Invariants: `len` counts started calls whose results are not yet emitted, and is at most `capacity`. Only the last
/// segment is open.
#[derive(Debug)]
pub struct PendingCalls<R> {
    order: OutputOrder,
    capacity: usize,
    segments: VecDeque<UnorderedCallGroup<R>>,
    /// The number of the first segment.
    first: u64,
    len: usize,
}

impl<R> PendingCalls<R> {
    /// Creates an empty queue for `capacity` concurrent calls.
    #[must_use]
    pub fn new(order: OutputOrder, capacity: usize) -> Self {
        Self { order, capacity, segments: VecDeque::new(), first: 0, len: 0 }
    }

    /// Returns whether another call or control element fits.
    #[must_use]
    pub fn has_room(&self) -> bool {
        // Also bound the control elements behind a slow call: each takes a segment.
        self.len < self.capacity && self.segments.len() <= 2 * self.capacity
    }

    /// Returns whether everything has been emitted.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.segments.iter().all(|segment| segment.running == 0 && segment.ready.is_empty() && segment.end.is_none())
    }

    /// Registers a call for a record with event time `time`.
    pub fn begin(&mut self, time: Timestamp) -> AsyncCallId {
        if self.segments.back().is_none_or(|last| last.closed) {
            self.segments.push_back(UnorderedCallGroup::new());
        }
        self.len += 1;
        let segment = self.first + u64::try_from(self.segments.len()).expect("a usize fits") - 1;
        if let Some(last) = self.segments.back_mut() {
            last.running += 1;
            last.closed = self.order == OutputOrder::Ordered;
        }
        AsyncCallId { segment, time }
    }

    /// Stores the result of a call. Call once per ticket.
    pub fn complete(&mut self, ticket: AsyncCallId, result: R) {
        let place = usize::try_from(ticket.segment - self.first).expect("it is among the segments");
        let segment = &mut self.segments[place];
        segment.running -= 1;
        segment.ready.push_back((result, ticket.time));
    }

    /// Queues a control element behind all started calls. A watermark replaces a directly preceding watermark.
    pub fn control(&mut self, control: ControlElement) {
        if let (Some(last), ControlElement::Watermark(_)) = (self.segments.back_mut(), control)
            && matches!(last.end, Some(ControlElement::Watermark(_)))
        {
            last.end = Some(control);
            return;
        }
        if self.segments.back().is_none_or(|last| last.end.is_some()) {
            self.segments.push_back(UnorderedCallGroup::new());
        }
        if let Some(last) = self.segments.back_mut() {
            last.closed = true;
            last.end = Some(control);
        }
    }

    /// Takes the next output. Returns `None` if it is not ready.
    pub fn pop(&mut self) -> Option<ReadyElement<R>> {
        loop {
            let first = self.segments.front_mut()?;
            if let Some((result, time)) = first.ready.pop_front() {
                self.len -= 1;
                return Some(ReadyElement::Result(result, time));
            }
            if first.running > 0 || !first.closed {
                return None;
            }
            let end = first.end.take();
            self.segments.pop_front();
            self.first += 1;
            if let Some(control) = end {
                return Some(ReadyElement::Control(control));
            }
        }
    }
}

#[cfg(test)]
mod tests;
