//! Addition that fails on an overflow in every build. A release build would wrap silently.

use std::any::{Any, TypeId, type_name};
use std::ops::AddAssign;

macro_rules! integers {
    ($($integer:ty)*) => {
        /// Returns whether sums of this type are the same however their numbers are grouped.
        pub(super) fn is_integer<N: 'static>() -> bool {
            [$(TypeId::of::<$integer>()),*].contains(&TypeId::of::<N>())
        }

        /// Returns the sum, or `None` if an integer overflows. The compiler resolves the comparisons of types.
        #[inline(always)]
        pub(super) fn checked<N: AddAssign + Copy + 'static>(mut sum: N, number: N) -> Option<N> {
            $(if let Some(integer) = (&mut sum as &mut dyn Any).downcast_mut::<$integer>() {
                *integer = integer.checked_add(*(&number as &dyn Any).downcast_ref()?)?;
                return Some(sum);
            })*
            sum += number;
            Some(sum)
        }
    };
}

integers!(u64 i64 u32 i32 usize isize u128 i128 u16 i16 u8 i8);

/// Adds `number` to `sum`.
#[inline(always)]
pub(super) fn add<N: AddAssign + Copy + 'static>(sum: &mut N, number: N) {
    *sum = checked(*sum, number).unwrap_or_else(|| overflow(type_name::<N>()));
}

#[cold]
fn overflow(integer: &str) -> ! {
    panic!("cannot add to a sum: the result overflows {integer}; use a wider type")
}

#[cfg(test)]
mod tests {
    #[test]
    #[should_panic(expected = "the result overflows u32")]
    fn overflowing_sum_panics_with_a_clear_message() {
        super::add(&mut { u32::MAX }, 1);
    }
}
