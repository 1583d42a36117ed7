//! Each order at the price of its time: `prices ORDERS PRICES`, with lines like `{"time":5,"item":"tea","count":2}` and
//! `{"time":0,"item":"tea","cents":300}`.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tidemill::{DataStream, Environment, Error, Pipe, WatermarkStrategy};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Order {
    time: i64,
    item: String,
    count: u64,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Price {
    time: i64,
    item: String,
    cents: u64,
}

/// Emits the item and the order's total, which is `None` before the item's first price.
fn totals(
    orders: DataStream<impl Pipe<Out = Order>>,
    prices: DataStream<impl Pipe<Out = Price>>,
) -> DataStream<impl Pipe<Out = (String, Option<u64>)>> {
    let (orders, prices) = (orders.key_by_ref(|order| &order.item), prices.key_by_ref(|price| &price.item));
    orders.join_as_of(prices, |order, price| (order.item, price.map(|price| price.cents * order.count))).uid("totals")
}

fn main() -> Result<(), Error> {
    let env = Environment::from_args()?;
    let [orders, prices] = env.args() else { return Err(Error::Arguments("usage: prices ORDERS PRICES".to_owned())) };
    let disorder = Duration::from_secs(60);
    let orders = env.read_json_lines(orders).uid("orders");
    let orders =
        orders.with_watermarks(WatermarkStrategy::bounded_out_of_orderness(disorder, |order: &Order| order.time));
    let prices = env.read_json_lines(prices).uid("prices");
    let prices =
        prices.with_watermarks(WatermarkStrategy::bounded_out_of_orderness(disorder, |price: &Price| price.time));
    totals(orders, prices).print();
    env.execute("prices").map(drop)
}

#[test]
fn orders_use_the_price_at_their_event_time_in_any_arrival_order() -> Result<(), Error> {
    let mut job = tidemill::testing::TestJob::new()?;
    let ((orders, first), (prices, second)) = (job.input(), job.input());
    let output = job.output(totals(first, second).map(|(_, total)| total));
    for time in [20, 5, 19] {
        job.push(&orders, Order { time, item: "tea".to_owned(), count: 2 }, time)?;
    }
    for (time, cents) in [(30, 500), (20, 400), (10, 300)] {
        job.push(&prices, Price { time, item: "tea".to_owned(), cents }, time)?;
    }
    job.end_input(&orders)?;
    job.end_input(&prices)?;
    assert_eq!(output.records(), [None, Some(600), Some(800)]);
    Ok(())
}
