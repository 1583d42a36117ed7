//! Each order with its payments of the next hour, or without any: `unpaid_orders ORDERS PAYMENTS`, with lines like
//! `{"time":0,"order":7,"cents":950}`.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tidemill::{DataStream, Environment, Error, Pipe, WatermarkStrategy};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct OrderEvent {
    time: i64,
    order: u64,
    cents: u64,
}

/// Emits the order and the amount that was paid.
fn paid(
    orders: DataStream<impl Pipe<Out = OrderEvent>>,
    payments: DataStream<impl Pipe<Out = OrderEvent>>,
) -> DataStream<impl Pipe<Out = (u64, Option<u64>)>> {
    let (orders, payments) = (orders.key_by(|order| order.order), payments.key_by(|payment| payment.order));
    let joined = orders.interval_join_within(payments, Duration::ZERO, Duration::from_secs(3600));
    joined.left_outer(|order, payment| (order.order, payment.map(|payment| payment.cents))).uid("paid")
}

fn main() -> Result<(), Error> {
    let env = Environment::from_args()?;
    let [orders, payments] = env.args() else {
        return Err(Error::Arguments("usage: unpaid_orders ORDERS PAYMENTS".to_owned()));
    };
    let times =
        || WatermarkStrategy::bounded_out_of_orderness(Duration::from_secs(60), |entry: &OrderEvent| entry.time);
    let read = |path, uid| env.read_json_lines(path).uid(uid).with_watermarks(times());
    paid(read(orders, "orders"), read(payments, "payments")).print();
    env.execute("unpaid orders").map(drop)
}

#[test]
fn an_order_is_unpaid_after_an_hour() -> Result<(), Error> {
    let mut job = tidemill::testing::TestJob::new()?;
    let ((orders, first), (payments, second)) = (job.input(), job.input());
    let output = job.output(paid(first, second));
    for (input, time, order) in [(&payments, 3_600_000, 1), (&payments, 3_600_001, 2), (&orders, 0, 1), (&orders, 0, 2)]
    {
        job.push(input, OrderEvent { time, order, cents: 950 }, time)?;
    }
    job.watermark(&orders, 3_600_001)?;
    job.watermark(&payments, 3_600_001)?;
    let mut records = output.records();
    records.sort_unstable();
    assert_eq!((records, job.keys("open")?, job.event_timers()?), (vec![(1, Some(950)), (2, None)], 0, 0));
    Ok(())
}
