//! Windows over two streams, which buffer each stream's records separately.

use serde::{Deserialize, Serialize, Serializer};
use smallvec::SmallVec;
use tidemill_model::key::Key;

use super::WindowFunction;
use crate::engine::state_shape::StateKind;
use crate::engine::window::{FiredWindowContents, PaneSharingMode};
use crate::function::{Collector, Either, WindowContext};
use crate::record::{Data, Timestamp};
use crate::user_error::UserError;

/// A window's records from two streams. Snapshots store this type.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Sides<L, R> {
    left: JoinSideRecords<L>,
    right: JoinSideRecords<R>,
}

/// The records of one stream, stored like a `Vec`. Most keys of a join have a single record, which needs no allocation.
#[derive(Debug, Clone, Deserialize)]
#[serde(from = "Vec<T>")]
struct JoinSideRecords<T>(SmallVec<[T; 1]>);

impl<T> From<Vec<T>> for JoinSideRecords<T> {
    fn from(records: Vec<T>) -> Self {
        Self(records.into())
    }
}

impl<T: Serialize> Serialize for JoinSideRecords<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.as_slice().serialize(serializer)
    }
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
    const SHARING: PaneSharingMode = PaneSharingMode::Panes;

    #[inline]
    fn first(&mut self, record: Either<L, R>, time: Timestamp) -> Sides<L, R> {
        let mut sides = Sides { left: JoinSideRecords(SmallVec::new()), right: JoinSideRecords(SmallVec::new()) };
        <Self as WindowFunction<K, Either<L, R>>>::add(self, &mut sides, record, time);
        sides
    }

    #[inline]
    fn add(&mut self, sides: &mut Sides<L, R>, record: Either<L, R>, _time: Timestamp) {
        match record {
            Either::Left(record) => sides.left.0.push(record),
            Either::Right(record) => sides.right.0.push(record),
        }
    }

    fn merge(&mut self, into: &mut Sides<L, R>, mut from: Sides<L, R>) {
        into.left.0.append(&mut from.left.0);
        into.right.0.append(&mut from.right.0);
    }

    fn fire(
        &mut self,
        contents: FiredWindowContents<'_, Sides<L, R>>,
        context: &mut WindowContext<'_, K>,
        out: &mut Collector<O>,
    ) -> Result<(), UserError> {
        let sides = contents.get();
        (self.function)(context.key, &sides.left.0, &sides.right.0, &mut self.results);
        self.results.drain(..).for_each(|record| out.emit(record));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::FORMS;

    mod released {
        #[derive(Clone, serde::Serialize, serde::Deserialize)]
        pub(super) struct Sides {
            pub(super) left: Vec<char>,
            pub(super) right: Vec<u8>,
        }
    }

    #[test]
    fn window_join_state_encoding_is_stable() {
        let released = released::Sides { left: vec!['a'], right: vec![7, 8, 9] };
        for form in FORMS {
            let stored = form.encode_entries(&[(&1u8, &released)]).unwrap();
            let read: Vec<(u8, Sides<char, u8>)> = form.decode_entries(&stored).unwrap();
            let [(key, sides)] = &read[..] else { panic!("one entry was stored") };
            assert_eq!((&sides.left.0[..], &sides.right.0[..]), (&released.left[..], &released.right[..]));
            assert_eq!(form.encode_entries(&[(key, sides)]).unwrap(), stored);
        }
    }
}
