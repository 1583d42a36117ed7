//! Window settings and construction of the window operator.

use tidemill_dataflow::engine::window::{AnyTrigger, Assigner, Error, WindowDefinition};
use tidemill_dataflow::flow::{self, FlowBuilder, VertexIndex};
use tidemill_dataflow::function::OutputTag;
use tidemill_dataflow::key_selector::KeySelector;
use tidemill_dataflow::operator::CombineScope;
use tidemill_dataflow::operator::window::{Eviction, Window, WindowFunction};
use tidemill_dataflow::record::Data;

use super::windows::{WindowKind, Windows};
use crate::environment::Environment;
use crate::stream::{DataStream, keyed_types};

pub(super) struct WindowSettings<T, W, E> {
    pub(super) windows: Windows<W>,
    pub(super) trigger: Option<AnyTrigger<T>>,
    pub(super) evictor: E,
    /// In milliseconds.
    pub(super) lateness: i64,
    pub(super) late: Option<OutputTag<T>>,
    pub(super) parallelism: u32,
    /// Error from an invalid setting, if any, to be reported by `execute`.
    pub(super) error: Option<Error>,
}

/// The window operator built from `WindowSettings`.
pub(super) type WindowedPipe<T, W, E, S, F> =
    Window<T, S, <W as WindowKind<T>>::Gap, <E as Eviction<T>>::Around<<S as KeySelector<T>>::Key, F>>;

impl<T: Data, W, E> WindowSettings<T, W, E> {
    pub(super) fn new(windows: Windows<W>, evictor: E, parallelism: u32) -> Self {
        Self { windows, trigger: None, evictor, lateness: 0, late: None, parallelism, error: None }
    }
}

impl<T: Data, W: WindowKind<T>, E: Eviction<T>> WindowSettings<T, W, E> {
    /// Adds the operator. `exchange` connects the inputs to the new vertex, and learns which records it may combine.
    pub(super) fn operate<S, F>(
        self,
        environment: Environment,
        name: &str,
        (selector, function): (S, F),
        exchange: impl FnOnce(&mut FlowBuilder, VertexIndex, CombineScope),
    ) -> DataStream<WindowedPipe<T, W, E, S, F>>
    where
        S: KeySelector<T>,
        F: WindowFunction<S::Key, T>,
    {
        let Self { windows, trigger, evictor, lateness, late, parallelism, error } = self;
        let mut details = keyed_types::<S::Key, T, F::Out>();
        let assigner = windows.assigner();
        details.push(format!("{assigner:?}, trigger {trigger:?}, evictor {evictor:?}, lateness {lateness} ms"));
        let (function, merges) = (evictor.wrap(function), <E::Around<S::Key, F> as WindowFunction<S::Key, T>>::MERGES);
        let requires_time = assigner.as_ref().is_ok_and(Assigner::requires_time);
        let windowing = error.map_or(assigner, Err).and_then(|assigner| {
            if assigner.merges() && !merges {
                return Err(Error::ContentsCannotMerge);
            }
            if assigner.merges() && F::MERGES && function.sharing() != E::Around::<S::Key, F>::SHARING {
                eprintln!(
                    "warning: operator {name:?} merges sessions, and counts its initial value once for each; give \
                     fold_merging a neutral value, such as 0 for a sum"
                );
            }
            let trigger = trigger.or_else(|| windows.kind.trigger());
            Ok(WindowDefinition::new(assigner, trigger, lateness, function.sharing())?
                .with_custom(windows.kind.custom()))
        });
        let (vertex, operator, windowing) = environment.build(|builder| {
            builder.check_type::<F::Contents>();
            let target = builder.add_vertex(parallelism);
            // A side output needs each late record.
            let combinable = windowing.as_ref().ok().filter(|_| late.is_none());
            exchange(builder, target, combinable.map_or(CombineScope::NOTHING, CombineScope::of_windows));
            let operator = builder.add_operator(target, name, details);
            builder.mark_needs_time(operator);
            if requires_time {
                builder.mark_requires_time(operator);
            }
            builder.mark_has_side_outputs(operator);
            builder.mark_assigns_time(operator);
            let windowing = windowing.unwrap_or_else(|reason| {
                builder.add_defect(flow::Error::Window { operator: name.to_owned(), reason });
                WindowDefinition::count(1).expect("one is not zero")
            });
            (target, operator, windowing)
        });
        let gap = windows.kind.into_gap();
        let pipe = Window::new(selector, (windowing, gap), function, late, operator);
        DataStream { environment, pipe, vertex, operator }
    }
}
