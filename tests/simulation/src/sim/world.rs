//! The simulated cluster: its processes, event queue and main loop.

use std::collections::{BTreeMap, BinaryHeap};

use tidemill_model::id::{JobId, NodeId};

use super::client::Client;
use super::clock::{MILLISECOND, ProcessClock, SECOND, Time};
use super::connection::Connection;
use super::coordinator::Coordinator;
use super::declarers::Declarers;
use super::echo::ProposalReplayBuffer;
use super::event::{ConnectionId, Event, Ping, ScheduledEvent};
use super::fact::ObservedEvent;
use super::fault::Nemesis;
use super::network::{Network, Process};
use super::operator::SimulatedAdmin;
use super::plan::SimulationPlan;
use super::raft::Node;
use super::random::SplitMix64;
use super::scenario::Scenario;
use super::storage::Storage;
use super::task::DataPlane;
use super::task_manager::TaskManagerMachine;
use super::verdicts::Verdicts;
use super::watch::EventObservers;

/// Maximum events queued for a paused process. Further events are dropped, as by a full kernel buffer.
const BACKLOG: usize = 4096;

#[derive(Debug)]
pub(crate) struct ProcessState {
    /// Start counter. Events for an earlier boot are ignored.
    pub(crate) boot: u64,
    pub(crate) up: bool,
    /// Whether the whole machine is down, so that connections time out instead of being refused.
    pub(crate) dark: bool,
    pub(crate) paused: bool,
    /// Events queued during a pause.
    backlog: Vec<Event>,
    pub(crate) clock: ProcessClock,
    pub(crate) verdicts: Verdicts,
}

impl ProcessState {
    fn new(random: &mut SplitMix64) -> Self {
        let clock = ProcessClock { origin: random.below(1000 * SECOND), behind_ms: random.below(2000) };
        Self {
            boot: 1,
            up: true,
            dark: false,
            paused: false,
            backlog: Vec::new(),
            clock,
            verdicts: Verdicts::default(),
        }
    }

    /// Returns whether the process is up and has not restarted since `boot`.
    pub(crate) fn is(&self, boot: u64) -> bool {
        self.up && self.boot == boot
    }
}

pub(crate) struct World {
    pub(crate) now: Time,
    sequence: u64,
    queue: BinaryHeap<ScheduledEvent>,
    pub(crate) plan: SimulationPlan,
    pub(crate) random: SplitMix64,
    pub(crate) network: Network,
    pub(crate) coordinators: Vec<Coordinator>,
    pub(crate) places: Vec<TaskManagerMachine>,
    pub(crate) clients: Vec<Client>,
    pub(crate) declarers: Declarers,
    pub(crate) connections: BTreeMap<ConnectionId, Connection>,
    pub(crate) storage: Storage,
    pub(crate) plane: DataPlane,
    pub(crate) nemesis: Nemesis,
    pub(crate) operator: SimulatedAdmin,
    pub(crate) echo: ProposalReplayBuffer,
    pub(crate) watch: EventObservers,
    pub(crate) last_proposal: u64,
    pub(crate) last_connection: u64,
    pub(crate) last_process: u32,
    /// Each job's number of completed checkpoints when the faults ended.
    pub(crate) healed_at: BTreeMap<JobId, u64>,
    /// Set once all convergence checks pass.
    pub(crate) converged: bool,
}

impl World {
    pub(crate) fn new(plan: SimulationPlan, watch: EventObservers) -> Self {
        let mut random = SplitMix64::new(plan.seed);
        let network = Network::new(random.fork());
        let count = plan.coordinators;
        let coordinators = (0..count)
            .map(|node| Coordinator::new(node, count, ProcessState::new(&mut random), random.fork()))
            .collect();
        let places = (0..plan.task_managers)
            .map(|place| TaskManagerMachine::new(place, &plan, ProcessState::new(&mut random), random.fork()));
        let places = places.collect();
        let submitted = plan.jobs.iter().filter(|_| !plan.is_declared);
        let clients = submitted.map(|job| Client::new(job.clone(), random.fork())).collect();
        let names = if plan.is_declared { plan.jobs.len() } else { 0 };
        let nemesis = Nemesis::new(&plan, random.fork());
        let mut world = Self {
            now: 0,
            sequence: 0,
            queue: BinaryHeap::new(),
            random: random.fork(),
            network,
            coordinators,
            places,
            clients,
            declarers: Declarers::new(names, SplitMix64::new(plan.seed ^ 0x0DEC_1A8E)),
            connections: BTreeMap::new(),
            storage: Storage::default(),
            plane: DataPlane::default(),
            nemesis,
            echo: ProposalReplayBuffer::new(SplitMix64::new(plan.seed ^ 0x00EC_4012)),
            operator: SimulatedAdmin::new(SplitMix64::new(plan.seed ^ 0x0D8A_1215)),
            watch,
            last_proposal: 0,
            last_connection: 0,
            last_process: 1000,
            healed_at: BTreeMap::new(),
            converged: false,
            plan,
        };
        world.begin();
        world
    }

    fn begin(&mut self) {
        for node in 0..self.coordinators.len() {
            self.start_coordinator(node);
        }
        for place in 0..self.places.len() {
            self.start_task_manager(place);
        }
        for client in 0..self.clients.len() {
            self.start_client(client);
        }
        self.start_declarers();
        self.start_operator();
        if self.plan.has_priorities {
            self.after(0, Event::Priorities);
        }
        self.after(self.plan.quiet_start, Event::Fault);
        self.after(self.plan.quiet_start, Event::Audit);
        self.after(self.plan.duration, Event::Look);
    }

    /// Runs until convergence or a violation, including a convergence timeout.
    pub(crate) fn run(&mut self) {
        while let Some(ScheduledEvent { at, event, .. }) = self.queue.pop() {
            self.now = at;
            self.watch.now = at;
            self.happen(event);
            if self.converged || self.watch.violation.is_some() {
                return;
            }
        }
    }

    pub(crate) fn after(&mut self, delay: Time, event: Event) {
        self.sequence += 1;
        self.queue.push(ScheduledEvent { at: self.now + delay, sequence: self.sequence, event });
    }

    pub(crate) fn life(&mut self, process: Process) -> Option<&mut ProcessState> {
        match process {
            Process::Coordinator(node) => Some(&mut self.coordinators[node].life),
            Process::TaskManager(place) => Some(&mut self.places[place].life),
            Process::Client(_) => None,
        }
    }

    fn happen(&mut self, event: Event) {
        if let Some(process) = self.addressee(&event) {
            let life = self.life(process).expect("only servers are addressed");
            if life.paused {
                if life.backlog.len() < BACKLOG {
                    life.backlog.push(event);
                }
                return;
            }
        }
        self.watch.trace.event(self.now, &event);
        match event {
            Event::Raft { to, from, message } => self.raft_received(to, from, *message),
            Event::RaftTick { node, boot } => self.raft_ticked(node, boot),
            Event::Append { node, boot, proposal, command } => self.append(node, boot, proposal, command),
            Event::Mail { node, boot, epoch, actor, mail } => self.mail(node, boot, epoch, actor, *mail),
            Event::ActorWakes { node, boot, epoch, actor } => self.actor_wakes(node, boot, epoch, actor),
            Event::ActorTick { node, boot, epoch, actor } => self.actor_ticked(node, boot, epoch, actor),
            Event::MasterPanics { node, boot, epoch, job, again } => {
                self.master_panics(node, boot, epoch, job, again);
            }
            Event::MasterBeginsAgain { node, boot, epoch, job } => self.master_begins_again(node, boot, epoch, job),
            Event::AskStorage { node, boot, epoch, job, request, since } => {
                self.access_storage(node, boot, epoch, job, request, since);
            }
            Event::PingArrives(ping) => self.ping_arrives(ping),
            Event::PingEnds(ping, outcome) => self.ping_ends(ping, outcome),
            Event::Pump { connection, direction } => self.pump(connection, direction),
            Event::Gone { connection, direction } => self.gone(connection, direction),
            Event::AgentTick { place, boot } => self.agent_ticked(place, boot),
            Event::Agent { place, boot, event } => self.agent_event(place, boot, *event),
            Event::Session { place, boot, generation, timer } => self.session_timer(place, boot, generation, timer),
            Event::Executor { place, boot, executor, timer } => self.executor_timer(place, boot, executor, timer),
            Event::Late { place, command } => self.late(place, *command),
            Event::Request { to, request } => self.request(to, *request),
            Event::Reply { client, number, reply } => self.reply(client, number, *reply),
            Event::ClientTimer { client, number } => self.client_timer(client, number),
            Event::ClientCancels { client } => self.client_cancels(client),
            Event::Declarer { client, number } => self.declarer_wakes(client, number),
            Event::Fault => self.next_fault(),
            Event::Strike { node, epoch, job, strike } => self.strike(node, epoch, job, strike),
            Event::Heal(fault) => self.heal(fault),
            Event::Restart(process) => self.restart(process),
            Event::Resume(process) => self.resume(process),
            Event::Operator => self.operate(),
            Event::Priorities => self.set_priorities(),
            Event::HealthCheck { process, boot } => self.check_health(process, boot),
            Event::Audit => self.audit(),
            Event::Look => self.look(),
        }
    }

    /// Returns the process whose pause delays this event, if any.
    fn addressee(&self, event: &Event) -> Option<Process> {
        match event {
            Event::Raft { to: node, .. }
            | Event::RaftTick { node, .. }
            | Event::Append { node, .. }
            | Event::Mail { node, .. }
            | Event::ActorWakes { node, .. }
            | Event::ActorTick { node, .. }
            | Event::AskStorage { node, .. }
            | Event::MasterPanics { node, .. }
            | Event::Strike { node, .. }
            | Event::MasterBeginsAgain { node, .. }
            | Event::PingEnds(Ping { node, .. }, _)
            | Event::Request { to: node, .. } => Some(Process::Coordinator(*node)),
            Event::AgentTick { place, .. }
            | Event::Agent { place, .. }
            | Event::Session { place, .. }
            | Event::PingArrives(Ping { place, .. })
            | Event::Late { place, .. } => Some(Process::TaskManager(*place)),
            Event::Pump { connection, direction } | Event::Gone { connection, direction } => {
                Some(self.connections.get(connection)?.receiver(*direction))
            }
            Event::HealthCheck { process, .. } => Some(*process),
            // Executors are separate processes and keep running while their agent is paused.
            Event::Executor { .. }
            | Event::Reply { .. }
            | Event::ClientTimer { .. }
            | Event::ClientCancels { .. }
            | Event::Declarer { .. }
            | Event::Operator
            | Event::Priorities
            | Event::Fault
            | Event::Heal(_)
            | Event::Restart(_)
            | Event::Resume(_)
            | Event::Audit
            | Event::Look => None,
        }
    }

    pub(crate) fn pause(&mut self, process: Process) {
        if let Some(life) = self.life(process)
            && life.up
        {
            life.paused = true;
        }
    }

    /// Resumes a process and delivers its backlog at once, with either timers or messages first.
    fn resume(&mut self, process: Process) {
        let Some(life) = self.life(process) else { return };
        if !life.paused {
            return;
        }
        life.paused = false;
        let backlog = std::mem::take(&mut life.backlog);
        let timers_first = match self.plan.scenario {
            Some(scenario) => scenario == Scenario::LeaderStopped,
            None => self.random.chance(500),
        };
        let (timers, arrivals): (Vec<_>, Vec<_>) = backlog.into_iter().partition(is_timer);
        let (first, second) = if timers_first { (timers, arrivals) } else { (arrivals, timers) };
        for event in first.into_iter().chain(second) {
            self.after(0, event);
        }
    }

    /// Crashes a process. If `dark`, its machine stops responding; otherwise the machine refuses connections.
    pub(crate) fn crash(&mut self, process: Process, dark: bool) {
        let Some(life) = self.life(process) else { return };
        if !life.up {
            return;
        }
        life.up = false;
        life.dark = dark;
        life.paused = false;
        life.backlog.clear();
        match process {
            Process::Coordinator(node) => self.coordinator_crashed(node),
            Process::TaskManager(place) => self.task_manager_crashed(place),
            Process::Client(_) => {}
        }
        self.drop_connections_of(process, dark);
    }

    pub(crate) fn restart(&mut self, process: Process) {
        let Some(life) = self.life(process) else { return };
        if life.up {
            return;
        }
        life.up = true;
        life.dark = false;
        life.boot += 1;
        life.verdicts = Verdicts::default();
        match process {
            Process::Coordinator(node) => {
                let now = self.now;
                self.coordinators[node].restart(now);
                self.start_coordinator(node);
            }
            Process::TaskManager(place) => {
                let now = self.now;
                let plan = &self.plan;
                self.places[place].restart(now, plan);
                self.start_task_manager(place);
            }
            Process::Client(_) => {}
        }
    }

    /// Returns whether the target's machine is up and reachable in both directions.
    pub(crate) fn answers(&self, from: Process, to: Process) -> bool {
        let dark = match to {
            Process::Coordinator(node) => self.coordinators[node].life.dark,
            Process::TaskManager(place) => self.places[place].life.dark,
            Process::Client(_) => false,
        };
        !dark && self.network.reaches(from, to) && self.network.reaches(to, from)
    }

    pub(crate) fn note(&mut self, fact: &ObservedEvent<'_>) {
        self.watch.observe(fact);
    }

    /// Draws the duration of a unit of work inside a process.
    pub(crate) fn moment(&mut self) -> Time {
        if self.random.chance(10) { self.random.between(1, 30) * MILLISECOND } else { self.random.between(5, 300) }
    }
}

/// Converts a replica's index to its 1-based node id.
pub(crate) fn node_id(node: Node) -> NodeId {
    NodeId(node as u64 + 1)
}

fn is_timer(event: &Event) -> bool {
    matches!(event, Event::RaftTick { .. } | Event::ActorTick { .. } | Event::AgentTick { .. } | Event::Session { .. })
}
