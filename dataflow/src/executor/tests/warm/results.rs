//! A sink that keeps a job's results exactly once, if the job restarts from its latest barrier.

use std::sync::{Arc, Mutex};

use tidemill_model::execution::Failure;

use crate::push::{Push, TaskStopped};
use crate::record::{ControlElement, Timestamp};
use crate::sink::Sink;
use crate::task::TaskSetup;

/// A paused firing goes on behind the barrier, and a successor repeats those results. So they count only at the next.
#[derive(Clone, Default)]
pub(super) struct Results {
    pub(super) committed: Arc<Mutex<Vec<String>>>,
    pending: Vec<String>,
}

impl Sink<String> for Results {
    type Writer = Self;

    fn open(&self, _: &TaskSetup) -> Result<Self, Failure> {
        Ok(self.clone())
    }
}

impl Push<String> for Results {
    fn push(&mut self, result: String, _: Timestamp) -> Result<(), TaskStopped> {
        self.pending.push(result);
        Ok(())
    }

    fn control(&mut self, control: ControlElement) -> Result<(), TaskStopped> {
        if matches!(control, ControlElement::Barrier(_) | ControlElement::EndOfInput) {
            self.committed.lock().unwrap().append(&mut self.pending);
        }
        Ok(())
    }

    fn flush(&mut self) -> Result<(), TaskStopped> {
        Ok(())
    }
}
