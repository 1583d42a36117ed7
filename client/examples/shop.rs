//! Seven reports on shop orders, each a separate job: `shop REPORT OUTPUT`.
//!
//! The orders are synthetic and deterministic. `scripts/bench_builds.sh` uses this program to time rebuilds after a
//! one-line change.

use std::collections::BTreeSet;
use std::process::ExitCode;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tidemill::{
    Aggregate, Collector, DataStream, Environment, Error, KeyedCoProcessFunction, KeyedContext, KeyedProcessFunction,
    OutputTag, Pipe, StateRegistry, Timer, UserError, ValueState, WatermarkStrategy, Windows,
};

const MINUTE: Duration = Duration::from_secs(60);
const ORDERS: u64 = 20_000;

/// An order. There are three per second of event time.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Order {
    id: u64,
    time: i64,
    shop: String,
    customer: u64,
    cents: u64,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Payment {
    order: u64,
    time: i64,
    cents: u64,
}

/// Update of a shop's per-order fee.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Fee {
    shop: String,
    cents: u64,
}

fn orders(env: &Environment) -> DataStream<impl Pipe<Out = Order> + use<>> {
    let make = |id: u64| Order {
        id,
        time: i64::try_from(id).expect("few orders") * 333,
        shop: format!("shop {}", id % 4),
        customer: id.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 54,
        cents: 100 + id * 7_919 % 90_000,
    };
    let times = WatermarkStrategy::monotonous(|order: &Order| order.time);
    env.generate(0..ORDERS, make, None).uid("orders").assign_timestamps_and_watermarks(times).uid("order times")
}

/// Generates payments for nine in ten orders, each within 90 seconds of its order.
fn payments(env: &Environment) -> DataStream<impl Pipe<Out = Payment> + use<>> {
    let make = |order: u64| Payment {
        order,
        time: i64::try_from(order).expect("few orders") * 333 + 60_000 + i64::from(order.is_multiple_of(3)) * 30_000,
        cents: 100 + order * 7_919 % 90_000,
    };
    let times = WatermarkStrategy::bounded_out_of_orderness(MINUTE, |payment: &Payment| payment.time);
    let payments = env.generate(0..ORDERS, make, None).uid("payments").filter(|payment| payment.order % 10 != 0);
    payments.uid("paid").assign_timestamps_and_watermarks(times).uid("payment times")
}

/// Reports total sales per shop.
fn totals(env: &Environment, output: &str) {
    let sales = orders(env).map(|order| (order.shop, order.cents)).uid("sales");
    sales.key_by_ref(|sale| &sale.0).sum(|sale| &mut sale.1).uid("totals").write_as_json(output).uid("output");
}

/// Aggregates order count, distinct customers and revenue.
#[derive(Clone)]
struct OrderSummaryAggregate;

impl Aggregate<Order> for OrderSummaryAggregate {
    type Accumulator = (u64, BTreeSet<u64>, u64);
    type Out = (u64, usize, u64);

    fn create(&mut self) -> Self::Accumulator {
        Self::Accumulator::default()
    }

    fn add(&mut self, (orders, customers, cents): &mut Self::Accumulator, order: Order) {
        *orders += 1;
        customers.insert(order.customer);
        *cents += order.cents;
    }

    fn merge(&mut self, into: &mut Self::Accumulator, mut from: Self::Accumulator) {
        into.0 += from.0;
        into.1.append(&mut from.1);
        into.2 += from.2;
    }

    fn result(&mut self, (orders, customers, cents): Self::Accumulator) -> Self::Out {
        (orders, customers.len(), cents)
    }
}

/// Reports sales per shop and minute.
fn minutes(env: &Environment, output: &str) {
    let windows = orders(env).key_by(|order| order.shop.clone()).window(Windows::tumbling(MINUTE));
    windows
        .aggregate_with(OrderSummaryAggregate, |shop, window, summary| (shop.clone(), window.start, summary))
        .uid("minutes")
        .write_as_json(output)
        .uid("output");
}

/// Reports each customer's visits: sessions of orders less than ten seconds apart.
fn visits(env: &Environment, output: &str) {
    orders(env)
        .map(|order| (order.customer, 1_u64, order.cents))
        .uid("visit of one order")
        .key_by(|visit| visit.0)
        .window(Windows::session(Duration::from_secs(10)))
        .reduce(|visit, next| {
            visit.1 += next.1;
            visit.2 += next.2;
        })
        .uid("visits")
        .write_as_json(output)
        .uid("output");
}

/// Emits each order that is larger than all earlier orders of its customer.
#[derive(Clone, Default)]
struct LargestOrderFilter {
    largest: ValueState<u64>,
}

impl KeyedProcessFunction<u64, Order> for LargestOrderFilter {
    type Out = Order;

    fn open(&mut self, states: &mut StateRegistry<'_, u64>) -> Result<(), UserError> {
        self.largest = states.value("largest")?;
        Ok(())
    }

    fn process(
        &mut self,
        order: Order,
        context: &mut KeyedContext<'_, u64>,
        out: &mut Collector<Order>,
    ) -> Result<(), UserError> {
        if self.largest.get(context).is_none_or(|largest| *largest < order.cents) {
            self.largest.set(context, order.cents);
            out.emit(order);
        }
        Ok(())
    }
}

fn records(env: &Environment, output: &str) {
    let by_customer = orders(env).key_by(|order| order.customer);
    by_customer.process(LargestOrderFilter::default()).uid("records").write_as_json(output).uid("output");
}

/// Emits customers who have not ordered for ten minutes.
#[derive(Clone)]
struct InactivityAlert {
    latest: ValueState<i64>,
    back: OutputTag<(u64, i64)>,
}

impl KeyedProcessFunction<u64, Order> for InactivityAlert {
    type Out = (u64, i64);

    fn open(&mut self, states: &mut StateRegistry<'_, u64>) -> Result<(), UserError> {
        self.latest = states.value("latest")?;
        Ok(())
    }

    fn process(
        &mut self,
        order: Order,
        context: &mut KeyedContext<'_, u64>,
        _: &mut Collector<Self::Out>,
    ) -> Result<(), UserError> {
        match self.latest.get(context).copied() {
            Some(latest) => context.delete_event_timer(latest + 600_000),
            None => context.output(&self.back, (order.customer, order.time)),
        }
        self.latest.set(context, order.time);
        context.set_event_timer(order.time + 600_000);
        Ok(())
    }

    fn on_timer(
        &mut self,
        timer: Timer,
        context: &mut KeyedContext<'_, u64>,
        out: &mut Collector<Self::Out>,
    ) -> Result<(), UserError> {
        self.latest.clear(context);
        out.emit((*context.key(), timer.time));
        Ok(())
    }
}

/// Reports inactive customers, with new or returning customers as a side output.
fn silence(env: &Environment, output: &str) {
    let back = OutputTag::new("back");
    let rule = InactivityAlert { latest: ValueState::default(), back: back.clone() };
    let silent = orders(env).key_by(|order| order.customer).process(rule).uid("silence");
    silent.side_output(&back).write_as_json(format!("{output}/back")).uid("back");
    silent.write_as_json(format!("{output}/silent")).uid("output");
}

/// Subtracts the shop's latest fee from each order.
#[derive(Clone, Default)]
struct SubtractFee {
    fee: ValueState<u64>,
}

impl KeyedCoProcessFunction<String, Order, Fee> for SubtractFee {
    type Out = (u64, u64);

    fn open(&mut self, states: &mut StateRegistry<'_, String>) -> Result<(), UserError> {
        self.fee = states.value("fee")?;
        Ok(())
    }

    fn process_left(
        &mut self,
        order: Order,
        context: &mut KeyedContext<'_, String>,
        out: &mut Collector<Self::Out>,
    ) -> Result<(), UserError> {
        let fee = self.fee.get(context).copied().unwrap_or(0);
        out.emit((order.id, order.cents.saturating_sub(fee)));
        Ok(())
    }

    fn process_right(
        &mut self,
        fee: Fee,
        context: &mut KeyedContext<'_, String>,
        _: &mut Collector<Self::Out>,
    ) -> Result<(), UserError> {
        self.fee.set(context, fee.cents);
        Ok(())
    }
}

fn net(env: &Environment, output: &str) {
    let fee = |shop: &str| Fee { shop: shop.to_owned(), cents: 30 };
    let fees = env.from_collection(vec![fee("shop 0"), fee("shop 2")]).uid("fees").key_by(|fee| fee.shop.clone());
    let by_shop = orders(env).key_by(|order| order.shop.clone());
    by_shop.connect(fees).process(SubtractFee::default()).uid("net").write_as_json(output).uid("output");
}

/// Reports the time from order to payment.
fn paid(env: &Environment, output: &str) {
    let payments = payments(env).key_by(|payment| payment.order);
    orders(env)
        .key_by(|order| order.id)
        .interval_join(payments, 0, 600_000)
        .process(|order, payment| (order.id, payment.time - order.time, payment.cents))
        .uid("paid orders")
        .write_as_json(output)
        .uid("output");
}

fn run() -> Result<(), Error> {
    let env = Environment::from_args()?;
    let [report, output] = env.args() else {
        return Err(Error::Arguments("usage: shop REPORT OUTPUT".to_owned()));
    };
    match report.as_str() {
        "totals" => totals(&env, output),
        "minutes" => minutes(&env, output),
        "visits" => visits(&env, output),
        "records" => records(&env, output),
        "silence" => silence(&env, output),
        "net" => net(&env, output),
        "paid" => paid(&env, output),
        _ => {
            let known = "totals, minutes, visits, records, silence, net and paid";
            return Err(Error::Arguments(format!("there is no report {report:?}; there are {known}")));
        }
    }
    env.execute(report)?;
    Ok(())
}

fn main() -> ExitCode {
    match run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}
