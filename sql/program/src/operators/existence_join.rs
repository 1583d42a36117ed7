//! Emits left rows by whether they have a partner, for `EXISTS`, `IN`, `INTERSECT` and `EXCEPT`.
//!
//! Both sides count the copies of each row. Only a right row's first copy and its last one can change a result.
//!
//! If left rows expire and right rows can be retracted, each key also counts its left rows that have a partner, for as
//! long as it stores right rows. If fewer are stored when a right row goes, a forgotten row may have lost its last
//! partner. The join cannot change that row's result, and so reports the retraction.

use serde::{Deserialize, Serialize};
use tidemill::{
    BoxedStream, Collector, KeyedCoProcessFunction, MapState, StateDescriptor, StateRegistry, Timer, UserError,
    ValueState,
};
use tidemill_sql_planner::Result;
use tidemill_sql_planner::data::{Cells, Row};
use tidemill_sql_planner::plan::{Existence, Join};

use super::expiry::{UnmatchedRetractions, repeat, replace};
use super::join::emit;
use super::pairing::Pairing;
use super::runtime::{Context, DeadlineTimer, Input, Label, Runtime, process_both};
use super::slots::fitted;

#[derive(Clone, Copy, Serialize, Deserialize)]
struct LeftRow {
    copies: i64,
    has_partner: bool,
}

#[derive(Clone)]
struct ExistenceJoin {
    pairing: Pairing,
    existence: Existence,
    /// For each side. If neither does, a left row with a partner is final.
    retracts: [bool; 2],
    /// Whether the left side has a time to live.
    expires: bool,
    /// Whether a reader needs renewals.
    repeats: bool,
    deadline: Option<DeadlineTimer>,
    descriptors: [StateDescriptor; 3],
    left: MapState<Cells, LeftRow>,
    right: MapState<Cells, i64>,
    /// The number of left rows with a partner, which includes forgotten rows.
    partnered: ValueState<i64>,
    unmatched: UnmatchedRetractions,
}

pub(crate) fn existence_join(
    inputs: [Input<'_>; 2],
    join: &Join,
    existence: Existence,
    runtime: &Runtime,
    label: &Label,
) -> Result<BoxedStream<Row>> {
    let function = ExistenceJoin {
        pairing: Pairing::of(join, &inputs, &runtime.zone)?,
        existence,
        retracts: inputs.each_ref().map(|input| input.node.updates),
        expires: inputs[0].time_to_live.is_some(),
        repeats: runtime.repeats(label),
        deadline: join.until.map(|deadline| runtime.timer(deadline)),
        descriptors: [
            inputs[0].state("left", join.until),
            inputs[1].state("right", join.until),
            inputs[1].state("rows with partners", join.until),
        ],
        left: MapState::default(),
        right: MapState::default(),
        partnered: ValueState::default(),
        unmatched: runtime.unmatched(),
    };
    Ok(process_both(inputs, join, function, label))
}

impl ExistenceJoin {
    /// Returns `None` if the row is not emitted.
    fn result(&self, left: &Cells, has_partner: bool) -> Option<Cells> {
        let left = || fitted(left.clone(), self.pairing.widths[0]);
        match self.existence {
            Existence::Semi => has_partner.then(left),
            Existence::Anti => (!has_partner).then(left),
            Existence::Mark => Some(left().extended(&[has_partner.into()])),
        }
    }

    /// Before a deadline, only a partner is certain.
    fn current(&self, left: &Cells, has_partner: bool) -> Option<Cells> {
        self.result(left, has_partner).filter(|_| has_partner || self.deadline.is_none())
    }

    fn has_partner(&self, left: &Cells, context: &mut Context<'_>) -> Result<bool, UserError> {
        for (right, _) in self.right.iter(context) {
            if self.pairing.matches(left, right)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Sets the deadline's timer. Returns false for a row that comes too late.
    fn admits(&self, context: &mut Context<'_>) -> Result<bool, UserError> {
        let Some(deadline) = &self.deadline else { return Ok(true) };
        Ok(deadline.time(context)?.inspect(|time| context.set_event_timer(*time)).is_some())
    }

    fn store(&self, left: &Cells, row: LeftRow, context: &mut Context<'_>) {
        if row.copies > 0 && (self.retracts.contains(&true) || !row.has_partner) {
            self.left.put(context, left.clone(), row);
        } else {
            self.left.remove(context, left);
        }
    }

    fn counts_partnered(&self) -> bool {
        self.expires && self.retracts[1] && self.deadline.is_none()
    }

    fn stored_partnered(&self, context: &mut Context<'_>) -> i64 {
        self.left.iter(context).filter(|(_, row)| row.has_partner).map(|(_, row)| row.copies).sum()
    }

    /// Follows a change of the stored left rows with a partner, and renews their number.
    fn add_partnered(&self, gained: i64, context: &mut Context<'_>) {
        if !self.counts_partnered() {
            return;
        }
        if let Some(partnered) = self.partnered.get_mut(context) {
            *partnered += gained;
        } else if gained > 0 {
            let stored = self.stored_partnered(context);
            self.partnered.set(context, stored);
        }
    }

    /// Reports a right row whose last copy has gone, if it may have been the last partner of a forgotten row.
    fn check_partnered(&self, context: &mut Context<'_>) {
        let has_others = self.right.iter(context).next().is_some();
        let partnered = match has_others {
            true if self.pairing.needs_only_keys() => None,
            true => self.partnered.get(context).copied(),
            false => self.partnered.clear(context),
        };
        if partnered.is_some_and(|partnered| partnered > self.stored_partnered(context)) {
            self.unmatched.count();
        }
    }

    /// Adds or removes a copy of a left row. Returns its result.
    fn count_left(&self, left: &Cells, sign: i64, context: &mut Context<'_>) -> Result<Option<Cells>, UserError> {
        let row = match self.left.get(context, left).copied() {
            Some(row) => LeftRow { copies: row.copies + sign, ..row },
            None if sign > 0 => LeftRow { copies: 1, has_partner: self.has_partner(left, context)? },
            None => {
                self.unmatched.count();
                return Ok(self.result(left, self.has_partner(left, context)?).filter(|_| self.expires));
            }
        };
        self.store(left, row, context);
        if row.has_partner {
            self.add_partnered(sign, context);
        }
        Ok(self.current(left, row.has_partner))
    }

    /// Renews a left row and its result. Returns false if the row is missing from the state.
    fn renew_left(&self, left: &Cells, context: &mut Context<'_>, out: &mut Collector<Row>) -> Result<bool, UserError> {
        let has_partner = match self.left.get_mut(context, left).map(|row| row.has_partner) {
            Some(has_partner) => has_partner,
            None if !self.pairing.is_joinable(context.key()) => false,
            None if self.retracts == [false; 2] && self.has_partner(left, context)? => true,
            None => return Ok(false),
        };
        if let Some(result) = self.result(left, has_partner).filter(|_| self.repeats) {
            repeat(result, out);
        }
        Ok(true)
    }

    /// Adds or removes a copy of a right row, and emits the changes of the left rows.
    fn count_right(
        &self,
        right: &Cells,
        sign: i64,
        context: &mut Context<'_>,
        out: &mut Collector<Row>,
    ) -> Result<(), UserError> {
        let copies = self.right.get(context, right).copied().unwrap_or(0) + sign;
        if copies < 0 {
            self.unmatched.count();
        }
        if copies > 0 {
            self.right.put(context, right.clone(), copies);
            self.add_partnered(0, context);
        } else {
            self.right.remove(context, right);
        }
        let appears = sign > 0;
        if copies > i64::from(appears) {
            return Ok(());
        }
        if copies == 0 && self.counts_partnered() {
            self.check_partnered(context);
        }
        let mut affected = Vec::new();
        for (left, row) in self.left.iter(context) {
            if row.has_partner != appears && self.pairing.matches(left, right)? {
                affected.push((left.clone(), row.copies));
            }
        }
        for (left, copies) in affected {
            if appears || !self.has_partner(&left, context)? {
                self.store(&left, LeftRow { copies, has_partner: appears }, context);
                self.add_partnered(sign * copies, context);
                emit(self.current(&left, !appears), self.current(&left, appears), copies, out);
            }
        }
        Ok(())
    }
}

impl KeyedCoProcessFunction<Cells, Row, Row> for ExistenceJoin {
    type Out = Row;

    fn open(&mut self, states: &mut StateRegistry<'_, Cells>) -> Result<(), UserError> {
        self.left = states.map(self.descriptors[0].clone())?;
        self.right = states.map(self.descriptors[1].clone())?;
        if self.retracts[1] {
            self.partnered = states.value(self.descriptors[2].clone())?;
        }
        Ok(())
    }

    fn process_left(&mut self, row: Row, context: &mut Context<'_>, out: &mut Collector<Row>) -> Result<(), UserError> {
        if !self.admits(context)? {
            return Ok(());
        }
        let (before, after) = row.sides();
        let renewed = before.filter(|_| !self.retracts[0] || before == after);
        if let Some(left) = renewed
            && (self.renew_left(left, context, out)? || !self.retracts[0])
        {
            return Ok(());
        }
        let is_joinable = self.pairing.is_joinable(context.key());
        let mut count = |left: Option<&Cells>, sign: i64| match left {
            Some(left) if is_joinable => self.count_left(left, sign, context),
            _ => Ok(left.and_then(|left| self.result(left, false))),
        };
        replace(count(before, -1)?, count(after, 1)?, renewed.is_some(), out);
        Ok(())
    }

    fn process_right(
        &mut self,
        row: Row,
        context: &mut Context<'_>,
        out: &mut Collector<Row>,
    ) -> Result<(), UserError> {
        if !self.admits(context)? || !self.pairing.is_joinable(context.key()) {
            return Ok(());
        }
        let (before, after) = row.sides();
        if let Some(renewed) = before.filter(|_| !self.retracts[1] || before == after) {
            if self.right.get_mut(context, renewed).is_some() || !self.retracts[1] {
                self.add_partnered(0, context);
                return Ok(());
            }
            self.unmatched.count();
            return self.count_right(renewed, 1, context, out);
        }
        // In this order, a left row that matches both sides of an update does not change.
        for (right, sign) in [(after, 1), (before, -1)] {
            if let Some(right) = right {
                self.count_right(right, sign, context, out)?;
            }
        }
        Ok(())
    }

    fn on_timer(&mut self, _: Timer, context: &mut Context<'_>, out: &mut Collector<Row>) -> Result<(), UserError> {
        for (left, row) in self.left.iter(context) {
            emit(None, self.result(left, false), row.copies, out);
        }
        self.left.clear(context);
        self.right.clear(context);
        Ok(())
    }
}
