//! Hand-written sessions over ordered events: one open session for each key, and a sweep once per gap.

use hashbrown::HashMap;

use super::{Operator, ThreadOutput};
use crate::events::GAP_MS;

#[derive(Clone, Copy, Default)]
struct Session {
    last: u64,
    count: u64,
    sum: u64,
}

#[derive(Clone, Default)]
pub(super) struct Sessions {
    open: HashMap<u64, Session>,
    swept_at: u64,
}

impl Operator for Sessions {
    /// Key and value, then time.
    type Event = ((u64, u64), u64);

    const ORDER: Option<fn(&Self::Event) -> u64> = Some(|event| event.1);

    fn add(&mut self, _epoch: u64, events: impl Iterator<Item = Self::Event>, results: &mut ThreadOutput) {
        for ((key, value), time) in events {
            let session = self.open.entry(key).or_insert(Session { last: time, count: 0, sum: 0 });
            if time - session.last >= GAP_MS {
                results.digest.add([key, session.count, session.sum]);
                *session = Session::default();
            }
            *session = Session { last: time, count: session.count + 1, sum: session.sum + value };
        }
    }

    fn advance(&mut self, time: u64, results: &mut ThreadOutput) {
        if time - self.swept_at >= GAP_MS {
            self.swept_at = time;
            let ended = self.open.extract_if(|_, session| time - session.last >= GAP_MS);
            ended.for_each(|(key, session)| results.digest.add([key, session.count, session.sum]));
        }
    }
}
