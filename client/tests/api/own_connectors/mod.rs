//! Tests of the interfaces for connectors in an embedded cluster: marks, batches and completed checkpoints.

mod batches;
mod marks;
mod numbers;

use tempfile::TempDir;
use tidemill::Environment;

/// Creates an environment with frequent checkpoints in `folder`, and a few quick restarts.
fn with_checkpoints(folder: &TempDir) -> Environment {
    let settings = [
        "execution.runtime-mode=streaming",
        "execution.checkpointing.interval=20 ms",
        &format!("execution.checkpointing.dir={}", folder.path().display()),
        "restart-strategy.type=fixed-delay",
        "restart-strategy.fixed-delay.delay=1 ms",
    ];
    Environment::with_arguments(settings.into_iter().flat_map(|setting| ["-D", setting]).chain(["-p", "1"])).unwrap()
}

fn without_checkpoints() -> Environment {
    Environment::with_arguments(["-p", "1", "-D", "restart-strategy.type=none"]).unwrap()
}
