//! The rescales and upgrades that simulated clients request.

use std::time::Duration;

use tidemill_model::job::JobSpec;
use tidemill_model::reshape::{ProgramChange, ReshapeRequest, ReshapeTarget};
use tidemill_model::savepoint::UnclaimedStatePolicy;
use uuid::Uuid;

use super::clock::{MILLISECOND, Time};
use super::program::{Flaw, Version};
use super::random::SplitMix64;

#[derive(Debug, Clone)]
pub(crate) struct PlannedChange {
    /// The earliest time of the request.
    pub(crate) at: Time,
    pub(crate) request: ReshapeRequest,
    /// Time from the acceptance until the client cancels the change; `None`: never.
    pub(crate) withdrawn_after: Option<Time>,
}

impl PlannedChange {
    /// The time also serves as the request's id.
    pub(crate) fn new(at: Time, target: ReshapeTarget) -> Self {
        Self { at, request: ReshapeRequest::new(Uuid::from_u128(at.into()), target), withdrawn_after: None }
    }

    /// Draws a change with a parallelism up to `widest`, or else `excessive`, for which the cluster is too small.
    pub(crate) fn draw(at: Time, spec: &JobSpec, widest: u64, excessive: Option<u64>, random: &mut SplitMix64) -> Self {
        let rescale = |count| ReshapeTarget::Parallelism(u32::try_from(count).expect("small"));
        let version = Version {
            number: random.next().to_le_bytes()[0],
            state: random.chance(200).into(),
            sink: random.chance(150).into(),
            flaw: random.pick(&Flaw::ALL).filter(|_| random.chance(500)).unwrap_or_default(),
        };
        let (target, is_endless) = match (random.below(20), excessive) {
            (0, Some(count)) => (rescale(count), true),
            (0..=6, _) => (rescale(random.between(1, widest)), false),
            (7..=9, _) => (ReshapeTarget::PreviousProgram, false),
            _ => (upgrade(spec, version), version.flaw == Flaw::HangsInPlanning),
        };
        let mut change = Self::new(at, target);
        // Most timeouts outlast the simulation, so that they hide no stall.
        if is_endless || random.chance(100) {
            change.request.timeout = Duration::from_millis(random.between(100, 8000));
        }
        if random.chance(300) {
            change.request.trial = Duration::from_millis(random.below(1000));
        }
        if random.chance(if version.sink == 0 { 200 } else { 800 }) {
            change.request.unclaimed = UnclaimedStatePolicy::Leave;
        }
        change.withdrawn_after = random.chance(120).then(|| random.between(1, 1200) * MILLISECOND);
        change
    }
}

pub(crate) fn upgrade(spec: &JobSpec, version: Version) -> ReshapeTarget {
    let executable = Some((version.artifact(spec), format!("{version:?}")));
    ReshapeTarget::Program(ProgramChange { executable, ..ProgramChange::default() })
}
