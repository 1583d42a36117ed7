//! Sums orders by customer from one topic into another, exactly once. `make example-kafka` runs it.

use std::time::Duration;

use rdkafka::Message;
use serde::{Deserialize, Serialize};
use tidemill::{Environment, Json, Text, UserError};
use tidemill_kafka::{KafkaSink, KafkaSource};
use tidemill_test_broker::Broker;
use tidemill_test_servers::Folder;

#[derive(Clone, Serialize, Deserialize)]
struct Order {
    customer: String,
    cents: u64,
}

fn sum_orders(env: &Environment, brokers: &str) {
    // Without `bounded`, the job waits for further orders.
    let orders = KafkaSource::new(brokers, ["orders"]).bounded().values(Json::<Order>::new());
    let totals = KafkaSink::new(brokers, "totals", Json::new()).key(Text, |total: &Order| total.customer.clone());
    env.from_source(orders)
        .uid("orders")
        .key_by(|order| order.customer.clone())
        .sum(|order| &mut order.cents)
        .uid("sum")
        .sink_with_marks(totals)
        .uid("totals");
}

fn main() -> Result<(), UserError> {
    println!("starting a Kafka broker");
    let (broker, folder) = (Broker::start(), Folder::default());
    broker.create_topic("orders", 2);
    broker.create_topic("totals", 1);
    let orders = [(0, "ada", 250), (1, "grace", 900), (0, "ada", 100), (1, "grace", 50)];
    let json = |customer, cents| format!(r#"{{"customer":"{customer}","cents":{cents}}}"#);
    broker.fill("orders", orders.map(|(partition, customer, cents)| (partition, 0, json(customer, cents))));

    let checkpoints = format!("execution.checkpointing.dir={}", folder.path("checkpoints"));
    let settings = ["execution.runtime-mode=streaming", "execution.checkpointing.interval=1 s", &checkpoints];
    let env = Environment::with_arguments(settings.into_iter().flat_map(|setting| ["-D", setting]))?;
    sum_orders(&env, &broker.address);
    env.execute("sum orders")?;

    println!("running totals in the topic `totals`:");
    let totals = broker.consumer("totals", 1);
    for _ in orders {
        let total = totals.poll(Duration::from_secs(60)).ok_or("a total is missing")??;
        println!("{}", String::from_utf8_lossy(total.payload().unwrap_or_default()));
    }
    Ok(())
}
