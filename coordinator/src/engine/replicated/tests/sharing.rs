//! Tests of quotas and priorities.

use expect_test::expect;
use tidemill_model::facts::{Fact, Facts};
use tidemill_model::id::BlobId;
use tidemill_model::job::{ArtifactProgram, JobSpec, Program};
use tidemill_model::restart::RestartStrategy;
use tidemill_model::security::{Digest, EncryptedBytes, Keys, Role, Trust};
use tidemill_model::sharing::{Priority, Quota};

use super::Log;
use crate::engine::fixture::{job_id, spec};
use crate::engine::replicated::{
    ClusterKeyChange, ClusterState, CommandBody, FACTS_FORMAT, RequestOrigin, Response, SHARING_FORMAT,
    SecurityCommand, SharingCommand, TerminalJobStatus, UpkeepCommand, User,
};

const PROGRAM: BlobId = BlobId([7; 32]);

pub(crate) fn sized(ms: u64, slots: u32) -> JobSpec {
    let mut spec = spec(ms);
    for vertex in &mut spec.graph.vertices {
        vertex.parallelism = slots;
    }
    spec
}

fn asking_for(ms: u64, priority: Priority) -> JobSpec {
    let mut program = ArtifactProgram {
        artifact: PROGRAM,
        name: "program".into(),
        args: Vec::new(),
        environment: [].into(),
        working_directory: "/".into(),
        execute_index: 0,
        earlier_results: Vec::new(),
    };
    priority.record(&mut program.environment);
    JobSpec { program: Program::Artifact(program), ..spec(ms) }
}

fn slots(count: u32) -> Quota {
    Quota { slots: Some(count), ..Quota::default() }
}

/// Returns a secured cluster in which `ann` has a quota of slots, and `bob` has none.
pub(crate) fn state_with_quota(count: u32) -> ClusterState {
    let mut log = Log::shared();
    log.limit(Some("ann"), slots(count));
    log.state
}

impl Log {
    /// Returns a secured cluster with the administrator `root`, and the submitters `ann` and `bob`.
    fn shared() -> Self {
        let mut log = Self::led();
        let keys = Keys {
            version: 1,
            generation: 1,
            trust: Trust { cluster: "a".to_owned(), authorities: vec![vec![1]] },
            bridges: Vec::new(),
            authority_key: EncryptedBytes(vec![2]),
            join_secret: EncryptedBytes(vec![3]),
            closed: true,
        };
        let change = ClusterKeyChange::Secure;
        log.apply(CommandBody::Security(SecurityCommand::SetKeys { change, keys: Box::new(keys), first_admin: None }));
        for (byte, (name, role)) in
            (1..).zip([("root", Role::Admin), ("ann", Role::Submitter), ("bob", Role::Submitter)])
        {
            let user = User { role, token: Digest([byte; 32]) };
            log.apply(CommandBody::Security(SecurityCommand::AddUser { name: name.into(), user }));
        }
        log.apply(CommandBody::Upkeep(UpkeepCommand::RaiseFormat(SHARING_FORMAT)));
        log.apply(CommandBody::RegisterBlob { blob: PROGRAM, size_bytes: 1, holders: [].into() });
        log
    }

    fn call(&mut self, caller: &str, body: CommandBody) -> Response {
        let origin = RequestOrigin { caller: caller.into(), address: String::new() };
        self.apply(CommandBody::Called { origin, body: Box::new(body) })
    }

    fn accepts(&mut self, caller: &str, spec: JobSpec) -> bool {
        matches!(self.call(caller, CommandBody::SubmitJob { spec: Box::new(spec) }), Response::Submitted { .. })
    }

    fn limit(&mut self, user: Option<&str>, quota: Quota) -> Response {
        let command = SharingCommand::SetQuota { user: user.map(str::to_owned), quota: Some(quota) };
        self.call("root", CommandBody::Sharing(command))
    }

    fn prioritize(&mut self, caller: &str, ms: u64, priority: Priority) -> Response {
        self.call(caller, CommandBody::Sharing(SharingCommand::SetPriority { job: job_id(ms), priority }))
    }

    fn priority(&self, ms: u64) -> Priority {
        self.state.priority_of(&self.state.jobs[&job_id(ms)])
    }

    fn offer(&mut self, caller: &str, user: &str) -> bool {
        let offer = SecurityCommand::OfferJob { job: job_id(5), user: user.into() };
        self.call(caller, CommandBody::Security(offer)) == Response::Done
    }

    fn accept(&mut self, user: &str) -> bool {
        let acceptance = SecurityCommand::AcceptJob { job: job_id(5), user: user.into() };
        self.call(user, CommandBody::Security(acceptance)) == Response::Done
    }

    fn add_user(&mut self, name: &str, role: Role) {
        let user = User { role, token: Digest([9; 32]) };
        self.apply(CommandBody::Security(SecurityCommand::AddUser { name: name.into(), user }));
    }

    fn let_keep_slots(&mut self, user: Option<&str>, keeps: bool) {
        let mut facts = Facts::default();
        facts.set_flag(Fact::KeepsSlots, keeps);
        let command = SharingCommand::SetQuota { user: user.map(str::to_owned), quota: Some(Quota::default()) };
        assert_eq!(self.call("root", CommandBody::Sharing(command).with_facts(facts)), Response::Done);
    }

    fn cancel(&mut self, ms: u64) {
        self.apply(CommandBody::CancelJob { job: job_id(ms) });
        self.end(&spec(ms), TerminalJobStatus::Canceled, 100);
    }
}

#[test]
fn refusal_names_the_quota_and_the_ways_on() {
    let mut log = Log::shared();
    log.limit(Some("ann"), slots(3));
    assert!(log.accepts("ann", sized(5, 2)));
    assert!(log.accepts("ann", sized(5, 2)), "a retry adds nothing");
    let refused = log.call("ann", CommandBody::SubmitJob { spec: Box::new(sized(6, 2)) });
    expect!["rejected: the jobs of user ann would need 4 slots, and the quota is 3; choose a lower parallelism, end another job, or ask an administrator for `tidemill quota set`"].assert_eq(&refused.to_string());
    assert!(log.accepts("bob", sized(6, 9)));
    log.cancel(5);
    assert!(log.accepts("ann", sized(7, 3)));
}

#[test]
fn default_quota_spares_administrators_and_can_be_lifted() {
    let mut log = Log::shared();
    log.limit(None, Quota { jobs: Some(1), ..slots(1) });
    assert!(!log.accepts("ann", sized(5, 2)));
    assert!(log.accepts("root", sized(6, 2)));
    log.limit(Some("ann"), slots(Quota::UNLIMITED));
    assert!(log.accepts("ann", sized(7, 2)));
    assert!(!log.accepts("ann", sized(8, 1)), "the default number of jobs stays");
}

#[test]
fn quota_needs_a_known_user() {
    assert!(matches!(Log::shared().limit(Some("eve"), slots(1)), Response::Rejected(_)));
    assert!(matches!(Log::led().limit(None, slots(1)), Response::Rejected(_)));
}

#[test]
fn job_grows_only_within_the_quota() {
    let mut log = Log::shared();
    assert!(log.accepts("ann", sized(5, 2)) && log.accepts("ann", sized(6, 2)));
    log.limit(Some("ann"), slots(5));
    assert!(!log.state.outgrows_quota(&sized(5, 3)));
    assert!(log.state.outgrows_quota(&sized(5, 4)));
    log.limit(Some("ann"), slots(1));
    assert!(!log.state.outgrows_quota(&sized(5, 2)), "a job above its quota may be upgraded");
}

#[test]
fn priority_is_capped_unless_an_administrator_sets_it() {
    let mut log = Log::shared();
    assert!(log.accepts("ann", asking_for(5, Priority::High)));
    assert_eq!(log.priority(5), Priority::Normal);
    assert!(matches!(log.prioritize("ann", 5, Priority::High), Response::Rejected(_)));
    log.limit(Some("ann"), Quota { priority: Some(Priority::High), ..Quota::default() });
    assert_eq!(log.priority(5), Priority::High);
    assert_eq!(log.prioritize("root", 5, Priority::Low), Response::Done);
    assert!(matches!(log.prioritize("ann", 5, Priority::Normal), Response::Rejected(_)));
    assert_eq!(log.priority(5), Priority::Low);
}

#[test]
fn priorities_wait_for_their_format() {
    let mut log = Log::led();
    log.apply(CommandBody::RegisterBlob { blob: PROGRAM, size_bytes: 1, holders: [].into() });
    log.submit(&asking_for(5, Priority::High));
    assert_eq!(log.priority(5), Priority::Normal);
    assert!(log.state.priority_warning(&log.state.jobs[&job_id(5)]).is_some());
    log.apply(CommandBody::Upkeep(UpkeepCommand::RaiseFormat(SHARING_FORMAT)));
    assert_eq!(log.priority(5), Priority::High);
}

#[test]
fn restarting_job_gives_way_from_format_8_on() {
    let mut log = Log::shared();
    log.run(&spec(5));
    for _ in 0..2 {
        let relocate = CommandBody::Relocate { job: job_id(5), leaving: super::one(), reason: String::new() };
        assert_eq!(log.apply(relocate), Response::Done);
    }
}

#[test]
fn quotas_and_priorities_are_read_from_format_8() {
    let mut log = Log::shared();
    log.limit(Some("ann"), slots(3));
    assert!(log.accepts("ann", sized(5, 2)));
    log.prioritize("root", 5, Priority::High);
    expect!["927135372956b171"].assert_eq(&super::checksum_in(8, &log.state));
}

#[test]
fn job_changes_its_owner_only_if_the_receiver_accepts_an_offer() {
    let mut log = Log::shared();
    log.apply(CommandBody::Upkeep(UpkeepCommand::RaiseFormat(FACTS_FORMAT)));
    log.add_user("eve", Role::Viewer);
    log.limit(None, slots(2));
    assert!(log.accepts("ann", sized(5, 2)));
    assert!(!log.accept("bob") && !log.offer("bob", "bob") && !log.offer("ann", "eve") && !log.offer("ann", "ida"));

    assert!(log.offer("ann", "bob") && !log.accept("root"));
    assert!(!log.accepts("ann", sized(6, 2)), "an offer frees no slots");
    assert!(log.offer("ann", "ann") && !log.accept("bob"), "the offer is withdrawn");

    assert!(log.offer("ann", "bob"));
    log.apply(CommandBody::Security(SecurityCommand::RemoveUser { name: "bob".into() }));
    log.add_user("bob", Role::Submitter);
    assert!(!log.accept("bob"), "another user of that name inherits nothing");

    assert!(log.offer("ann", "bob") && log.accepts("bob", sized(7, 1)));
    assert!(!log.accept("bob"), "the receiver's quota counts");
    log.cancel(7);
    assert!(log.accept("bob") && log.accept("bob") && log.accepts("ann", sized(8, 2)));
    assert_eq!(log.state.warnings_of(&log.state.jobs[&job_id(5)]), [""; 0]);
    assert_eq!(log.state.security.expect("secured").secret_holders[&job_id(5)], "ann");
}

#[test]
fn job_without_restarts_keeps_its_slots_only_by_its_owners_right() {
    let mut log = Log::shared();
    for (ms, owner) in [(5, "ann"), (6, "bob"), (7, "root")] {
        let mut spec = spec(ms);
        spec.settings.restart = RestartStrategy::None;
        assert!(log.accepts(owner, spec));
    }
    let keeping = |log: &Log| [5, 6, 7].map(|ms| !log.state.standing(job_id(ms)).expect("active").gives_way);
    log.limit(Some("ann"), Quota { priority: Some(Priority::Low), ..Quota::default() });
    assert_eq!(keeping(&log), [true; 3], "no administrator could grant the right yet");
    log.apply(CommandBody::Upkeep(UpkeepCommand::RaiseFormat(FACTS_FORMAT)));
    assert_eq!(keeping(&log), [false, true, true]);
    assert!(log.state.warnings_of(&log.state.jobs[&job_id(5)])[0].contains("quota set ann --keep-slots yes"));

    log.let_keep_slots(None, false);
    log.let_keep_slots(Some("ann"), true);
    log.limit(Some("ann"), slots(9));
    assert_eq!(keeping(&log), [true, false, true]);
    log.call("root", CommandBody::Sharing(SharingCommand::SetQuota { user: Some("ann".into()), quota: None }));
    assert_eq!(keeping(&log), [false, false, true]);
}

/// Tries every sequence of three requests, each of four kinds and about three jobs.
#[test]
fn no_order_of_requests_exceeds_a_quota() {
    for sequence in 0..12_u32.pow(3) {
        let mut log = Log::shared();
        log.limit(Some("ann"), Quota { jobs: Some(2), ..slots(4) });
        assert!(log.accepts("bob", sized(1, 1)));
        for request in [sequence % 12, sequence / 12 % 12, sequence / 144] {
            let size = 1 + request / 4;
            let ms = u64::from(size);
            match request % 4 {
                0 => drop(log.accepts("ann", sized(ms, size))),
                1 => drop(log.accepts("bob", sized(ms, size))),
                2 => log.cancel(ms),
                _ => {
                    let gift = SecurityCommand::GiveJob { job: job_id(ms), user: "ann".into(), with_secrets: false };
                    log.call("root", CommandBody::Security(gift));
                }
            }
            let owners = &log.state.security.as_ref().expect("secured").owners;
            let jobs = owners.iter().filter(|(_, owner)| *owner == "ann").map(|(job, _)| &log.state.jobs[job]);
            let sizes: Vec<u32> =
                jobs.filter(|job| !job.status.is_terminal()).map(|job| job.spec.graph.slots_needed()).collect();
            assert!(sizes.len() <= 2 && sizes.iter().sum::<u32>() <= 4, "sequence {sequence}: {sizes:?}");
        }
    }
}

#[cfg(feature = "mutants")]
#[test]
#[should_panic(expected = "sequence ")]
fn unchecked_quota_is_found() {
    use tidemill_model::mutant::{self, Mutant};
    mutant::with(Some(Mutant::QuotaUnchecked), no_order_of_requests_exceeds_a_quota);
}
