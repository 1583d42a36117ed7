//! Writes Avro to Kafka with a schema registry, and reads it into a newer type. `make example-formats` runs it.

use serde::{Deserialize, Serialize};
use tidemill::{Environment, UserError};
use tidemill_formats::Registry;
use tidemill_kafka::{KafkaSink, KafkaSource};
use tidemill_test_broker::Broker;
use tidemill_test_servers::Service;

const SCHEMA: &str = r#"{"type": "record", "name": "Order", "fields": [{"name": "cents", "type": "long"}]}"#;

#[derive(Clone, Serialize, Deserialize)]
struct Order {
    cents: i64,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct NewerOrder {
    cents: i64,
    coupon: Option<String>,
}

fn main() -> Result<(), UserError> {
    println!("starting a Kafka broker and a schema registry");
    let (broker, (_server, url)) = (Broker::start(), Service::schema_registry());
    broker.create_topic("orders", 1);
    let registry = Registry::new(url).auto_register();

    let env = Environment::from_args()?;
    let sink = KafkaSink::new(&broker.address, "orders", registry.avro_writer("orders-value", SCHEMA)?);
    env.from_collection(vec![Order { cents: 250 }, Order { cents: 900 }]).sink_to(sink.at_least_once());
    env.execute("write")?;

    let env = Environment::from_args()?;
    env.from_source(
        KafkaSource::new(&broker.address, ["orders"]).bounded().values(registry.avro_reader::<NewerOrder>()),
    )
    .print();
    env.execute("read")?;
    Ok(())
}
