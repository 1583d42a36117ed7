//! Workload that submits, queries, lists and cancels jobs. The jobs need more slots than exist, so they never run.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tidemill_model::id::{JobId, JobVertexId};
use tidemill_model::job::{JobSettings, JobSpec, Program};
use tidemill_model::job_graph::{JobGraph, JobVertex, OperatorDescriptor, SlotSharingGroup};
use uuid::Uuid;

use super::PhaseAndStopSignal;
use crate::client::{Client, Request};
use crate::seed::RandomStream;

/// Number of operations on a job before the workers move to the next.
const OPS_PER_JOB: u32 = 24;
/// Number of operations on a job before random cancellations begin.
const OPS_BEFORE_CANCEL: u32 = 12;
/// More slots than any cluster here has.
const PARALLELISM: u32 = 64;

/// The current job, shared so that the workers' operations conflict.
#[derive(Debug, Clone, Default)]
pub struct SharedCurrentJob {
    current: Arc<Mutex<Option<CurrentJob>>>,
}

#[derive(Debug, Clone)]
struct CurrentJob {
    phase: String,
    job: JobId,
    used: u32,
}

impl SharedCurrentJob {
    fn take(&self, phase: &str) -> CurrentJob {
        let mut current = self.current.lock().unwrap_or_else(PoisonError::into_inner);
        let fits = |current: &&mut CurrentJob| current.phase == phase && current.used < OPS_PER_JOB;
        if let Some(current) = current.as_mut().filter(fits) {
            current.used += 1;
            return current.clone();
        }
        let fresh = CurrentJob { phase: phase.to_owned(), job: JobId(Uuid::now_v7()), used: 1 };
        current.insert(fresh).clone()
    }
}

/// Runs one worker until the stage is over, pausing about `pace` between operations.
pub async fn run(
    mut client: Client,
    stage: PhaseAndStopSignal,
    jobs: SharedCurrentJob,
    mut chance: RandomStream,
    pace: Duration,
) {
    while !stage.is_over() {
        let phase = stage.phase();
        let CurrentJob { job, used, .. } = jobs.take(&phase);
        let request = match chance.below(10) {
            _ if used == OPS_PER_JOB => Request::Cancel(job),
            0..3 => Request::Submit(Box::new(unplaceable(job))),
            3..6 => Request::Get(job),
            6..8 => Request::List,
            _ if used > OPS_BEFORE_CANCEL => Request::Cancel(job),
            _ => Request::Get(job),
        };
        let key = if matches!(request, Request::List) { String::new() } else { job.to_string() };
        client.call(&phase, &key, request).await;
        tokio::time::sleep(pace.mul_f64(0.5 + chance.unit())).await;
    }
}

/// Builds a job that needs more slots than the cluster has.
fn unplaceable(job: JobId) -> JobSpec {
    let vertex = JobVertex {
        id: JobVertexId(0),
        operators: vec![OperatorDescriptor { name: "Wide".to_owned(), uid: "wide".to_owned() }],
        parallelism: PARALLELISM,
        max_parallelism: 128,
        record_types: vec![],
        slot_sharing_group: SlotSharingGroup::default(),
        co_location_group: None,
    };
    JobSpec {
        id: job,
        name: "waits for slots".to_owned(),
        graph: JobGraph { vertices: vec![vertex], edges: Vec::new() },
        program: Program::InProcess,
        settings: JobSettings::default(),
    }
}
