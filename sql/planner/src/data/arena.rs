//! Memory for the values of one row, which each thread reuses.

use std::cell::Cell;

use bumpalo::Bump;

/// A larger arena is freed, so that one long row does not keep its memory.
const KEPT_BYTES: usize = 1 << 20;

thread_local! {
    static ARENA: Cell<Option<Bump>> = const { Cell::new(None) };
}

/// Lends an empty arena. A call within `work` gets a new one.
#[inline(always)]
pub fn with_arena<R>(work: impl FnOnce(&Bump) -> R) -> R {
    let mut arena = ARENA.take().unwrap_or_default();
    let result = work(&arena);
    if arena.allocated_bytes() <= KEPT_BYTES {
        arena.reset();
        ARENA.set(Some(arena));
    }
    result
}
