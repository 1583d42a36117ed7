//! The workloads without an engine: one thread, no exchange, no checkpoints.
//!
//! usage: hand_written_loop WORKLOAD EVENTS

use std::process::ExitCode;

use tidemill_workloads::digest::Digest;
use tidemill_workloads::events;
use tidemill_workloads::options::Options;
use tidemill_workloads::plain::{self, Driver, EPOCH_MS, Operator, Results};
use tidemill_workloads::report::{Report, exit_code};

struct Loop {
    events: u64,
}

impl Driver for Loop {
    fn drive<O: Operator>(
        self,
        event: impl Fn(u64) -> O::Event + Copy,
        _route: impl Fn(&O::Event) -> u64,
        mut operator: O,
    ) -> Digest {
        let mut results = Results::default();
        for (epoch, numbers) in plain::epochs(self.events) {
            operator.add(epoch, numbers.map(event), &mut results);
            operator.advance(epoch + EPOCH_MS, &mut results);
        }
        operator.advance(u64::MAX, &mut results);
        Results::combine([results])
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

fn run() -> Result<(), String> {
    let options = Options::parse(&std::env::args().skip(1).collect::<Vec<_>>())?;
    let report = Report::start(&options.workload);
    let digest = match options.workload.as_str() {
        "w5" => stateless_chain(options.n),
        _ => plain::run(&options, Loop { events: options.n })?,
    };
    report.print_peer("loop", 1, options.n, digest);
    Ok(())
}

fn main() -> ExitCode {
    exit_code(run())
}
