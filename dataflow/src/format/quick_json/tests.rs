//! Compares the reader with serde_json, on valid and on damaged records.

use std::collections::BTreeMap;
use std::fmt::Debug;

use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::*;

#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
struct Record {
    text: String,
    small: u8,
    signed: i64,
    large: Option<u64>,
    float: f64,
    flag: bool,
    id: Id,
    list: Vec<Record>,
    pair: (i8, char),
    by_number: BTreeMap<u8, ()>,
    kind: Option<Kind>,
    any: serde_json::Value,
    #[serde(deserialize_with = "or_zero")]
    lenient: u8,
}

#[derive(Debug, Default, PartialEq, Deserialize)]
struct Id(i32);

#[derive(Debug, PartialEq, Deserialize)]
enum Kind {
    Plain,
    With { size: u8 },
}

#[derive(Debug, PartialEq, Deserialize)]
struct EmptyStruct {}

fn or_zero<'de, D: Deserializer<'de>>(reader: D) -> std::result::Result<u8, D::Error> {
    Ok(u8::deserialize(reader).unwrap_or(0))
}

const RECORDS: [&str; 6] = [
    r#"{"text":"longer than a word, né ¢ # ܀","small":255,"signed":-999999999999999999,"large":null,"flag":true}"#,
    r#" { "text" : "a\"\\\u00e9\ud83d\ude00" , "t\u0065st" : "\\" , "large" : 18446744073709551615 , "flag" : false } "#,
    r#"{"float":-0,"id":0,"list":[{"id":-10,"list":[]},{},["x",1]],"pair":[-1,"]"],"by_number":{"1":null}}"#,
    r#"{"kind":{"With":{"size":1}},"any":[1e3,{"}":"\"{"}],"other":{"a":[1.5,"]",null]},"lenient":7}"#,
    r#"{"kind":"Plain","float":0.1,"signed":-9223372036854775808,"other":-1.0E+2,"more":10}"#,
    r#"["by place",1,-1,2]"#,
];

fn compare<T: DeserializeOwned + PartialEq + Debug>(json: &str) -> bool {
    let [own, theirs] = [from_str::<T>(json), serde_json::from_str(json)].map(|it| it.map_err(|it| it.to_string()));
    assert_eq!(own, theirs, "{json}");
    own.is_ok()
}

#[test]
fn valid_records_need_no_fallback_to_serde_json() {
    for json in RECORDS {
        let mut reader = Reader { scanner: JsonScanner::new(json), depth: 0, has_failed: false };
        assert_eq!(Record::deserialize(&mut reader).unwrap(), serde_json::from_str(json).unwrap());
        assert!(!reader.has_failed && reader.scanner.peek().is_none(), "{json}");
    }
}

#[test]
fn mutated_json_parses_as_in_serde_json() {
    let letters: Vec<char> = "\"\\,:{}[] \t\u{1}\u{1f}\u{7f}-+.eE0019nu!#é".chars().collect();
    let mut random = fastrand::Rng::with_seed(1);
    let mut valid = 0;
    for json in RECORDS.iter().cycle().take(30_000) {
        let mut json: Vec<char> = json.chars().collect();
        for _ in 0..random.u8(1..3) {
            let at = random.usize(..json.len());
            json.splice(at..at + random.usize(..2), random.bool().then(|| letters[random.usize(..letters.len())]));
        }
        let json: String = json.into_iter().collect();
        valid += usize::from(compare::<Record>(&json));
        compare::<EmptyStruct>(&json);
        compare::<Option<serde_json::Value>>(&json);
    }
    assert!((5_000..25_000).contains(&valid), "{valid}");
}

#[test]
fn lenient_fields_and_deep_nesting_parse_as_in_serde_json() {
    for lenient in ["300", "\"a\"", "[1]", "1.5", "01", ""] {
        compare::<Record>(&format!(r#"{{"lenient":{lenient},"small":1}}"#));
    }
    let nested = |depth| compare::<Record>(&("{\"list\":[".repeat(depth) + &"]}".repeat(depth)));
    assert_eq!([7, 8, 9, 63, 64, 100_000].map(nested), [true, true, true, true, false, false]);
}
