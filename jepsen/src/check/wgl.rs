//! The linearizability check of Wing, Gong and Lowe: a backtracking search with memoization.
//!
//! A configuration is the set of linearized operations plus the resulting state. Each configuration is searched once.
//! The search is exponential in the number of concurrent operations, so callers split histories by key
//! (`P-compositionality`).

use std::collections::HashSet;
use std::hash::Hash;

/// Sequential specification of an object.
pub trait Model {
    type State: Clone + Eq + Hash;
    type Input;
    type Output;

    fn init(&self) -> Self::State;

    /// Returns the next state, or `None` if the output is impossible. An `output` of `None` means unknown.
    fn step(&self, state: &Self::State, input: &Self::Input, output: Option<&Self::Output>) -> Option<Self::State>;
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Operation<I, O> {
    /// Earliest time at which the operation can take effect.
    pub call: u64,
    /// Latest time at which the operation can take effect; [`u64::MAX`] if unknown.
    pub latest: u64,
    pub input: I,
    /// `None`: the outcome is unknown.
    pub output: Option<O>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LinearizabilityVerdict {
    Linearizable,
    Not {
        /// Longest linearizable prefix, as operation indices.
        longest: Vec<usize>,
        /// Operation that could not be linearized after that prefix.
        stuck: usize,
    },
    Exhausted,
}

/// Searches for an order of the operations that the model allows and real time permits, in at most `steps` steps.
pub fn check<M: Model>(model: &M, operations: &[Operation<M::Input, M::Output>], steps: u64) -> LinearizabilityVerdict {
    LinearizationSearch::new(model, operations).run(steps)
}

/// Call and return events in a doubly linked list over indices, so that backtracking can remove and reinsert them.
struct CallReturnLinkedList {
    /// Operation index, and whether the entry is its return.
    entries: Vec<(usize, bool)>,
    next: Vec<usize>,
    previous: Vec<usize>,
    /// Call and return entry of each operation; `None`: the operation may take effect at any later time.
    places: Vec<(usize, Option<usize>)>,
}

/// Index of the sentinel entry.
const HEAD: usize = 0;

impl CallReturnLinkedList {
    fn new(intervals: &[(u64, u64)]) -> Self {
        let mut events: Vec<(u64, bool, usize)> = Vec::with_capacity(intervals.len() * 2);
        for (operation, &(call, latest)) in intervals.iter().enumerate() {
            events.push((call, false, operation));
            if latest != u64::MAX {
                events.push((latest, true, operation));
            }
        }
        // On a tie, calls sort before returns, because the operations may have been concurrent.
        events.sort_unstable();
        let count = events.len() + 1;
        let mut places = vec![(HEAD, None); intervals.len()];
        let mut entries = vec![(usize::MAX, false)];
        for (index, &(_, is_end, operation)) in events.iter().enumerate() {
            entries.push((operation, is_end));
            if is_end { places[operation].1 = Some(index + 1) } else { places[operation].0 = index + 1 }
        }
        let next = (1..=count).collect();
        let previous = (0..count).map(|index| index.saturating_sub(1)).collect();
        Self { entries, next, previous, places }
    }

    fn unlink(&mut self, entry: usize) {
        let previous = self.previous[entry];
        let next = self.next[entry];
        self.next[previous] = next;
        if let Some(slot) = self.previous.get_mut(next) {
            *slot = previous;
        }
    }

    fn link(&mut self, entry: usize) {
        let previous = self.previous[entry];
        let next = self.next[entry];
        self.next[previous] = entry;
        if let Some(slot) = self.previous.get_mut(next) {
            *slot = entry;
        }
    }

    fn lift(&mut self, operation: usize) {
        let (call, end) = self.places[operation];
        self.unlink(call);
        if let Some(end) = end {
            self.unlink(end);
        }
    }

    /// Undoes the most recent `lift`, relinking in reverse order.
    fn put_back(&mut self, operation: usize) {
        let (call, end) = self.places[operation];
        if let Some(end) = end {
            self.link(end);
        }
        self.link(call);
    }
}

struct LinearizationSearch<'a, M: Model> {
    model: &'a M,
    operations: &'a [Operation<M::Input, M::Output>],
    timeline: CallReturnLinkedList,
    /// Number of operations with a known end that are not yet linearized.
    open: usize,
    done: Vec<u64>,
    seen: HashSet<(Vec<u64>, M::State)>,
    stack: Vec<(usize, M::State)>,
    longest: Vec<usize>,
    stuck: usize,
}

impl<'a, M: Model> LinearizationSearch<'a, M> {
    fn new(model: &'a M, operations: &'a [Operation<M::Input, M::Output>]) -> Self {
        let intervals: Vec<(u64, u64)> = operations.iter().map(|op| (op.call, op.latest)).collect();
        Self {
            model,
            operations,
            timeline: CallReturnLinkedList::new(&intervals),
            open: operations.iter().filter(|op| op.latest != u64::MAX).count(),
            done: vec![0; operations.len().div_ceil(64)],
            seen: HashSet::new(),
            stack: Vec::new(),
            longest: Vec::new(),
            stuck: 0,
        }
    }

    fn run(mut self, steps: u64) -> LinearizabilityVerdict {
        let mut state = self.model.init();
        let mut entry = self.timeline.next[HEAD];
        for _ in 0..steps {
            if self.open == 0 {
                return LinearizabilityVerdict::Linearizable;
            }
            let (operation, is_end) = self.timeline.entries[entry];
            if is_end {
                // The operation returns before it could be linearized, so backtrack.
                self.note_stuck(operation);
                let Some((last, before)) = self.stack.pop() else {
                    return LinearizabilityVerdict::Not { longest: self.longest, stuck: self.stuck };
                };
                state = before;
                self.mark(last, false);
                self.timeline.put_back(last);
                entry = self.timeline.next[self.timeline.places[last].0];
            } else if let Some(after) = self.fits(operation, &state) {
                self.timeline.lift(operation);
                self.stack.push((operation, std::mem::replace(&mut state, after)));
                entry = self.timeline.next[HEAD];
            } else {
                entry = self.timeline.next[entry];
            }
        }
        LinearizabilityVerdict::Exhausted
    }

    /// Linearizes the operation and returns the next state; `None` if the model rejects it, the configuration was
    /// seen, or nothing is gained.
    ///
    /// An operation without an end may take effect later or never. Where it changes nothing, leaving it open therefore
    /// allows every order that linearizing it would. Otherwise the search would try each subset of the retries that a
    /// client made during an outage.
    fn fits(&mut self, operation: usize, state: &M::State) -> Option<M::State> {
        let op = &self.operations[operation];
        let after = self.model.step(state, &op.input, op.output.as_ref())?;
        if op.latest == u64::MAX && after == *state {
            return None;
        }
        self.mark(operation, true);
        if self.seen.insert((self.done.clone(), after.clone())) {
            return Some(after);
        }
        self.mark(operation, false);
        None
    }

    fn mark(&mut self, operation: usize, is_done: bool) {
        let bit = 1_u64 << (operation % 64);
        if is_done {
            self.done[operation / 64] |= bit;
        } else {
            self.done[operation / 64] &= !bit;
        }
        if self.operations[operation].latest != u64::MAX {
            self.open = if is_done { self.open - 1 } else { self.open + 1 };
        }
    }

    fn note_stuck(&mut self, operation: usize) {
        if self.stack.len() >= self.longest.len() {
            self.longest = self.stack.iter().map(|(operation, _)| *operation).collect();
            self.stuck = operation;
        }
    }
}
