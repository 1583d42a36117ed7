//! Writes records as delimited text. Each primitive value becomes a field, in serialization order.

mod columns;
mod rows;

pub use self::rows::{CsvRows, CsvStyle};

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde::de::DeserializeOwned;
    use serde::{Deserialize, Serialize};

    use super::*;
    use crate::format::Format;

    fn csv<T: Serialize + DeserializeOwned>(record: T) -> String {
        let mut format = CsvRows::new(CsvStyle { delimiter: ',', header: false, formulas_as_text: false });
        let mut text = Vec::new();
        format.write(&record, &mut text).unwrap();
        String::from_utf8(text).unwrap()
    }

    #[derive(Serialize, Deserialize)]
    struct Reading {
        place: String,
        value: Option<f64>,
        kind: Kind,
    }

    #[derive(Serialize, Deserialize)]
    enum Kind {
        Hot,
        Cold { below: i8 },
    }

    #[test]
    fn each_primitive_is_written_as_one_csv_field() {
        assert_eq!(csv(("word".to_owned(), 17u64)), "word,17\n");
        assert_eq!(csv((0u8, i64::MIN, u64::MAX, i128::MIN)), format!("0,{},{},{}\n", i64::MIN, u64::MAX, i128::MIN));
        assert_eq!(csv((true, 'x', 1.5f32, ())), "true,x,1.5,\n");
        assert_eq!(csv(((1u8, 2u8), [3u8, 4])), "1,2,3,4\n");
        assert_eq!(csv(BTreeMap::from([('a', 1)])), "a,1\n");
        assert_eq!(csv(Reading { place: "x".into(), value: None, kind: Kind::Hot }), "x,,Hot\n");
        assert_eq!(
            csv(Reading { place: "y".into(), value: Some(2.0), kind: Kind::Cold { below: -3 } }),
            "y,2,Cold,-3\n"
        );
    }
}
