//! How the built-in aggregates combine records before an exchange. Each refuses a record that could alter the result.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::ops::AddAssign;
use std::panic::{AssertUnwindSafe, catch_unwind};

use tidemill_dataflow::function::Combine;
use tidemill_dataflow::key_selector::KeySelector;

use super::checked_add;

/// Retains the first record. The exchange tells for how many records it stands.
#[derive(Clone)]
pub(super) struct FirstRecord;

impl<K, T: 'static> Combine<K, T> for FirstRecord {
    type Partial = T;

    const READS_FIELDS: bool = false;

    fn first(&mut self, record: T) -> T {
        record
    }

    fn add(&mut self, _: &K, _: &mut T, _: T) -> Option<T> {
        None
    }

    fn finish(&mut self, first: T) -> T {
        first
    }
}

/// Gives a field of the held record the value that `combined` computes from the two records' values.
///
/// The key may depend on that field. The first value that changes the key, or that the selector cannot take, is undone
/// and ends all combining.
fn of_field<T: 'static, S: KeySelector<T>, N>(
    mut selector: S,
    field: impl Fn(&mut T) -> &mut N + Clone + Send + Sync + 'static,
    combined: impl Fn(&N, &N) -> FieldChange<N> + Clone + Send + Sync + 'static,
) -> impl Combine<S::Key, T> {
    let mut is_in_key = false;
    move |key: &S::Key, held: &mut T, mut record: T| match combined(field(held), field(&mut record)) {
        FieldChange::Unchanged => None,
        FieldChange::Replaced(value) if !is_in_key => {
            let former = std::mem::replace(field(held), value);
            is_in_key = catch_unwind(AssertUnwindSafe(|| selector.select(held).borrow() != key)).unwrap_or(true);
            if is_in_key {
                *field(held) = former;
            }
            is_in_key.then_some(record)
        }
        FieldChange::Replaced(_) | FieldChange::Refused => Some(record),
    }
}

enum FieldChange<N> {
    Unchanged,
    Replaced(N),
    Refused,
}

/// Refuses an overflow, which the sum of all records may not have.
pub(super) fn sum<T: 'static, S: KeySelector<T>, N: AddAssign + Copy + 'static>(
    selector: S,
    field: impl Fn(&mut T) -> &mut N + Clone + Send + Sync + 'static,
) -> impl Combine<S::Key, T> {
    of_field(selector, field, |sum: &N, number: &N| {
        checked_add::checked(*sum, *number).map_or(FieldChange::Refused, FieldChange::Replaced)
    })
}

/// Retains the value on the `wanted` side. Refuses values without an order.
pub(super) fn best_value<T: 'static, S: KeySelector<T>, N: PartialOrd + Clone>(
    selector: S,
    field: impl Fn(&mut T) -> &mut N + Clone + Send + Sync + 'static,
    wanted: Ordering,
) -> impl Combine<S::Key, T> {
    of_field(selector, field, move |best: &N, value: &N| match value.partial_cmp(best) {
        Some(order) if order == wanted => FieldChange::Replaced(value.clone()),
        Some(_) => FieldChange::Unchanged,
        None => FieldChange::Refused,
    })
}

/// Retains the record whose value is on the `wanted` side. Refuses values without an order.
pub(super) fn best_record<K: 'static, T: 'static, N: PartialOrd>(
    value: impl Fn(&T) -> N + Clone + Send + Sync + 'static,
    wanted: Ordering,
) -> impl Combine<K, T> {
    move |_: &K, best: &mut T, record: T| {
        let Some(order) = value(&record).partial_cmp(&value(best)) else { return Some(record) };
        if order == wanted {
            *best = record;
        }
        None
    }
}
