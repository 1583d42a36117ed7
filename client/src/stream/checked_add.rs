//! Addition that fails on an overflow in every build. A release build would wrap silently.

use std::any::Any;
use std::ops::AddAssign;

/// Adds `number` to `sum`. The compiler resolves the comparisons of types.
#[inline(always)]
pub(super) fn add<N: AddAssign + Copy + 'static>(sum: &mut N, number: N) {
    macro_rules! checked {
        ($($integer:ty)*) => {$(
            let pair = ((sum as &mut dyn Any).downcast_mut::<$integer>(), (&number as &dyn Any).downcast_ref());
            if let (Some(sum), Some(number)) = pair {
                return *sum = sum.checked_add(*number).unwrap_or_else(|| overflow(stringify!($integer)));
            }
        )*};
    }
    checked!(u64 i64 u32 i32 usize isize u128 i128 u16 i16 u8 i8);
    *sum += number;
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
