//! Local pre-aggregation before a keyed exchange, for reductions that emit only final results.

use std::borrow::Borrow;

use tidemill_model::key::Key;

use crate::exchange::partition::HashPartitioner;
use crate::key_selector::KeySelector;
use crate::operator_name::OperatorName;
use crate::push::{Push, TaskStopped, blame, blame_on, showing};
use crate::record::{ControlElement, Data, NO_TIME, Timestamp};
use crate::state::Table;

/// Maximum buffered keys. Within a process, 4, 8 and 32 Ki perform equally. Between processes, more keys reduce
/// traffic. A table of 16 Ki keys takes about 2 MiB.
const KEYS_MAX: usize = 16 * 1024;

/// Minimum average number of records per buffered key for combining to be worthwhile.
const RECORDS_PER_KEY_MIN: usize = 2;

/// Number of records that bypass the table after ineffective combining, before the next try.
const BYPASSED_RECORDS: usize = 64 * KEYS_MAX;

/// Combines records with equal keys, and emits the results when the table is full.
///
/// A pause in the input does not flush the table. In batch mode, results are needed only at the end, and their event
/// time is unused.
pub(crate) struct Combiner<T, S: KeySelector<T>, F> {
    table: Table<S::Key, T>,
    selector: S,
    function: F,
    operator: OperatorName,
    /// Records folded since the table was last emptied.
    folded: usize,
    /// Remaining number of records that bypass the table.
    bypassed: usize,
    next: HashPartitioner<T, S>,
}

impl<T: Data, S: KeySelector<T>, F: FnMut(&mut T, T)> Combiner<T, S, F> {
    pub(crate) fn new(selector: S, function: F, operator: OperatorName, next: HashPartitioner<T, S>) -> Self {
        let table = Table::new();
        Self { table, selector, function, operator, folded: 0, bypassed: 0, next }
    }

    #[inline(always)]
    fn fold(&mut self, record: T) {
        let table = &mut self.table;
        let selector = &mut self.selector;
        let function = &mut self.function;
        let operator = &self.operator;
        blame(operator, || {
            let found = blame_on(operator, &record, || selector.select(&record));
            let key: &S::Key = found.borrow();
            let hash = key.key_hash();
            match table.find(hash, |other| other == key) {
                Some(slot) => {
                    drop(found);
                    showing(record, |record| function(table.entry(slot).1, record));
                }
                None => {
                    let key = S::into_key(found);
                    table.add(hash, key, record);
                }
            }
        });
    }

    #[cold]
    #[inline(never)]
    fn empty(&mut self) -> Result<(), TaskStopped> {
        if self.folded < RECORDS_PER_KEY_MIN * self.table.len() {
            self.bypassed = BYPASSED_RECORDS;
        }
        self.folded = 0;
        for (hash, _, record) in self.table.drain() {
            self.next.push_hashed(hash, record, NO_TIME)?;
        }
        Ok(())
    }
}

impl<T: Data, S: KeySelector<T>, F: FnMut(&mut T, T)> Push<T> for Combiner<T, S, F> {
    #[inline(always)]
    fn push(&mut self, record: T, time: Timestamp) -> Result<(), TaskStopped> {
        if self.bypassed > 0 {
            self.bypassed -= 1;
            return self.next.push(record, time);
        }
        self.fold(record);
        self.folded += 1;
        if self.table.len() >= KEYS_MAX { self.empty() } else { Ok(()) }
    }

    fn control(&mut self, control: ControlElement) -> Result<(), TaskStopped> {
        if matches!(control, ControlElement::Barrier(_) | ControlElement::EndOfInput) {
            self.empty()?;
        }
        self.next.control(control)
    }

    fn flush(&mut self) -> Result<(), TaskStopped> {
        Ok(())
    }
}
