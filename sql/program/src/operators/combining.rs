//! Combines the rows of a group before they cross the exchange.
//!
//! Only rows that are never retracted are combined, so a delete can stand for several of them. It has the first row's
//! cells, and then one with the number of the rows and their accumulators. Spilled windows store this form.

use tidemill::Combine;
use tidemill_sql_planner::accumulators::Accumulators;
use tidemill_sql_planner::data::{Cells, Change, Row, Value};

use super::slots::Slots;

/// `None`: a result could differ.
#[derive(Clone)]
pub(super) struct RowCombiner(Option<Slots>);

impl RowCombiner {
    pub(super) fn new(slots: &Slots, is_allowed: bool) -> Self {
        let is_exact = slots.calls.iter().all(|call| call.is_order_free() && !call.is_distinct);
        Self((is_allowed && is_exact).then(|| slots.clone()))
    }
}

pub(super) struct HeldRows {
    first: Row,
    count: i64,
    /// `None` while there is only the first row.
    accumulators: Option<Accumulators>,
}

impl Combine<Cells, Row> for RowCombiner {
    type Partial = HeldRows;

    fn is_enabled(&self) -> bool {
        self.0.is_some()
    }

    fn first(&mut self, first: Row) -> HeldRows {
        HeldRows { first, count: 1, accumulators: None }
    }

    fn add(&mut self, _: &Cells, held: &mut HeldRows, row: Row) -> Option<Row> {
        // An update renews a time to live.
        let (Some(slots), Change::Insert, Change::Insert) = (&self.0, &held.first.change, &row.change) else {
            return Some(row);
        };
        let accumulators = held.accumulators.get_or_insert_with(|| {
            let mut accumulators = slots.empty.clone();
            slots.add(&mut accumulators, &held.first.cells);
            accumulators
        });
        slots.add(accumulators, &row.cells);
        held.count += 1;
        None
    }

    fn finish(&mut self, held: HeldRows) -> Row {
        let Some(accumulators) = held.accumulators else { return held.first };
        let bytes = postcard::to_extend(&(held.count, accumulators), Vec::with_capacity(64));
        Row::delete(held.first.cells.extended(&[Value::Bytes(&bytes.expect("accumulators have known lengths"))]))
    }
}

/// Returns the number and the accumulators of the rows in a combined row. `None`: the row stands only for itself.
#[inline]
pub(super) fn combined(row: &Row) -> Option<(i64, Accumulators)> {
    #[inline(never)]
    fn decode(cells: &Cells) -> (i64, Accumulators) {
        postcard::from_bytes(cells.get(cells.view().count() - 1).bytes())
            .expect("a combined row ends in its accumulators")
    }
    matches!(row.change, Change::Delete).then(|| decode(&row.cells))
}
