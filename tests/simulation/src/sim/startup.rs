//! A started program's first message: its readiness, its plan for a reshape, or a refusal.

use tidemill_model::execution::{Failure, FailureKind};
use tidemill_model::job::JobSpec;
use tidemill_model::protocol::{ExecutorMessage, JobPlan, StateDifference};
use tidemill_model::release::Release;
use tidemill_taskmanager::engine::{Event as AgentEvent, ExecutorId};

use super::fact::ObservedEvent;
use super::program::{Flaw, Version, build_graph};
use super::restore::locate;
use super::world::World;

impl World {
    pub(super) fn program_started(&mut self, place: usize, executor: ExecutorId) {
        let process = &self.places[place].executors[&executor];
        let spec = &process.spec;
        let graph = build_graph(spec, &self.plan.job(spec.id).spec.graph);
        let refused = |kind, message| ExecutorMessage::Refused(Failure::new(kind, message));
        let message = match (Version::of(spec).flaw, process.plans) {
            (Flaw::ExitsAtStart, false) => {
                // Only the successor of a stuck job is deployed without a standby.
                if self.watch.truth().jobs[&spec.id].spec == **spec {
                    self.watch.observe(&ObservedEvent::WorkersDisturbed { job: Some(spec.id) });
                }
                return self.kill_executor(place, executor, 6);
            }
            (_, false) => ExecutorMessage::Ready { fingerprint: graph.fingerprint(), release: Some(Release::CURRENT) },
            (Flaw::HangsInPlanning, true) => return,
            (Flaw::RefusesToPlan, true) => refused(FailureKind::Panic, "the program refuses to plan".to_owned()),
            (_, true) => match self.try_state(spec) {
                Ok(has_same_state) => ExecutorMessage::Planned(Box::new(JobPlan {
                    graph,
                    settings: spec.settings.clone(),
                    difference: (!has_same_state)
                        .then(|| StateDifference { reason: "the states differ".to_owned(), can_go_back: false }),
                    implicit_rebalances: Vec::new(),
                    run: Default::default(),
                    release: Some(Release::CURRENT),
                })),
                Err(reason) => refused(FailureKind::Restore, reason),
            },
        };
        self.say(place, executor, AgentEvent::ExecutorSent { executor, message });
    }

    /// Tries the program on the spec's savepoint, if any. Returns whether both have the same state.
    fn try_state(&self, spec: &JobSpec) -> Result<bool, String> {
        let Some(sample) = &spec.settings.savepoint else { return Ok(false) };
        let (job, checkpoint) = locate(sample);
        let writer = self.storage.metadata(job, checkpoint).map_err(|path| format!("{path} is not there"))?.writer;
        let version = Version::of(spec);
        let is_savepoint = self.storage.savepoints.contains(&(job, checkpoint));
        if !version.reads(writer, is_savepoint, sample.unclaimed) {
            return Err("the program cannot read the state".to_owned());
        }
        // Models `loss_without` in `dataflow/src/sink/pending.rs`. A simulated sink's snapshot always has a transaction.
        if version.sink != writer.sink && !is_savepoint {
            return Err("the removed sink has uncommitted output".to_owned());
        }
        Ok((version.state, version.sink) == (writer.state, writer.sink))
    }
}
