//! Keyed windows: window functions, and the operator that runs the window engine for each key.

mod aggregate;
mod by_pane;
mod by_session;
mod deferred;
mod elements;
mod evicting;
mod host;
mod joined;
mod loading;
mod operator;
mod spilling;
mod state;

use tidemill_model::execution::Failure;
use tidemill_model::key::Key;

use self::operator::WindowOperator;
use self::state::WindowState;
use crate::engine::state_shape::StateKind;
use crate::engine::window::{FiredWindowContents, PaneSharingMode, WindowDefinition};
use crate::flow::OperatorIndex;
use crate::function::{Collector, OutputTag, WindowContext};
use crate::key_selector::KeySelector;
use crate::pipe::{Input, OperatorPlacement, Pipe};
use crate::push::Push;
use crate::record::{Data, Timestamp};
use crate::sink::Subtask;
use crate::task::{Task, TaskSetup};
use crate::user_error::UserError;

pub use aggregate::{
    AggregateWindow, FoldAggregator, NoMergeFunction, ReduceAggregator, UserAggregator, WindowAggregator,
};
pub use elements::ProcessWindow;
pub use evicting::{EvictingWindow, Eviction, NoEvictor};
pub use joined::{CoGroupWindow, PairWindow, Sides};

/// Maximum number of keys fired between mailbox polls.
const FIRED_PER_POLL: usize = 256;

/// Defines a window's stored contents and its output when it fires.
pub trait WindowFunction<K: Key, T>: Clone + Send + Sync + 'static {
    /// The state of a non-empty window.
    type Contents: Data;
    /// The output record type.
    type Out: Data;

    /// The state kind recorded in snapshots.
    const KIND: StateKind;

    /// Whether overlapping windows may share contents.
    const SHARING: PaneSharingMode;

    /// Whether contents can be merged. Sessions require merging.
    const MERGES: bool = true;

    /// Whether firing leaves the contents unchanged, so that they can be kept by pane.
    const BY_PANE: bool = matches!(Self::SHARING, PaneSharingMode::Panes);

    /// Returns whether this function's overlapping windows may share contents.
    fn sharing(&self) -> PaneSharingMode {
        Self::SHARING
    }

    /// Returns the number of records that a window retains, if it discards the others. A restore cannot raise it.
    fn records_kept(&self) -> Option<u64> {
        None
    }

    /// Returns the built-in aggregate whose results the contents are, if any. Another one cannot restore them.
    fn built_in(&self) -> Option<&'static str> {
        None
    }

    /// Called once in each subtask, before the first record.
    fn open(&mut self, _subtask: Subtask) -> Result<(), UserError> {
        Ok(())
    }

    /// Creates the contents from the first record.
    fn first(&mut self, record: T, time: Timestamp) -> Self::Contents;

    /// Adds a record to the contents.
    fn add(&mut self, contents: &mut Self::Contents, record: T, time: Timestamp);

    /// Adds a record, creating the contents if they are `None`.
    #[inline(always)]
    fn fold(&mut self, contents: &mut Option<Self::Contents>, record: T, time: Timestamp) {
        match contents {
            Some(contents) => self.add(contents, record, time),
            None => *contents = Some(self.first(record, time)),
        }
    }

    /// Merges the contents of a later pane or session into `into`.
    fn merge(&mut self, into: &mut Self::Contents, from: Self::Contents);

    /// Emits the results of a firing window.
    fn fire(
        &mut self,
        contents: FiredWindowContents<'_, Self::Contents>,
        context: &mut WindowContext<'_, K>,
        out: &mut Collector<Self::Out>,
    ) -> Result<(), UserError>;

    /// Emits some of the results that `fire` has put off. Returns false if there were none.
    #[inline]
    fn emit_more(&mut self, _out: &mut Collector<Self::Out>) -> bool {
        false
    }
}

/// Extracts a record's session gap, for sessions with dynamic gaps.
pub trait SessionGap<T>: Clone + Send + Sync + 'static {
    /// Returns the gap in milliseconds.
    fn gap(&mut self, record: &T) -> i64;
}

/// Placeholder for windows without dynamic gaps.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NoSessionGap;

impl<T> SessionGap<T> for NoSessionGap {
    #[inline(always)]
    fn gap(&mut self, _record: &T) -> i64 {
        0
    }
}

/// A keyed exchange followed by windows.
pub struct Window<T, S, G, F> {
    input: Input<T>,
    selector: S,
    gap: G,
    function: F,
    windowing: WindowDefinition<T>,
    late: Option<OutputTag<T>>,
    operator: OperatorIndex,
}

impl<T, S, G, F> Window<T, S, G, F> {
    /// Keys records by `selector`, assigns them to windows by `windowing`, and computes results with `function`. Late
    /// records go to the side output `late`. If it is `None`, they are discarded and counted.
    pub fn new(
        selector: S,
        (windowing, gap): (WindowDefinition<T>, G),
        function: F,
        late: Option<OutputTag<T>>,
        operator: OperatorIndex,
    ) -> Self {
        Self { input: Input::new(), selector, gap, function, windowing, late, operator }
    }
}

impl<T, S, G, F> Pipe for Window<T, S, G, F>
where
    T: Data,
    S: KeySelector<T>,
    G: SessionGap<T>,
    F: WindowFunction<S::Key, T>,
{
    type Out = F::Out;
    type Placed = Self;

    fn fuse<N: Push<F::Out> + 'static>(&self, next: N, setup: &TaskSetup) -> Result<Box<dyn Task>, Failure> {
        self.input.fuse(WindowOperator::new(self, next, setup)?, setup)
    }

    fn check_state(&self, setup: &TaskSetup) -> Result<(), Failure> {
        WindowState::<S::Key, F::Contents, T>::open(self, setup, None).map(|(state, _)| state.park(setup))
    }

    fn place(self, placement: &mut OperatorPlacement<'_>) -> Self {
        placement.whole_vertex();
        self
    }
}
