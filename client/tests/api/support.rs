//! Helpers that tests of several subjects share.

use std::fmt::Debug;
use std::fs;
use std::path::Path;

use tidemill::{Environment, Error};
use tidemill_model::execution::Failure;

/// Creates an environment in which the first failure ends the job.
pub(crate) fn environment(parallelism: u32) -> Environment {
    Environment::with_arguments(["-p", &parallelism.to_string(), "-D", "restart-strategy.type=none"]).unwrap()
}

/// Creates an environment like [`environment`], with this runtime mode.
pub(crate) fn environment_in_mode(parallelism: u32, mode: &str) -> Environment {
    let mode = format!("execution.runtime-mode={mode}");
    let parallelism = parallelism.to_string();
    Environment::with_arguments(["-p", &parallelism, "-D", &mode, "-D", "restart-strategy.type=none"]).unwrap()
}

/// Expects the job to have failed, and returns the cause.
pub(crate) fn failure<T: Debug>(result: Result<T, Error>) -> Failure {
    let error = result.unwrap_err();
    let Error::JobFailed { failure, .. } = error else { panic!("another error: {error}") };
    failure
}

/// Lists the file names in a folder, sorted.
pub(crate) fn names(folder: &Path) -> Vec<String> {
    sorted(fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect())
}

pub(crate) fn sorted<T: Ord>(mut records: Vec<T>) -> Vec<T> {
    records.sort();
    records
}

pub(crate) struct SplitMix64(pub(crate) u64);

impl SplitMix64 {
    pub(crate) fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        mixed ^ (mixed >> 31)
    }

    pub(crate) fn below(&mut self, bound: u64) -> u64 {
        self.next() % bound
    }
}
