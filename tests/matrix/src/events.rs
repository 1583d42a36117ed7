//! The input of most rows: keyed, out-of-order events from a source that pauses halfway.

use std::cell::Cell;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tidemill::{
    Boundedness, Discovery, Reading, Source, SourceOutput, SplitEnumerator, SplitReader, UserError, WatermarkGenerator,
};

use crate::halt::{MidInputAction, MidInputPause};

const COUNT: u64 = 210;

pub(crate) const KEYS: u64 = 7;

/// Maximum out-of-orderness of event times.
pub(crate) const DISORDER_MS: i64 = 310;

/// Events of a split between two recorded snapshots. Some keys then change, and others do not.
const STEP_EVENTS: usize = 2;

/// The first event after the midpoint that follows a gap in time.
const AFTER_GAP: u64 = 128;

/// Polling interval of a paused source.
const POLL: Duration = Duration::from_millis(1);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Event {
    pub(crate) number: u64,
    pub(crate) key: u64,
    pub(crate) time: i64,
    pub(crate) value: u64,
}

/// Each closure would compile its exchange and its operator again, so the rows share this selector.
pub(crate) fn key_of(event: &Event) -> u64 {
    event.key
}

/// Returns all events. Times decrease within each block of 32. A one-second gap follows every 64 events.
pub(crate) fn events() -> Vec<Event> {
    let event = |number: u64| Event {
        number,
        key: number % KEYS,
        time: i64::try_from((number ^ 31) * 10 + number / 64 * 1000).unwrap_or(i64::MAX),
        value: number.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 58,
    };
    (0..COUNT).map(event).collect()
}

/// Emits a watermark after each event, allowing `disorder_ms` of out-of-orderness.
#[derive(Clone)]
pub(crate) struct LaggingWatermarks {
    disorder_ms: i64,
    latest: i64,
}

impl LaggingWatermarks {
    pub(crate) fn by(disorder_ms: i64) -> Self {
        Self { disorder_ms, latest: 0 }
    }
}

impl WatermarkGenerator<Event> for LaggingWatermarks {
    fn on_record(&mut self, _event: &Event, time: i64) -> Option<i64> {
        self.latest = self.latest.max(time);
        Some(self.latest - self.disorder_ms - 1)
    }

    fn on_interval(&mut self) -> Option<i64> {
        None
    }
}

/// A source with one split per subtask. Each key belongs to one split, so its results do not depend on scheduling.
#[derive(Clone)]
pub(crate) struct Events {
    pub(crate) halt: MidInputPause,
}

/// A split with its read position.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct EventSplit {
    index: u32,
    of: u32,
    next: usize,
    /// Whether this snapshot was taken at the midpoint.
    has_waited: bool,
}

pub(crate) fn events_of_part(index: u32, of: u32) -> Vec<Event> {
    events().into_iter().filter(|event| event.key % u64::from(of) == u64::from(index)).collect()
}

/// Returns the midpoint of a split, and the position of a second hand-over.
pub(crate) fn pauses(events: usize) -> [usize; 2] {
    [events / 2, events * 3 / 4]
}

impl Source for Events {
    type Out = Event;
    type Split = EventSplit;
    type Enumerator = EventSplitEnumerator;
    type Reader = EventSplitReader;

    fn boundedness(&self) -> Boundedness {
        Boundedness::Bounded
    }

    fn open_splits_max(&self) -> usize {
        // A paused split must not keep other splits from reaching their midpoints.
        usize::MAX
    }

    fn enumerator(&self, readers: u32, restored: Option<bool>) -> Result<EventSplitEnumerator, UserError> {
        Ok(EventSplitEnumerator { readers, are_found: restored.unwrap_or(false) })
    }

    fn reader(&self, part: EventSplit) -> Result<EventSplitReader, UserError> {
        if part.has_waited {
            self.halt.restored()?;
        }
        let events = events_of_part(part.index, part.of);
        let ignored_barriers = 3 * self.halt.failures();
        Ok(EventSplitReader { events, part, halt: self.halt.clone(), barriers: Cell::new(0), ignored_barriers })
    }
}

pub(crate) struct EventSplitEnumerator {
    readers: u32,
    are_found: bool,
}

impl SplitEnumerator for EventSplitEnumerator {
    type Split = EventSplit;
    type State = bool;

    fn state(&self) -> bool {
        self.are_found
    }

    fn discover(&mut self) -> Result<Discovery<EventSplit>, UserError> {
        if std::mem::replace(&mut self.are_found, true) {
            return Ok(Discovery::Done);
        }
        let part = |index| EventSplit { index, of: self.readers, next: 0, has_waited: false };
        Ok(Discovery::Splits((0..self.readers).map(part).collect()))
    }
}

pub(crate) struct EventSplitReader {
    events: Vec<Event>,
    part: EventSplit,
    halt: MidInputPause,
    /// Number of barriers seen at the midpoint.
    barriers: Cell<u32>,
    /// The task also asks for the split to report figures, which looks like a barrier. Each attempt therefore waits
    /// longer than the last, so that even a slow checkpoint completes.
    ignored_barriers: u32,
}

impl EventSplitReader {
    fn is_in_the_middle(&self) -> bool {
        let middle = pauses(self.events.len())[0];
        let goes_on = matches!(self.halt.middle, MidInputAction::Steps | MidInputAction::Jump);
        self.part.next == middle || (goes_on && self.part.next > middle)
    }

    fn is_paused(&self) -> Result<bool, UserError> {
        if self.halt.middle == MidInputAction::HandOvers {
            let pause = pauses(self.events.len()).iter().position(|pause| *pause == self.part.next);
            return pause.map_or(Ok(false), |pause| self.halt.awaits_hand_over(pause, self.part.index));
        }
        if self.halt.middle == MidInputAction::Steps {
            let limit = pauses(self.events.len())[0] + STEP_EVENTS * self.barriers.get() as usize;
            return Ok(self.part.next >= limit.min(self.events.len()) && self.halt.holds(self.part.index, 0)?);
        }
        if self.halt.middle == MidInputAction::Jump && self.is_in_the_middle() {
            let has_jumped = self.events[self.part.next - 1].number >= AFTER_GAP;
            return Ok(has_jumped || self.halt.holds(self.part.index, 0)?);
        }
        let barriers = self.barriers.get().saturating_sub(self.ignored_barriers);
        Ok(self.is_in_the_middle() && !self.part.has_waited && self.halt.holds(self.part.index, barriers)?)
    }
}

impl SplitReader for EventSplitReader {
    type Out = Event;
    type Split = EventSplit;

    fn read<O: SourceOutput<Event>>(&mut self, out: &mut O) -> Result<Reading, UserError> {
        if self.is_paused()? {
            return Ok(Reading::Wait(POLL));
        }
        let Some(event) = self.events.get(self.part.next) else { return Ok(Reading::Ended) };
        out.emit_at(*event, event.time);
        self.part.next += 1;
        Ok(Reading::More)
    }

    fn split(&self) -> EventSplit {
        let has_waited = self.is_in_the_middle();
        self.barriers.set(self.barriers.get() + u32::from(has_waited));
        EventSplit { has_waited, ..self.part.clone() }
    }
}
