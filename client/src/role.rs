//! Process roles: running jobs embedded, submitting jobs, executing subtasks or printing a plan.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread;
use std::time::Duration;

use tidemill_dataflow::flow::Flow;
use tidemill_dataflow::process::{ExecutorRole, detect};
use tidemill_model::execution::{Failure, FailureKind};
use tidemill_model::job::{JobResult, JobSettings, Program};
use tidemill_storage::CheckpointStorage;

use crate::error::Error;
use crate::result::ResultWithRecords;

/// Number of attempts to create an environment in this process.
///
/// An executor identifies its job by counting the `execute` calls on its only environment. The submitting program must
/// therefore have only one environment, too.
static ENVIRONMENTS: AtomicU32 = AtomicU32::new(0);

pub(crate) enum ProgramRole {
    /// Runs its jobs in an embedded cluster.
    Embedded,
    /// Submits its jobs.
    Client { coordinators: Vec<String>, timeout: Duration, detached: bool, key: Option<String> },
    /// Runs subtasks for a task manager. `None` after reporting that the flow could not be built.
    Executor(Option<Box<ExecutorRole>>),
    /// Prints the job graph.
    Plan,
}

impl ProgramRole {
    /// Reports an invalid flow to the task manager, if this process is an executor.
    pub(crate) fn refuse(&mut self, error: &Error) {
        self.refuse_with(error.to_string());
    }

    fn refuse_with(&mut self, message: String) {
        if let Self::Executor(role) = self
            && let Some(role) = role.take()
        {
            role.refuse(refusal(message));
        }
    }

    /// Reports to the task manager that an executor's program ended before reaching the submitted `execute` call.
    pub(crate) fn end(&mut self, calls: usize) {
        let advice = if is_second_environment() {
            "the program created more than one Environment; keep one for the whole program"
        } else if matches!(self, Self::Executor(Some(role)) if role.plans()) {
            "check its arguments by running it with --plan"
        } else {
            "the program must depend only on its arguments and its recorded environment"
        };
        self.refuse_with(format!(
            "the program ended after {calls} execute() calls, before the call that submitted this job; {advice}"
        ));
    }

    /// Returns the warning for a flow that never ran. `None` during a panic and in the executor and plan roles.
    pub(crate) fn never_executed(&self) -> Option<&'static str> {
        let told = matches!(self, Self::Embedded | Self::Client { .. }) && !thread::panicking();
        told.then_some("warning: the program ended without running its job; call env.execute(\"name\")?")
    }
}

/// Returns the executor role if a task manager started this process, regardless of arguments.
pub(crate) fn inherited_role() -> Result<Option<ExecutorRole>, Error> {
    ENVIRONMENTS.fetch_add(1, Ordering::SeqCst);
    Ok(detect()?)
}

/// Returns whether this process has tried to create more than one environment.
pub(crate) fn is_second_environment() -> bool {
    ENVIRONMENTS.load(Ordering::SeqCst) > 1
}

pub(crate) fn run_as_executor(
    role: &mut Option<Box<ExecutorRole>>,
    execute_index: u32,
    flow: Arc<Flow>,
    settings: JobSettings,
) -> Result<ResultWithRecords, Error> {
    let earlier = role.as_ref().and_then(|role| earlier_result(role, execute_index)).cloned();
    match (earlier, role.take()) {
        (Some(result), kept) => {
            *role = kept;
            Ok(ResultWithRecords { result, collected: None })
        }
        (None, Some(role)) if role.plans() => match check_for_cluster(&flow, &settings) {
            Ok(()) => role.plan(&flow, settings),
            Err(error) => role.refuse(refusal(error.to_string())),
        },
        (None, Some(role)) => role.run(flow),
        (None, None) => Err(Error::Arguments("the process's role was already detected".to_owned())),
    }
}

/// Returns the result of an `execute` call before the executor's own, or `None` for its own.
pub(crate) fn earlier_result(role: &ExecutorRole, execute_index: u32) -> Option<&JobResult> {
    let Program::Artifact(program) = &role.spec().program else { return None };
    program.earlier_results.get(usize::try_from(execute_index).ok()?).filter(|_| execute_index < program.execute_index)
}

/// Runs a client's checks, because no client runs a changed program.
fn check_for_cluster(flow: &Flow, settings: &JobSettings) -> Result<(), Error> {
    if let Some(checkpointing) = &settings.checkpointing {
        flow.check_uids()?;
        CheckpointStorage::check_url(&checkpointing.directory)?;
    }
    Ok(flow.check_inputs_of_cluster()?)
}

fn refusal(message: String) -> Failure {
    Failure { kind: FailureKind::GraphMismatch, vertex: None, operator: None, message }
}
