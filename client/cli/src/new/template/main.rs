//! The sales of each shop, minute by minute.
//!
//! Without an argument, prints five minutes of sales. Given a folder, runs indefinitely and writes files there.

mod sales;

use std::time::Duration;

use tidemill::{Environment, Error, SequenceRange, WatermarkStrategy};

use sales::{Order, per_minute};

// Records with strings are faster with this allocator than with the C library's.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> Result<(), Error> {
    let env = Environment::from_args()?;
    let folder = env.args().first();
    let (numbers, per_second) = match folder {
        None => (SequenceRange::from(0..300), None),
        Some(_) => (SequenceRange::from(0..), Some(50)),
    };

    // Source and watermarks. For real input, use `env.read_json_lines` or `env.from_source`.
    let times = WatermarkStrategy::bounded_out_of_orderness(Duration::from_secs(5), |order: &Order| order.time);
    let orders = env.generate(numbers, sample_order, per_second).uid("orders");
    let orders = orders.assign_timestamps_and_watermarks(times);

    // On a cluster, every executor runs `main` again, on another machine and without this environment. So whatever
    // `main` reads from a variable, the clock or a file is computed once, and travels with the job.
    let only_shop: Option<String> = env.compute_once("ONLY_SHOP", || std::env::var("ONLY_SHOP").ok())?;

    // Transformation.
    let orders = orders.filter(move |order| only_shop.as_ref().is_none_or(|shop| *shop == order.shop));
    let sales = per_minute(orders);

    // Sink.
    match folder {
        None => sales.print(),
        Some(folder) => sales.write_as_json(folder).rolling(1 << 20, Duration::from_secs(1)).uid("output"),
    };
    env.execute(env!("CARGO_PKG_NAME"))?;
    Ok(())
}

/// Generates one order per second, cycling through the shops.
fn sample_order(number: u64) -> Order {
    let shop = ["harbour", "market", "station"][number as usize % 3];
    Order { time: number as i64 * 1_000, shop: shop.to_owned(), cents: 100 + number * 37 % 900 }
}
