//! Windows that buffer all their records for a user function.

use tidemill_model::key::Key;

use super::WindowFunction;
use crate::engine::state_shape::StateKind;
use crate::engine::window::{FiredWindowContents, PaneSharingMode};
use crate::function::{Collector, ProcessWindowFunction, WindowContext};
use crate::record::{Data, Timestamp};
use crate::sink::Subtask;
use crate::user_error::UserError;

/// Keeps all records of a window.
#[derive(Clone)]
pub struct ProcessWindow<F>(pub F);

impl<K: Key, T: Data, F: ProcessWindowFunction<K, T>> WindowFunction<K, T> for ProcessWindow<F> {
    type Contents = Vec<T>;
    type Out = F::Out;
    const KIND: StateKind = StateKind::List;
    const SHARING: PaneSharingMode = PaneSharingMode::Panes;

    fn open(&mut self, subtask: Subtask) -> Result<(), UserError> {
        self.0.open(subtask)
    }

    #[inline]
    fn first(&mut self, record: T, _time: Timestamp) -> Vec<T> {
        vec![record]
    }

    #[inline]
    fn add(&mut self, contents: &mut Vec<T>, record: T, _time: Timestamp) {
        contents.push(record);
    }

    fn merge(&mut self, into: &mut Vec<T>, mut from: Vec<T>) {
        into.append(&mut from);
    }

    fn fire(
        &mut self,
        contents: FiredWindowContents<'_, Vec<T>>,
        context: &mut WindowContext<'_, K>,
        out: &mut Collector<F::Out>,
    ) -> Result<(), UserError> {
        self.0.process(contents.get(), context, out)
    }
}
