//! The keys under which jobs run at most once. A key outlives its job's place in the history.

use std::collections::{BTreeMap, VecDeque};

use serde::{Deserialize, Serialize};
use tidemill_model::id::JobId;
use tidemill_model::job::JobSpec;
use tidemill_model::security::Digest;

use super::job_state::JobState;

const ENDED_KEPT: usize = 10_000;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdempotencyKey {
    pub name: String,
    /// Identifies the program and its arguments.
    pub digest: Digest,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdempotencyKeyEntry {
    pub job: JobId,
    digest: Digest,
    /// Name of the final status, or `STOPPED` after a stop at a savepoint; `None` until the job has ended.
    pub ended: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct IdempotencyKeys {
    by_name: BTreeMap<String, IdempotencyKeyEntry>,
    /// The keys of ended jobs, oldest first.
    ended: VecDeque<String>,
}

impl IdempotencyKeys {
    pub fn is_empty(&self) -> bool {
        self.by_name.is_empty()
    }

    /// Returns the key's job, or `None` for an unused key. An error is the reason for the caller.
    pub fn find(&self, key: &IdempotencyKey) -> Result<Option<&IdempotencyKeyEntry>, String> {
        match self.by_name.get(&key.name) {
            Some(known) if known.digest != key.digest => Err(format!(
                "the key {:?} belongs to job {}, which has another program, arguments, variables or options; {}use a new key, \
                 and start from a savepoint to continue that job's output",
                key.name,
                known.job,
                if known.ended.is_none() { "stop that job, then " } else { "" }
            )),
            known => Ok(known),
        }
    }

    pub(super) fn add(&mut self, key: &IdempotencyKey, job: JobId) {
        self.by_name.insert(key.name.clone(), IdempotencyKeyEntry { job, digest: key.digest, ended: None });
    }

    pub(super) fn end(&mut self, job: JobId, status: &str) {
        let Some((name, known)) = self.by_name.iter_mut().find(|(_, known)| known.job == job) else { return };
        known.ended = Some(status.to_owned());
        self.ended.push_back(name.clone());
        if self.ended.len() > ENDED_KEPT
            && let Some(oldest) = self.ended.pop_front()
        {
            self.by_name.remove(&oldest);
        }
    }
}

/// Explains why a job would write again what an earlier version of its deployment has written, or `None` if it would not.
pub(super) fn repeated_output(spec: &JobSpec, earlier: &JobState) -> Option<String> {
    let savepoint = |spec: &JobSpec| spec.settings.savepoint.as_ref().map(|restore| restore.path.clone());
    let own = spec.deployment()?;
    let id = earlier.spec.deployment().is_some_and(|other| other == own).then_some(earlier.spec.id)?;
    if !earlier.status.is_terminal() {
        return Some(format!(
            "job {id} has the same name and arguments, and must stop first, or both write all output"
        ));
    }
    let path = savepoint(spec).filter(|_| savepoint(spec) == savepoint(&earlier.spec))?;
    (earlier.checkpoints.completed_count > 0).then(|| {
        format!(
            "job {id} has continued from {path} already, so continue from that job's savepoint or newest checkpoint, or \
             its output is repeated"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::fixture::job_id;

    #[test]
    fn oldest_idempotency_key_of_an_ended_job_is_evicted_first() {
        let key = |number: u64| IdempotencyKey { name: format!("{:05}", 99_999 - number), digest: Digest([0; 32]) };
        let mut keys = IdempotencyKeys::default();
        keys.add(&key(0), job_id(0));
        for number in (1..).take(ENDED_KEPT + 1) {
            keys.add(&key(number), job_id(number));
            keys.end(job_id(number), "FINISHED");
        }
        assert_eq!([0, 1, 2].map(|number| keys.find(&key(number)).unwrap().is_some()), [true, false, true]);
    }
}
