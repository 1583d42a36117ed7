//! Memory for the values of one row, which each thread reuses.

use std::cell::Cell;

use bumpalo::Bump;

/// A larger arena is freed, so that one long row does not keep its memory.
const KEPT_BYTES: usize = 1 << 20;

thread_local! {
    static ARENA: Cell<Option<Box<Bump>>> = const { Cell::new(None) };
}

/// Lends an empty arena. A call within `work` gets a new one.
#[inline(always)]
pub fn with_arena<R>(work: impl FnOnce(&Bump) -> R) -> R {
    let arena = LentArena(Some(ARENA.take().unwrap_or_default()));
    work(arena.0.as_deref().expect("only the drop takes the arena"))
}

/// Returns the arena when it is dropped, so that the work's result is written in its final place.
struct LentArena(Option<Box<Bump>>);

impl Drop for LentArena {
    #[inline(always)]
    fn drop(&mut self) {
        if let Some(mut arena) = self.0.take().filter(|arena| arena.allocated_bytes() <= KEPT_BYTES) {
            arena.reset();
            ARENA.replace(Some(arena));
        }
    }
}
