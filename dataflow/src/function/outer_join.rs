//! The interval join that also emits records without a partner.

use std::collections::VecDeque;
use std::time::Duration;

use tidemill_model::key::Key;

use super::time_order::{RecordsByTime, time_of};
use super::{Collector, Either, KeyedContext, KeyedProcessFunction, OutputTag, StateRegistry, Timer, ValueState};
use crate::record::{Data, Timestamp};
use crate::user_error::UserError;

/// The records that may still find a partner, oldest first: each with its time, and whether it has found one.
type Open<T> = VecDeque<(Timestamp, T, bool)>;

/// Joins records in the order of their times. `function` gets each pair, and each record without a partner.
#[derive(Clone)]
pub struct OuterJoin<L, R, F> {
    lower: i64,
    upper: i64,
    function: F,
    late: (Option<OutputTag<L>>, Option<OutputTag<R>>),
    awaiting: RecordsByTime<Either<L, R>>,
    /// The highest time of the awaiting records.
    newest: ValueState<Timestamp>,
    open: ValueState<(Open<L>, Open<R>)>,
}

impl<L, R, F> OuterJoin<L, R, F> {
    /// Joins each left record with the right records from `lower` to `upper` milliseconds after it, both included.
    pub fn new((lower, upper): (i64, i64), function: F, late: (Option<OutputTag<L>>, Option<OutputTag<R>>)) -> Self {
        Self {
            lower,
            upper,
            function,
            late,
            awaiting: RecordsByTime::default(),
            newest: ValueState::default(),
            open: ValueState::default(),
        }
    }
}

/// Removes the records whose last partner's time is at most `now`, and returns those without a partner.
fn expired<T>(open: &mut Open<T>, reach: i64, now: Timestamp) -> impl Iterator<Item = (Timestamp, T)> {
    let count = open.partition_point(|(time, ..)| time.saturating_add(reach) <= now);
    open.drain(..count).filter(|(.., has_partner)| !has_partner).map(|(time, record, _)| (time, record))
}

impl<K: Key, L: Data, R: Data, O: Data, F> KeyedProcessFunction<K, Either<L, R>> for OuterJoin<L, R, F>
where
    F: FnMut(Option<&L>, Option<&R>) -> Option<O> + Clone + Send + Sync + 'static,
{
    type Out = O;

    fn open(&mut self, states: &mut StateRegistry<'_, K>) -> Result<(), UserError> {
        (self.awaiting, self.newest, self.open) =
            (RecordsByTime::open(states)?, states.value("newest")?, states.value("open")?);
        Ok(())
    }

    /// A record without a partner retains its own time.
    fn watermark_delay(&self) -> Duration {
        Duration::from_millis(self.upper.max(self.lower.saturating_neg()).max(0).unsigned_abs())
    }

    fn process(
        &mut self,
        record: Either<L, R>,
        context: &mut KeyedContext<'_, K>,
        _: &mut Collector<O>,
    ) -> Result<(), UserError> {
        let time = time_of(context)?;
        match record {
            record if time > context.watermark() => {
                let newest = self.newest.get_or_insert_with(context, || time);
                *newest = time.max(*newest);
                self.awaiting.add(context, record, time);
            }
            Either::Left(record) => context.runtime.note_late(self.late.0.as_ref(), record, time),
            Either::Right(record) => context.runtime.note_late(self.late.1.as_ref(), record, time),
        }
        Ok(())
    }

    fn on_timer(
        &mut self,
        timer: Timer,
        context: &mut KeyedContext<'_, K>,
        out: &mut Collector<O>,
    ) -> Result<(), UserError> {
        let (arrivals, now, function) = (self.awaiting.take(context, timer), timer.time, &mut self.function);
        let awaits_more = self.newest.get(context).is_some_and(|newest| *newest > now);
        if !awaits_more {
            self.newest.clear(context);
        }
        // At the end of time, only existing timers fire, so the key's last one ends all its records.
        let is_end = context.watermark() == Timestamp::MAX;
        let (lefts, rights) = self.open.get_or_insert_with(context, Default::default);
        let fits = |left: i64, right: i64| {
            (left.saturating_add(self.lower)..=left.saturating_add(self.upper)).contains(&right)
        };
        let mut emit = |left: Option<&L>, right: Option<&R>, time| {
            function(left, right).into_iter().for_each(|result| out.emit_at(result, time))
        };
        for record in arrivals {
            let mut has_partner = false;
            match record {
                Either::Left(left) => {
                    for (_, right, is_joined) in rights
                        .iter_mut()
                        .take_while(|(time, ..)| *time <= now.saturating_add(self.upper))
                        .filter(|(time, ..)| fits(now, *time))
                    {
                        (has_partner, *is_joined) = (true, true);
                        emit(Some(&left), Some(right), now);
                    }
                    lefts.push_back((now, left, has_partner));
                }
                Either::Right(right) => {
                    for (_, left, is_joined) in lefts
                        .iter_mut()
                        .take_while(|(time, ..)| time.saturating_add(self.lower) <= now)
                        .filter(|(time, ..)| fits(*time, now))
                    {
                        (has_partner, *is_joined) = (true, true);
                        emit(Some(left), Some(&right), now);
                    }
                    rights.push_back((now, right, has_partner));
                }
            }
        }
        let now = if is_end && !awaits_more { Timestamp::MAX } else { now };
        expired(lefts, self.upper, now).for_each(|(time, left)| emit(Some(&left), None, time));
        expired(rights, self.lower.saturating_neg(), now).for_each(|(time, right)| emit(None, Some(&right), time));
        // Only the oldest records have a timer, so it follows the interval of a changed program.
        let left = lefts.front().map(|(time, ..)| time.saturating_add(self.upper));
        let right = rights.front().map(|(time, ..)| time.saturating_sub(self.lower));
        match left.into_iter().chain(right).min() {
            Some(_) if is_end => {}
            Some(next) => context.set_event_timer(next),
            None => drop(self.open.clear(context)),
        }
        Ok(())
    }
}
