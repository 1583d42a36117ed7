//! The command line that the benchmark's programs share: `WORKLOAD [EVENTS] [--OPTION VALUE]...`.

use crate::events::{KEYS, WITHIN_MS};

/// The settings of one run.
#[derive(Debug, Clone)]
pub struct Options {
    /// The first argument.
    pub workload: String,
    /// `--n`, or the second argument: the number of events.
    pub n: u64,
    /// `--keys`: the number of keys, for workloads that have a million.
    pub keys: u64,
    /// `--within`: the greatest distance between partners of the interval join, in milliseconds.
    pub within: u64,
    /// `--watermark-ms`: the time between Tidemill's watermarks by the clock; `None`: early watermarks.
    pub watermark_ms: Option<u64>,
    /// `--seconds`: the time for which latency is measured.
    pub seconds: u64,
    /// `--workers`: the threads of timely dataflow.
    pub workers: u64,
    /// `--input`: the text whose words are counted.
    pub input: Option<String>,
    /// `--output`: the folder for the counts.
    pub output: Option<String>,
}

impl Options {
    /// Parses the arguments that follow the program's name.
    ///
    /// # Errors
    /// An argument is unknown or lacks a valid value.
    pub fn parse(arguments: &[String]) -> Result<Self, String> {
        let (workload, mut rest) = arguments.split_first().ok_or("name a workload: docs/performance.md lists them")?;
        let mut options = Self {
            workload: workload.clone(),
            n: 50_000_000,
            keys: KEYS,
            within: WITHIN_MS,
            watermark_ms: None,
            seconds: 30,
            workers: 2,
            input: None,
            output: None,
        };
        if let Some(n) = rest.first().and_then(|first| first.parse().ok()) {
            options.n = n;
            rest = &rest[1..];
        }
        for pair in rest.chunks(2) {
            let [name, value] = pair else { return Err(format!("{} has no value: add one", pair[0])) };
            let at_least = |least: u64| {
                let number = value.parse().ok().filter(|number| *number >= least);
                number.ok_or_else(|| format!("{name} is {value:?}: give a whole number of at least {least}"))
            };
            match name.as_str() {
                "--n" => options.n = at_least(0)?,
                "--keys" => options.keys = at_least(1)?,
                "--within" => options.within = at_least(0)?,
                "--watermark-ms" => options.watermark_ms = Some(at_least(1)?),
                "--seconds" => options.seconds = at_least(0)?,
                "--workers" => options.workers = at_least(1)?,
                "--input" => options.input = Some(value.clone()),
                "--output" => options.output = Some(value.clone()),
                _ => {
                    let known = "--n, --keys, --within, --watermark-ms, --seconds, --workers, --input or --output";
                    return Err(format!("{name} is no option: use {known}"));
                }
            }
        }
        Ok(options)
    }
}
