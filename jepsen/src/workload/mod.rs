//! Client workloads during faults: job metadata operations, and registers and lists that use the same replication path.

pub mod metadata;
pub mod registers;

use std::sync::{Arc, Mutex, PoisonError};

/// The current phase and the stop signal, shared by all workers of a run.
#[derive(Debug, Clone)]
pub struct PhaseAndStopSignal {
    phase: Arc<Mutex<String>>,
    over: tokio::sync::watch::Sender<bool>,
}

impl PhaseAndStopSignal {
    /// Creates a stage in the phase `boot`.
    pub fn new() -> Self {
        Self { phase: Arc::new(Mutex::new("boot".to_owned())), over: tokio::sync::watch::Sender::new(false) }
    }

    pub fn enter(&self, phase: &str) {
        phase.clone_into(&mut self.phase.lock().unwrap_or_else(PoisonError::into_inner));
    }

    pub fn phase(&self) -> String {
        self.phase.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Stops every worker after its current call.
    pub fn end(&self) {
        self.over.send_replace(true);
    }

    pub fn is_over(&self) -> bool {
        *self.over.borrow()
    }
}

impl Default for PhaseAndStopSignal {
    fn default() -> Self {
        Self::new()
    }
}
