//! `sink_in_batches` against a destination in memory whose answers the test chooses.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tempfile::TempDir;
use tidemill::{Answer, BatchOptions, BatchSink, UserError, permanent};

use super::numbers::{COUNT, NumberSource};
use super::{with_checkpoints, without_checkpoints};

/// Answers for a number in the request with this index. `None` lets the request hang.
type Script = fn(usize, u64) -> Option<Result<Answer, UserError>>;

/// Records all requests. A number's key is its remainder by 3.
#[derive(Clone)]
struct RecordingBatchSink {
    requests: Arc<Mutex<Vec<Vec<u64>>>>,
    script: Script,
}

impl BatchSink<u64> for RecordingBatchSink {
    type Item = (u64, [u8; 8]);

    fn item(&mut self, number: u64, _time: i64) -> Result<Self::Item, UserError> {
        Ok((number, (number % 3).to_le_bytes()))
    }

    fn key(item: &Self::Item) -> Option<&[u8]> {
        Some(&item.1)
    }

    fn size(_item: &Self::Item) -> usize {
        10
    }

    async fn send(&mut self, batch: &[Self::Item]) -> Result<Vec<Answer>, UserError> {
        let index = {
            let mut requests = self.requests.lock().unwrap();
            requests.push(batch.iter().map(|item| item.0).collect());
            requests.len() - 1
        };
        match batch.iter().map(|item| (self.script)(index, item.0)).collect() {
            Some(answers) => answers,
            None => std::future::pending().await,
        }
    }
}

fn patient() -> BatchOptions {
    BatchOptions::default().lanes(1).linger(Duration::MAX)
}

/// Sends six numbers, and returns the requests or the job's error.
fn run(options: BatchOptions, script: Script) -> Result<Vec<Vec<u64>>, String> {
    let (env, requests) = (without_checkpoints(), Arc::default());
    env.generate_sequence(0..6, None)
        .sink_in_batches(RecordingBatchSink { requests: Arc::clone(&requests), script }, options);
    env.execute("batches").map(|_| requests.lock().unwrap().clone()).map_err(|error| error.to_string())
}

#[test]
fn batches_are_limited_by_items_and_by_bytes() {
    assert_eq!(run(patient().max_items(3), |_, _| Some(Ok(Answer::Done))).unwrap(), [[0, 1, 2], [3, 4, 5]]);
    assert_eq!(run(patient().max_bytes(29), |_, _| Some(Ok(Answer::Done))).unwrap(), [[0, 1], [2, 3], [4, 5]]);
}

#[test]
fn retry_also_resends_later_items_of_the_same_key() {
    let script: Script = |index, number| match (index, number) {
        (0, 1) => Some(Ok(Answer::Again("busy".to_owned()))),
        (1, _) => None,
        (2, _) => Some(Err("reset".into())),
        _ => Some(Ok(Answer::Done)),
    };
    assert_eq!(run(patient().timeout(Duration::from_millis(10)), script).unwrap()[1..], [[1, 4]; 3]);
}

#[test]
fn permanent_error_fails_the_job_with_its_reason() {
    let error = |script| run(patient().retry_for(Duration::from_millis(10)), script).unwrap_err();
    assert!(error(|_, _| Some(Err("reset".into()))).contains("send 6 items after retrying for 10ms: reset"));
    assert!(!error(|_, _| Some(Err(permanent("wrong password")))).contains("repeated"));
    assert!(error(|_, _| Some(Ok(Answer::Refused("odd".to_owned())))).contains("odd; BatchOptions::skip_refused"));
    assert!(error(|_, _| panic!("a bug")).contains("a bug"));
}

#[test]
fn partial_batch_is_sent_after_its_delay() {
    let env = without_checkpoints();
    let service = RecordingBatchSink { requests: Arc::default(), script: |_, _| Some(Err(permanent("it arrived"))) };
    env.from_source(NumberSource::default()).sink_in_batches(service, patient().linger(Duration::from_millis(10)));
    assert!(env.execute("batches").unwrap_err().to_string().contains("it arrived"));
}

#[test]
fn restart_loses_no_pending_item_and_counts_each_refusal_once() {
    let script: Script = |index, number| match (index, number % 10) {
        (3, _) => Some(Err("reset".into())),
        (_, 0) => Some(Ok(Answer::Refused("round".to_owned()))),
        _ => Some(Ok(Answer::Done)),
    };
    let (folder, service) = (TempDir::new().unwrap(), RecordingBatchSink { requests: Arc::default(), script });
    let env = with_checkpoints(&folder);
    let options = patient().lanes(4).max_items(70).retry_for(Duration::ZERO).skip_refused(env.counter("refused"));
    env.from_source(NumberSource::default()).uid("numbers").sink_in_batches(service.clone(), options).uid("service");
    assert_eq!(env.execute("batches").unwrap().counter("refused"), Some(100));
    let mut requests = service.requests.lock().unwrap();
    requests.remove(3);
    assert_eq!(BTreeSet::from_iter(requests.concat()), (0..COUNT).collect());
}
