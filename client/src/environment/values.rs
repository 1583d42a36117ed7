//! Values that a program computes once, and that travel with its job.
//!
//! The process that submits or plans the job encodes each value into a recorded variable, and executors decode it. A
//! collection may be too large for that. Only its digest travels, so that executors notice another collection.

use base64::prelude::{BASE64_STANDARD_NO_PAD, Engine};
use tidemill_dataflow::record::Data;
use tidemill_dataflow::sink::CollectReader;
use tidemill_dataflow::source::{COLLECTIONS_DIFFER, collection_digest};
use tidemill_dataflow::state::{decode_described, encode_described};
use tidemill_dataflow::support::counter::Counter;

use super::Environment;
use super::computed::COLLECTIONS_VARIABLE;
use crate::{Error, submission};

const COLLECTIONS_MAX: usize = 100;

/// Limit on an encoded value. Its Base64 form must fit into a variable.
const VALUE_BYTES_MAX: usize = 64 << 10;
const NAME_BYTES_MAX: usize = 100;

impl Environment {
    /// Computes a value once, and gives every process of the job that same value.
    ///
    /// On a cluster, each executor runs `main` again, on another machine and at a later time. Use this for whatever
    /// `main` reads from the clock, the environment, a local file or a service. The value stays the same through restarts
    /// and rescales. `tidemill upgrade` computes the values with a new name, and an upgrade by `tidemill apply` computes
    /// all; both do so on a task manager. A job that starts from a savepoint is a new job, and computes all its values.
    ///
    /// The cluster stores the value unencrypted; use [`secret`](Self::secret) for passwords.
    ///
    /// ```
    /// # fn main() -> Result<(), tidemill::Error> {
    /// let env = tidemill::Environment::from_args()?;
    /// let least: u64 = env.compute_once("MIN_AMOUNT", || {
    ///     std::env::var("MIN_AMOUNT").map_or(0, |text| text.parse().expect("a number"))
    /// })?;
    /// env.generate_sequence(0..10, None).filter(move |amount| *amount >= least).print();
    /// env.execute("large amounts")?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// The value has more than 64 KiB, or the name has other characters than letters, digits, `-` and `_`. In an
    /// executor, the job has no such value, or it has another type.
    pub fn compute_once<T: Data>(&self, name: &str, compute: impl FnOnce() -> T) -> Result<T, Error> {
        self.try_compute_once(name, || Ok(compute()))
    }

    /// Works like [`compute_once`](Self::compute_once) for a computation that may fail.
    ///
    /// ```no_run
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let env = tidemill::Environment::from_args()?;
    /// let read = || Ok::<_, Box<dyn std::error::Error>>(std::fs::read_to_string("blocked.txt")?);
    /// let blocked: String = env.try_compute_once("blocked", read)?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// The computation fails, or as for [`compute_once`](Self::compute_once).
    pub fn try_compute_once<T: Data, E: From<Error>>(
        &self,
        name: &str,
        compute: impl FnOnce() -> Result<T, E>,
    ) -> Result<T, E> {
        let refuse = |reason: String| {
            let error = Error::Submission(submission::Error::Program(format!("the value {name:?} {reason}")));
            self.state().role.refuse(&error);
            error
        };
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
        if name.is_empty() || name.len() > NAME_BYTES_MAX || !name.bytes().all(is_plain) {
            return Err(refuse(format!("needs a name of 1 to {NAME_BYTES_MAX} letters, digits, - and _")).into());
        }
        let variable = self.state().values.next_variable(name);
        let recorded = self.state().role.recorded(&variable).cloned();
        let text = match recorded {
            Some(text) => text,
            None if self.state().role.runs_subtasks() => {
                let reason =
                    "did not travel with the job; make the same calls in every process, and upgrade all servers";
                return Err(refuse(reason.to_owned()).into());
            }
            None => encode(&compute()?).map_err(refuse)?,
        };
        // The computing process also decodes, so that a skipped field is the same everywhere.
        let value = decode(&text).map_err(refuse)?;
        self.state().values.variables.insert(variable, text);
        Ok(value)
    }

    /// Notes a collection's digest. Returns the counter of mismatches in an executor that has built other records.
    pub(crate) fn compare_collection<T: Data>(&self, records: &[T]) -> Option<Counter> {
        let index = self.state().values.collections.len();
        if !self.uses_cluster() || index >= COLLECTIONS_MAX {
            return None;
        }
        let digest = format!("{:08x}", collection_digest(records));
        let mut state = self.state();
        let submitted = state.role.recorded(COLLECTIONS_VARIABLE).and_then(|digests| digests.split(' ').nth(index));
        let differs = state.role.runs_subtasks() && submitted.is_some_and(|submitted| submitted != digest);
        state.values.collections.push(digest);
        differs.then(|| self.counter(COLLECTIONS_DIFFER))
    }

    /// Returns the program that reads this job's collected records.
    pub(crate) fn collect_reader(&self) -> CollectReader {
        let is_requested = self.state().role.is_requested();
        if is_requested { CollectReader::OtherProgram } else { CollectReader::SameProgram }
    }
}

/// An error completes "the value ...".
fn encode<T: Data>(value: &T) -> Result<String, String> {
    let bytes = encode_described(value).map_err(|error| format!("is not serializable: {error}"))?;
    if bytes.len() > VALUE_BYTES_MAX {
        return Err(format!("has {} bytes, at most {VALUE_BYTES_MAX} are allowed; use a shared file", bytes.len()));
    }
    Ok(BASE64_STANDARD_NO_PAD.encode(bytes))
}

fn decode<T: Data>(text: &str) -> Result<T, String> {
    let bytes = BASE64_STANDARD_NO_PAD.decode(text).map_err(|error| format!("is damaged: {error}"))?;
    decode_described(&bytes).map_err(|error| format!("has another type in the job: {error}; give it a new name"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn env() -> Environment {
        Environment::with_arguments(["-p", "1"]).unwrap()
    }

    #[test]
    fn each_call_has_its_own_exact_value() {
        let env = env();
        let first = (f64::INFINITY, Some(None::<u8>), u64::MAX);
        assert_eq!(env.compute_once("day", || first).unwrap(), first);
        assert_eq!(env.compute_once("day", || 2).unwrap(), 2);
        let names: Vec<String> = env.state().values.take_variables().into_keys().collect();
        assert_eq!(names, ["TIDEMILL_VALUE_day", "TIDEMILL_VALUE_day#2"]);
    }

    #[test]
    fn large_values_and_odd_names_are_refused_without_a_cluster_too() {
        let large = env().compute_once("list", || "x".repeat(VALUE_BYTES_MAX)).unwrap_err();
        assert!(large.to_string().contains("use a shared file"), "{large}");
        assert!(env().compute_once("a=b", || 1).is_err());
    }

    #[test]
    fn value_of_another_type_is_not_misread() {
        assert!(decode::<f64>(&encode(&"7".to_owned()).unwrap()).unwrap_err().contains("give it a new name"));
    }
}
