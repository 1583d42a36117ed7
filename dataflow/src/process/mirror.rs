//! An executor's part in `state.mirror`: the folders of the copies, and a mirror's thread.

use std::sync::Arc;

use crossbeam_channel::{Sender, bounded};
use tidemill_model::protocol::{ExecutorLaunchConfig, ExecutorMessage, Progress};
use tidemill_storage::LocalCopy;

use super::Error;
use super::control::ControlSocket;
use crate::checkpoint::{CheckpointConfig, CopyOrder, Mirror};
use crate::flow::Flow;
use crate::support::spawn::{TaskKind, spawn};

/// The orders that may arrive during one file's download.
const ORDERS: usize = 64;

/// The folders, in the job's folder for mirrors, of the copies of this task manager's subtasks and of those of others.
const OWN: &str = "own";
const OTHERS: &str = "others";

/// Returns the local copies that tasks write and restore from; `None` if they keep none.
pub(super) fn local_copy(start: &ExecutorLaunchConfig, flow: &Flow) -> Option<LocalCopy> {
    let Some(folder) = start.mirror_folder.as_ref().filter(|_| flow.plan().wants_mirror) else {
        return start.local_state.clone().map(LocalCopy::new);
    };
    Some(LocalCopy::new(start.local_state.clone().unwrap_or_else(|| folder.join(OWN))).with_mirror(folder.join(OTHERS)))
}

/// Starts the thread that follows a mirror's orders.
pub(super) fn start_mirror(
    start: &ExecutorLaunchConfig,
    flow: &Arc<Flow>,
    control: Arc<ControlSocket>,
) -> Result<Sender<CopyOrder>, Error> {
    let (Some(settings), Some(folder)) = (&start.spec.settings.checkpointing, &start.mirror_folder) else {
        return Err(Error::Protocol { reason: "the job has no checkpoints to mirror".into() });
    };
    let opened = CheckpointConfig::open(settings, start.spec.id).map_err(std::io::Error::other);
    let storage = opened.map_err(Error::set_up("open the checkpoint storage"))?.storage;
    let (copies, flow, (sender, orders)) = (LocalCopy::new(folder.join(OTHERS)), Arc::clone(flow), bounded(ORDERS));
    // A closed socket also ends the main loop.
    let report = move |copy| drop(control.write(ExecutorMessage::Progress(Progress { copy, ..Progress::default() })));
    let run = move || Mirror { graph: flow.graph(), storage, copies, orders }.run(report);
    spawn(TaskKind::Control, "mirror", run).map(|_| sender).map_err(Error::set_up("start a thread"))
}
