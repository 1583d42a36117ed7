//! Regular joins, which retain both sides and emit each change.
//!
//! A stored row has the number of its partners. On an outer side that number is exact, and includes forgotten partners.
//! On an inner side it is the number at the row's arrival, which spares a write for each pair. If such a row can be
//! retracted and its partners can expire, a further state counts the partners that come and go later. That count stands
//! apart, because a write to the row would renew it, so that the rows of a busy key would never expire. A retraction
//! that finds fewer partners than it should has results which it cannot take back, and is reported.

use std::collections::BTreeSet;

use tidemill::{
    BoxedStream, Collector, KeyedCoProcessFunction, ListState, MapState, StateDescriptor, StateRegistry, UserError,
};
use tidemill_sql_planner::Result;
use tidemill_sql_planner::data::{Cells, Row};
use tidemill_sql_planner::plan::{Join, Node};

use super::buffered_join::BufferedJoin;
use super::expiry::{UnmatchedRetractions, repeat};
use super::pairing::Pairing;
use super::runtime::{Context, Input, Label, Runtime, process_both};

/// The number of a row's copies, and of its partners.
type Counts = (i64, i64);

/// One side's rows of the current key.
#[derive(Clone, Copy)]
enum Rows {
    /// For a side that only grows, and is never padded.
    List(ListState<Cells>),
    Counted(MapState<Cells, Counts>),
}

#[derive(Clone)]
struct RegularJoin {
    pairing: Pairing,
    descriptors: [StateDescriptor; 2],
    sides: [Rows; 2],
    /// For each side, how the number of a row's partners has changed since its arrival. `None`: the side is outer, or
    /// never retracts.
    later_partners: [Option<MapState<Cells, i64>>; 2],
    later_descriptors: [StateDescriptor; 2],
    retracts: [bool; 2],
    /// For each side, whether it has a time to live.
    expires: [bool; 2],
    /// Whether a reader needs renewals.
    repeats: bool,
    unmatched: UnmatchedRetractions,
}

/// What a join knows of a retracted row's results.
#[derive(Default)]
struct Retraction<'a> {
    /// `None`: there are no results to take back.
    row: Option<&'a Cells>,
    /// A number of partners that the row had at least.
    partners: i64,
    is_padded: bool,
    /// The stored rows that match, but have arrived after the row was forgotten.
    unmet: BTreeSet<Cells>,
}

/// Returns whether a join stores a side's rows so that it can find, retract and renew each.
pub(crate) fn counts_rows(join: &Join, side: usize, input: &Node) -> bool {
    input.updates || join.is_outer[side] || join.renewed_sides.contains(&side)
}

pub(crate) fn join(inputs: [Input<'_>; 2], join: &Join, runtime: &Runtime, label: &Label) -> Result<BoxedStream<Row>> {
    let pairing = Pairing::of(join, &inputs, &runtime.zone)?;
    let sides = [0, 1].map(|side| match counts_rows(join, side, inputs[side].node) {
        true => Rows::Counted(MapState::default()),
        false => Rows::List(ListState::default()),
    });
    let retracts = inputs.each_ref().map(|input| input.node.updates);
    let expires = inputs.each_ref().map(|input| input.time_to_live.is_some());
    let repeats = runtime.repeats(label);
    let descriptors = [inputs[0].state("left", None), inputs[1].state("right", None)];
    if let Some(deadline) = join.until {
        return Ok(process_both(inputs, join, BufferedJoin::new(pairing, runtime.timer(deadline)), label));
    }
    let function = RegularJoin {
        pairing,
        descriptors,
        sides,
        later_partners: [0, 1].map(|side| (retracts[side] && !join.is_outer[side]).then(MapState::default)),
        later_descriptors: [
            inputs[0].state("later partners of left", None),
            inputs[1].state("later partners of right", None),
        ],
        retracts,
        expires,
        repeats,
        unmatched: runtime.unmatched(),
    };
    Ok(process_both(inputs, join, function, label))
}

pub(super) fn emit(before: Option<Cells>, after: Option<Cells>, copies: i64, out: &mut Collector<Row>) {
    let rows = Row::between(before, after).map(|row| std::iter::repeat_n(row, copies.try_into().unwrap_or(0)));
    rows.into_iter().flatten().for_each(|row| out.emit(row));
}

impl RegularJoin {
    /// Returns the counts of a side's later partners. `None`: the join keeps no such counts.
    fn later(&self, side: usize) -> Option<MapState<Cells, i64>> {
        self.later_partners[side].filter(|_| self.expires[1 - side])
    }

    /// Stores a copy of a row that has just met `found` partners.
    fn add(&self, side: usize, own: &Cells, found: i64, context: &mut Context<'_>) {
        let rows = match self.sides[side] {
            Rows::List(rows) => return rows.add(context, own.clone()),
            Rows::Counted(rows) => rows,
        };
        let later = self.later(side).and_then(|later| later.remove(context, own)).unwrap_or(0);
        let (copies, known) = rows.get(context, own).map_or((0, 0), |(copies, partners)| (*copies, partners + later));
        // The earlier copies may have results with forgotten partners.
        let mut partners = if self.expires[1 - side] { found.max(known) } else { found };
        if self.pairing.is_outer[side] && found == 0 && partners > 0 {
            // Only the new copy is padded, but all copies share one number.
            self.unmatched.count();
            partners = 0;
        }
        rows.put(context, own.clone(), (copies + 1, partners));
    }

    /// Removes one copy of a row.
    fn remove<'a>(&self, side: usize, own: &'a Cells, context: &mut Context<'_>) -> Result<Retraction<'a>, UserError> {
        let Rows::Counted(rows) = self.sides[side] else { unreachable!("a side with retractions is counted") };
        let later = self.later(side).and_then(|later| later.remove(context, own)).unwrap_or(0);
        let partners = match rows.get_mut(context, own) {
            Some((copies @ 2.., partners)) => {
                *copies -= 1;
                *partners += later;
                Some(*partners)
            }
            Some(_) => rows.remove(context, own).map(|(_, partners)| partners + later),
            None => None,
        };
        let Some(partners) = partners else { return self.forgotten(side, own, context) };
        // If all partners are forgotten, the padded row stands for their pairs. It has at least the row's own columns.
        let is_padded = self.pairing.is_outer[side]
            && (partners == 0 || self.expires[1 - side] && !self.has_partner(side, own, context)?);
        Ok(Retraction { row: Some(own), partners, is_padded, unmet: BTreeSet::new() })
    }

    /// Reconstructs the results of a row that is not stored. Without a time to live, the join has never seen it.
    #[cold]
    fn forgotten<'a>(
        &self,
        side: usize,
        own: &'a Cells,
        context: &mut Context<'_>,
    ) -> Result<Retraction<'a>, UserError> {
        self.unmatched.count();
        if !self.expires[side] {
            return Ok(Retraction::default());
        }
        let matching = self.partners(side, own, context)?;
        let mut unmet = BTreeSet::new();
        for (other, (_, partners)) in matching.iter().filter(|_| self.pairing.is_outer[1 - side]) {
            let stored: i64 = self.partners(1 - side, other, context)?.iter().map(|(_, (copies, _))| copies).sum();
            if *partners <= stored {
                unmet.insert(other.clone());
            }
        }
        let is_padded = self.pairing.is_outer[side] && unmet.len() == matching.len();
        Ok(Retraction { row: Some(own), partners: 0, is_padded, unmet })
    }

    /// Emits the changes of the pairs with the other side. Returns the number of the new row's partners.
    fn pair(
        &self,
        side: usize,
        old: &Retraction<'_>,
        new: Option<&Cells>,
        context: &mut Context<'_>,
        out: &mut Collector<Row>,
    ) -> Result<i64, UserError> {
        let pairing = &self.pairing;
        let mut found = 0;
        let mut missing = old.partners;
        let mut recounted = Vec::new();
        let later = self.later(1 - side);
        let mut gains = Vec::new();
        let mut visit = |other: &Cells, (copies, partners): Counts| -> Result<(), UserError> {
            let joined = |own: Option<&Cells>| own.map_or(Ok(None), |own| pairing.joined(side, own, other));
            let mut before = joined(old.row.filter(|_| !old.unmet.contains(other)))?;
            let mut after = joined(new)?;
            missing -= copies * i64::from(before.is_some());
            found += copies * i64::from(after.is_some());
            let gained = i64::from(after.is_some()) - i64::from(before.is_some());
            if pairing.is_outer[1 - side] && gained != 0 {
                let padded = || Some(pairing.padded(1 - side, other));
                match (partners, gained) {
                    (..=0, 1) => before = padded(),
                    (..=1, -1) => after = padded(),
                    _ => {}
                }
                recounted.push((other.clone(), (copies, (partners + gained).max(0))));
            } else if gained != 0 && later.is_some() {
                gains.push((other.clone(), gained));
            }
            emit(before, after, copies, out);
            Ok(())
        };
        match self.sides[1 - side] {
            Rows::List(rows) => rows.get(context).iter().try_for_each(|other| visit(other, (1, 0)))?,
            Rows::Counted(rows) => {
                rows.iter(context).try_for_each(|(other, counts)| visit(other, *counts))?;
                recounted.into_iter().for_each(|(other, counts)| rows.put(context, other, counts));
            }
        }
        if let Some(later) = later {
            for (other, gained) in gains {
                let earlier = later.get(context, &other).copied().unwrap_or(0);
                later.put(context, other, earlier + gained);
            }
        }
        if missing > 0 && self.expires[1 - side] {
            self.unmatched.count();
        }
        Ok(found)
    }

    fn change(
        &self,
        side: usize,
        row: &Row,
        context: &mut Context<'_>,
        out: &mut Collector<Row>,
    ) -> Result<(), UserError> {
        let (before, after) = row.sides();
        let renewed = before.filter(|_| !self.retracts[side] || before == after);
        if let Some(own) = renewed
            && (self.renew(side, own, self.repeats, context, out)? || !self.retracts[side])
        {
            return Ok(());
        }
        let padded =
            |own: Option<&Cells>| own.filter(|_| self.pairing.is_outer[side]).map(|own| self.pairing.padded(side, own));
        if !self.pairing.is_joinable(context.key()) {
            emit(padded(before), padded(after), 1, out);
            return Ok(());
        }
        let old = match before {
            Some(before) => self.remove(side, before, context)?,
            None => Retraction::default(),
        };
        // A key of the output must never have two rows. So a padded row goes first, and comes last.
        let mut was_padded = padded(old.row.filter(|_| old.is_padded));
        if let Some(after) = after.filter(|_| was_padded.is_some())
            && self.has_partner(side, after, context)?
        {
            emit(was_padded.take(), None, 1, out);
        }
        let partners = self.pair(side, &old, after, context, out)?;
        emit(was_padded, padded(after.filter(|_| partners == 0)), 1, out);
        if let Some(after) = after {
            self.add(side, after, partners, context);
        }
        if let Some(own) = renewed.and(old.row) {
            // Even a sink needs this renewal, as it lacks the pairs with rows that have arrived meanwhile.
            self.renew(side, own, true, context, out)?;
        }
        Ok(())
    }

    /// Renews a row, and its results if `repeats`. Returns false if the row is missing from the state.
    fn renew(
        &self,
        side: usize,
        own: &Cells,
        repeats: bool,
        context: &mut Context<'_>,
        out: &mut Collector<Row>,
    ) -> Result<bool, UserError> {
        let partners = match self.sides[side] {
            _ if !self.pairing.is_joinable(context.key()) => Some(0),
            Rows::Counted(rows) => rows.get_mut(context, own).map(|(_, partners)| *partners),
            Rows::List(_) => None,
        };
        if let Some(later) = self.later(side) {
            later.get_mut(context, own);
        }
        if repeats && partners == Some(0) && self.pairing.is_outer[side] {
            repeat(self.pairing.padded(side, own), out);
        } else if repeats && partners.is_some() {
            for (other, _) in self.partners(side, own, context)? {
                if let Some(result) = self.pairing.joined(side, own, &other)? {
                    repeat(result, out);
                }
            }
        }
        Ok(partners.is_some())
    }

    /// Returns the stored rows that match, each with the number of its copies and of its partners.
    fn partners(&self, side: usize, own: &Cells, context: &mut Context<'_>) -> Result<Vec<(Cells, Counts)>, UserError> {
        let matching = |other: &Cells, counts: Counts| {
            let matches = if side == 0 { self.pairing.matches(own, other) } else { self.pairing.matches(other, own) };
            matches.map(|matches| matches.then(|| (other.clone(), counts))).transpose()
        };
        match self.sides[1 - side] {
            Rows::List(rows) => rows.get(context).iter().filter_map(|other| matching(other, (1, 0))).collect(),
            Rows::Counted(rows) => rows.iter(context).filter_map(|(other, counts)| matching(other, *counts)).collect(),
        }
    }

    fn has_partner(&self, side: usize, own: &Cells, context: &mut Context<'_>) -> Result<bool, UserError> {
        let joined = |other: &Cells| self.pairing.joined(side, own, other).transpose();
        let first = match self.sides[1 - side] {
            Rows::List(rows) => rows.get(context).iter().find_map(joined),
            Rows::Counted(rows) => rows.iter(context).find_map(|(other, _)| joined(other)),
        };
        Ok(first.transpose()?.is_some())
    }
}

impl KeyedCoProcessFunction<Cells, Row, Row> for RegularJoin {
    type Out = Row;

    fn open(&mut self, states: &mut StateRegistry<'_, Cells>) -> Result<(), UserError> {
        for (rows, descriptor) in self.sides.iter_mut().zip(self.descriptors.clone()) {
            *rows = match rows {
                Rows::List(_) => Rows::List(states.list(descriptor)?),
                Rows::Counted(_) => Rows::Counted(states.map(descriptor)?),
            };
        }
        for (later, descriptor) in self.later_partners.iter_mut().zip(self.later_descriptors.clone()) {
            *later = later.map(|_| states.map(descriptor)).transpose()?;
        }
        Ok(())
    }

    fn process_left(&mut self, row: Row, context: &mut Context<'_>, out: &mut Collector<Row>) -> Result<(), UserError> {
        self.change(0, &row, context, out)
    }

    fn process_right(
        &mut self,
        row: Row,
        context: &mut Context<'_>,
        out: &mut Collector<Row>,
    ) -> Result<(), UserError> {
        self.change(1, &row, context, out)
    }
}
