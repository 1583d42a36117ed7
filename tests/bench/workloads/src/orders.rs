//! The orders of the workloads `json` and `csv`: the sum of each user's paid orders, minute by minute.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tidemill::{CsvOptions, Data, DataStream, Environment, Error, Pipe};

use crate::options::Options;
use crate::report::Report;

/// The length of a window.
pub const MINUTE: Duration = Duration::from_secs(60);

/// The bound on disorder that the jobs declare.
pub const DISORDER: Duration = Duration::from_secs(5);

/// All fields of a line.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Order {
    pub id: String,
    pub user: String,
    pub product: String,
    pub country: String,
    pub status: String,
    pub cents: u64,
    pub quantity: u32,
    pub time: i64,
}

/// A job that reads orders as the type `Order`.
pub trait OrdersJob {
    type Order: Data;

    fn build(env: &Environment, orders: DataStream<impl Pipe<Out = Self::Order>>);
}

/// Runs a job on the input that the arguments name, and prints its report.
pub fn run<J: OrdersJob>() -> Result<(), Error> {
    let env = Environment::from_args()?;
    let options = Options::parse(env.args()).map_err(Error::Arguments)?;
    let report = Report::start(&options.workload);
    match (options.workload.as_str(), &options.input) {
        ("json", Some(input)) => J::build(&env, env.read_json_lines(input)),
        ("csv", Some(input)) => J::build(&env, env.read_csv_with(input, CsvOptions::default().header(true))),
        _ => return Err(Error::Arguments("usage: json|csv --input FILE --n LINES".to_owned())),
    }
    report.print_job(&env, options.n, &env.execute(&options.workload)?);
    Ok(())
}
