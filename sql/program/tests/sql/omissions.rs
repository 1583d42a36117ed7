//! Large values that Debezium has left out of a row draw a warning, in each format and connector.

use serde_json::{Value as Json, json};
use tidemill_test_servers::Folder;

use crate::formats::files;
use crate::program::folder_with;
use crate::values::{as_upserts, avro_file, connect_record, enveloped, framed, topic_with, warnings};

const PLACEHOLDER: &str = "__debezium_unavailable_value";
const KEY: &str = "id INT PRIMARY KEY NOT ENFORCED";

/// Returns the columns that draw a warning with these words, sorted.
fn warned(folder: &Folder, columns: &str, options: &str, words: &str) -> String {
    let log = warnings(folder, &format!("CREATE TABLE t ({columns}) WITH ({options}); SELECT * FROM t"));
    let lines = log.lines().filter_map(|line| line.strip_prefix("warning: ")?.split_once(words));
    let mut names: Vec<_> = lines.map(|(name, _)| name).collect();
    names.sort_unstable();
    names.join(" ")
}

fn null_in_file(columns: &str, format: &str, lines: &[String]) -> String {
    warned(&folder_with(&[("in", lines.join("\n").as_bytes())]), columns, &files("in", format), " is NULL in a")
}

#[test]
fn placeholder_without_a_schema_warns_in_topics_and_files() {
    const WORDS: &str = " has Debezium's placeholder";
    let row = json!({ "id": 1, "a": PLACEHOLDER, "b": "X19kZWJleml1bV91bmF2YWlsYWJsZV92YWx1ZQ==", "c": [PLACEHOLDER],
        "d": PLACEHOLDER.as_bytes(), "e": { PLACEHOLDER: PLACEHOLDER }, "f": ["b68a35a7-17ad-35b3-af2a-ae46edb4545a"],
        "sound": "__debezium", "unused": PLACEHOLDER });
    let folder = folder_with(&[("in", row.to_string().as_bytes()), ("csv", PLACEHOLDER.as_bytes())]);
    let topic = topic_with("bare-placeholders", "json", &[(b"1".to_vec(), row.to_string().into_bytes())]);
    let typed =
        "a STRING, b BYTES, c ARRAY<STRING>, d ARRAY<INT>, e MAP<STRING, STRING>, f ARRAY<STRING>, sound STRING";
    let texts = "a STRING, b STRING, c STRING, d STRING, e STRING, f STRING, sound STRING";
    for options in [files("in", "json"), topic] {
        for columns in [typed, texts] {
            assert_eq!(warned(&folder, columns, &options, WORDS), "a b c d e f", "{options}");
        }
    }
    assert_eq!(warned(&folder, "a STRING", &files("csv", "csv"), WORDS), "a");
    let folder = avro_file("a='string', b='string'", &format!("[dict(a='{PLACEHOLDER}', b='x')]"));
    assert_eq!(warned(&folder, "a STRING, b STRING", &files("in.avro", "avro"), WORDS), "a");
}

#[test]
fn null_array_warns_in_a_flattened_row_with_debeziums_schema() {
    let avro = |name: &str| {
        let array = json!(["null", { "type": "array", "items": "double" }]);
        let fields = json!([{ "name": "id", "type": "int" }, { "name": "a", "type": array },
            { "name": "b", "type": array }, { "name": "s", "type": ["null", "string"] }]);
        framed(&json!({ "type": "record", "name": name, "namespace": "shop.scores", "fields": fields }), &[2, 0, 0, 0])
    };
    let connect = |name: &str| {
        let array = json!({ "type": "array", "items": { "type": "double" } });
        let mut schema = connect_record(&[("id", json!({})), ("a", array.clone()), ("b", array), ("s", json!({}))]);
        schema["name"] = format!("shop.scores.{name}").into();
        enveloped(&schema, &json!({ "id": 1, "a": null, "b": null, "s": null })).into_bytes()
    };
    let folder = Folder::default();
    let columns = "a ARRAY<DOUBLE>, b STRING, s STRING";
    for (name, expected) in [("Value", "a b"), ("Score", "")] {
        for (format, value) in [("avro-confluent", avro(name)), ("json", connect(name))] {
            let topic = topic_with(&format!("null-{name}-{format}"), format, &[(b"1".to_vec(), value)]);
            for (key, options) in [(KEY, as_upserts(&topic, "csv")), ("id INT", topic)] {
                let warned = warned(&folder, &format!("{key}, {columns}"), &options, " is NULL in a flattened row");
                assert_eq!(warned, expected, "{options}");
            }
        }
    }
}

#[test]
fn null_array_without_a_schema_warns_only_beside_debeziums_fields() {
    let warned = |added: &str| {
        let rows = [r#""a":[1.5],"b":[1.5],"s":"x""#, r#""a":null,"b":null,"s":null"#];
        null_in_file("a ARRAY<DOUBLE>, b STRING, s STRING", "json", &rows.map(|row| format!("{{{row}{added}}}")))
    };
    for added in [r#","__op":"u""#, r#", "__deleted": "false""#, r#","__lsn":7"#, r#","__table":"t""#] {
        assert_eq!(warned(added), "a b", "{added}");
    }
    for added in ["", r#","__typename":"__op""#, r#","__op":"c""#, r#","__deleted":"true""#] {
        assert_eq!(warned(added), "", "{added}");
    }
}

#[test]
fn null_array_of_an_update_warns_if_it_is_declared_as_string() {
    let columns = format!("{KEY}, a STRING, s STRING");
    let update = json!({ "op": "u", "after": { "id": 1, "a": Json::Null, "s": Json::Null } });
    let insert = json!({ "op": "c", "after": { "id": 1, "a": [1.5], "s": "[1.5]" } });
    assert_eq!(null_in_file(&columns, "debezium-json", &[insert.to_string(), update.to_string()]), "a");
    let row = connect_record(&[("a", json!({ "type": "array", "items": {} })), ("s", json!({ "type": "string" }))]);
    assert_eq!(null_in_file(&columns, "debezium-json", &[enveloped(&connect_record(&[("after", row)]), &update)]), "a");
}
