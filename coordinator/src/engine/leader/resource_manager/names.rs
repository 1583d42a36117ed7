//! Two task managers with one name: the newer one has it.

use std::collections::{BTreeMap, VecDeque};

use tidemill_model::execution::TaskManagerLocation;
use tidemill_model::id::{TaskManagerId, TaskManagerName};
use tidemill_model::protocol::TaskManagerHello;

use super::ResourceManager;

/// How many former holders of a name are known: more than run at a time, however often one is started again.
const FORMER_MAX: usize = 16;

/// Who has which name, beside those that are here.
#[derive(Debug, Default)]
pub(super) struct Names {
    /// Who lost its name to a newer task manager.
    former: BTreeMap<TaskManagerName, VecDeque<TaskManagerId>>,
    /// Those in which something was scheduled when this leadership began: they may be on their way to it.
    scheduled: BTreeMap<TaskManagerId, TaskManagerLocation>,
}

impl Names {
    /// Another task manager came with the name of this one.
    pub(super) fn taken(&mut self, name: &TaskManagerName, from: TaskManagerId) {
        let former = self.former.entry(name.clone()).or_default();
        former.retain(|id| *id != from);
        former.push_back(from);
        if former.len() > FORMER_MAX {
            former.pop_front();
        }
    }

    fn lost(&self, location: &TaskManagerLocation) -> bool {
        self.former.get(&location.name).is_some_and(|former| former.contains(&location.id))
    }
}

impl ResourceManager {
    /// In these, jobs have something by their schedules.
    #[must_use]
    pub fn with_scheduled(mut self, task_managers: impl IntoIterator<Item = TaskManagerLocation>) -> Self {
        self.names.scheduled = task_managers.into_iter().map(|location| (location.id, location)).collect();
        self
    }

    /// Why a task manager may not come: a newer one has its name, and is here or holds slots. Were it let in, the two would
    /// throw each other out for ever, and their tasks with them.
    #[must_use]
    pub fn refusal(&self, hello: &TaskManagerHello) -> Option<String> {
        let location = &hello.location;
        let named = |other: &&TaskManagerLocation| other.name == location.name && other.id != location.id;
        let newer = |other: &&TaskManagerLocation| other.id.began_after(&location.id);
        let here = self.task_managers.values().map(|known| &known.hello.location).filter(named);
        let holders = self.names.scheduled.values().filter(named).filter(newer);
        let newer = here
            .filter(|other| newer(other) || self.names.lost(location))
            .chain(holders.filter(|other| !self.pool.jobs_on(other.id).is_empty()))
            .next()?;
        Some(format!(
            "register task manager: the one at {} has the name {}, too, and came later than this one at {}; give each its \
             own taskmanager.resource-id",
            newer.data_address, location.name, location.data_address
        ))
    }
}
