//! The workloads that ignore time: running sums, a stateless chain and deduplication.

use tidemill::{Collector, Environment, KeyedContext, KeyedProcessFunction, StateRegistry, UserError, ValueState};
use tidemill_workloads::digest::DigestSink;
use tidemill_workloads::events;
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
        .process(FirstOfKey::default())
        .sink_to(DigestSink::new(env, |key: u64| [key]));
}

#[derive(Clone, Default)]
struct FirstOfKey {
    seen: ValueState<()>,
}

impl KeyedProcessFunction<u64, (u64, u64)> for FirstOfKey {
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
