//! A double-ended queue that holds a single element without an allocation.
//!
//! Most keys have one open session, or one record that waits for a partner. A busy key has thousands and loses them at
//! the front, which rules out a small vector.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize, Serializer};

use super::long_list::ChunkedList;

/// Stored like a `VecDeque`. Invariant: `Many` has at least two elements.
#[derive(Debug, Clone, Deserialize)]
#[serde(from = "VecDeque<T>")]
pub(crate) enum SmallDeque<T> {
    Empty,
    One(T),
    Many(ChunkedList<T>),
}

impl<T> SmallDeque<T> {
    #[cfg_attr(not(debug_assertions), inline(always))]
    pub(crate) fn len(&self) -> usize {
        match self {
            Self::Empty => 0,
            Self::One(_) => 1,
            Self::Many(all) => all.len(),
        }
    }

    #[cfg_attr(not(debug_assertions), inline(always))]
    pub(crate) fn get(&self, index: usize) -> Option<&T> {
        match self {
            Self::Empty => None,
            Self::One(only) => (index == 0).then_some(only),
            Self::Many(all) => all.get(index),
        }
    }

    #[cfg_attr(not(debug_assertions), inline(always))]
    pub(crate) fn get_mut(&mut self, index: usize) -> Option<&mut T> {
        match self {
            Self::Empty => None,
            Self::One(only) => (index == 0).then_some(only),
            Self::Many(all) => all.get_mut(index),
        }
    }

    #[cfg_attr(not(debug_assertions), inline(always))]
    pub(crate) fn iter_from(&self, first: usize) -> impl Iterator<Item = &T> {
        (first..).map_while(|index| self.get(index))
    }

    /// Counts the leading elements for which `is_before` holds; it must hold for no later one.
    #[cfg_attr(not(debug_assertions), inline(always))]
    pub(crate) fn partition_point(&self, is_before: impl Fn(&T) -> bool) -> usize {
        match self {
            Self::Empty => 0,
            Self::One(only) => usize::from(is_before(only)),
            Self::Many(all) => all.partition_point(is_before),
        }
    }

    #[cfg_attr(not(debug_assertions), inline(always))]
    pub(crate) fn insert(&mut self, index: usize, element: T) {
        match self {
            Self::Empty => *self = Self::One(element),
            Self::Many(all) => all.insert(index, element),
            Self::One(_) => {
                let mut both = Vec::with_capacity(2);
                both.extend(self.remove(0));
                both.insert(index, element);
                *self = Self::Many(both.into());
            }
        }
    }

    #[cfg_attr(not(debug_assertions), inline(always))]
    pub(crate) fn remove(&mut self, index: usize) -> Option<T> {
        self.get(index)?;
        match std::mem::replace(self, Self::Empty) {
            Self::Empty => None,
            Self::One(only) => Some(only),
            Self::Many(mut all) => {
                let removed = all.remove(index);
                *self = if all.len() > 1 { Self::Many(all) } else { all.remove(0).map_or(Self::Empty, Self::One) };
                removed
            }
        }
    }
}

impl<T> From<VecDeque<T>> for SmallDeque<T> {
    fn from(mut all: VecDeque<T>) -> Self {
        if all.len() > 1 { Self::Many(Vec::from(all).into()) } else { all.pop_front().map_or(Self::Empty, Self::One) }
    }
}

impl<T: Serialize> Serialize for SmallDeque<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Empty => serializer.collect_seq(None::<T>),
            Self::One(only) => serializer.collect_seq([only]),
            Self::Many(all) => all.serialize(serializer),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_deque_behaves_and_serializes_like_vec_deque() {
        let mut random = fastrand::Rng::with_seed(1);
        let mut few = SmallDeque::Empty;
        let mut deque = VecDeque::new();
        for step in 0..2_000u32 {
            let index = random.usize(..=deque.len());
            if random.usize(..4) >= deque.len() {
                few.insert(index, step);
                deque.insert(index, step);
            } else {
                assert_eq!(few.remove(index), deque.remove(index));
                assert_eq!(few.remove(0), deque.pop_front());
            }
            assert!(few.iter_from(0).eq(&deque) && few.len() == deque.len());
            let stored = bitcode::serialize(&deque).unwrap();
            assert_eq!(bitcode::serialize(&few).unwrap(), stored);
            assert!(bitcode::deserialize::<SmallDeque<u32>>(&stored).unwrap().iter_from(0).eq(&deque));
        }
    }
}
