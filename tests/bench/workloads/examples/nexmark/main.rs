//! The Nexmark queries q0 to q8, q11 and q12 over an online auction; each run prints one line of JSON.
//!
//! usage: nexmark QUERY [--n EVENTS]          in Tidemill, whose own arguments may stand anywhere
//!        nexmark loop QUERY [--n EVENTS]     as a plain program, which defines the right result

mod auctions;
mod queries;
mod reference;

use std::process::ExitCode;

use nexmark::EventGenerator;
use nexmark::config::NexmarkConfig;
use tidemill::{Environment, Error};
use tidemill_workloads::options::Options;
use tidemill_workloads::report::{Report, exit_code};

/// The category of auctions that q3 selects.
const CATEGORY: usize = 10;
/// The states of sellers that q3 selects.
const STATES: [&str; 3] = ["or", "id", "ca"];
/// The number of a seller's auctions that q6 averages.
const LAST_AUCTIONS: usize = 10;

/// Returns the same events in every process: the default starts at the current time.
fn generator() -> EventGenerator {
    EventGenerator::new(NexmarkConfig { base_time: 1_700_000_000_000, ..NexmarkConfig::default() })
}

fn unknown(query: &str) -> Error {
    Error::Arguments(format!("query {query:?} is not one of q0 to q8, q11 and q12"))
}

fn run() -> Result<(), Error> {
    let env = Environment::from_args()?;
    let is_loop = env.args().first().is_some_and(|first| first == "loop");
    let Options { workload, n, .. } = Options::parse(&env.args()[usize::from(is_loop)..]).map_err(Error::Arguments)?;
    let report = Report::start(&workload);
    if is_loop {
        report.print_peer("loop", 1, n, reference::run(&workload, n)?);
    } else {
        queries::build(&env, &workload, n)?;
        report.print_job(&env, n, &env.execute(&workload)?);
    }
    Ok(())
}

fn main() -> ExitCode {
    exit_code(run())
}
