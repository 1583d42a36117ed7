//! Sends many kinds of serde type through the heap, spilling, RocksDB, restores and a new version of the job.
//!
//! Each kind gives the same result everywhere, or else the job names it in a warning.

use std::collections::{BTreeMap, HashMap};
use std::fmt::Debug;
use std::time::Duration;

use chrono::{DateTime, Utc};
use rust_decimal::Decimal;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Value, json};
use tidemill::testing::TestJob;
use tidemill::{BoxedStream, Data, Environment};

const KEYS: u64 = 1_500;
const LITTLE_MEMORY: &str = "-Dstate.memory.fixed-per-slot=16kb";
const STREAMING: &str = "-Dexecution.runtime-mode=streaming";

/// Set in the process whose warnings the test reads.
const IS_CHILD: &str = "TIDEMILL_SERDE_KINDS_CHILD";

fn to_cents<'de, D: Deserializer<'de>>(from: D) -> Result<u64, D::Error> {
    u64::deserialize(from).map(|euros| euros * 100)
}

macro_rules! data {
    ($($item:item)*) => { $(#[allow(dead_code, reason = "some fields are only written")] #[derive(Debug, Clone, Serialize, Deserialize)] $item)* };
}

data! {
    struct Profile { name: String, seen: Option<DateTime<Utc>>, visits: u64, is_vip: bool }
    struct Millis { id: u8, #[serde(with = "chrono::serde::ts_milliseconds")] at: DateTime<Utc> }
    struct Money { total: Decimal, coupon: Option<String> }
    struct Gaps { #[serde(default, skip_serializing_if = "Option::is_none")] rare: Option<u64>, count: u8 }
    #[serde(rename_all = "camelCase")] struct Renamed { #[serde(alias = "old")] paid_cents: i128, share: f32 }
    struct Foreign { id: uuid::Uuid, wait: Duration, host: std::net::IpAddr, twice: Option<Option<u8>> }
    struct Nested { lines: Vec<Money>, first: Option<Box<Money>>, by_day: BTreeMap<(u8, u8), Gaps>, names: HashMap<String, char> }
    struct Flat { id: u64, #[serde(flatten)] money: Option<Money> }
    struct Free(Value);
    enum External { New, Paid { card: String }, Split(u8, u64) }
    #[serde(tag = "type")] enum Internal { Closed, Open { paid: u64 } }
    #[serde(tag = "t", content = "c")] enum Adjacent { Closed, Open(u64) }
    #[serde(untagged)] enum Untagged { Refund { id: u64, refunded: u64 }, Sale { id: u64 } }
    #[serde(tag = "type")] struct TaggedStruct { name: String, count: u8 }
    struct Skipping { total: Decimal, #[serde(skip)] sum: u64 }
    struct Computed { price: u32, #[serde(skip_deserializing)] total: u64 }
    struct Secret { id: u64, #[serde(skip_serializing, default)] token: String }
    struct Cents { #[serde(deserialize_with = "to_cents")] price: u64 }
    #[serde(tag = "type")] enum TaggedCents { Sale { #[serde(deserialize_with = "to_cents")] amount: u64 } }
    #[serde(tag = "type")] enum LateCents { Sale { #[serde(deserialize_with = "to_cents")] fee: u64 } }
    struct SkippingInList(Vec<Skipping>);
}

/// Gives each key a value with its first record, and shows that value for each record.
type Holder = Box<dyn Fn(BoxedStream<u64>) -> BoxedStream<(u64, String)>>;

struct Kind {
    holder: Holder,
    shown: Box<dyn Fn(u64) -> String>,
    /// The words of the warning. `None`: the type loses nothing.
    warning: Option<&'static str>,
    /// The words of a warning that the type could lose something, although these values do not.
    doubt: Option<&'static str>,
}

fn kind<T: Data + Debug>(warning: Option<&'static str>, make: fn(u64) -> T) -> Kind {
    let holder = move |keys: BoxedStream<u64>| {
        let keep = move |held: &mut Option<T>, key: u64| {
            held.get_or_insert_with(|| make(key));
        };
        let held = keys.key_by(|key| *key).fold(None, keep).uid("held");
        held.map(|(key, held)| (key, format!("{held:?}"))).boxed()
    };
    Kind {
        holder: Box::new(holder),
        shown: Box::new(move |key| format!("{:?}", Some(make(key)))),
        warning,
        doubt: None,
    }
}

fn doubted<T: Data + Debug>(doubt: &'static str, make: fn(u64) -> T) -> Kind {
    Kind { doubt: Some(doubt), ..kind(None, make) }
}

fn time(key: u64) -> DateTime<Utc> {
    DateTime::UNIX_EPOCH + Duration::from_millis(key)
}

fn money(key: u64) -> Money {
    Money { total: Decimal::new(key.cast_signed() * 10, 2), coupon: key.is_multiple_of(3).then(|| key.to_string()) }
}

fn gaps(key: u64) -> Gaps {
    Gaps { rare: key.is_multiple_of(7).then_some(key), count: 1 }
}

fn skipping(key: u64) -> Skipping {
    Skipping { total: Decimal::ONE, sum: key + 1 }
}

fn kinds() -> Vec<Kind> {
    vec![
        kind(None, |key| Profile { name: key.to_string(), seen: Some(time(key)), visits: key, is_vip: true }),
        doubted("the field `at` of", |key| Millis { id: 1, at: time(key) }),
        kind(None, money),
        kind(None, gaps),
        kind(None, |key| Renamed { paid_cents: -i128::from(key) << 70, share: 0.1 }),
        kind(None, |key| Foreign {
            id: uuid::Uuid::from_u64_pair(key, key),
            wait: Duration::from_nanos(key),
            host: std::net::Ipv4Addr::LOCALHOST.into(),
            twice: Some(None),
        }),
        kind(None, |key| Nested {
            lines: vec![money(key)],
            first: Some(Box::new(money(key))),
            by_day: [((1, 2), gaps(key))].into(),
            names: [(key.to_string(), 'é')].into(),
        }),
        kind(None, |id| Flat { id, money: id.is_multiple_of(2).then(|| money(id)) }),
        kind(None, |key| Free(json!({"key": key, "list": [0.5, null, "text"]}))),
        kind(None, |key| match key % 3 {
            0 => External::New,
            1 => External::Paid { card: key.to_string() },
            _ => External::Split(1, key),
        }),
        kind(None, |paid| if paid.is_multiple_of(2) { Internal::Closed } else { Internal::Open { paid } }),
        kind(None, |key| if key.is_multiple_of(2) { Adjacent::Closed } else { Adjacent::Open(key) }),
        doubted("is an untagged enum", |id| {
            if id.is_multiple_of(2) { Untagged::Sale { id } } else { Untagged::Refund { id, refunded: 5 } }
        }),
        kind(None, |key| TaggedStruct { name: key.to_string(), count: 1 }),
        kind(Some("Skipping has a field that serde skips"), skipping),
        kind(Some("Skipping has a field that serde skips"), |key| SkippingInList(vec![skipping(key)])),
        kind(Some("the field `total` of api::serde_kinds::Computed"), |key| Computed { price: 3, total: key + 1 }),
        kind(Some("the field `token` of api::serde_kinds::Secret"), |id| Secret { id, token: "x".to_owned() }),
        kind(Some("the field `price` of"), |key| Cents { price: key + 1 }),
        kind(Some("the field `amount` of"), |key| TaggedCents::Sale { amount: key + 1 }),
    ]
}

impl Kind {
    /// Visits each key twice. Returns whether all results are right, and whether anything has spilled.
    fn run(&self, options: &[&str]) -> Result<(bool, bool), tidemill::Error> {
        let env = Environment::with_arguments([&["-p", "1", "-Dpipeline.max-parallelism=4"], options].concat())?;
        let keys = env.generate_sequence(0..2 * KEYS, None).map(|number| number % KEYS);
        let results = (self.holder)(keys.boxed()).collect();
        let ended = env.execute("kinds")?;
        let results = ended.collected(&results)?;
        let is_right = results.len() as u64 >= KEYS && results.iter().all(|(key, text)| *text == (self.shown)(*key));
        Ok((is_right, ended.counter("spilled-bytes").is_some()))
    }

    /// Returns whether the values are right after a restart, and in a new job that starts from a savepoint.
    fn restore(&self) -> Result<bool, Box<dyn std::error::Error>> {
        let folder = tempfile::tempdir()?;
        let savepoint = folder.path().join("savepoint").display().to_string();
        let mut is_right = true;
        for options in [Vec::new(), vec![format!("-Dexecution.state-recovery.path={savepoint}")]] {
            let is_first = options.is_empty();
            let mut job = TestJob::with_arguments(options)?.with_restores();
            let (input, keys) = job.input::<u64>();
            let output = job.output((self.holder)(keys.uid("keys").boxed()));
            for key in [0, 1, 2, 1] {
                job.push(&input, key, None)?;
            }
            is_right &= output.records() == [0, 1, 2, 1].map(|key| (key, (self.shown)(key)));
            if is_first {
                job.save(&savepoint)?;
            }
        }
        Ok(is_right)
    }
}

fn check_all_kinds() -> Result<(), Box<dyn std::error::Error>> {
    for kind in kinds() {
        let name = (kind.shown)(1);
        let is_whole = kind.warning.is_none();
        assert_eq!(kind.run(&[STREAMING])?, (true, false), "{name} on the heap");
        assert_eq!(kind.run(&[LITTLE_MEMORY])?, (true, true), "{name} in batch mode with little memory");
        assert!(kind.run(&[STREAMING, LITTLE_MEMORY])?.0, "{name} with little memory");
        if cfg!(feature = "rocksdb") {
            let options =
                [STREAMING, "-Dstate.backend.type=rocksdb", "-Dstate.backend.rocksdb.memory.fixed-per-slot=1mb"];
            assert!(kind.run(&options)?.0 || !is_whole, "{name} in RocksDB");
        }
        assert_eq!(kind.restore()?, is_whole, "{name} after a restore");
    }
    // A mere doubt under this option must not end the search for a loss that only real values show.
    let late = kind(None, |key| LateCents::Sale { fee: key + 1 });
    assert!(late.run(&[STREAMING, LITTLE_MEMORY, "-Dstate.reset-skipped-fields=false"])?.0);
    Ok(())
}

#[test]
fn each_kind_stays_the_same_or_is_named() -> Result<(), Box<dyn std::error::Error>> {
    if std::env::var_os(IS_CHILD).is_some() {
        return check_all_kinds();
    }
    let mut child = std::process::Command::new(std::env::current_exe()?);
    let ended = child.args(["serde_kinds::each_kind", "--nocapture"]).env(IS_CHILD, "1").output()?;
    let log = String::from_utf8_lossy(&ended.stderr);
    assert!(ended.status.success(), "{log}");

    let kinds = kinds();
    let moved = kinds.iter().filter(|kind| cfg!(feature = "rocksdb") && kind.warning.is_none()).count();
    // Without RocksDB or a checkpoint, that state is never encoded, so it loses nothing.
    let late = cfg!(feature = "rocksdb").then_some("the field `fee` of");
    let expected: Vec<&str> = kinds.iter().filter_map(|kind| kind.warning).chain(late).collect();
    let doubts: Vec<&str> = kinds.iter().filter_map(|kind| kind.doubt).collect();
    for (expected, start) in [(&expected, "values change"), (&doubts, "values may change")] {
        let warnings: Vec<&str> = log.lines().filter(|line| line.contains(start)).collect();
        assert!(expected.iter().all(|words| warnings.iter().any(|line| line.contains(words))), "{log}");
        assert!(warnings.iter().all(|line| expected.iter().any(|words| line.contains(words))), "{log}");
    }
    assert_eq!(log.matches("moves to RocksDB").count(), moved, "{log}");
    Ok(())
}
