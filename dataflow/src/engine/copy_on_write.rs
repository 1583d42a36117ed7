//! A value shared with snapshots and copied on write.

use std::sync::Arc;

/// A value that is either exclusively owned or shared with a snapshot.
///
/// An enum tag tracks ownership, so mutation needs no atomic reference count check.
#[derive(Debug, Clone)]
pub enum CopyOnWrite<T> {
    /// Exclusively owned.
    Own(T),
    /// Immutable, because a snapshot may still hold it.
    Shared(Arc<T>),
}

impl<T> CopyOnWrite<T> {
    /// Borrows the value.
    #[inline(always)]
    pub fn get(&self) -> &T {
        match self {
            Self::Own(value) => value,
            Self::Shared(value) => value,
        }
    }
}

impl<T: Default> CopyOnWrite<T> {
    /// Returns a snapshot that later changes do not affect.
    pub fn share(&mut self) -> Arc<T> {
        let shared = match std::mem::take(self) {
            Self::Own(value) => Arc::new(value),
            Self::Shared(shared) => shared,
        };
        *self = Self::Shared(Arc::clone(&shared));
        shared
    }
}

impl<T: Default + Clone> CopyOnWrite<T> {
    /// Borrows the value mutably, copying it if still shared.
    #[inline(always)]
    pub fn get_mut(&mut self) -> &mut T {
        if let Self::Shared(_) = self {
            self.unshare();
        }
        match self {
            Self::Own(value) => value,
            Self::Shared(_) => unreachable!("it was made its owner's own"),
        }
    }

    #[cold]
    #[inline(never)]
    fn unshare(&mut self) {
        let value = self.take();
        *self = Self::Own(value);
    }

    /// Takes the value and leaves the default.
    pub fn take(&mut self) -> T {
        match std::mem::take(self) {
            Self::Own(value) => value,
            // A fully written snapshot has released its reference.
            Self::Shared(shared) => Arc::try_unwrap(shared).unwrap_or_else(|shared| (*shared).clone()),
        }
    }
}

impl<T: Default> Default for CopyOnWrite<T> {
    fn default() -> Self {
        Self::Own(T::default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn value_is_copied_only_while_shared() {
        let mut value = CopyOnWrite::Own(vec![1]);
        let place = value.get().as_ptr();
        let one = value.share();
        let other = value.share();
        value.get_mut().push(2);
        assert_eq!((value.get(), &*one, &*other), (&vec![1, 2], &vec![1], &vec![1]));
        assert_ne!(value.get().as_ptr(), place);
        let place = value.get().as_ptr();
        drop(value.share());
        assert_eq!(value.get_mut().as_ptr(), place);
        assert_eq!((value.take(), value.get()), (vec![1, 2], &Vec::new()));
    }
}
