//! Fault injection: crashes, pauses, partitions, slowness, packet loss, broken streams, killed executors, sickness.

use super::clock::{MILLISECOND, SECOND, Time};
use super::event::{ConnectionId, Event};
use super::executor::io_failure;
use super::fact::ObservedEvent;
use super::network::{Process, links};
use super::outage::ZoneFault;
use super::plan::{FaultScope, SimulationPlan};
use super::raft::Node;
use super::random::SplitMix64;
use super::session::Session;
use super::sickness::{Defect, Sickness};
use super::world::World;

/// One fault that lasts until it is healed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Fault {
    /// These directions are cut.
    Cut(Vec<(Process, Process)>),
    /// This coordinator's disk is slow.
    SlowDisk(Node),
    /// Each coordinator's sync takes this long.
    SlowSyncs(Time),
    /// Each message in these directions takes this much longer.
    SlowLinks(Vec<(Process, Process)>, Time),
    /// This task manager reaches this coordinator only through another.
    BlockedPort(Process, Node),
    /// Each snapshot takes as long as on slow storage, but no check fails.
    LongCheckpoints,
    /// Datagrams are dropped, duplicated and delayed.
    Lossy,
    Sick(Defect),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FaultKind {
    CrashCoordinator,
    CrashLeader,
    CrashAllCoordinators,
    PauseCoordinator,
    PauseLeader,
    PauseAllCoordinators,
    PauseFollowers,
    IsolateCoordinator,
    IsolateLeader,
    OneWayCut,
    SlowDisk,
    SlowSyncs,
    SlowLinks,
    Lossy,
    ResetStream,
    JumpWallClock,
    PanicMaster,
    OfWorker(WorkerFaultKind),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum WorkerFaultKind {
    CrashTaskManager,
    PauseTaskManager,
    CutTaskManager,
    CutTaskManagerFromOne,
    /// A task manager's whole zone, with a coordinator.
    LoseZone,
    KillExecutor,
    FailTask,
    /// Any sickness, because even a sick coordinator may fail checkpoints.
    Sicken,
}

const COORDINATOR_FAULTS: [(FaultKind, u64); 17] = [
    (FaultKind::CrashCoordinator, 10),
    (FaultKind::CrashLeader, 16),
    (FaultKind::CrashAllCoordinators, 3),
    (FaultKind::PauseCoordinator, 6),
    (FaultKind::PauseLeader, 12),
    (FaultKind::PauseAllCoordinators, 4),
    (FaultKind::PauseFollowers, 20),
    (FaultKind::IsolateCoordinator, 6),
    (FaultKind::IsolateLeader, 12),
    (FaultKind::OneWayCut, 8),
    (FaultKind::SlowDisk, 14),
    (FaultKind::SlowSyncs, 6),
    (FaultKind::SlowLinks, 6),
    (FaultKind::Lossy, 8),
    (FaultKind::ResetStream, 12),
    (FaultKind::JumpWallClock, 4),
    (FaultKind::PanicMaster, 8),
];

const WORKER_FAULTS: [(WorkerFaultKind, u64); 8] = [
    (WorkerFaultKind::CrashTaskManager, 22),
    (WorkerFaultKind::PauseTaskManager, 12),
    (WorkerFaultKind::CutTaskManager, 12),
    (WorkerFaultKind::CutTaskManagerFromOne, 10),
    (WorkerFaultKind::LoseZone, 16),
    (WorkerFaultKind::KillExecutor, 18),
    (WorkerFaultKind::FailTask, 14),
    (WorkerFaultKind::Sicken, 24),
];

/// Chooses the faults.
#[derive(Debug)]
pub(crate) struct Nemesis {
    random: SplitMix64,
    until: Time,
    /// Whether faults are still being injected.
    pub(crate) active: bool,
    /// Faults that are not healed yet.
    open: Vec<Fault>,
}

impl Nemesis {
    pub(crate) fn new(plan: &SimulationPlan, random: SplitMix64) -> Self {
        Self { random, until: plan.duration, active: true, open: Vec::new() }
    }

    pub(crate) fn defects(&self) -> impl Iterator<Item = &Defect> {
        self.open.iter().filter_map(|fault| if let Fault::Sick(defect) = fault { Some(defect) } else { None })
    }

    pub(crate) fn has(&self, fault: &Fault) -> bool {
        self.open.contains(fault)
    }

    pub(crate) fn sync_time(&self) -> Time {
        self.open.iter().map(|fault| if let Fault::SlowSyncs(time) = fault { *time } else { 0 }).sum()
    }

    /// Returns the time that slow links add to a message.
    pub(crate) fn latency(&self, from: Process, to: Process) -> Time {
        let slow = self
            .open
            .iter()
            .filter_map(|it| if let Fault::SlowLinks(links, time) = it { Some((links, time)) } else { None });
        slow.filter(|(links, _)| links.contains(&(from, to))).map(|(_, time)| time).sum()
    }

    fn choose(&mut self, profile: FaultScope) -> FaultKind {
        let mut kinds = COORDINATOR_FAULTS.to_vec();
        if profile == FaultScope::Everything {
            kinds.extend(WORKER_FAULTS.map(|(kind, weight)| (FaultKind::OfWorker(kind), weight)));
        }
        let total = kinds.iter().map(|(_, weight)| weight).sum();
        let mut drawn = self.random.below(total);
        for (kind, weight) in kinds {
            if drawn < weight {
                return kind;
            }
            drawn -= weight;
        }
        unreachable!("a number below the sum of all weights falls on one of them")
    }

    /// Draws a fault's duration: usually short, sometimes well above the heartbeat timeout.
    fn length(&mut self) -> Time {
        match self.random.below(10) {
            0..=5 => self.random.between(30, 1500) * MILLISECOND,
            6..=8 => self.random.between(1500, 4500) * MILLISECOND,
            _ => self.random.between(4500, 9000) * MILLISECOND,
        }
    }
}

impl World {
    pub(crate) fn next_fault(&mut self) {
        self.sweep_connections();
        if let Some(scenario) = self.plan.scenario {
            return self.enact(scenario);
        }
        if self.now >= self.nemesis.until {
            return;
        }
        let kind = self.nemesis.choose(self.plan.profile);
        self.watch.fault(self.now, &format!("{kind:?}"));
        if kind != FaultKind::PanicMaster {
            self.note(&ObservedEvent::StreamsDisturbed);
        }
        self.inflict(kind);
        let gap = match self.nemesis.random.below(4) {
            // A short gap makes faults overlap.
            0 => self.nemesis.random.between(1, 120),
            _ => self.nemesis.random.between(200, 3000),
        };
        self.after(gap * MILLISECOND, Event::Fault);
    }

    pub(super) fn leader(&self) -> Option<Node> {
        self.coordinators.iter().position(|coordinator| coordinator.life.up && coordinator.leads().is_some())
    }

    fn some_coordinator(&mut self) -> Node {
        self.nemesis.random.index(self.coordinators.len())
    }

    fn some_leader(&mut self) -> Node {
        self.leader().unwrap_or_else(|| self.some_coordinator())
    }

    fn inflict(&mut self, kind: FaultKind) {
        let length = self.nemesis.length();
        match kind {
            FaultKind::CrashCoordinator => {
                let node = self.some_coordinator();
                self.crash_for(Process::Coordinator(node), length);
            }
            FaultKind::CrashLeader => {
                let node = self.some_leader();
                self.crash_for(Process::Coordinator(node), length);
            }
            FaultKind::CrashAllCoordinators => {
                for node in 0..self.coordinators.len() {
                    self.crash_for(Process::Coordinator(node), length);
                }
            }
            FaultKind::PauseCoordinator => {
                let node = self.some_coordinator();
                self.pause_for(Process::Coordinator(node), length);
            }
            FaultKind::PauseLeader => {
                let node = self.some_leader();
                self.pause_for(Process::Coordinator(node), length);
            }
            FaultKind::PauseAllCoordinators => {
                for node in 0..self.coordinators.len() {
                    self.pause_for(Process::Coordinator(node), length);
                }
            }
            // The quorum lapses without a competing election. After a long lapse, the same node starts a new leadership
            // while its old proposals are delayed by the slow disk.
            FaultKind::PauseFollowers => {
                let leader = self.some_leader();
                self.coordinators[leader].slow = true;
                self.open_fault(Fault::SlowDisk(leader), length + 2 * SECOND);
                let shortest = if self.nemesis.random.chance(300) { 4000 } else { 1000 };
                let length = (shortest + self.nemesis.random.below(900)) * MILLISECOND;
                for node in (0..self.coordinators.len()).filter(|node| *node != leader) {
                    self.pause_for(Process::Coordinator(node), length);
                }
            }
            FaultKind::IsolateCoordinator => {
                let node = self.some_coordinator();
                self.isolate(node, length);
            }
            FaultKind::IsolateLeader => {
                let node = self.some_leader();
                self.isolate(node, length);
            }
            FaultKind::OneWayCut => {
                let from = self.some_coordinator();
                let to = self.some_coordinator();
                self.open_fault(Fault::Cut(vec![(Process::Coordinator(from), Process::Coordinator(to))]), length);
            }
            FaultKind::SlowDisk => {
                let node = self.some_leader();
                self.coordinators[node].slow = true;
                self.open_fault(Fault::SlowDisk(node), length);
            }
            FaultKind::SlowSyncs => self.open_fault(Fault::SlowSyncs(800 * MILLISECOND), length),
            FaultKind::SlowLinks => self.slow_leaders_links(length),
            FaultKind::Lossy => {
                self.network.lossy = true;
                self.open_fault(Fault::Lossy, length);
            }
            FaultKind::ResetStream => self.reset_some_stream(),
            FaultKind::JumpWallClock => {
                let node = self.some_coordinator();
                self.coordinators[node].life.clock.behind_ms = self.nemesis.random.below(60_000);
            }
            FaultKind::PanicMaster => {
                let node = self.some_leader();
                let chance = self.nemesis.random.below(u64::MAX);
                let again = if self.nemesis.random.chance(150) { 8 } else { 0 };
                self.panic_some_master(node, chance, again);
            }
            FaultKind::OfWorker(kind) => self.disturb_workers(kind, length),
        }
    }

    fn disturb_workers(&mut self, kind: WorkerFaultKind, length: Time) {
        self.note(&ObservedEvent::WorkersDisturbed { job: None });
        let place = self.nemesis.random.index(self.places.len());
        match kind {
            WorkerFaultKind::CrashTaskManager => self.crash_for(Process::TaskManager(place), length),
            WorkerFaultKind::PauseTaskManager => self.pause_for(Process::TaskManager(place), length),
            WorkerFaultKind::CutTaskManagerFromOne => {
                let node = self.some_leader();
                let cut = both_ways(Process::TaskManager(place), Process::Coordinator(node));
                self.open_fault(Fault::Cut(cut), length);
            }
            WorkerFaultKind::LoseZone => {
                let node = if self.nemesis.random.chance(500) { self.some_leader() } else { self.some_coordinator() };
                let fault = self.nemesis.random.pick(&ZoneFault::ALL).expect("not empty");
                self.lose_zone(self.plan.zone_of(place), node, fault, length);
            }
            WorkerFaultKind::KillExecutor => {
                let executors: Vec<_> = self.places[place].executors.keys().copied().collect();
                if let Some(executor) = self.nemesis.random.pick(&executors) {
                    let signal = if self.nemesis.random.chance(500) { 9 } else { 6 };
                    self.kill_executor(place, executor, signal);
                }
            }
            WorkerFaultKind::FailTask => self.fail_some_task(place),
            WorkerFaultKind::Sicken => {
                let sickness = self.nemesis.random.pick(&Sickness::all()).expect("not empty");
                let leader = self.some_leader();
                let job = self.plan.jobs[self.nemesis.random.index(self.plan.jobs.len())].spec.id;
                self.sicken(sickness, leader, place, job);
            }
            WorkerFaultKind::CutTaskManager => {
                let nodes = 0..self.coordinators.len();
                let cut = nodes.flat_map(|node| both_ways(Process::TaskManager(place), Process::Coordinator(node)));
                let cut = cut.collect();
                self.open_fault(Fault::Cut(cut), length);
            }
        }
    }

    pub(super) fn fail_some_task(&mut self, place: usize) {
        let running = self.places[place]
            .executors
            .iter()
            .flat_map(|(&executor, process)| process.tasks.values().map(move |task| (executor, task.attempt)));
        let running: Vec<_> = running.collect();
        let Some((executor, attempt)) = self.nemesis.random.pick(&running) else { return };
        if let Some(process) = self.places[place].executors.get_mut(&executor) {
            process.tasks.remove(&attempt.vertex);
        }
        self.task_stopped(place, attempt);
        self.plane.lose(&[attempt].into());
        let failure = tidemill_model::execution::TerminalState::Failed(io_failure("the disk has failed"));
        let state = tidemill_model::execution::ExecutionState::Terminal(failure);
        self.say_state(place, executor, attempt, state);
    }

    pub(super) fn crash_for(&mut self, process: Process, length: Time) {
        let dark = self.nemesis.random.chance(300);
        self.crash(process, dark);
        self.after(length, Event::Restart(process));
    }

    fn slow_leaders_links(&mut self, length: Time) {
        let leader = Process::Coordinator(self.some_leader());
        let slowed = links(&[leader], &self.servers()[..self.coordinators.len()]);
        let latency = self.nemesis.random.between(50, 1500) * MILLISECOND;
        self.open_fault(Fault::SlowLinks(slowed, latency), length);
    }

    /// Lists the coordinators, and then the task managers.
    pub(super) fn servers(&self) -> Vec<Process> {
        let nodes = (0..self.coordinators.len()).map(Process::Coordinator);
        nodes.chain((0..self.places.len()).map(Process::TaskManager)).collect()
    }

    pub(super) fn pause_for(&mut self, process: Process, length: Time) {
        // A single coordinator still leads after a pause, so let some pauses exceed the heartbeat timeout.
        let alone = matches!(process, Process::Coordinator(_)) && self.coordinators.len() == 1;
        let length = if alone && self.nemesis.random.chance(500) { length + 3 * SECOND } else { length };
        self.pause(process);
        self.after(length, Event::Resume(process));
    }

    /// Cuts a coordinator from the others, one way or both; its task managers and clients still reach it.
    fn isolate(&mut self, node: Node, length: Time) {
        let ways = self.nemesis.random.below(4);
        let this = Process::Coordinator(node);
        let others = (0..self.coordinators.len()).filter(|other| *other != node).map(Process::Coordinator);
        let cut = others.flat_map(|other| match ways {
            0 => vec![(this, other)],
            1 => vec![(other, this)],
            _ => both_ways(this, other),
        });
        let cut = cut.collect();
        self.open_fault(Fault::Cut(cut), length);
    }

    fn reset_some_stream(&mut self) {
        let streams: Vec<ConnectionId> = self
            .places
            .iter()
            .filter_map(|place| match place.search.session {
                Session::Serving { connection, .. } => Some(connection),
                Session::Pausing | Session::Opening { .. } => None,
            })
            .collect();
        if let Some(connection) = self.nemesis.random.pick(&streams) {
            self.break_connection(connection, 0);
        }
    }

    pub(super) fn open_fault(&mut self, fault: Fault, length: Time) {
        if let Fault::Cut(cuts) = &fault {
            for &(from, to) in cuts {
                self.network.cut(from, to);
            }
        }
        self.nemesis.open.push(fault.clone());
        self.after(length, Event::Heal(fault));
    }

    pub(crate) fn heal(&mut self, fault: Fault) {
        let Some(index) = self.nemesis.open.iter().position(|open| *open == fault) else { return };
        self.nemesis.open.swap_remove(index);
        let still = self.nemesis.open.contains(&fault);
        match fault {
            Fault::Cut(cuts) => {
                for (from, to) in cuts {
                    self.network.join(from, to);
                }
            }
            Fault::SlowDisk(node) => self.coordinators[node].slow = still,
            Fault::SlowSyncs(_) | Fault::SlowLinks(..) | Fault::BlockedPort(..) | Fault::LongCheckpoints => {}
            Fault::Lossy => self.network.lossy = still,
            Fault::Sick(defect) => self.watch.trace.fault(self.now, &format!("end of {defect:?}")),
        }
    }

    /// Heals all faults and stops injecting new ones.
    pub(crate) fn heal_everything(&mut self) {
        self.nemesis.active = false;
        for fault in self.nemesis.open.clone() {
            self.heal(fault);
        }
        for process in self.servers() {
            self.after(0, Event::Resume(process));
            self.after(SECOND / 10, Event::Restart(process));
        }
    }
}

fn both_ways(one: Process, other: Process) -> Vec<(Process, Process)> {
    vec![(one, other), (other, one)]
}
