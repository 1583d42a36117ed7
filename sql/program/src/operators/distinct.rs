//! The values that a group's calls with `DISTINCT` have seen.

use serde::{Deserialize, Serialize, Serializer};
use tidemill::{MapState, StateRegistry, UserError};
use tidemill_sql_planner::aggregate::AggregateCall;
use tidemill_sql_planner::data::{Cells, Value};

use super::runtime::Context;

/// Half the size of [`Cells`], and mostly compared without following a pointer.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum DistinctValue {
    Int(i64),
    Other(AbbreviatedKey),
}

/// Has the order and the stored form of its key alone.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(from = "Cells")]
struct AbbreviatedKey {
    abbreviation: [u64; 2],
    key: Box<Cells>,
}

impl From<Cells> for AbbreviatedKey {
    fn from(key: Cells) -> Self {
        Self { abbreviation: key.abbreviation(), key: key.into() }
    }
}

impl Serialize for AbbreviatedKey {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.key.serialize(serializer)
    }
}

#[derive(Clone, Copy)]
enum Seen {
    /// For rows that only arrive: a bit for each call that has the value.
    Bits(MapState<DistinctValue, u64>),
    /// How often each call has the value.
    Counts(MapState<DistinctValue, Vec<i64>>),
}

/// The values of one column, for up to 64 calls over it.
#[derive(Clone)]
pub(super) struct DistinctValues {
    name: String,
    column: usize,
    calls: Vec<usize>,
    seen: Seen,
}

impl DistinctValues {
    pub(super) fn of_calls(calls: &[AggregateCall], retracts: bool) -> Vec<Self> {
        let seen = if retracts { Seen::Counts(MapState::default()) } else { Seen::Bits(MapState::default()) };
        let mut all = Vec::<Self>::new();
        for (index, call) in calls.iter().enumerate() {
            let Some(column) = call.argument.filter(|_| call.is_distinct) else { continue };
            match all.iter_mut().find(|values| values.column == column && values.calls.len() < u64::BITS as usize) {
                Some(values) => values.calls.push(index),
                None => {
                    let earlier = all.iter().filter(|values| values.column == column).count();
                    let name = format!("distinct {column}{}", "+".repeat(earlier));
                    all.push(Self { name, column, calls: vec![index], seen });
                }
            }
        }
        all
    }

    pub(super) fn open(&mut self, states: &mut StateRegistry<'_, Cells>) -> Result<(), UserError> {
        let name = self.name.as_str();
        self.seen = match self.seen {
            Seen::Bits(_) => Seen::Bits(states.map(name)?),
            Seen::Counts(_) => Seen::Counts(states.map(name)?),
        };
        Ok(())
    }

    pub(super) fn clear(&self, context: &mut Context<'_>) {
        match self.seen {
            Seen::Bits(values) => values.clear(context),
            Seen::Counts(values) => values.clear(context),
        }
    }

    /// Counts a row's value. Notes in `counts`, for each call, whether the value has appeared or vanished.
    pub(super) fn count(
        &self,
        cells: &Cells,
        sign: i64,
        calls: &[AggregateCall],
        counts: &mut [bool],
        context: &mut Context<'_>,
    ) {
        let takes = |(bit, call): (usize, &usize)| u64::from(calls[*call].takes(cells)) << bit;
        let taking: u64 = self.calls.iter().enumerate().map(takes).sum();
        let changed = if taking == 0 { 0 } else { self.change(cells.get(self.column), taking, sign, context) };
        self.calls.iter().enumerate().for_each(|(bit, call)| counts[*call] = changed >> bit & 1 == 1);
    }

    /// Takes and returns a bit for each call.
    fn change(&self, value: Value<'_>, taking: u64, sign: i64, context: &mut Context<'_>) -> u64 {
        let value = match value {
            Value::Int(number) => DistinctValue::Int(number),
            other => DistinctValue::Other(Cells::single_key(other).into()),
        };
        match self.seen {
            Seen::Bits(values) => {
                // Only a write makes the entry part of the next checkpoint.
                let known = values.get(context, &value).copied().unwrap_or(0);
                if taking & !known != 0 {
                    values.put(context, value, known | taking);
                }
                taking & !known
            }
            Seen::Counts(values) => {
                let mut changed = 0;
                let mut update = |known: &mut [i64]| {
                    for (bit, count) in known.iter_mut().enumerate().filter(|(bit, _)| taking >> bit & 1 == 1) {
                        changed |= u64::from(*count == i64::from(sign < 0)) << bit;
                        *count = (*count + sign).max(0);
                    }
                    known.iter().any(|count| *count > 0)
                };
                match values.get_mut(context, &value).map(|known| update(known)) {
                    Some(true) => {}
                    Some(false) => drop(values.remove(context, &value)),
                    None => {
                        let mut new = vec![0; self.calls.len()];
                        if update(&mut new) {
                            values.put(context, value, new);
                        }
                    }
                }
                changed
            }
        }
    }
}
