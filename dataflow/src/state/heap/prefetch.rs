//! CPU cache prefetching.

/// Number of keys between a prefetch and the use of its memory.
pub(crate) const PREFETCH_DISTANCE: usize = 16;

/// Number of keys of a batch that are prefetched together. Their memory fits in the L1 cache.
pub(crate) const PREFETCH_BLOCK: usize = 64;

/// Size of entries that fit in the L2 cache. Below this size, prefetching costs more than it saves.
pub(in crate::state) const CACHED_BYTES: usize = 512 * 1024;

/// Size of entries from which buckets are also prefetched a block ahead. Smaller tables stay in the L3 cache.
pub(in crate::state) const DISTANT_BYTES: usize = 4 * 1024 * 1024;

/// Prefetches the first three cache lines and the last one of `place`, which need not be valid.
#[inline(always)]
pub(crate) fn prefetch<T>(place: *const T) {
    #[cfg(target_arch = "x86_64")]
    {
        use std::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};
        let first = place.cast::<i8>();
        #[expect(unsafe_code, reason = "the only way to prefetch; it makes keyed updates faster by more than a tenth")]
        // SAFETY: PREFETCHT0 is a hint: it reads nothing into the program, changes nothing and faults at no address
        // (Intel SDM, volume 2, PREFETCHh).
        unsafe {
            _mm_prefetch::<_MM_HINT_T0>(first);
            if size_of::<T>() > 64 {
                _mm_prefetch::<_MM_HINT_T0>(first.wrapping_add(64));
            }
            if size_of::<T>() > 128 {
                _mm_prefetch::<_MM_HINT_T0>(first.wrapping_add(128));
            }
            // Large tables start at a cache line, so slots whose size divides it lie in one.
            if !64usize.is_multiple_of(size_of::<T>()) {
                _mm_prefetch::<_MM_HINT_T0>(first.wrapping_add(size_of::<T>().saturating_sub(1)));
            }
        }
    }
    #[cfg(not(target_arch = "x86_64"))]
    let _ = place;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_address_can_be_prefetched() {
        let values = vec![[7u8; 100]; 3];
        (0..5).for_each(|index| prefetch(values.as_ptr().wrapping_add(index)));
        prefetch(&());
        prefetch(std::ptr::null::<u64>());
        assert_eq!(values, vec![[7u8; 100]; 3]);
    }
}
