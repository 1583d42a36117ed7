//! The releases and machines of the connected task managers.

use std::sync::{Arc, Mutex, PoisonError, Weak};

use tidemill_proto::pb;
use tidemill_startup::Platform;

/// A task manager's name and installation.
type Entry = (String, pb::Installation);

#[derive(Default)]
pub(crate) struct TaskManagerInstallations(Mutex<Vec<Weak<Entry>>>);

impl TaskManagerInstallations {
    /// Lists a task manager for as long as its session holds the result.
    pub(crate) fn add(&self, name: String, installation: pb::Installation) -> Arc<Entry> {
        let entry = Arc::new((name, installation));
        let mut entries = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        entries.retain(|entry| entry.strong_count() > 0);
        entries.push(Arc::downgrade(&entry));
        entry
    }

    /// Returns the oldest session first.
    pub(crate) fn list(&self) -> Vec<Entry> {
        let entries = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        entries.iter().filter_map(Weak::upgrade).map(Arc::unwrap_or_clone).collect()
    }
}

pub(crate) fn platform(installation: pb::Installation) -> Platform {
    Platform { machine: installation.machine.try_into().unwrap_or(0), glibc: installation.glibc }
}
