//! Background job submissions during a cluster test.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Result};
use tidemill::job_client::JobClient;
use tidemill_model::id::{JobId, JobVertexId};
use tidemill_model::job::{JobSettings, JobSpec, Program};
use tidemill_model::job_graph::{JobGraph, JobVertex, OperatorDescriptor, SlotSharingGroup};
use tokio::task::JoinHandle;
use uuid::Uuid;

/// Pause between submissions, so that the load does not saturate the machine.
const PAUSE: Duration = Duration::from_millis(5);
/// More slots than any test cluster has.
const TOO_MANY: u32 = 200;

/// Submits jobs, one after the other, until it is stopped.
pub struct JobLoadGenerator {
    stop: Arc<AtomicBool>,
    submitting: JoinHandle<Result<Vec<JobId>>>,
}

impl JobLoadGenerator {
    #[expect(clippy::disallowed_methods, reason = "a test's own task, which is waited for")]
    pub fn start(client: JobClient) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = Arc::clone(&stop);
        let submitting = tokio::spawn(async move {
            let mut accepted = Vec::new();
            while !stopped.load(Ordering::Relaxed) {
                let spec = waiting_job();
                client.submit_job(&spec).await.context("submit a job under load")?;
                accepted.push(spec.id);
                tokio::time::sleep(PAUSE).await;
            }
            Ok(accepted)
        });
        Self { stop, submitting }
    }

    /// Stops submitting and returns the accepted jobs.
    pub async fn stop(self) -> Result<Vec<JobId>> {
        self.stop.store(true, Ordering::Relaxed);
        self.submitting.await.context("submitting panicked")?
    }
}

/// Builds a job that needs too many slots to ever be scheduled.
pub fn waiting_job() -> JobSpec {
    let operator = OperatorDescriptor { name: "source".to_owned(), uid: "source".to_owned() };
    let vertex = JobVertex {
        id: JobVertexId(0),
        operators: vec![operator],
        parallelism: TOO_MANY,
        max_parallelism: TOO_MANY,
        record_types: vec!["u64".to_owned()],
        slot_sharing_group: SlotSharingGroup::default(),
        co_location_group: None,
    };
    JobSpec {
        id: JobId(Uuid::now_v7()),
        name: "waits".to_owned(),
        graph: JobGraph { vertices: vec![vertex], edges: Vec::new() },
        program: Program::InProcess,
        settings: JobSettings::default(),
    }
}
