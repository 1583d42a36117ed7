//! A simulated task manager: the agent's engine and a model of its runtime.
//!
//! Models `taskmanager/src/runtime/agent_loop.rs`.

use std::collections::BTreeMap;

use tidemill_model::execution::TaskManagerLocation;
use tidemill_model::health::MachineHealth;
use tidemill_model::id::{ClusterId, LeaderEpoch, TaskManagerId, TaskManagerName};
use tidemill_model::protocol::{
    FencedCommand, FinalizationKind, FinalizationReport, TaskManagerCommand, TaskManagerHello, TaskManagerMessage,
};
use tidemill_model::slot::SlotOffer;
use tidemill_model::zone::Zone;
use tidemill_taskmanager::engine::{Action, Agent, Event as AgentEvent, ExecutorId, Settings};
use uuid::Uuid;

use super::clock::{MILLISECOND, Time};
use super::event::{ConnectionId, Event, MessageToCoordinator};
use super::executor::Executor;
use super::fact::ObservedEvent;
use super::network::Process;
use super::plan::SimulationPlan;
use super::random::SplitMix64;
use super::session::LeaderDiscovery;
use super::world::{ProcessState, World};

const TICK: Time = 100 * MILLISECOND;

const CLUSTER: ClusterId = ClusterId(Uuid::from_u128(0xC1));

/// A task manager's machine and its current incarnation.
#[derive(Debug)]
pub(crate) struct TaskManagerMachine {
    pub(crate) life: ProcessState,
    place: usize,
    /// The data port's address, stable across incarnations.
    pub(crate) address: String,
    pub(crate) id: TaskManagerId,
    /// `None` while the agent has a session, and before its first.
    pub(crate) leaderless_since: Option<Time>,
    zone: Zone,
    offer: SlotOffer,
    pub(crate) agent: Agent,
    /// The agent's end of a session.
    pub(crate) handle: Option<ConnectionId>,
    /// The last verdicts sent, with their session; `None` before the first.
    pub(crate) reported_health: Option<(ConnectionId, MachineHealth)>,
    pub(crate) search: LeaderDiscovery,
    pub(crate) executors: BTreeMap<ExecutorId, Executor>,
    pub(crate) random: SplitMix64,
}

impl TaskManagerMachine {
    pub(crate) fn new(place: usize, plan: &SimulationPlan, life: ProcessState, mut random: SplitMix64) -> Self {
        let offer = SlotOffer { count: plan.slots, memory_bytes: 1 << 20 };
        let id = incarnation(place, life.boot);
        let agent = Agent::new(settings(id, offer, plan), life.clock.instant(0));
        let search = LeaderDiscovery::new(random.index(plan.coordinators));
        let address = format!("tm-{place}:6121");
        let handle = None;
        let executors = BTreeMap::new();
        Self {
            life,
            place,
            address,
            id,
            leaderless_since: None,
            zone: Zone { name: format!("zone-{}", plan.zone_of(place)), is_named: plan.zones.is_some() },
            offer,
            agent,
            handle,
            reported_health: None,
            search,
            executors,
            random,
        }
    }

    /// Starts a new incarnation with empty state.
    pub(crate) fn restart(&mut self, now: Time, plan: &SimulationPlan) {
        self.id = incarnation(self.place, self.life.boot);
        self.agent = Agent::new(settings(self.id, self.offer, plan), self.life.clock.instant(now));
        self.handle = None;
        self.search = LeaderDiscovery::new(self.random.index(plan.coordinators));
    }

    pub(crate) fn hello(&self) -> TaskManagerHello {
        let name = TaskManagerName(format!("tm-{}", self.place));
        let location = TaskManagerLocation { id: self.id, name, data_address: self.address.clone() };
        TaskManagerHello {
            location,
            zone: self.zone.clone(),
            slots: self.offer,
            process_id: 100,
            fence: self.agent.fence(),
            is_embedded: false,
        }
    }
}

fn settings(task_manager: TaskManagerId, offer: SlotOffer, plan: &SimulationPlan) -> Settings {
    Settings {
        task_manager,
        offer,
        slot_process_bytes: None,
        orphan_timeout: plan.orphan_timeout,
        cancellation_timeout: plan.cancellation_timeout,
        start_timeout: std::time::Duration::from_secs(600),
        artifact_cache_bytes: u64::MAX,
    }
}

fn incarnation(place: usize, boot: u64) -> TaskManagerId {
    TaskManagerId(Uuid::from_u128(((place as u128 + 1) << 64) | u128::from(boot)))
}

impl World {
    pub(crate) fn start_task_manager(&mut self, place: usize) {
        let boot = self.places[place].life.boot;
        self.after(TICK, Event::AgentTick { place, boot });
        let delay = self.random.between(1, 50) * MILLISECOND;
        self.search(place, delay);
        self.start_checks(Process::TaskManager(place), boot);
    }

    pub(crate) fn agent_ticked(&mut self, place: usize, boot: u64) {
        if self.places[place].life.is(boot) {
            self.after(TICK, Event::AgentTick { place, boot });
            self.excuse_leaderless_holds(place);
            self.step_agent(place, AgentEvent::Tick);
        }
    }

    pub(crate) fn agent_event(&mut self, place: usize, boot: u64, event: AgentEvent) {
        if self.places[place].life.is(boot) {
            self.step_agent(place, event);
        }
    }

    pub(crate) fn session_lost(&mut self, place: usize) {
        self.places[place].handle = None;
        self.places[place].leaderless_since.get_or_insert(self.now);
        self.step_agent(place, AgentEvent::SessionLost);
    }

    /// Passes `Welcome` to the agent. Returns false if the agent refuses the leader.
    pub(crate) fn welcome_agent(&mut self, place: usize, epoch: LeaderEpoch, to: TaskManagerId) -> bool {
        let event = AgentEvent::Welcomed { epoch, task_manager: to, cluster: CLUSTER };
        let id = self.places[place].id;
        let before = self.places[place].agent.fence();
        let now = self.places[place].life.clock.instant(self.now);
        let actions = self.places[place].agent.step(now, event);
        let refused = actions.iter().any(|action| matches!(action, Action::DropSession { .. }));
        self.places[place].leaderless_since.take_if(|_| !refused);
        let after = self.places[place].agent.fence();
        self.note(&ObservedEvent::Directed {
            task_manager: id,
            addressee: to,
            epoch,
            before,
            after,
            command: None,
            refused,
        });
        if actions.iter().any(|action| matches!(action, Action::SendToCoordinator(TaskManagerMessage::Report(_)))) {
            self.note(&ObservedEvent::Reported { task_manager: id, epoch, fence: after });
        }
        for action in &actions {
            let Action::SendToCoordinator(TaskManagerMessage::Report(report)) = action else { continue };
            for told in &report.attempts {
                self.note(&ObservedEvent::Told { attempt: told.attempt, state: &told.state });
            }
        }
        for action in actions {
            self.carry_out(place, action);
        }
        !refused
    }

    /// Passes a command to the agent, except for session-level commands.
    pub(crate) fn directed(
        &mut self,
        place: usize,
        epoch: LeaderEpoch,
        to: TaskManagerId,
        command: TaskManagerCommand,
    ) {
        if matches!(command, TaskManagerCommand::Welcome | TaskManagerCommand::HeartbeatAnswer { .. }) {
            return;
        }
        let id = self.places[place].id;
        let before = self.places[place].agent.fence();
        let now = self.places[place].life.clock.instant(self.now);
        let event = AgentEvent::Commanded(FencedCommand { epoch, task_manager: to, command: command.clone() });
        let actions = self.places[place].agent.step(now, event);
        let refused = actions.iter().any(|action| matches!(action, Action::Refuse { .. }));
        let after = self.places[place].agent.fence();
        let command = Some(&command);
        self.note(&ObservedEvent::Directed { task_manager: id, addressee: to, epoch, before, after, command, refused });
        for action in actions {
            self.carry_out(place, action);
        }
    }

    /// Delivers a closed stream's command, but only if its epoch or addressee is stale. The current leadership's
    /// commands are never reordered.
    pub(crate) fn late(&mut self, place: usize, command: FencedCommand) {
        let here = &self.places[place];
        if here.life.up && (command.epoch < here.agent.fence() || command.task_manager != here.id) {
            self.directed(place, command.epoch, command.task_manager, command.command);
        }
    }

    fn step_agent(&mut self, place: usize, event: AgentEvent) {
        let now = self.places[place].life.clock.instant(self.now);
        for action in self.places[place].agent.step(now, event) {
            self.carry_out(place, action);
        }
    }

    fn carry_out(&mut self, place: usize, action: Action) {
        match action {
            Action::FetchArtifact { artifact } => {
                let event = AgentEvent::ArtifactReady { artifact };
                let boot = self.places[place].life.boot;
                let delay = self.random.between(1, 40) * MILLISECOND;
                self.after(delay, Event::Agent { place, boot, event: Box::new(event) });
            }
            Action::StartExecutor(start) => self.start_executor(place, start),
            Action::SendToExecutor { executor, command } => self.tell_executor(place, executor, command),
            Action::KillExecutor { executor } => self.kill_executor(place, executor, 9),
            Action::SendToCoordinator(outbound) => {
                if let TaskManagerMessage::Attempt(report) = &outbound {
                    self.note(&ObservedEvent::Told { attempt: report.attempt, state: &report.state });
                }
                // By design, each task manager tries only once to remove staged output.
                let failed = |outcome: &&FinalizationReport| {
                    outcome.failure.is_some() && outcome.kind == FinalizationKind::Abort
                };
                let outcomes = match &outbound {
                    TaskManagerMessage::Report(report) | TaskManagerMessage::JobReport(_, report) => {
                        report.finalized.as_slice()
                    }
                    TaskManagerMessage::Finalized(outcome) => std::slice::from_ref(outcome),
                    TaskManagerMessage::Attempt(_)
                    | TaskManagerMessage::Executor(_)
                    | TaskManagerMessage::Prepared(_)
                    | TaskManagerMessage::Watermarks(_)
                    | TaskManagerMessage::Checkpoint(_)
                    | TaskManagerMessage::Heartbeat { .. } => &[],
                };
                self.storage.excused.extend(outcomes.iter().filter(failed).map(|outcome| outcome.job));
                if let Some(connection) = self.places[place].handle {
                    self.send_up(connection, MessageToCoordinator::Message(outbound));
                }
            }
            Action::StoreCollected { .. } | Action::AbandonCollected { .. } => {
                unreachable!("simulated programs do not collect")
            }
            // `RemoveJobFiles` later removes the job's folder, including all generations.
            Action::RemoveGenerationFiles { .. } => {}
            Action::RemoveJobFiles { job } => {
                let id = self.places[place].id;
                self.storage.remove_local(id, job);
            }
            Action::DropSession { .. } => self.drop_session(place),
            Action::Refuse { .. } => {}
        }
    }

    /// Kills a crashed agent's executors, which die with the thread that spawned them.
    pub(crate) fn task_manager_crashed(&mut self, place: usize) {
        let executors: Vec<ExecutorId> = self.places[place].executors.keys().copied().collect();
        for executor in executors {
            self.executor_gone(place, executor);
        }
        self.places[place].executors.clear();
        self.places[place].handle = None;
        // The next agent on this machine clears the folders at startup.
        let id = self.places[place].id;
        self.storage.local.retain(|(task_manager, _)| *task_manager != id);
    }
}
