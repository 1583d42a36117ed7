//! Tests of the encoding of cells.

use tidemill::{Key, KeyBytes};

use super::*;

#[test]
fn the_encoding_is_frozen() {
    let arena = Bump::new();
    let nested = Value::nest(&[Value::Null, true.into()], &arena);
    let values = [(-2).into(), Value::Float(1.5), Value::Decimal(-3), Value::Decimal(1 << 70), "é".into(), nested];
    let cells = Cells::from_values(&values);
    assert!(cells.values().eq(values) && cells.get(6).is_null());
    let expected = "06000000 020304050607 feffffffffffffff 000000000000f83f fdffffffffffffff 3a00000010000000 \
                        4a00000002000000 4c00000016000000 00000000000000004000000000000000 c3a9 \
                        02000000 0001 0000000000000000 0100000000000000";
    assert_eq!(hex::encode(cells.view().0), expected.replace(' ', ""));
}

#[test]
fn the_order_of_writing_leaves_no_trace() {
    let mut random = fastrand::Rng::with_seed(3);
    let long = "x".repeat(700);
    let choices = [Value::Null, 7.into(), "".into(), "ab".into(), long.as_str().into(), Value::Decimal(1 << 70)];
    for _ in 0..2_000 {
        let arena = Bump::new();
        let mut writer = CellsWriter::new(4, &arena);
        let mut values = [Value::Null; 4];
        for _ in 0..random.usize(..7) {
            let index = random.usize(..4);
            values[index] = choices[random.usize(..choices.len())];
            match random.bool() {
                true => writer.set(index, values[index]),
                false => writer.copy(index, Cells::from_values(&values).view(), index),
            }
        }
        let cells = Cells::from(writer.finish());
        assert!(cells.values().eq(values) && cells == Cells::from_values(&values), "{values:?}");
    }
}

#[test]
fn keys_have_the_hash_of_their_canonical_bytes() {
    let text = "key".repeat(33);
    let texts = (0..text.len()).map(|length| Value::of_text(&text[..length]));
    for value in texts.chain([Value::Null, (-2).into(), i64::MAX.into()]) {
        let key = Cells::from_values(&[true.into(), value]).key(&[1]);
        assert!(key.values().eq([value]) && key == Cells::from(Cells::single(value).view()));
        let mut bytes = KeyBytes::default();
        key.write_canonical(&mut bytes);
        assert_eq!(key.key_hash(), bytes.hash());
    }
}

#[test]
fn zeros_and_nans_make_one_key_each() {
    let key = |number| Cells::single(Value::Float(number)).key(&[0]);
    assert_eq!((key(-0.0), key(-f64::NAN)), (key(0.0), key(f64::NAN)));
    let key = |number| Cells::single(Value::nest(&[Value::Float(number)], &Bump::new())).key(&[0]);
    assert_eq!((key(-0.0), key(-f64::NAN)), (key(0.0), key(f64::NAN)));
}

#[test]
fn keys_agree_with_their_hashes_and_abbreviations() {
    let mut random = fastrand::Rng::with_seed(4);
    let text: String = (0..400).map(|_| random.char('\0'..='\u{2}')).collect();
    for _ in 0..5_000 {
        let values: [Value<'_>; 4] = std::array::from_fn(|_| match random.u8(..7) {
            0 => Value::Null,
            1 => random.i64(-300..300).into(),
            2 => Value::Decimal(random.i128(..) >> random.u8(..127)),
            3 => Value::Float(random.choice([0.0, -0.0, 1.5, f64::NAN, -f64::NAN]).unwrap()),
            4 => text[..random.usize(..400)].into(),
            _ => text[random.usize(..9)..][..random.usize(..18)].into(),
        });
        let row = Cells::from_values(&values);
        let columns: Vec<usize> = (0..random.usize(..4)).map(|_| random.usize(..5)).collect();
        let key = row.key(&columns);
        assert!(key == Cells::from_values(&Vec::from_iter(columns.iter().map(|at| row.get(*at).normalized()))));
        assert_eq!(row.hash_of(&columns), key.hash_of(&Vec::from_iter(0..columns.len())));
        let one = row.key(&[0]);
        let other = row.key(&[1]);
        assert_eq!(one.abbreviation().cmp(&other.abbreviation()).then(one.cmp(&other)), one.cmp(&other));
    }
}
