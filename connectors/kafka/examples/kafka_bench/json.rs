//! JSON from Kafka to Kafka: each paid order becomes a payment, whose key is its user.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use rdkafka::Message;
use rdkafka::producer::Producer;
use serde::{Deserialize, Serialize};
use tidemill::{Json, UserError};
use tidemill_kafka::{KafkaSink, KafkaSource};
use tidemill_test_broker::Broker;
use tidemill_test_servers::Folder;

use crate::{PARTITIONS, RECORDS, TIME, environment, plain_clients, send, write};

/// The input topic.
pub(crate) const ORDERS: &str = "orders";

#[derive(Clone, Serialize, Deserialize)]
struct Order {
    id: String,
    user: String,
    product: String,
    country: String,
    status: String,
    cents: u64,
    quantity: u64,
    time: u64,
}

#[derive(Clone, Serialize, Deserialize)]
struct Payment {
    order: String,
    user: String,
    cents: u64,
    time: u64,
}

/// The number of messages, and the sum of their hashes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Digest(u64, u64);

impl Digest {
    fn add(&mut self, key: &[u8], value: &[u8]) {
        *self = Self(self.0 + 1, self.1.wrapping_add(hash((key, value))));
    }
}

fn hash(value: impl std::hash::Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(value)
}

fn order(number: i32) -> Order {
    let [first, second] = [0, 1].map(|part| hash((number, part)));
    Order {
        id: format!("{first:016x}-{second:016x}"),
        user: format!("user-{}", first % 10_000),
        product: format!("garden/tools/watering/item-{}-with-a-long-name", second % 977),
        country: "Netherlands".to_owned(),
        status: if second.is_multiple_of(10) { "cancelled" } else { "paid" }.to_owned(),
        cents: first % 99_991,
        quantity: 1 + second % 12,
        time: 1_700_000_000_000 + u64::from(number.unsigned_abs()),
    }
}

fn payment(order: Order) -> Option<Payment> {
    let Order { id, user, status, cents, quantity, time, .. } = order;
    (status == "paid").then_some(Payment { order: id, user, cents: cents * quantity, time })
}

/// Writes the orders, and returns the digest of their payments.
pub(crate) fn fill(broker: &Broker) -> Result<Digest, UserError> {
    broker.create_topic(ORDERS, PARTITIONS);
    let text = |number| serde_json::to_string(&order(number)).expect("an order is plain");
    broker.fill(ORDERS, (0..RECORDS).map(|number| (number % PARTITIONS, 0, text(number))));
    let mut digest = Digest::default();
    for payment in (0..RECORDS).map(order).filter_map(payment) {
        digest.add(payment.user.as_bytes(), &serde_json::to_vec(&payment)?);
    }
    Ok(digest)
}

pub(crate) fn check(broker: &Broker, topic: &str, expected: Digest) -> Result<(), UserError> {
    let (consumer, mut digest) = (broker.consumer(topic, PARTITIONS), Digest::default());
    while digest.0 < expected.0 {
        let message = consumer.poll(TIME).ok_or("payments are missing")??;
        digest.add(message.key().unwrap_or_default(), message.payload().unwrap_or_default());
    }
    if digest == expected { Ok(()) } else { Err("the payments differ".into()) }
}

pub(crate) fn plain(brokers: &str, to: &str) -> Result<(), UserError> {
    let (consumer, producer) = plain_clients(brokers, ORDERS)?;
    let mut value = Vec::new();
    for message in consumer.iter().take(RECORDS.try_into()?) {
        if let Some(payment) = payment(serde_json::from_slice(message?.payload().unwrap_or_default())?) {
            value.clear();
            serde_json::to_writer(&mut value, &payment)?;
            send(&producer, to, payment.user.as_bytes(), &value);
        }
    }
    Ok(producer.flush(TIME)?)
}

pub(crate) fn job(name: &str, interval: &str, brokers: &str, to: &str) -> Result<(), UserError> {
    let folder = Folder::default();
    let env = environment(interval, &folder)?;
    let orders = env.from_source(KafkaSource::new(brokers, [ORDERS]).bounded().values(Json::new())).uid("source");
    let sink = KafkaSink::new(brokers, to, Json::new()).key_bytes(|payment: &Payment| Some(payment.user.as_bytes()));
    write(orders.flat_map(payment), name, sink);
    env.execute(name)?;
    Ok(())
}
