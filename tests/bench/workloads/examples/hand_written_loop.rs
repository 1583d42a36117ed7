//! The workloads without an engine: one thread, no exchange, no checkpoints.
//!
//! usage: hand_written_loop WORKLOAD EVENTS [--input FILE]

use std::error::Error;
use std::fs::File;
use std::io::{BufRead, BufReader};
use std::process::ExitCode;

use hashbrown::HashMap;
use tidemill_workloads::digest::{Digest, text_field};
use tidemill_workloads::events;
use tidemill_workloads::options::Options;
use tidemill_workloads::orders::{MINUTE, Order};
use tidemill_workloads::plain::{self, EPOCH_MS, Operator, OperatorDriver, ThreadOutput};
use tidemill_workloads::report::{Report, exit_code};

struct SingleThreadDriver {
    events: u64,
}

impl OperatorDriver for SingleThreadDriver {
    fn drive<O: Operator>(
        self,
        event: impl Fn(u64) -> O::Event + Copy,
        _route: impl Fn(&O::Event) -> u64,
        mut operator: O,
    ) -> Digest {
        let mut results = ThreadOutput::default();
        for (epoch, numbers) in plain::epochs(self.events) {
            operator.add(epoch, numbers.map(event), &mut results);
            operator.advance(epoch + EPOCH_MS, &mut results);
        }
        operator.advance(u64::MAX, &mut results);
        ThreadOutput::combine([results])
    }
}

fn stateless_chain(events: u64) -> Digest {
    let mut digest = Digest::default();
    for (auction, price) in (0..events).map(events::bid) {
        if auction % 123 == 0 {
            digest.add([auction, price * 908 / 1000]);
        }
    }
    digest
}

fn sum_orders(options: &Options) -> Result<Digest, Box<dyn Error>> {
    let mut input = BufReader::with_capacity(1 << 16, File::open(options.input.as_ref().ok_or("--input is missing")?)?);
    let (mut sums, minute) = (HashMap::<(String, i64), u64>::new(), i64::try_from(MINUTE.as_millis())?);
    let mut add = |order: Order| {
        if order.status == "paid" {
            *sums.entry((order.user, order.time / minute)).or_default() += order.cents;
        }
    };
    if options.workload == "csv" {
        csv::Reader::from_reader(input).deserialize().try_for_each(|order| order.map(&mut add))?;
    } else {
        let mut line = String::new();
        while input.read_line(&mut line)? > 0 {
            add(serde_json::from_str(&line)?);
            line.clear();
        }
    }
    let mut digest = Digest::default();
    sums.into_iter().for_each(|((user, _), sum)| digest.add([text_field(&user), sum]));
    Ok(digest)
}

fn run() -> Result<(), Box<dyn Error>> {
    let options = Options::parse(&std::env::args().skip(1).collect::<Vec<_>>())?;
    let report = Report::start(&options.workload);
    let digest = match options.workload.as_str() {
        "json" | "csv" => sum_orders(&options)?,
        "w5" => stateless_chain(options.n),
        _ => plain::run(&options, SingleThreadDriver { events: options.n })?,
    };
    report.print_peer("loop", 1, options.n, digest);
    Ok(())
}

fn main() -> ExitCode {
    exit_code(run())
}
