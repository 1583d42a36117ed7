//! The keyed workloads in timely dataflow: an exchange by key, then the hand-written operator on each worker.
//!
//! usage: timely_peer WORKLOAD EVENTS [--workers THREADS]

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::process::ExitCode;
use std::rc::Rc;

use tidemill_workloads::digest::Digest;
use tidemill_workloads::options::Options;
use tidemill_workloads::plain::{self, EPOCH_MS, Operator, OperatorDriver, ThreadOutput};
use tidemill_workloads::report::{Report, exit_code};
use timely::container::CapacityContainerBuilder;
use timely::dataflow::channels::pact::Exchange;
use timely::dataflow::operators::{Input, Operator as _, Probe};
use timely::dataflow::{InputHandle, ProbeHandle};

/// How far a worker's input may run ahead of the slowest worker: timely has no back-pressure of its own.
const LEAD_MS: u64 = 4 * EPOCH_MS;

type Batches<T> = CapacityContainerBuilder<Vec<T>>;

struct TimelyDriver {
    events: u64,
    workers: usize,
}

/// An operator with the events that wait for their epoch to be complete.
struct EpochBufferedOperator<O: Operator> {
    operator: O,
    waiting: BTreeMap<u64, Vec<O::Event>>,
    results: ThreadOutput,
}

impl<O: Operator> EpochBufferedOperator<O> {
    fn add(&mut self, epoch: u64, events: &mut Vec<O::Event>) {
        match O::ORDER {
            Some(_) => self.waiting.entry(epoch).or_default().append(events),
            None => self.operator.add(epoch, events.drain(..), &mut self.results),
        }
    }

    fn advance(&mut self, frontier: u64) {
        while let Some(time) = O::ORDER
            && let Some(first) = self.waiting.first_entry().filter(|first| *first.key() < frontier)
        {
            let (epoch, mut events) = first.remove_entry();
            events.sort_by_key(time);
            self.operator.add(epoch, events.into_iter(), &mut self.results);
        }
        self.operator.advance(frontier, &mut self.results);
    }
}

impl OperatorDriver for TimelyDriver {
    fn drive<O: Operator>(
        self,
        event: impl Fn(u64) -> O::Event + Copy + Send + Sync + 'static,
        route: impl Fn(&O::Event) -> u64 + Copy + Send + Sync + 'static,
        operator: O,
    ) -> Digest {
        let workers = timely::execute(timely::Config::process(self.workers), move |worker| {
            let hosted = EpochBufferedOperator {
                operator: operator.clone(),
                waiting: BTreeMap::new(),
                results: ThreadOutput::default(),
            };
            let hosted = Rc::new(RefCell::new(hosted));
            let mut input = InputHandle::<u64, Batches<O::Event>>::new();
            let probe = ProbeHandle::new();
            worker.dataflow(|scope| {
                let hosted = Rc::clone(&hosted);
                let events = scope.input_from(&mut input);
                let done = events.unary_frontier::<Batches<()>, _, _, _>(Exchange::new(route), "workload", |_, _| {
                    move |(input, frontier), _output| {
                        let mut hosted = hosted.borrow_mut();
                        input.for_each(|epoch, events| hosted.add(*epoch.least().expect("input has a time"), events));
                        hosted.advance(frontier.frontier().first().copied().unwrap_or(u64::MAX));
                    }
                });
                done.probe_with(&probe);
            });
            for (epoch, numbers) in plain::epochs(self.events) {
                for number in (numbers.start + worker.index() as u64..numbers.end).step_by(self.workers) {
                    input.send(event(number));
                }
                input.advance_to(epoch + EPOCH_MS);
                worker.step();
                // Parking keeps the wait out of the CPU time.
                worker.step_or_park_while(None, || probe.less_than(&epoch.saturating_sub(LEAD_MS)));
            }
            input.close();
            worker.step_or_park_while(None, || !probe.done());
            let mut hosted = hosted.borrow_mut();
            hosted.advance(u64::MAX);
            std::mem::take(&mut hosted.results)
        });
        let results = workers.expect("timely starts its threads").join();
        ThreadOutput::combine(results.into_iter().map(|results| results.expect("no worker panics")))
    }
}

fn run() -> Result<(), String> {
    let options = Options::parse(&std::env::args().skip(1).collect::<Vec<_>>())?;
    let workers = usize::try_from(options.workers).map_err(|error| format!("--workers: {error}"))?;
    let report = Report::start(&options.workload);
    let digest = plain::run(&options, TimelyDriver { events: options.n, workers })?;
    report.print_peer("timely", options.workers, options.n, digest);
    Ok(())
}

fn main() -> ExitCode {
    exit_code(run())
}
