//! Avro and Protobuf messages, with a real schema registry and a real broker.

use serde::{Deserialize, Serialize};
use tidemill::{Decode, DecodeError, Encode, UserError};
use tidemill_formats::{Avro, Protobuf, Registry};
use tidemill_kafka::{KafkaSink, KafkaSource};
use tidemill_test_servers::Service;

use crate::kafka::BROKER;
use crate::{assert_fails, embedded};

const OLD: &str = r#"{"type": "record", "name": "Old", "fields": [{"name": "id", "type": "int"}, {"name": "gone", "type": "string"}]}"#;
const NEW: &str = r#"{"type": "record", "name": "New", "namespace": "shop", "fields": [{"name": "id", "type": "long"},
    {"name": "kind", "type": ["null", {"type": "enum", "name": "Kind", "symbols": ["Web", "Shop"]}]}]}"#;

#[derive(Clone, PartialEq, Serialize, Deserialize, prost::Message)]
struct Old {
    #[prost(int32, tag = "1")]
    id: i32,
    #[prost(string, tag = "2")]
    gone: String,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
enum Kind {
    Web,
    Shop,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct New {
    id: i64,
    kind: Option<Kind>,
}

fn old() -> Old {
    Old { id: 1, gone: "x".to_owned() }
}

fn encode(mut format: impl Encode<Old>) -> Result<Vec<u8>, UserError> {
    let mut bytes = Vec::new();
    format.encode(&old(), &mut bytes).map(|()| bytes)
}

#[test]
fn bare_messages_have_the_bytes_of_the_specifications() {
    let mut avro = Avro::new(OLD).unwrap();
    assert_eq!(encode(avro.clone()).unwrap(), b"\x02\x02x");
    assert_eq!(avro.decode(b"\x02\x02x").unwrap(), Some(old()));
    assert_fails(avro.decode(b"\x02\x02xy"), &["1 bytes follow"]);
    assert_fails(avro.decode(b"\x02\x04x"), &["read Avro"]);
    assert_fails(encode(Avro::new(NEW).unwrap()), &["fit the schema"]);
    assert_eq!(encode(Protobuf::new()).unwrap(), b"\x08\x01\x12\x01x");
    let nested = b"\0\0\0\0\x07\x04\x02\0\x08\x01\x12\x01x";
    assert_eq!(Registry::new("").protobuf_reader().decode(nested).unwrap(), Some(old()));
}

#[test]
fn a_topic_with_two_schemas_is_read_and_an_outage_of_the_registry_skips_nothing() {
    let (server, url) = Service::schema_registry();
    let (strict, registering) = (Registry::new(&url), Registry::new(&url).auto_register());
    assert_fails(encode(strict.avro_writer("avro-value", OLD).unwrap()), &["\"avro-value\" lacks", "auto_register"]);
    let first = encode(registering.avro_writer("avro-value", OLD).unwrap()).unwrap();
    assert_eq!(first, b"\0\0\0\0\x01\x02\x02x");
    let proto = "syntax = \"proto3\"; message Old { int32 id = 1; string gone = 2; }";
    assert_eq!(encode(registering.protobuf_writer("proto-value", proto)).unwrap(), b"\0\0\0\0\x02\0\x08\x01\x12\x01x");

    BROKER.create_topic("avro", 1);
    BROKER.fill("avro", [(0, 0, "no id"), (0, 0, "\0\0\0\0\x7f")]);
    let (env, new) = (embedded(1), New { id: 2, kind: Some(Kind::Shop) });
    let formats = (strict.avro_writer("avro-value", OLD).unwrap(), registering.avro_writer("avro-value", NEW).unwrap());
    env.from_collection(vec![old()]).sink_with_marks(KafkaSink::new(&BROKER.address, "avro", formats.0));
    env.from_collection(vec![new.clone()]).sink_with_marks(KafkaSink::new(&BROKER.address, "avro", formats.1));
    env.execute("write").unwrap();
    let read = || {
        let (env, format) = (embedded(1), Registry::new(&url).avro_reader::<New>());
        let source = KafkaSource::new(&BROKER.address, ["avro"]).bounded().skip_bad_records(env.counter("bad"));
        let records = env.from_source(source.values(format)).collect();
        env.execute("read").map(|result| (result.collected(&records).unwrap(), result.counter("bad")))
    };
    tidemill_test_servers::until("both commits are visible", || read().unwrap().0.len() > 1);
    let (mut records, bad) = read().unwrap();
    records.sort_by_key(|record| record.id);
    assert_eq!((records, bad), (vec![New { id: 1, kind: None }, new], Some(2)));

    let racing = registering.avro_writer("race-value", OLD).unwrap();
    std::thread::scope(|scope| (0..8).for_each(|_| drop(scope.spawn(|| encode(racing.clone()).unwrap()))));

    let misled = Registry::new(format!("{url}/wrong")).avro_reader::<New>().decode(&first);
    assert!(matches!(misled, Err(DecodeError::Failed(_))), "{misled:?}");
    drop(server);
    assert_fails(read(), &["ask the schema registry at", "Connection refused"]);
}
