//! An encoding of values whose bytes have the order of `ORDER BY`. Checkpoints store it.

use bumpalo::Bump;
use bumpalo::collections::Vec as ScratchVec;
use serde::{Deserialize, Serialize};

use super::bytes::SharedBytes;
use super::{Cells, Value, with_arena};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SortColumn {
    pub column: usize,
    pub descends: bool,
    pub nulls_first: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SortKey(SharedBytes);

impl SortKey {
    pub fn of(cells: &Cells, order: &[SortColumn]) -> Self {
        with_arena(|arena| Self::with_ending(cells, order, &[], arena))
    }

    /// Returns a key that differs for different rows.
    pub fn unique(cells: &Cells, order: &[SortColumn]) -> Self {
        with_arena(|arena| Self::with_ending(cells, order, cells.view().encoding(), arena))
    }

    fn with_ending(cells: &Cells, order: &[SortColumn], ending: &[u8], arena: &Bump) -> Self {
        let mut bytes = ScratchVec::with_capacity_in(32 + ending.len(), arena);
        for SortColumn { column, descends, nulls_first } in order {
            let value = cells.get(*column);
            bytes.push(if value.is_null() { 2 * u8::from(!nulls_first) } else { 1 });
            let start = bytes.len();
            write(value, &mut bytes);
            if *descends {
                bytes[start..].iter_mut().for_each(|byte| *byte = !*byte);
            }
        }
        bytes.extend_from_slice_copy(ending);
        Self(SharedBytes::copy(&bytes))
    }
}

/// No value's bytes are a prefix of another's.
fn write(value: Value<'_>, bytes: &mut ScratchVec<'_, u8>) {
    match value.normalized() {
        Value::Null => {}
        Value::Bool(flag) => bytes.push(flag.into()),
        Value::Int(number) => bytes.extend_from_slice_copy(&(number ^ i64::MIN).to_be_bytes()),
        Value::Decimal(number) => bytes.extend_from_slice_copy(&(number ^ i128::MIN).to_be_bytes()),
        Value::Float(number) => {
            let flipped = if number.is_sign_negative() { u64::MAX } else { 1 << 63 };
            bytes.extend_from_slice_copy(&(number.to_bits() ^ flipped).to_be_bytes());
        }
        Value::Bytes(text) => {
            for byte in text {
                bytes.push(*byte);
                bytes.extend((*byte == 0).then_some(u8::MAX));
            }
            bytes.extend([0, 0]);
        }
        Value::Nested(cells) => {
            for part in cells.values() {
                bytes.push(2 - u8::from(part.is_null()));
                write(part, bytes);
            }
            bytes.push(0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_have_the_order_of_their_values() {
        let arena = Bump::new();
        let list = |parts: &[Value<'_>]| Value::nest(parts, &arena);
        let ascending = [
            [i64::MIN, -1, 0, 255, 256].map(Value::Int),
            [f64::NEG_INFINITY, -0.5, 0.0, 1e300, f64::NAN].map(Value::Float),
            [-(1 << 100), -1, 0, 1, 1 << 100].map(Value::Decimal),
            ["", "\0", "\0a", "a", "é"].map(Value::of_text),
            [list(&[]), list(&[Value::Null]), list(&[1.into()]), list(&[1.into(), 0.into()]), list(&[2.into()])],
        ];
        for (values, descends) in ascending.iter().flat_map(|values| [(values, false), (values, true)]) {
            let order = [SortColumn { column: 0, descends, nulls_first: !descends }];
            let values: Vec<_> = [Value::Null].iter().chain(values).copied().collect();
            for pair in values.windows(2) {
                let [low, high] = [0, 1].map(|index| SortKey::unique(&Cells::single(pair[index]), &order));
                assert!(pair[0].compare(pair[1]).is_lt() && low != high && (low > high) == descends, "{pair:?}");
            }
        }
    }

    #[test]
    fn the_encoding_is_frozen() {
        let order = [0, 1, 2].map(|column| SortColumn { column, descends: column == 1, nulls_first: false });
        let key = SortKey::of(&Cells::from_values(&[1.into(), "a".into(), Value::Null]), &order);
        assert_eq!(format!("{:?}", key.0), "018000000000000001019effff02");
    }
}
