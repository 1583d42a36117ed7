//! The orders' job with the allocator of `tidemill new`, and a type that names only the fields that it uses.

use std::process::ExitCode;

use serde::{Deserialize, Serialize};
use tidemill::{DataStream, Environment, Pipe, WatermarkStrategy, Windows};
use tidemill_workloads::digest::{DigestSink, text_field};
use tidemill_workloads::orders::{self, DISORDER, MINUTE, OrdersJob};
use tidemill_workloads::report::exit_code;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[derive(Clone, Serialize, Deserialize)]
struct Order {
    user: String,
    status: String,
    cents: u64,
    time: i64,
}

struct TunedOrdersJob;

impl OrdersJob for TunedOrdersJob {
    type Order = Order;

    fn build(env: &Environment, orders: DataStream<impl Pipe<Out = Order>>) {
        let times = WatermarkStrategy::bounded_out_of_orderness(DISORDER, |order: &Order| order.time);
        orders
            .uid("orders")
            .filter(|order| order.status == "paid")
            .assign_timestamps_and_watermarks(times)
            .key_by_ref(|order| &order.user)
            .window(Windows::tumbling(MINUTE))
            .fold(0, |sum, order| *sum += order.cents)
            .uid("sums")
            .sink_to(DigestSink::new(env, |(user, sum): (String, u64)| [text_field(&user), sum]))
            .uid("digest");
    }
}

fn main() -> ExitCode {
    exit_code(orders::run::<TunedOrdersJob>())
}
