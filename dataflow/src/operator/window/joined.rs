//! Windows over two streams, which buffer each stream's records separately.

use serde::{Deserialize, Serialize};
use tidemill_model::key::Key;

use super::WindowFunction;
use crate::engine::state_shape::StateKind;
use crate::engine::window::{Contents, Sharing};
use crate::function::{Collector, Either, WindowContext};
use crate::record::{Data, Timestamp};
use crate::user_error::UserError;

/// A window's records from two streams.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sides<L, R> {
    /// Records of the first stream.
    pub left: Vec<L>,
    /// Records of the second stream.
    pub right: Vec<R>,
}

/// Calls a function with all records of both streams in a window.
pub struct CoGroupWindow<F, O> {
    function: F,
    /// Scratch space for the results of one key.
    results: Vec<O>,
}

impl<F, O> CoGroupWindow<F, O> {
    /// Wraps `function`.
    pub fn new(function: F) -> Self {
        Self { function, results: Vec::new() }
    }
}

impl<F: Clone, O> Clone for CoGroupWindow<F, O> {
    fn clone(&self) -> Self {
        Self::new(self.function.clone())
    }
}

impl<K, L, R, F, O> WindowFunction<K, Either<L, R>> for CoGroupWindow<F, O>
where
    K: Key,
    L: Data,
    R: Data,
    O: Data,
    F: FnMut(&K, &[L], &[R], &mut Vec<O>) + Clone + Send + Sync + 'static,
{
    type Contents = Sides<L, R>;
    type Out = O;
    const KIND: StateKind = StateKind::TwoLists;
    const SHARING: Sharing = Sharing::Panes;

    #[inline]
    fn first(&mut self, record: Either<L, R>, time: Timestamp) -> Sides<L, R> {
        let mut sides = Sides { left: Vec::new(), right: Vec::new() };
        <Self as WindowFunction<K, Either<L, R>>>::add(self, &mut sides, record, time);
        sides
    }

    #[inline]
    fn add(&mut self, sides: &mut Sides<L, R>, record: Either<L, R>, _time: Timestamp) {
        match record {
            Either::Left(record) => sides.left.push(record),
            Either::Right(record) => sides.right.push(record),
        }
    }

    fn merge(&mut self, into: &mut Sides<L, R>, mut from: Sides<L, R>) {
        into.left.append(&mut from.left);
        into.right.append(&mut from.right);
    }

    fn fire(
        &mut self,
        contents: Contents<'_, Sides<L, R>>,
        context: &mut WindowContext<'_, K>,
        out: &mut Collector<O>,
    ) -> Result<(), UserError> {
        let sides = contents.get();
        (self.function)(context.key, &sides.left, &sides.right, &mut self.results);
        self.results.drain(..).for_each(|record| out.emit(record));
        Ok(())
    }
}
