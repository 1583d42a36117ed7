//! The sales of each shop, minute by minute.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tidemill::{DataStream, Pipe, Windows};

/// A purchase in a shop.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Order {
    /// Event time, in milliseconds since 1970.
    pub time: i64,
    pub shop: String,
    pub cents: u64,
}

/// A shop's totals for one minute.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Sales {
    /// Minutes since 1970.
    pub minute: i64,
    pub shop: String,
    pub orders: u64,
    pub cents: u64,
}

/// Sums orders per shop and minute. Emits each sum when the watermark reaches the end of its minute.
pub fn per_minute(orders: DataStream<impl Pipe<Out = Order>>) -> DataStream<impl Pipe<Out = Sales>> {
    orders
        .map(|order: Order| Sales { minute: order.time / 60_000, shop: order.shop, orders: 1, cents: order.cents })
        .key_by_ref(|sales| &sales.shop)
        .window(Windows::tumbling(Duration::from_secs(60)))
        .reduce(|sum, next| {
            sum.orders += next.orders;
            sum.cents += next.cents;
        })
        .uid("sums")
}

#[cfg(test)]
mod tests {
    use tidemill::testing::{TestHarness, TestStream};

    use super::*;

    #[test]
    fn sales_are_summed_when_their_minute_ends() -> Result<(), tidemill::Error> {
        let order = |time, cents| Order { time, shop: "harbour".to_owned(), cents };
        let sales = |minute, orders, cents| Sales { minute, shop: "harbour".to_owned(), orders, cents };
        // The restores show state that does not survive its encoding, such as a field with #[serde(skip)].
        let mut job = TestHarness::new(|orders: TestStream<Order>| per_minute(orders))?.with_restores();
        for (time, cents) in [(1_000, 250), (59_999, 100), (60_000, 70)] {
            job.push(order(time, cents), time)?;
        }
        assert_eq!(job.records(), []);
        job.watermark(60_000)?;
        assert_eq!(job.records(), [sales(0, 2, 350)]);
        job.end_input()?;
        assert_eq!(job.records(), [sales(0, 2, 350), sales(1, 1, 70)]);
        Ok(())
    }
}
