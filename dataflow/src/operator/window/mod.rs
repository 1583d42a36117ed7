//! Keyed windows: window functions, and the operator that runs the window engine for each key.

mod aggregate;
mod by_pane;
mod by_session;
mod call;
mod elements;
mod evicting;
mod function;
mod host;
mod joined;
mod loading;
mod operator;
mod pane_firing;
mod representation;
mod spilling;
mod state;

use std::marker::PhantomData;

use tidemill_model::execution::Failure;

use self::operator::WindowOperator;
use crate::engine::window::WindowDefinition;
use crate::flow::OperatorIndex;
use crate::function::OutputTag;
use crate::key_selector::KeySelector;
use crate::keyed;
use crate::pipe::{OperatorPlacement, Pipe};
use crate::push::Push;
use crate::record::Data;
use crate::task::{Task, TaskSetup};

pub use aggregate::{
    AggregateWindow, CountAggregator, FoldAggregator, NoMergeFunction, ReduceAggregator, UserAggregator,
    WindowAggregator,
};
pub use elements::ProcessWindow;
pub use evicting::{EvictingWindow, Eviction, NoEvictor};
pub use function::{FixedSessionGap, NoSessionGap, SessionGap, WindowFunction};
pub use joined::{CoGroupWindow, PairWindow, Sides};

/// A keyed exchange followed by windows.
pub struct Window<T, S, G, F> {
    records: PhantomData<fn(T)>,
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
        Self { records: PhantomData, selector, gap, function, windowing, late, operator }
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
        keyed::fuse::<WindowOperator<T, S, G, F>>(self, self.operator, next, setup)
    }

    fn check_state(&self, setup: &TaskSetup) -> Result<(), Failure> {
        keyed::check_state::<WindowOperator<T, S, G, F>>(self, self.operator, setup)
    }

    fn place(self, placement: &mut OperatorPlacement<'_>) -> Self {
        placement.whole_vertex();
        self
    }
}
