//! Alerts when a card pays under a euro, and over 500 euros next, within a minute: `fraud PAYMENTS`, with lines like
//! `{"time":0,"card":7,"cents":50}`.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tidemill::{
    Collector, DataStream, Environment, Error, KeyedContext, KeyedProcessFunction, Pipe, StateRegistry, Timer,
    UserError, ValueState, WatermarkStrategy,
};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Payment {
    time: i64,
    card: u64,
    cents: u64,
}

#[derive(Clone, Default)]
struct FraudDetector {
    /// The time until which the last small payment counts.
    until: ValueState<i64>,
}

impl KeyedProcessFunction<u64, Payment> for FraudDetector {
    type Out = Payment;

    fn open(&mut self, states: &mut StateRegistry<'_, u64>) -> Result<(), UserError> {
        self.until = states.value("until")?;
        Ok(())
    }

    fn process(
        &mut self,
        payment: Payment,
        context: &mut KeyedContext<'_, u64>,
        out: &mut Collector<Payment>,
    ) -> Result<(), UserError> {
        let follows_small = self.until.clear(context).inspect(|until| context.delete_event_timer(*until)).is_some();
        if payment.cents < 100 {
            self.until.set(context, payment.time + 60_000);
            context.set_event_timer(payment.time + 60_000);
        } else if follows_small && payment.cents > 50_000 {
            out.emit(payment);
        }
        Ok(())
    }

    fn on_timer(
        &mut self,
        _: Timer,
        context: &mut KeyedContext<'_, u64>,
        _: &mut Collector<Payment>,
    ) -> Result<(), UserError> {
        self.until.clear(context);
        Ok(())
    }
}

fn alerts(payments: DataStream<impl Pipe<Out = Payment>>) -> DataStream<impl Pipe<Out = Payment>> {
    payments.key_by(|payment| payment.card).sort_by_time().process(FraudDetector::default()).uid("rule")
}

fn main() -> Result<(), Error> {
    let env = Environment::from_args()?;
    let [payments] = env.args() else { return Err(Error::Arguments("usage: fraud PAYMENTS".to_owned())) };
    let times = WatermarkStrategy::bounded_out_of_orderness(Duration::from_secs(5), |payment: &Payment| payment.time);
    alerts(env.read_json_lines(payments).uid("payments").with_watermarks(times)).print();
    env.execute("fraud").map(drop)
}

#[test]
fn large_payment_alerts_only_within_a_minute_of_a_small_one() -> Result<(), Error> {
    let payment = |time, card, cents| (Payment { time, card, cents }, time);
    let mut job = tidemill::testing::TestHarness::new(alerts)?;
    job.push_all([payment(60_000, 1, 90_000), payment(60_001, 2, 90_000), payment(0, 1, 50), payment(0, 2, 50)])?;
    job.watermark(10)?;
    assert_eq!(job.keys("until")?, 2);
    job.watermark(70_000)?;
    assert_eq!(job.records(), [payment(60_000, 1, 90_000).0]);
    assert_eq!((job.keys("until")?, job.event_timers()?), (0, 0));
    Ok(())
}
