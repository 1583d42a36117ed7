//! Process settings that keep an executor from outliving or starving its agent.

use std::io;

use rustix::process::{Resource, Rlimit, Signal};

use super::Error;

/// Nice increment relative to the agent, so that servers are scheduled first on a busy machine.
const NICENESS: i32 = 5;

/// `oom_score_adj`, from -1000 to 1000. Makes the OOM killer prefer executors to agents and coordinators.
const OUT_OF_MEMORY_SCORE: &str = "500";

/// Requests SIGKILL for when the agent's spawning thread exits.
pub(super) fn die_with_parent() -> Result<(), Error> {
    rustix::process::set_parent_process_death_signal(Some(Signal::KILL))
        .map_err(|error| Error::set_up("set the parent-death signal")(error.into()))
}

/// Lowers the scheduling priority and raises the OOM score.
pub(super) fn yield_to_servers() -> Result<(), Error> {
    rustix::process::nice(NICENESS).map_err(|error| Error::set_up("lower the priority")(error.into()))?;
    if let Err(error) = std::fs::write("/proc/self/oom_score_adj", OUT_OF_MEMORY_SCORE) {
        // Some containers mount this file read-only. The job can run without the setting.
        tracing::warn!("cannot raise the out-of-memory score: {error}");
    }
    Ok(())
}

/// Limits private, writable memory: heap and stacks. Reserved address space is not limited, because allocators reserve
/// far more than they use.
pub(super) fn limit_memory(bytes: u64) -> Result<(), Error> {
    let existing = rustix::process::getrlimit(Resource::Data).maximum;
    let limit = existing.map_or(bytes, |existing| existing.min(bytes));
    rustix::process::setrlimit(Resource::Data, Rlimit { current: Some(limit), maximum: Some(limit) })
        .map_err(|error| Error::set_up("limit the memory")(io::Error::from(error)))
}
