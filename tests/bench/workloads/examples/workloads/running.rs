//! The workloads that ignore time: running sums, a stateless chain and deduplication.

use tidemill::{
    Collector, DataStream, Environment, KeyedContext, KeyedProcessFunction, Pipe, StateRegistry, UserError, ValueState,
};
use tidemill_workloads::digest::DigestSink;
use tidemill_workloads::events::{self, FEW_KEYS};
use tidemill_workloads::options::Options;

pub(crate) fn sums(env: &Environment, options: &Options) {
    let Options { n, keys, .. } = *options;
    let step = u64::from(env.parallelism());
    let total = env.counter("total");
    let mut sum = 0i64;
    env.generate_sequence(0..n, None)
        .uid("numbers")
        .map(move |number| {
            let (key, value) = events::keyed(number, keys);
            sum = sum.wrapping_add(value.cast_signed());
            if number + step >= n {
                total.add(sum);
            }
            (key, value)
        })
        .uid("events")
        .key_by(|event| event.0)
        .fold((0u64, 0u64), |(count, sum), event| {
            *count += 1;
            *sum = sum.wrapping_add(event.1);
        })
        .uid("sums")
        .sink_to(DigestSink::new(env, |(key, (count, _)): (u64, (u64, u64))| [key, count]))
        .uid("digest");
}

pub(crate) fn two_exchanges(env: &Environment, options: &Options) {
    let counts = count_twice(env.generate_sequence(0..options.n, None));
    counts.sink_to(DigestSink::new(env, |(key, count): (u64, u64)| [key, count])).uid("digest");
}

/// Counts events by key, and then the updates by another key. The results do not depend on the order of arrival.
pub(crate) fn count_twice(numbers: DataStream<impl Pipe<Out = u64>>) -> DataStream<impl Pipe<Out = (u64, u64)>> {
    numbers
        .uid("numbers")
        .map(|number| events::keyed(number, FEW_KEYS))
        .key_by(|event| event.0)
        .fold(0, |count: &mut u64, _| *count += 1)
        .uid("first")
        .key_by(|(key, count)| (key * 31 + count) % FEW_KEYS)
        .fold(0, |count: &mut u64, _| *count += 1)
        .uid("second")
}

pub(crate) fn stateless_chain(env: &Environment, options: &Options) {
    env.generate_sequence(0..options.n, None)
        .map(events::bid)
        .map(|(auction, price)| (auction, price * 908 / 1000))
        .filter(|(auction, _)| auction % 123 == 0)
        .sink_to(DigestSink::new(env, |(auction, price): (u64, u64)| [auction, price]));
}

pub(crate) fn distinct(env: &Environment, options: &Options) {
    let keys = options.keys;
    env.generate_sequence(0..options.n, None)
        .map(move |number| events::keyed(number, keys))
        .key_by(|event| event.0)
        .process(DeduplicateByKey::default())
        .sink_to(DigestSink::new(env, |key: u64| [key]));
}

#[derive(Clone, Default)]
struct DeduplicateByKey {
    seen: ValueState<()>,
}

impl KeyedProcessFunction<u64, (u64, u64)> for DeduplicateByKey {
    type Out = u64;

    fn open(&mut self, states: &mut StateRegistry<'_, u64>) -> Result<(), UserError> {
        self.seen = states.value("seen")?;
        Ok(())
    }

    fn process(
        &mut self,
        (key, _): (u64, u64),
        context: &mut KeyedContext<'_, u64>,
        out: &mut Collector<u64>,
    ) -> Result<(), UserError> {
        self.seen.get_or_insert_with(context, || out.emit(key));
        Ok(())
    }
}
