//! Explains why a job waits for slots, and for whom.

use std::cmp::Reverse;

use tidemill_model::id::JobId;
use tidemill_model::job_graph::SlotRequirements;

use super::SlotPool;

/// Holders of slots that an explanation names before it counts the rest.
const HOLDERS_NAMED: usize = 3;

/// Why a job's request is not granted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SlotWait {
    /// What the job lacks, and the remedies.
    pub shortage: String,
    /// The jobs that come first or hold the slots, as clauses that each begin with a semicolon.
    pub others: String,
    /// Whether the slots would be there without the jobs of a higher priority.
    pub is_outranked: bool,
}

impl SlotPool {
    /// Returns `None` unless the job has a pending request.
    pub fn wait_of(&self, job: JobId) -> Option<SlotWait> {
        let waiting = self.waiting.get(&job)?;
        let requirements = &waiting.requirements;
        let least = waiting.at_least.unwrap_or(waiting.count());
        let free = self.vacancies.total();
        let offers = || self.offers.iter().filter(|(id, _)| !self.draining.contains(*id));
        let task_managers = offers().count();
        let total: u32 = offers().map(|(_, slots)| slots).sum();
        let remedies = remedies(requirements, least, free, total);
        let shortage =
            format!("needs {requirements}; {free} of {total} are free on {task_managers} task managers: {remedies}");
        let first = self.ahead_of(job).first().map(|&(first, _)| match self.priority(first) {
            priority if priority > self.priority(job) => {
                format!("; {} has the priority {priority}, and comes first", self.title(first))
            }
            _ => format!("; {} has lost slots, and comes first", self.title(first)),
        });
        let higher = self.allocated.counts().filter(|(holder, _)| self.priority(*holder) > self.priority(job));
        let higher: usize = higher.map(|(_, count)| count).sum();
        let is_outranked = higher > 0 && free + higher >= least;
        let advice = if is_outranked { "; `tidemill job priority` changes the order" } else { "" };
        Some(SlotWait { shortage, others: first.unwrap_or_default() + &self.holders(job) + advice, is_outranked })
    }

    /// Names the other jobs that hold the most slots.
    fn holders(&self, job: JobId) -> String {
        let others = self.allocated.counts().filter(|(holder, _)| *holder != job);
        let mut holders: Vec<_> = others.filter_map(|(id, count)| Some((self.standings.get(&id)?, count))).collect();
        holders.sort_by_key(|(_, count)| Reverse(*count));
        let mut names = Vec::new();
        for (standing, count) in holders.iter().take(HOLDERS_NAMED) {
            let mut name = format!("job {:?} holds {count}", standing.name);
            if standing.priority > self.priority(job) {
                name += &format!(" with the priority {}", standing.priority);
            } else if standing.priority < self.priority(job) && !standing.gives_way {
                name += " and cannot restart";
            }
            names.push(name);
        }
        if holders.len() > HOLDERS_NAMED {
            names.push(format!("and {} other jobs hold the rest", holders.len() - HOLDERS_NAMED));
        }
        if names.is_empty() { String::new() } else { format!("; {}", names.join(", ")) }
    }

    pub(super) fn title(&self, job: JobId) -> String {
        let name = self.standings.get(&job).map(|standing| format!(" ({:?})", standing.name));
        format!("job {job}{}", name.unwrap_or_default())
    }
}

/// Lists the remedies that can help a job that accepts `least` slots, in a cluster with `free` of `total` slots.
fn remedies(requirements: &SlotRequirements, least: usize, free: usize, total: u32) -> String {
    let mut remedies = "add task managers".to_owned();
    let fits = least <= total as usize;
    if fits {
        remedies += ", or wait for other jobs to end";
    }
    let fewer_would_help = if fits { free > 0 } else { total > 0 };
    if fewer_would_help && requirements.total() > 1 {
        remedies += ", or submit with a lower parallelism";
        if requirements.0.len() > 1 {
            remedies += " or fewer slot sharing groups";
        }
    }
    remedies
}
