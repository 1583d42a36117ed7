//! Listing and draining task managers.

use tidemill_model::id::{TaskManagerId, TaskManagerName};
use tidemill_proto::{convert, pb};

use super::TaskManagerStatus;
use super::connections::CoordinatorStub;
use super::error::Error;
use super::leader_search::CallRouting;
use super::{ANSWER_TIMEOUT, JobClient};

/// The task manager whose drain status was set.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DrainingSet {
    /// Incarnation id. A restarted task manager does not inherit the drain status.
    pub id: TaskManagerId,
    /// Task manager name.
    pub name: TaskManagerName,
}

impl JobClient {
    /// Lists the task managers known to the leader.
    ///
    /// # Errors
    ///
    /// When no leader answers.
    pub async fn task_managers(&self) -> Result<Vec<TaskManagerStatus>, Error> {
        Ok(self.leader_status().await?.task_managers)
    }

    /// Drains a task manager, by id or name. It receives no new work, and its tasks relocate once other task managers
    /// have free slots. Returns when the request is committed, before any task has moved.
    ///
    /// ```no_run
    /// # async fn example(client: tidemill::job_client::JobClient)
    /// # -> Result<(), Box<dyn std::error::Error>> {
    /// client.drain("worker-3:6121").await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// [`Error::NotFound`] when no task manager has this id or name.
    pub async fn drain(&self, task_manager: &str) -> Result<DrainingSet, Error> {
        self.set_draining(task_manager, true).await
    }

    /// Allows new work on a task manager again. Relocated tasks do not move back.
    ///
    /// # Errors
    ///
    /// As [`drain`](Self::drain).
    pub async fn undrain(&self, task_manager: &str) -> Result<DrainingSet, Error> {
        self.set_draining(task_manager, false).await
    }

    async fn set_draining(&self, task_manager: &str, draining: bool) -> Result<DrainingSet, Error> {
        let call = |mut stub: CoordinatorStub| {
            let request = pb::SetDrainingRequest { task_manager: task_manager.to_owned(), draining };
            async move { stub.set_draining(request).await }
        };
        let set = self.ask(CallRouting::Leader, Some(ANSWER_TIMEOUT), call).await?.into_inner();
        let id = convert::task_manager_id(&set.id, "DrainingSet.id").map_err(|error| self.malformed(&error))?;
        Ok(DrainingSet { id, name: TaskManagerName(set.name) })
    }
}
