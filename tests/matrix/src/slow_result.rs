//! Delays an operator's first result after the jump in event time, so that a snapshot interrupts its firing.

use std::fmt::Debug;
use std::fs;
use std::path::PathBuf;
use std::thread;
use std::time::Duration;

use crate::halt::{JUMP, MidInputAction};
use crate::job::Job;

/// Marker file that appears when a result is delayed.
pub(crate) const DELAYED: &str = "delayed";

/// Marker file with which the runner ends the delays.
pub(crate) const DELAY_ENDS: &str = "delay-ends";

const POLL: Duration = Duration::from_millis(20);

#[derive(Clone)]
pub(crate) struct SlowResult {
    /// Folder of the marker files. `None`: no further result is delayed.
    folder: Option<PathBuf>,
}

impl SlowResult {
    pub(crate) fn of(job: &Job) -> Self {
        Self { folder: (job.middle == MidInputAction::Jump).then(|| job.folder.clone()) }
    }

    /// Formats a result, in the chain of the operator that has emitted it.
    pub(crate) fn text(&mut self, result: &dyn Debug) -> String {
        if let Some(folder) = self.folder.take_if(|folder| folder.join(JUMP).exists()) {
            fs::write(folder.join(DELAYED), "").expect("the job's folder is writable");
            while !folder.join(DELAY_ENDS).exists() {
                thread::sleep(POLL);
            }
        }
        format!("{result:?}")
    }
}
