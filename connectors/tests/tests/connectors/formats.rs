//! Avro and Protobuf messages, with a real schema registry and a real broker.

use serde::{Deserialize, Serialize};
use tidemill::{Decode, DecodeError, Encode, UserError};
use tidemill_formats::{Avro, Protobuf, Registry};
use tidemill_kafka::{KafkaSink, KafkaSource};
use tidemill_test_servers::{Service, until};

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

#[derive(Clone, PartialEq, prost::Message)]
struct Outer {
    #[prost(message, tag = "3")]
    inner: Option<Ids>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Ids {
    #[prost(int64, repeated, tag = "2")]
    ids: Vec<i64>,
}

fn old() -> Old {
    Old { id: 1, gone: "x".to_owned() }
}

fn encode(mut format: impl Encode<Old>) -> Result<Vec<u8>, UserError> {
    let mut bytes = Vec::new();
    format.encode(&old(), &mut bytes).map(|()| bytes)
}

#[test]
fn avro_and_protobuf_encodings_match_their_specifications() {
    let mut avro = Avro::new(OLD).unwrap();
    assert_eq!(encode(avro.clone()).unwrap(), b"\x02\x02x");
    assert_eq!(avro.decode(b"\x02\x02x").unwrap(), Some(old()));
    assert_fails(avro.decode(b"\x02\x02xy"), &["1 bytes follow"]);
    assert_fails(avro.decode(b"\x02\x04x"), &["read Avro"]);
    assert_fails(encode(Avro::new(NEW).unwrap()), &["fit the schema"]);
    assert_eq!(encode(Protobuf::new()).unwrap(), b"\x08\x01\x12\x01x");
}

#[test]
fn registry_outage_skips_no_record_of_a_two_schema_topic() {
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
    assert_fails(read(), &["query the schema registry at", "Connection refused"]);
}

#[derive(Clone, PartialEq, Serialize, Deserialize, prost::Message)]
struct Refund {
    #[prost(int32, tag = "1")]
    id: i32,
}

fn encoded<T>(mut format: impl Encode<T>, record: &T) -> Vec<u8> {
    let mut bytes = Vec::new();
    format.encode(record, &mut bytes).unwrap();
    bytes
}

#[track_caller]
fn assert_bad<T>(decoded: Result<Option<T>, DecodeError>, part: &str) {
    let Err(DecodeError::Malformed(reason)) = decoded else { panic!("no bad record: {:?}", decoded.err()) };
    assert!(reason.contains(part), "{reason}");
}

#[test]
fn tls_registry_resolves_schema_types_message_types_and_references() {
    let (server, url) = Service::schema_registry();
    let guard = Service::guard(&server.address);
    let url = url.replace(&format!("http://{}", server.address), &format!("https://{}", guard.address));
    let strict = Registry::new(&url).root_certificate(&guard.certificate).bearer_token(|| Ok("mill".to_owned()));
    let registry = strict.clone().auto_register();
    assert_fails(encode(Registry::new(&url).avro_writer("avro", OLD).unwrap()), &["certificate"]);

    let proto = "syntax = \"proto3\"; package shop; message Old { int32 id = 1; string gone = 2; message Refund { int32 id = 1; } }";
    let payment = encoded(registry.protobuf_writer("proto", proto), &old());
    let refund = encoded(registry.protobuf_writer("proto", proto), &Refund { id: 1 });
    assert_eq!(refund[5..], *b"\x04\0\0\x08\x01");
    assert_eq!(registry.protobuf_reader().decode(&payment).unwrap(), Some(old()));
    assert_eq!(registry.protobuf_reader().decode(&refund).unwrap(), Some(Refund { id: 1 }));
    assert_bad(registry.protobuf_reader::<Old>().decode(&refund), "Refund");

    let other = encoded(registry.protobuf_writer("other", &proto.replace("shop", "legacy")), &old());
    let mut reader = registry.protobuf_reader::<Old>();
    assert_fails(
        reader.decode(&payment).and_then(|_| reader.clone().decode(&other)),
        &["shop.Old and legacy.Old both match"],
    );
    // The descriptor of a file with the empty message `Old`.
    let descriptor = encoded(registry.protobuf_writer("descriptor", "CgdhLnByb3RvIgUKA09sZGIGcHJvdG8z"), &old());
    assert_eq!(registry.protobuf_reader().decode(&descriptor).unwrap(), Some(old()));

    let wide = encoded(registry.protobuf_writer("wide", &proto.replace("int32", "int64")), &old());
    assert_fails(registry.protobuf_reader::<Old>().decode(&wide), &["shop.Old.id has 64 bits"]);
    let nested = "syntax = \"proto3\"; message Outer { message Ids { repeated int32 ids = 2; } Ids inner = 3; }";
    assert_fails(
        registry.protobuf_writer("narrow", nested).encode(&Outer::default(), &mut Vec::new()),
        &["Outer.inner.ids has 32 bits"],
    );

    let avro = encoded(registry.avro_writer("avro", OLD).unwrap(), &old());
    assert_eq!(encoded(strict.avro_writer("avro", &OLD.replace(", ", ",\n  ")).unwrap(), &old()), avro);
    let json = encoded(
        registry.json_writer("json", r#"{"$schema": "http://json-schema.org/draft-07/schema#", "type": "object"}"#),
        &old(),
    );
    assert_eq!(registry.json_reader().decode(&json).unwrap(), Some(old()));
    assert_bad(registry.protobuf_reader::<Old>().decode(&avro), "is of the kind");
    assert_bad(registry.avro_reader::<Old>().decode(&json), "is of the kind");

    let referring = registry.clone().reference("Old", "avro", 1);
    let list = encoded(referring.avro_writer("list", r#"{"type": "array", "items": "Old"}"#).unwrap(), &vec![old()]);
    assert_eq!(strict.avro_reader().decode(&list).unwrap(), Some(vec![old()]));
    let raw = encoded(registry.avro_writer("raw", "\"bytes\"").unwrap(), &vec![2_u8, 7]);
    assert_eq!((&raw[5..], strict.avro_reader().decode(&raw).unwrap()), (&[2, 7][..], Some(vec![2_u8, 7])));

    // The registry learns of this id only after it was asked for it.
    let mut early = avro.clone();
    early[4] = raw[4] + 1;
    std::thread::scope(|scope| {
        let decoded = scope.spawn(|| strict.avro_reader::<Old>().decode(&early).unwrap());
        let asked = format!("/ids/{}", early[4]);
        until("the reader asks", || std::fs::read_to_string(guard.folder.path("requests")).unwrap().contains(&asked));
        let late = registry.avro_writer("late", &OLD.replace("Old", "Late")).unwrap();
        assert_eq!((encoded(late, &old()), decoded.join().unwrap()), (early.clone(), Some(old())));
    });

    let mut reader = strict.avro_reader::<Old>();
    (0..100).for_each(|_| assert_bad(reader.decode(b"\0\0\0\0\x7f"), "has no schema 127"));
    assert!(std::fs::read_to_string(guard.folder.path("requests")).unwrap().matches("/ids/127").count() < 30);
}
