//! Joins each left row with the version of its key at the row's event time.
//!
//! A left row waits until the watermark has reached its time, because no earlier version can follow then. When the
//! watermark reaches a version, the older ones are discarded. If left rows change, their results are retained: a
//! retraction must repeat a result whose version may be gone, and an update of the row meets that version again.
//!
//! A changing row can also arrive with an old time and no result: when an update lets it pass a filter or the join's
//! condition, changes its key, or comes as a delete and an insert. The join cannot know which versions such rows will
//! need. So with changing left rows it retains all replaced versions, under the time to live.

use std::cmp::Reverse;
use std::time::Duration;

use tidemill::{
    BoxedStream, Collector, KeyedCoProcessFunction, MapState, StateDescriptor, StateRegistry, Timer, UserError,
};
use tidemill_sql_planner::Result;
use tidemill_sql_planner::data::time::MILLISECOND;
use tidemill_sql_planner::data::{Cells, Row};
use tidemill_sql_planner::plan::Join;

use super::expiry::replace;
use super::pairing::Pairing;
use super::runtime::{Context, Input, Label, LateJoinedRows, Runtime, millis, process_both};
use super::unmatched_rows::UnmatchedRows;
use crate::formats::ChangeWarning;

static TIMELESS_DELETE: ChangeWarning = ChangeWarning::new(
    "a delete has no time of its own, so a temporal join also hides the deleted version from earlier rows that still \
     wait; take the table's time from metadata, or mark deleted rows by a column and filter in ON",
);

#[derive(Clone)]
struct TemporalJoin {
    pairing: Pairing,
    times: [usize; 2],
    retracts: bool,
    /// Whether a reader needs renewals.
    repeats: bool,
    waiting: MapState<i64, Vec<Cells>>,
    /// Newest first. `None`: the key is deleted from this time on.
    versions: MapState<Reverse<i64>, Option<Cells>>,
    /// The versions that have ended, newest first, each with the last time at which it is valid. Only if `retracts`.
    replaced: MapState<Reverse<i64>, (i64, Cells)>,
    replaced_descriptor: StateDescriptor,
    /// The result of each copy of a left row, if such rows are retracted.
    results: MapState<Cells, Vec<Cells>>,
    late: LateJoinedRows,
    unmatched: UnmatchedRows,
    delay: Duration,
}

pub(crate) fn temporal_join(
    inputs: [Input<'_>; 2],
    join: &Join,
    times: [usize; 2],
    runtime: &Runtime,
    label: &Label,
) -> Result<BoxedStream<Row>> {
    let function = TemporalJoin {
        pairing: Pairing::of(join, &inputs, &runtime.zone)?,
        times,
        retracts: inputs[0].node.updates,
        repeats: runtime.repeats(label),
        waiting: MapState::default(),
        versions: MapState::default(),
        replaced: MapState::default(),
        replaced_descriptor: inputs[1].state("replaced versions", None),
        results: MapState::default(),
        delay: runtime.watermark_delay(label),
        late: runtime.late_joined(),
        unmatched: UnmatchedRows::new(runtime, &label.name),
    };
    Ok(process_both(inputs, join, function, label))
}

impl TemporalJoin {
    /// Returns the version in the result of an updated row, with its time, if it is known to be valid at `time` too.
    fn version_in(&self, result: &Cells, time: i64) -> Option<(i64, Cells)> {
        let [start, width] = self.pairing.widths;
        // A padded result has no such time.
        let since = result.view().int(start + self.times[1])?.div_euclid(MILLISECOND);
        (since..=millis(result, self.times[0])).contains(&time).then(|| {
            let version = Cells::write(width, |cells| {
                for at in 0..width {
                    cells.copy(at, result.view(), start + at);
                }
            });
            (since, version)
        })
    }

    /// Returns the replaced version that is valid at `time`, with its own time, and renews it.
    fn replaced_version(&self, time: i64, context: &mut Context<'_>) -> Option<(i64, Cells)> {
        if !self.retracts {
            return None;
        }
        let newest = self.replaced.iter_from(context, Reverse(time)).next();
        let (&Reverse(since), _) = newest.filter(|(_, (last, _))| time <= *last)?;
        self.replaced.get_mut(context, &Reverse(since)).map(|(_, version)| (since, version.clone()))
    }

    /// Removes a version that is valid until `last`, and retains it if changing rows may need it.
    fn end_version(&self, since: i64, last: i64, context: &mut Context<'_>) {
        if let Some(version) = self.versions.remove(context, &Reverse(since)).flatten().filter(|_| self.retracts) {
            self.replaced.put(context, Reverse(since), (last, version));
        }
    }

    /// Returns a row's result, or `None` if an inner join finds no partner. `known` is a version that was valid at the
    /// row's time when the watermark passed it. A late version takes its place, but a late delete does not.
    fn join(
        &mut self,
        left: Cells,
        known: Option<(i64, Cells)>,
        context: &mut Context<'_>,
    ) -> Result<Option<Cells>, UserError> {
        let time = millis(&left, self.times[0]);
        let stored = self.versions.iter_from(context, Reverse(time)).next();
        let version = match (stored, &known) {
            (Some((Reverse(own), Some(version))), known) if known.as_ref().is_none_or(|(since, _)| own >= since) => {
                Some(version)
            }
            (_, known) => known.as_ref().map(|(_, version)| version),
        };
        self.unmatched.note(version.is_some());
        let joined = version.map_or(Ok(None), |version| self.pairing.joined(0, &left, version))?;
        let result = joined.or_else(|| self.pairing.is_outer[0].then(|| self.pairing.padded(0, &left)));
        if let Some(result) = result.as_ref().filter(|_| self.retracts) {
            let mut results = self.results.remove(context, &left).unwrap_or_default();
            results.push(result.clone());
            self.results.put(context, left, results);
        }
        Ok(result)
    }

    /// Removes a left row. Returns its result, or `None` if it has none yet.
    fn retract(&self, left: &Cells, context: &mut Context<'_>) -> Option<Cells> {
        let time = left.view().int(self.times[0]).map(|micros| micros.div_euclid(MILLISECOND));
        if let Some(rows) = time.and_then(|time| self.waiting.get_mut(context, &time))
            && let Some(at) = rows.iter().position(|other| other == left)
        {
            rows.remove(at);
            return None;
        }
        let mut results = self.results.remove(context, left)?;
        let result = results.swap_remove(0);
        if !results.is_empty() {
            self.results.put(context, left.clone(), results);
        }
        Some(result)
    }

    /// Joins a row that the watermark has passed. An update replaces the `former` result.
    fn join_at_once(
        &mut self,
        row: Row,
        former: Option<Cells>,
        context: &mut Context<'_>,
        out: &mut Collector<Row>,
    ) -> Result<(), UserError> {
        let time = millis(&row.cells, self.times[0]);
        let met = former.as_ref().and_then(|result| self.version_in(result, time));
        let known = met.into_iter().chain(self.replaced_version(time, context)).max_by_key(|(since, _)| *since);
        let has_version = known.is_some() || self.versions.iter_from(context, Reverse(time)).next().is_some();
        let is_late = !has_version && time < context.watermark();
        if is_late && self.retracts {
            self.late.count_changing_row();
        } else {
            self.late.count_if(is_late);
        }
        let change = match (former, self.join(row.cells, known, context)?) {
            (Some(before), Some(after)) if self.repeats => Some(Row::update(before, after)),
            (before, after) => Row::between(before, after),
        };
        if let Some(change) = change {
            out.emit_at(change, time);
        }
        Ok(())
    }

    fn wait(&self, left: Cells, time: i64, context: &mut Context<'_>) {
        if let Some(rows) = self.waiting.get_mut(context, &time) {
            rows.push(left);
        } else {
            self.waiting.put(context, time, vec![left]);
            context.set_event_timer(time);
        }
    }

    /// A delete counts from its message's time, or else from its row's.
    fn add_version(&self, row: &Row, context: &mut Context<'_>) {
        let own = row.cells.view().int(self.times[1]).map(|micros| micros.div_euclid(MILLISECOND));
        let version = row.sides().1.cloned();
        // A database may send the time 0 for a deleted row's columns outside its key.
        let time = context.timestamp().filter(|time| version.is_none() && *time > 0).or(own);
        let is_timeless = version.is_none() && time == own;
        if is_timeless {
            TIMELESS_DELETE.give();
        }
        let Some(time) = time.filter(|_| self.pairing.is_joinable(context.key())) else { return };
        self.late.count_if(!is_timeless && time <= context.watermark());
        if is_timeless && time <= context.watermark() {
            // The rows up to the watermark have met the deleted version.
            self.end_version(time, context.watermark(), context);
        }
        self.versions.put(context, Reverse(time), version);
        context.set_event_timer(time);
    }
}

impl KeyedCoProcessFunction<Cells, Row, Row> for TemporalJoin {
    type Out = Row;

    fn open(&mut self, states: &mut StateRegistry<'_, Cells>) -> Result<(), UserError> {
        self.waiting = states.never_timed_map("waiting")?;
        self.versions = states.never_timed_map("versions")?;
        self.results = states.never_timed_map("results")?;
        if self.retracts {
            self.replaced = states.map(self.replaced_descriptor.clone())?;
        }
        Ok(())
    }

    fn watermark_delay(&self) -> Duration {
        self.delay
    }

    fn process_left(&mut self, row: Row, context: &mut Context<'_>, out: &mut Collector<Row>) -> Result<(), UserError> {
        let (before, after) = row.sides();
        let former = before.and_then(|before| self.retract(before, context));
        match after.map(|after| millis(after, self.times[0])) {
            Some(time) if time <= context.watermark() => return self.join_at_once(row, former, context, out),
            Some(time) => self.wait(row.cells, time, context),
            None => {}
        }
        replace(former, None, false, out);
        Ok(())
    }

    fn process_right(&mut self, row: Row, context: &mut Context<'_>, _: &mut Collector<Row>) -> Result<(), UserError> {
        self.add_version(&row, context);
        Ok(())
    }

    fn on_timer(&mut self, timer: Timer, context: &mut Context<'_>, out: &mut Collector<Row>) -> Result<(), UserError> {
        for left in self.waiting.remove(context, &timer.time).unwrap_or_default() {
            if let Some(result) = self.join(left, None, context)? {
                out.emit_at(Row::insert(result), timer.time);
            }
        }
        let mut outdated = Vec::new();
        let mut next = None;
        for (&Reverse(since), version) in self.versions.iter_from(context, Reverse(timer.time)) {
            if next.is_some() || version.is_none() {
                outdated.push((since, next.map_or(since, |next: i64| next - 1)));
            }
            next = Some(since);
        }
        for (since, last) in outdated {
            self.end_version(since, last, context);
        }
        Ok(())
    }
}
