//! The orders' job without any tuning: all fields, a copy of each key, and the C library's allocator.

use std::process::ExitCode;

use tidemill::{DataStream, Environment, Pipe, WatermarkStrategy, Windows};
use tidemill_workloads::digest::{DigestSink, text_field};
use tidemill_workloads::orders::{self, DISORDER, MINUTE, Order, OrdersJob};
use tidemill_workloads::report::exit_code;

struct UntunedOrdersJob;

impl OrdersJob for UntunedOrdersJob {
    type Order = Order;

    fn build(env: &Environment, orders: DataStream<impl Pipe<Out = Order>>) {
        let times = WatermarkStrategy::bounded_out_of_orderness(DISORDER, |order: &Order| order.time);
        orders
            .uid("orders")
            .filter(|order| order.status == "paid")
            .assign_timestamps_and_watermarks(times)
            .key_by(|order| order.user.clone())
            .window(Windows::tumbling(MINUTE))
            .fold(0, |sum, order| *sum += order.cents)
            .uid("sums")
            .sink_to(DigestSink::new(env, |(user, sum): (String, u64)| [text_field(&user), sum]))
            .uid("digest");
    }
}

fn main() -> ExitCode {
    exit_code(orders::run::<UntunedOrdersJob>())
}
