//! A job master's state of autoscaling.

use tidemill_model::id::AttemptNumber;
use tidemill_model::reshape::ScalingPolicy;
use tidemill_model::time::Instant;

use crate::engine::leader::autoscaler::{Advice, Autoscaler};

#[derive(Debug, Default)]
pub(super) struct ScalingProgress {
    pub(super) autoscaler: Autoscaler,
    /// The policy and the attempt number that the measurements belong to.
    pub(super) policy: Option<ScalingPolicy>,
    pub(super) attempt: Option<AttemptNumber>,
    /// The newest advice and its time; `None` before the first.
    pub(super) advice: Option<(Advice, Instant)>,
    /// The highest parallelism that the slots allow, and since when; `None` unless the job waits for more.
    pub(super) affordable: Option<(u32, Instant)>,
    /// The autoscaler's last rescale under this policy; `None` before the first.
    pub(super) decided: Option<Instant>,
    /// Why the owner's quota forbids the advised parallelism; `None` if it does not.
    pub(super) quota_refusal: Option<String>,
}
