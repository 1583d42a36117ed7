//! Invariants of the simulation, one per file.
//!
//! Each checker tracks its own state from the simulation's facts, so bugs in the product's bookkeeping cannot affect
//! it. Violations include their evidence.

pub mod acknowledged;
pub mod apart;
pub mod checkpoint_ids;
pub mod converged;
pub mod decided_first;
pub mod entitled;
pub mod fence;
pub mod held_barrier;
pub mod in_office;
pub mod job_isolation;
mod milestone;
pub mod no_zombie;
pub mod nothing_left;
pub mod one_execution;
pub mod one_job_a_name;
pub mod one_leader;
pub mod one_writer;
pub mod output;
pub mod progress;
pub mod replicas_agree;
pub mod reshape_ends;
pub mod restores;
pub mod result_delivered;
pub mod resumes;
pub mod stays_warm;
pub mod terminal;
pub mod transactions;
mod truth;
pub mod undisturbed;

use crate::sim::fact::ObservedEvent;

pub(crate) use truth::NewestReplicaState;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Violation {
    #[error("acknowledged: {0}")]
    Acknowledged(#[from] acknowledged::Violation),
    #[error("apart: {0}")]
    Apart(#[from] apart::Violation),
    #[error("checkpoint-ids: {0}")]
    CheckpointIds(#[from] checkpoint_ids::Violation),
    #[error("converged: {0}")]
    Converged(#[from] converged::Violation),
    #[error("decided-first: {0}")]
    DecidedFirst(#[from] decided_first::Violation),
    #[error("entitled: {0}")]
    Entitled(#[from] entitled::Violation),
    #[error("fence: {0}")]
    Fence(#[from] fence::Violation),
    #[error("held-barrier: {0}")]
    HeldBarrier(#[from] held_barrier::Violation),
    #[error("in-office: {0}")]
    InOffice(#[from] in_office::Violation),
    #[error("job-isolation: {0}")]
    JobIsolation(#[from] job_isolation::Violation),
    #[error("no-zombie: {0}")]
    NoZombie(#[from] no_zombie::Violation),
    #[error("nothing-left: {0}")]
    NothingLeft(#[from] nothing_left::Violation),
    #[error("one-execution: {0}")]
    OneExecution(#[from] one_execution::Violation),
    #[error("one-job-a-name: {0}")]
    OneJobAName(#[from] one_job_a_name::Violation),
    #[error("one-leader: {0}")]
    OneLeader(#[from] one_leader::Violation),
    #[error("one-writer: {0}")]
    OneWriter(#[from] one_writer::Violation),
    #[error("output: {0}")]
    Output(#[from] output::Violation),
    #[error("progress: {0}")]
    Progress(#[from] progress::Violation),
    #[error("replicas-agree: {0}")]
    ReplicasAgree(#[from] replicas_agree::Violation),
    #[error("reshape-ends: {0}")]
    ReshapeEnds(#[from] reshape_ends::Violation),
    #[error("restores: {0}")]
    Restores(#[from] restores::Violation),
    #[error("result-delivered: {0}")]
    ResultDelivered(#[from] result_delivered::Violation),
    #[error("resumes: {0}")]
    Resumes(#[from] resumes::Violation),
    #[error("stays-warm: {0}")]
    StaysWarm(#[from] stays_warm::Violation),
    #[error("transactions: {0}")]
    Transactions(#[from] transactions::Violation),
    #[error("terminal: {0}")]
    Terminal(#[from] terminal::Violation),
    #[error("undisturbed: {0}")]
    Undisturbed(#[from] undisturbed::Violation),
    /// A client received an invalid response.
    #[error("answer: {0}")]
    Answer(String),
    /// An engine panicked on an internal assertion.
    #[error("panic: {0}")]
    Panic(String),
}

impl Violation {
    pub fn invariant(&self) -> &'static str {
        match self {
            Self::Acknowledged(_) => "acknowledged",
            Self::Apart(_) => "apart",
            Self::CheckpointIds(_) => "checkpoint-ids",
            Self::Converged(_) => "converged",
            Self::DecidedFirst(_) => "decided-first",
            Self::Entitled(_) => "entitled",
            Self::Fence(_) => "fence",
            Self::HeldBarrier(_) => "held-barrier",
            Self::InOffice(_) => "in-office",
            Self::JobIsolation(_) => "job-isolation",
            Self::NoZombie(_) => "no-zombie",
            Self::NothingLeft(_) => "nothing-left",
            Self::OneExecution(_) => "one-execution",
            Self::OneJobAName(_) => "one-job-a-name",
            Self::OneLeader(_) => "one-leader",
            Self::OneWriter(_) => "one-writer",
            Self::Output(_) => "output",
            Self::Progress(_) => "progress",
            Self::ReplicasAgree(_) => "replicas-agree",
            Self::ReshapeEnds(_) => "reshape-ends",
            Self::Restores(_) => "restores",
            Self::Transactions(_) => "transactions",
            Self::ResultDelivered(_) => "result-delivered",
            Self::Resumes(_) => "resumes",
            Self::StaysWarm(_) => "stays-warm",
            Self::Terminal(_) => "terminal",
            Self::Undisturbed(_) => "undisturbed",
            Self::Answer(_) => "answer",
            Self::Panic(_) => "panic",
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Invariants {
    pub(crate) truth: NewestReplicaState,
    acknowledged: acknowledged::AckedRequestsInvariant,
    checkpoint_ids: checkpoint_ids::CheckpointIdInvariant,
    decided_first: decided_first::PersistBeforeActInvariant,
    fence: fence::FencingInvariant,
    held_barrier: held_barrier::HeldBarrierInvariant,
    in_office: in_office::CurrentEpochInvariant,
    job_isolation: job_isolation::JobIsolationInvariant,
    no_zombie: no_zombie::NoZombieInvariant,
    one_execution: one_execution::SingleExecutionInvariant,
    one_job_a_name: one_job_a_name::OneJobANameInvariant,
    one_leader: one_leader::SingleLeaderInvariant,
    one_writer: one_writer::SingleWriterInvariant,
    output: output::OutputInvariant,
    replicas_agree: replicas_agree::ReplicaAgreementInvariant,
    restores: restores::RestoreInvariant,
    terminal: terminal::TerminalStatusInvariant,
    transactions: transactions::SinkCommitInvariant,
    undisturbed: undisturbed::NoSpuriousRestartInvariant,
}

impl Invariants {
    pub(crate) fn observe(&mut self, fact: &ObservedEvent<'_>) -> Result<(), Violation> {
        let news = self.truth.observe(fact);
        self.replicas_agree.observe(fact)?;
        self.one_leader.observe(fact)?;
        self.in_office.observe(fact)?;
        self.fence.observe(fact)?;
        self.one_writer.observe(&self.truth, fact)?;
        self.held_barrier.observe(fact)?;
        self.decided_first.observe(fact)?;
        self.one_execution.observe(fact)?;
        self.checkpoint_ids.observe(fact)?;
        self.restores.observe(&self.truth, fact)?;
        self.job_isolation.observe(fact)?;
        self.one_job_a_name.observe(fact);
        self.transactions.observe(&self.one_job_a_name, fact)?;
        self.output.observe(&self.truth, fact)?;
        self.no_zombie.observe(fact);
        if news {
            self.no_zombie.decided(fact)?;
            self.one_job_a_name.decided(fact)?;
            self.one_writer.decided(fact)?;
            self.checkpoint_ids.decided(fact)?;
            self.restores.decided(fact);
            self.terminal.decided(fact)?;
            self.undisturbed.decided(fact)?;
        }
        self.terminal.observe(fact)?;
        self.undisturbed.observe(fact);
        self.acknowledged.observe(&self.truth, fact)?;
        Ok(())
    }
}
