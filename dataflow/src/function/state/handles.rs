//! State handles. The registry creates them, they are `Copy`, and each access borrows the context.

use std::marker::PhantomData;

use tidemill_model::key::Key;

use super::merging::{AccumulatorTable, Reduce};
use crate::function::{Aggregate, KeyedContext};
use crate::record::Data;
use crate::state::{ListTable, MapStateEntries, ValueTable};

/// Defines a handle: a state index that is `Copy` regardless of its type parameters.
macro_rules! handle {
    ($(#[$doc:meta])* $name:ident<$($parameter:ident),+>) => {
        $(#[$doc])*
        pub struct $name<$($parameter),+> {
            index: usize,
            types: PhantomData<fn() -> ($($parameter,)+)>,
        }

        impl<$($parameter),+> $name<$($parameter),+> {
            pub(super) fn new(index: usize) -> Self {
                Self { index, types: PhantomData }
            }
        }

        impl<$($parameter),+> Clone for $name<$($parameter),+> {
            fn clone(&self) -> Self {
                *self
            }
        }

        impl<$($parameter),+> Copy for $name<$($parameter),+> {}

        impl<$($parameter),+> Default for $name<$($parameter),+> {
            /// Returns an unregistered handle, which panics on use.
            fn default() -> Self {
                Self::new(usize::MAX)
            }
        }

        impl<$($parameter),+> std::fmt::Debug for $name<$($parameter),+> {
            fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                write!(formatter, concat!(stringify!($name), "({})"), self.index)
            }
        }
    };
}

handle! {
    /// One value per key, registered with [`StateRegistry::value`](super::StateRegistry::value).
    ValueState<V>
}

handle! {
    /// One list per key, registered with [`StateRegistry::list`](super::StateRegistry::list).
    ///
    /// With a time to live, elements expire individually. If reads refresh the time to live, a read refreshes all of
    /// the key's elements.
    ListState<T>
}

handle! {
    /// One map per key, registered with [`StateRegistry::map`](super::StateRegistry::map).
    ///
    /// With a time to live, entries expire individually.
    MapState<U, V>
}

handle! {
    /// One reduced value per key, registered with [`StateRegistry::reducing`](super::StateRegistry::reducing).
    ReducingState<V>
}

handle! {
    /// One accumulator per key, registered with [`StateRegistry::aggregating`](super::StateRegistry::aggregating).
    AggregatingState<T, A>
}

impl<V: Data> ValueState<V> {
    /// Returns the current key's value.
    pub fn get<'a, K: Key>(self, context: &'a mut KeyedContext<'_, K>) -> Option<&'a V> {
        context.runtime.states.state::<ValueTable<K, V>>(self.index).get(context.hash, context.key)
    }

    /// Returns the current key's value for modification. Counts as a write.
    pub fn get_mut<'a, K: Key>(self, context: &'a mut KeyedContext<'_, K>) -> Option<&'a mut V> {
        context.runtime.states.state::<ValueTable<K, V>>(self.index).get_mut(context.hash, context.key)
    }

    /// Returns the current key's value, inserting `make()` if absent. Counts as a write.
    pub fn get_or_insert_with<'a, K: Key>(
        self,
        context: &'a mut KeyedContext<'_, K>,
        make: impl FnOnce() -> V,
    ) -> &'a mut V {
        let table = context.runtime.states.state::<ValueTable<K, V>>(self.index);
        table.get_or_insert_with(context.hash, context.key, make)
    }

    /// Sets the current key's value.
    pub fn set<K: Key>(self, context: &mut KeyedContext<'_, K>, value: V) {
        context.runtime.states.state::<ValueTable<K, V>>(self.index).put(context.hash, context.key, value);
    }

    /// Removes and returns the current key's value.
    pub fn clear<K: Key>(self, context: &mut KeyedContext<'_, K>) -> Option<V> {
        context.runtime.states.state::<ValueTable<K, V>>(self.index).remove(context.hash, context.key)
    }
}

impl<T: Data> ListState<T> {
    /// Returns the current key's elements in insertion order.
    pub fn get<'a, K: Key>(self, context: &'a mut KeyedContext<'_, K>) -> &'a [T] {
        context.runtime.states.state::<ListTable<K, T>>(self.index).get(context.hash, context.key)
    }

    /// Adds an element.
    pub fn add<K: Key>(self, context: &mut KeyedContext<'_, K>, element: T) {
        self.extend(context, [element]);
    }

    /// Adds elements.
    pub fn extend<K: Key>(self, context: &mut KeyedContext<'_, K>, elements: impl IntoIterator<Item = T>) {
        context.runtime.states.state::<ListTable<K, T>>(self.index).extend(context.hash, context.key, elements);
    }

    /// Replaces the current key's elements.
    pub fn set<K: Key>(self, context: &mut KeyedContext<'_, K>, elements: Vec<T>) {
        context.runtime.states.state::<ListTable<K, T>>(self.index).set(context.hash, context.key, elements);
    }

    /// Removes and returns the current key's elements.
    pub fn clear<K: Key>(self, context: &mut KeyedContext<'_, K>) -> Vec<T> {
        context.runtime.states.state::<ListTable<K, T>>(self.index).clear(context.hash, context.key)
    }
}

impl<U: Ord + Data, V: Data> MapState<U, V> {
    /// Looks up `entry` in the current key's map.
    pub fn get<'a, K: Key>(self, context: &'a mut KeyedContext<'_, K>, entry: &U) -> Option<&'a V> {
        context.runtime.states.state::<MapStateEntries<K, U, V>>(self.index).maps.get(context.hash, context.key, entry)
    }

    /// Looks up `entry` in the current key's map for modification. Counts as a write.
    pub fn get_mut<'a, K: Key>(self, context: &'a mut KeyedContext<'_, K>, entry: &U) -> Option<&'a mut V> {
        context.runtime.states.state::<MapStateEntries<K, U, V>>(self.index).maps.get_mut(
            context.hash,
            context.key,
            entry,
        )
    }

    /// Inserts or replaces `entry` in the current key's map.
    pub fn put<K: Key>(self, context: &mut KeyedContext<'_, K>, entry: U, value: V) {
        context.runtime.states.state::<MapStateEntries<K, U, V>>(self.index).maps.put(
            context.hash,
            context.key,
            entry,
            value,
        );
    }

    /// Removes `entry` from the current key's map and returns its value.
    pub fn remove<K: Key>(self, context: &mut KeyedContext<'_, K>, entry: &U) -> Option<V> {
        context.runtime.states.state::<MapStateEntries<K, U, V>>(self.index).maps.remove(
            context.hash,
            context.key,
            entry,
        )
    }

    /// Returns whether the current key's map contains `entry`.
    pub fn contains<K: Key>(self, context: &mut KeyedContext<'_, K>, entry: &U) -> bool {
        self.get(context, entry).is_some()
    }

    /// Iterates over the current key's map, ordered by map key.
    pub fn iter<'a, K: Key>(self, context: &'a mut KeyedContext<'_, K>) -> impl Iterator<Item = (&'a U, &'a V)> {
        context.runtime.states.state::<MapStateEntries<K, U, V>>(self.index).maps.iter(context.hash, context.key, None)
    }

    /// Iterates like [`iter`](Self::iter), and skips the entries before `first`. Without a time to live, it reads
    /// none of them.
    pub fn iter_from<'a, K: Key>(
        self,
        context: &'a mut KeyedContext<'_, K>,
        first: U,
    ) -> impl Iterator<Item = (&'a U, &'a V)> {
        let entries = context.runtime.states.state::<MapStateEntries<K, U, V>>(self.index);
        entries.maps.iter(context.hash, context.key, Some(first))
    }

    /// Removes all entries of the current key.
    pub fn clear<K: Key>(self, context: &mut KeyedContext<'_, K>) {
        context.runtime.states.state::<MapStateEntries<K, U, V>>(self.index).maps.clear(context.hash, context.key);
    }
}

impl<V: Data> ReducingState<V> {
    /// Returns the current key's reduced value.
    pub fn get<'a, K: Key>(self, context: &'a mut KeyedContext<'_, K>) -> Option<&'a V> {
        let state = context.runtime.states.state::<AccumulatorTable<K, V, Reduce<V>>>(self.index);
        state.values.get(context.hash, context.key)
    }

    /// Reduces `value` into the current key's value.
    pub fn add<K: Key>(self, context: &mut KeyedContext<'_, K>, value: V) {
        let state = context.runtime.states.state::<AccumulatorTable<K, V, Reduce<V>>>(self.index);
        state.add(context.hash, context.key, value);
    }

    /// Removes and returns the current key's value.
    pub fn clear<K: Key>(self, context: &mut KeyedContext<'_, K>) -> Option<V> {
        let state = context.runtime.states.state::<AccumulatorTable<K, V, Reduce<V>>>(self.index);
        state.values.remove(context.hash, context.key)
    }
}

impl<T: 'static, A: Aggregate<T>> AggregatingState<T, A> {
    /// Returns the result of the current key's accumulator.
    pub fn get<K: Key>(self, context: &mut KeyedContext<'_, K>) -> Option<A::Out> {
        let state = context.runtime.states.state::<AccumulatorTable<K, A::Accumulator, A>>(self.index);
        state.result::<T>(context.hash, context.key)
    }

    /// Adds a record to the current key's accumulator.
    pub fn add<K: Key>(self, context: &mut KeyedContext<'_, K>, record: T) {
        let state = context.runtime.states.state::<AccumulatorTable<K, A::Accumulator, A>>(self.index);
        state.add_to(context.hash, context.key, record);
    }

    /// Removes the current key's accumulator.
    pub fn clear<K: Key>(self, context: &mut KeyedContext<'_, K>) {
        let state = context.runtime.states.state::<AccumulatorTable<K, A::Accumulator, A>>(self.index);
        state.values.remove(context.hash, context.key);
    }
}
