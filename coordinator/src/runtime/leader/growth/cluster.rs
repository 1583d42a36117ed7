//! All engines of a leader in one queue, with task managers that obey at once and a log that applies at once.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use tidemill_model::checkpoint::{CheckpointAction, CheckpointOutcome, CheckpointReport, CheckpointSettings};
use tidemill_model::execution::{ExecutionState, TaskManagerLocation, TerminalState};
use tidemill_model::id::{ExecutionAttemptId, JobId, NodeId, TaskManagerId, TaskManagerName};
use tidemill_model::job::JobStatus;
use tidemill_model::protocol::{
    MirrorCopy, Progress, Report, TaskManagerCommand, TaskManagerHello, TaskManagerMessage,
};
use tidemill_model::sharing::Priority;
use tidemill_model::slot::SlotOffer;
use tidemill_model::time::{Instant, Timestamp};
use tidemill_model::zone::Zone;

use crate::engine::fixture::{report, spec, task_manager};
use crate::engine::leader::{
    JobMaster, JobMasterAction, JobMasterEvent, PingOutcome, ResourceManager, ResourceManagerAction,
    ResourceManagerEvent, SessionId, StorageResponse,
};
use crate::engine::replicated::{BASE_FORMAT, ClusterState, Command, CommandBody, JobStanding};
use crate::runtime::leader::LeaderSettings;

const ZONES: [&str; 3] = ["a", "b", "c"];
const PRIORITIES: [Priority; 4] = [Priority::Low, Priority::Normal, Priority::Normal, Priority::High];
/// Four jobs for each machine need eight. After a zone's loss, the low jobs lack most of theirs.
const SLOTS: u32 = 10;
const TICKS_PER_HEARTBEAT: u32 = 10;

struct Machine {
    hello: TaskManagerHello,
    attempts: BTreeSet<ExecutionAttemptId>,
    copies: BTreeMap<JobId, MirrorCopy>,
}

enum Step {
    Manager(ResourceManagerEvent),
    Master(JobId, JobMasterEvent),
    Propose(CommandBody),
    Send(TaskManagerId, TaskManagerCommand),
}

pub(super) struct Cluster {
    settings: LeaderSettings,
    state: ClusterState,
    index: u64,
    ticks: u32,
    manager: ResourceManager,
    /// Each with the time of its next tick, if it needs one.
    masters: BTreeMap<JobId, (JobMaster, Option<Instant>)>,
    priorities: BTreeMap<JobId, Priority>,
    /// The living machines.
    machines: BTreeMap<TaskManagerId, Machine>,
    queue: VecDeque<Step>,
    /// The jobs that this leader has taken over without a restart.
    adopted: usize,
    pub(super) deployed: usize,
    pub(super) events: u64,
}

fn session(id: TaskManagerId) -> SessionId {
    SessionId(id.0.as_u64_pair().1)
}

impl Cluster {
    pub(super) fn new(machine_count: u16) -> Self {
        let mut machines = BTreeMap::new();
        for (number, zone) in (0..machine_count).zip(ZONES.into_iter().cycle()) {
            let name = TaskManagerName(number.to_string());
            let hello = TaskManagerHello {
                location: TaskManagerLocation { name, ..task_manager(number.into()) },
                zone: Zone::new(zone, ""),
                slots: SlotOffer { count: SLOTS, memory_bytes: 1 },
                process_id: 1,
                fence: Default::default(),
                is_embedded: false,
            };
            machines.insert(hello.location.id, Machine { hello, attempts: BTreeSet::new(), copies: BTreeMap::new() });
        }
        let settings = LeaderSettings { slot_wait: Some(Duration::from_secs(10)), ..LeaderSettings::default() };
        let mut cluster = Self {
            manager: ResourceManager::new(settings.detector(), []),
            settings,
            state: ClusterState::default(),
            index: 0,
            ticks: 0,
            masters: BTreeMap::new(),
            priorities: BTreeMap::new(),
            machines,
            queue: VecDeque::new(),
            adopted: 0,
            deployed: 0,
            events: 0,
        };
        cluster.state.upkeep.format = BASE_FORMAT;
        cluster.change_leader();
        // The first heartbeats end the roll call.
        cluster.run(Duration::from_secs(1));
        cluster
    }

    fn now(&self) -> Instant {
        Instant::from_origin(self.settings.tick * self.ticks)
    }

    fn time(&self) -> Timestamp {
        Timestamp(0) + self.settings.tick * self.ticks
    }

    pub(super) fn change_leader(&mut self) {
        self.apply(CommandBody::LeaderStarted { node: NodeId(1), term: self.index + 1 });
        self.manager = ResourceManager::new(self.settings.detector(), self.state.scheduled_slots())
            .with_expected(self.machines.values().map(|machine| (machine.hello.location.clone(), true)))
            .with_shrinking(true)
            .with_placement(self.settings.placement)
            .with_scheduled(self.state.scheduled_task_managers().cloned());
        for job in self.priorities.keys().copied().collect::<Vec<_>>() {
            self.start_master(job);
        }
        self.queue.push_back(Step::Manager(ResourceManagerEvent::Opened));
        for (id, Machine { hello, attempts, copies }) in &self.machines {
            let session = session(*id);
            let attempts = attempts.iter().map(|attempt| report(*attempt, ExecutionState::Running)).collect();
            let hosted = copies.keys().copied().collect();
            let message = TaskManagerMessage::Report(Report { attempts, hosted, ..Report::default() });
            self.queue.push_back(Step::Manager(ResourceManagerEvent::Hello { session, hello: hello.clone() }));
            self.queue.push_back(Step::Manager(ResourceManagerEvent::Message { session, message }));
        }
        self.settle();
    }

    pub(super) fn submit_jobs(&mut self) {
        for (number, priority) in (1..).zip(PRIORITIES.repeat(self.machines.len())) {
            let mut spec = spec(number);
            let interval = Duration::from_secs(2);
            spec.settings.checkpointing = Some(CheckpointSettings { interval, ..CheckpointSettings::default() });
            let job = spec.id;
            self.priorities.insert(job, priority);
            self.apply(CommandBody::SubmitJob { spec: Box::new(spec) });
            self.start_master(job);
            self.settle();
        }
    }

    fn start_master(&mut self, job: JobId) {
        let master = JobMaster::new(self.settings.job_master(), self.state.jobs[&job].clone(), self.now());
        self.masters.insert(job, (master.with_interval_continued(self.now(), self.time()), None));
        let standing = JobStanding { priority: self.priorities[&job], ..self.state.standing(job).unwrap() };
        self.queue.push_back(Step::Manager(ResourceManagerEvent::JobStarted { job }));
        self.queue.push_back(Step::Manager(ResourceManagerEvent::StandingsRead([(job, standing)].into())));
        self.queue.push_back(Step::Master(job, JobMasterEvent::Started));
    }

    /// Ends each drain before any job can move.
    pub(super) fn drain_and_undrain_all(&mut self) {
        for task_manager in self.machines.keys().copied().collect::<Vec<_>>() {
            for draining in [true, false] {
                self.queue.push_back(Step::Manager(ResourceManagerEvent::DrainingSet { task_manager, draining }));
            }
            self.settle();
        }
    }

    fn first_zone(&self) -> BTreeSet<TaskManagerId> {
        self.machines.iter().filter(|(_, machine)| machine.hello.zone.name == ZONES[0]).map(|(id, _)| *id).collect()
    }

    /// Returns the number of disturbed jobs.
    pub(super) fn forecast_zone_loss(&self) -> usize {
        self.manager.pool().after_loss(&self.first_zone()).len()
    }

    pub(super) fn kill_zone(&mut self) {
        for id in self.first_zone() {
            self.machines.remove(&id);
            self.queue.push_back(Step::Manager(ResourceManagerEvent::SessionClosed { session: session(id) }));
        }
    }

    /// Counts the jobs with at least this priority that do not run in all their slots.
    pub(super) fn count_short(&self, priority: Priority) -> usize {
        let masters = self.masters.iter().filter(|(job, _)| self.priorities[*job] >= priority).map(|(_, (it, _))| it);
        masters.filter(|it| it.job().status != JobStatus::Running || it.shortage_reason().is_some()).count()
    }

    pub(super) fn count_protected(&self) -> usize {
        self.masters.keys().filter(|job| self.manager.pool().copies().of(**job).is_some()).count()
    }

    pub(super) fn all_have_checkpoints(&self, count: u64) -> bool {
        self.state.jobs.values().all(|job| job.checkpoints.completed_count >= count)
    }

    pub(super) fn all_are_adopted(&self) -> bool {
        self.adopted == self.masters.len()
    }

    pub(super) fn run(&mut self, length: Duration) {
        let end = self.now() + length;
        while self.now() < end {
            self.ticks += 1;
            let now = self.now();
            self.queue.push_back(Step::Manager(ResourceManagerEvent::Tick));
            for (job, (_, next_tick)) in &mut self.masters {
                if next_tick.take_if(|time| *time <= now).is_some() {
                    self.queue.push_back(Step::Master(*job, JobMasterEvent::Tick));
                }
            }
            if self.ticks.is_multiple_of(TICKS_PER_HEARTBEAT) {
                self.send_heartbeats();
            }
            self.settle();
        }
    }

    fn send_heartbeats(&mut self) {
        for (id, machine) in &self.machines {
            let mut progress: BTreeMap<JobId, Progress> = BTreeMap::new();
            for ExecutionAttemptId { job, .. } in &machine.attempts {
                progress.entry(*job).or_default().wants_mirror = self.priorities[job] == Priority::High;
            }
            for (job, copy) in &machine.copies {
                progress.entry(*job).or_default().copy = Some(copy.clone());
            }
            let message = TaskManagerMessage::Heartbeat { sequence: 1, progress: progress.into_iter().collect() };
            self.queue.push_back(Step::Manager(ResourceManagerEvent::Message { session: session(*id), message }));
        }
    }

    fn settle(&mut self) {
        while let Some(step) = self.queue.pop_front() {
            self.events += 1;
            match step {
                Step::Manager(event) => self.step_manager(event),
                Step::Master(job, event) => self.step_master(job, event),
                Step::Propose(body) => {
                    self.adopted += usize::from(matches!(body, CommandBody::RecordTakeover { restarted: 0, .. }));
                    let job = body.job().unwrap();
                    let applied = self.apply(body);
                    self.queue.push_back(Step::Master(job, applied));
                }
                Step::Send(id, command) => self.obey(id, command),
            }
        }
    }

    fn apply(&mut self, body: CommandBody) -> JobMasterEvent {
        self.index += 1;
        let command = Command { epoch: self.state.epoch, stamp: self.time(), body };
        let response = self.state.apply(self.index, self.index, &command);
        JobMasterEvent::Applied { body: command.body, stamp: self.state.now, response }
    }

    fn step_manager(&mut self, event: ResourceManagerEvent) {
        for action in self.manager.step(self.now(), event) {
            self.queue.push_back(match action {
                ResourceManagerAction::Tell(job, event) => Step::Master(job, event),
                ResourceManagerAction::Send { task_manager, command, .. } => Step::Send(task_manager, command),
                ResourceManagerAction::Ping(TaskManagerLocation { id, .. }) => {
                    let lives = self.machines.contains_key(&id);
                    let outcome = if lives { PingOutcome::Answered } else { PingOutcome::Refused };
                    Step::Manager(ResourceManagerEvent::Pinged { task_manager: id, outcome })
                }
                ResourceManagerAction::Close { .. }
                | ResourceManagerAction::Lost { .. }
                | ResourceManagerAction::Straggled { .. } => continue,
            });
        }
    }

    fn step_master(&mut self, job: JobId, event: JobMasterEvent) {
        let now = self.now();
        let (master, next_tick) = self.masters.get_mut(&job).unwrap();
        let stored = |answer| Step::Master(job, JobMasterEvent::StorageAnswered(answer));
        for action in master.step(now, event) {
            self.queue.push_back(match action {
                JobMasterAction::Propose(body) => Step::Propose(body),
                JobMasterAction::Ask(event) => Step::Manager(event),
                JobMasterAction::Send { task_manager, command } => Step::Send(task_manager, command),
                JobMasterAction::Describe { checkpoint, .. } => stored(StorageResponse::Described(checkpoint, Ok(()))),
                JobMasterAction::DeleteFiles(garbage) => stored(StorageResponse::Deleted(garbage)),
                JobMasterAction::ListFiles => stored(StorageResponse::Listed(Vec::new())),
                JobMasterAction::Note(_) | JobMasterAction::Ended => continue,
            });
        }
        *next_tick = next_tick.iter().copied().chain(master.time_to_tick(now).map(|delay| now + delay)).min();
    }

    #[expect(clippy::wildcard_enum_match_arm, reason = "other commands need no answer")]
    fn obey(&mut self, id: TaskManagerId, command: TaskManagerCommand) {
        let Some(machine) = self.machines.get_mut(&id) else { return };
        let mut answer = |message| {
            self.queue.push_back(Step::Manager(ResourceManagerEvent::Message { session: session(id), message }));
        };
        match command {
            TaskManagerCommand::Deploy { deployment, .. } => {
                for attempt in deployment.start {
                    self.deployed += 1;
                    machine.attempts.insert(attempt);
                    answer(TaskManagerMessage::Attempt(report(attempt, ExecutionState::Running)));
                }
            }
            TaskManagerCommand::Cancel { attempts } => {
                for attempt in attempts {
                    machine.attempts.remove(&attempt);
                    let ended = ExecutionState::Terminal(TerminalState::Canceled);
                    answer(TaskManagerMessage::Attempt(report(attempt, ended)));
                }
            }
            TaskManagerCommand::Checkpoint(command) => {
                let outcome = match command.action {
                    CheckpointAction::Trigger(_) => CheckpointOutcome::Acknowledged(Default::default()),
                    CheckpointAction::NotifyComplete => CheckpointOutcome::Notified,
                    _ => return,
                };
                for attempt in command.attempts {
                    let report = CheckpointReport { attempt, checkpoint: command.checkpoint, outcome: outcome.clone() };
                    answer(TaskManagerMessage::Checkpoint(report));
                }
            }
            TaskManagerCommand::Mirror(order) => {
                let copy = MirrorCopy { checkpoint: order.checkpoint, subtasks: order.subtasks.into_iter().collect() };
                machine.copies.insert(order.spec.id, copy);
                machine.copies.retain(|_, copy| !copy.subtasks.is_empty());
            }
            _ => {}
        }
    }
}
