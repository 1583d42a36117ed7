//! A list that stays fast when it is long: insertions and removals move one run, and one element of each later run.
//!
//! In batch mode, one key may have millions of windows, which arrive in any order and leave at the front.

use std::collections::VecDeque;
use std::ops::{Index, IndexMut};

use serde::ser::SerializeSeq;
use serde::{Deserialize, Serialize, Serializer};

const RUN: usize = if cfg!(test) { 4 } else { 2048 };

/// Stored like a `Vec`.
#[derive(Debug, Clone, Deserialize)]
#[serde(from = "Vec<T>")]
pub(crate) struct ChunkedList<T> {
    /// Invariant: at most two runs long, and empty only if the list is.
    head: VecDeque<T>,
    /// Invariant: not empty, and each run but the last has `RUN` elements.
    #[expect(clippy::box_collection, reason = "most lists are short, and each key has one")]
    rest: Option<Box<VecDeque<VecDeque<T>>>>,
}

impl<T> Default for ChunkedList<T> {
    fn default() -> Self {
        Self { head: VecDeque::new(), rest: None }
    }
}

impl<T> ChunkedList<T> {
    #[inline]
    pub(crate) fn len(&self) -> usize {
        let rest = self.rest.as_ref().map_or(0, |runs| (runs.len() - 1) * RUN + runs.back().map_or(0, VecDeque::len));
        self.head.len() + rest
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.head.is_empty()
    }

    #[inline]
    pub(crate) fn get(&self, index: usize) -> Option<&T> {
        match index.checked_sub(self.head.len()) {
            None => self.head.get(index),
            Some(index) => self.rest.as_ref()?.get(index / RUN)?.get(index % RUN),
        }
    }

    #[inline]
    pub(crate) fn get_mut(&mut self, index: usize) -> Option<&mut T> {
        match index.checked_sub(self.head.len()) {
            None => self.head.get_mut(index),
            Some(index) => self.rest.as_mut()?.get_mut(index / RUN)?.get_mut(index % RUN),
        }
    }

    #[inline]
    pub(crate) fn last_mut(&mut self) -> Option<&mut T> {
        self.get_mut(self.len().checked_sub(1)?)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &T> {
        self.iter_from(0)
    }

    pub(crate) fn iter_from(&self, first: usize) -> impl Iterator<Item = &T> {
        (first..).map_while(|index| self.get(index))
    }

    pub(crate) fn into_items(self) -> impl Iterator<Item = T> {
        self.head.into_iter().chain(self.rest.into_iter().flat_map(|runs| runs.into_iter().flatten()))
    }

    /// Counts the leading elements for which `is_before` holds; it must hold for no later one.
    #[inline]
    pub(crate) fn partition_point(&self, is_before: impl Fn(&T) -> bool) -> usize {
        let Some(runs) = self.rest.as_ref().filter(|_| self.head.back().is_some_and(&is_before)) else {
            return self.head.partition_point(is_before);
        };
        let run = runs.partition_point(|run| run.back().is_some_and(&is_before)).min(runs.len() - 1);
        self.head.len() + run * RUN + runs[run].partition_point(is_before)
    }

    #[inline]
    pub(crate) fn insert(&mut self, index: usize, element: T) {
        if let Some(runs) = self.rest.as_mut().filter(|_| index > self.head.len()) {
            return insert_into_runs(runs, index - self.head.len(), element);
        }
        if self.head.capacity() == 0 {
            // Most keys have one window at a time.
            self.head.reserve_exact(1);
        }
        self.head.insert(index, element);
        if self.head.len() > 2 * RUN {
            self.rest.get_or_insert_default().push_front(self.head.split_off(self.head.len() - RUN));
        }
    }

    #[inline]
    pub(crate) fn remove(&mut self, index: usize) -> Option<T> {
        let Some(runs) = &mut self.rest else { return self.head.remove(index) };
        let removed = match index.checked_sub(self.head.len()) {
            None => self.head.remove(index),
            Some(index) => remove_from_runs(runs, index),
        };
        if self.head.is_empty() {
            self.head = runs.pop_front().unwrap_or_default();
        }
        self.rest.take_if(|runs| runs.is_empty());
        removed
    }

    pub(crate) fn retain(&mut self, keep: impl FnMut(&T) -> bool) {
        *self = std::mem::take(self).into_items().filter(keep).collect();
    }
}

#[cold]
fn insert_into_runs<T>(runs: &mut VecDeque<VecDeque<T>>, index: usize, element: T) {
    let (mut carried, mut place) = (Some(element), index % RUN);
    for run in runs.range_mut(index / RUN..) {
        let Some(element) = carried else { break };
        carried = if run.len() == RUN { run.pop_back() } else { None };
        run.insert(std::mem::take(&mut place), element);
    }
    runs.extend(carried.map(|element| VecDeque::from([element])));
}

#[cold]
fn remove_from_runs<T>(runs: &mut VecDeque<VecDeque<T>>, index: usize) -> Option<T> {
    let removed = runs.get_mut(index / RUN)?.remove(index % RUN)?;
    for later in index / RUN + 1..runs.len() {
        let moved = runs[later].pop_front();
        runs[later - 1].extend(moved);
    }
    if runs.back().is_some_and(VecDeque::is_empty) {
        runs.pop_back();
    }
    Some(removed)
}

impl<T> FromIterator<T> for ChunkedList<T> {
    fn from_iter<I: IntoIterator<Item = T>>(elements: I) -> Self {
        let mut list = Self::default();
        elements.into_iter().for_each(|element| list.insert(list.len(), element));
        list
    }
}

impl<T> From<Vec<T>> for ChunkedList<T> {
    fn from(all: Vec<T>) -> Self {
        if all.len() <= RUN { Self { head: all.into(), rest: None } } else { all.into_iter().collect() }
    }
}

impl<T> Index<usize> for ChunkedList<T> {
    type Output = T;

    fn index(&self, index: usize) -> &T {
        self.get(index).expect("the index is within the list")
    }
}

impl<T> IndexMut<usize> for ChunkedList<T> {
    fn index_mut(&mut self, index: usize) -> &mut T {
        self.get_mut(index).expect("the index is within the list")
    }
}

impl<T: PartialEq> PartialEq for ChunkedList<T> {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl<T: Serialize> Serialize for ChunkedList<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut list = serializer.serialize_seq(Some(self.len()))?;
        self.iter().try_for_each(|element| list.serialize_element(element))?;
        list.end()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chunked_list_behaves_like_a_vector() {
        let (mut list, mut plain, mut chance) = (ChunkedList::default(), Vec::new(), 1_u64);
        for step in 0..20_000_u64 {
            chance = chance.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            let number = (chance >> 40) % 100;
            let index = plain.partition_point(|other| *other < number);
            assert_eq!(list.partition_point(|other| *other < number), index);
            if (chance >> 60) % 4 <= step / 200 % 2 * 2 {
                plain.insert(index, number);
                list.insert(index, number);
            } else {
                assert_eq!(list.remove(index), (index < plain.len()).then(|| plain.remove(index)));
            }
            assert!(list.iter().eq(&plain) && list.len() == plain.len() && list.is_empty() == plain.is_empty());
        }
    }
}
