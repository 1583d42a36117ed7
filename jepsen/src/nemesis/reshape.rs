//! Reshapes the sequence job around another fault. A request that the fault defeats is repeated, as an operator would.

use anyhow::{Context, bail, ensure};
use tidemill::job_client::JobDetails;
use tidemill_model::status::ReshapePhase;

use super::injector::Nemesis;
use crate::cluster::{BegunChange, Cluster, JobChange};
use crate::host::Host;
use crate::schedule::{Fault, ScheduledFault};

pub(super) struct ReshapeNemesis {
    entry: ScheduledFault,
    /// The change and the job before it; `None` until the leader has accepted the change.
    begun: Option<(BegunChange, JobDetails)>,
}

impl ReshapeNemesis {
    pub(super) fn new(entry: &ScheduledFault) -> Self {
        Self { entry: *entry, begun: None }
    }
}

impl Nemesis for ReshapeNemesis {
    fn start(&mut self, cluster: &mut Cluster, targets: &[Host]) -> anyhow::Result<Vec<String>> {
        let change = if self.entry.fault == Fault::Drain {
            JobChange::Drain(*targets.first().context("find a task manager to drain")?)
        } else if self.entry.fault == Fault::Rescale {
            JobChange::Rescale(self.entry.parallelism)
        } else {
            JobChange::Upgrade
        };
        let before = cluster.until("the leader knows the job", |cluster| cluster.job_details())?;
        let begun = cluster.begin_change(change)?;
        self.begun = Some((begun, before));
        let details = cluster.until_phase(begun, self.entry.moment.unwrap_or(ReshapePhase::Checking))?;
        Ok(vec![format!("before the fault, {}", begun.describe(&details))])
    }

    fn stop(&mut self, cluster: &mut Cluster, _targets: &[Host]) -> anyhow::Result<Vec<String>> {
        let Some((mut begun, before)) = self.begun.take() else { return Ok(Vec::new()) };
        let mut details = cluster.end_change(begun)?;
        let mut evidence = vec![begun.describe(&details)];
        if begun.failure(&details).is_some() && !details.status.is_terminal() {
            begun = cluster.begin_change(begun.change)?;
            details = cluster.end_change(begun)?;
            evidence.push(begun.describe(&details));
        }
        println!("    {}", evidence.join("; "));
        // X1 judges a job that has ended.
        if details.status.is_terminal() {
            return Ok(evidence);
        }
        if let Some(reason) = begun.failure(&details) {
            bail!("the change fails without a fault too: {reason}");
        }
        let widest = details.graph.vertices.iter().map(|vertex| vertex.parallelism).max();
        match begun.change {
            JobChange::Rescale(wanted) => ensure!(widest == Some(wanted), "the job's parallelism is {widest:?}"),
            JobChange::Upgrade => ensure!(details.graph != before.graph, "the job has its former operators"),
            JobChange::Drain(_) => {}
        }
        Ok(evidence)
    }
}
