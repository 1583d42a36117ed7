//! Refuses a job's program that was built with too old a release.

use tidemill_model::execution::{Failure, FailureKind};
use tidemill_model::facts::FailureCause;
use tidemill_model::job::JobSpec;
use tidemill_model::release::Release;

/// Returns the program's release, or the failure that ends its job. `release` is `None` if the program is too old to
/// tell.
pub(super) fn check_program(spec: &JobSpec, release: Option<Release>) -> Result<Release, Failure> {
    Release::check(release).map_err(|release| {
        let remedy = match (spec.is_sql(), spec.settings.checkpointing.is_some()) {
            (false, true) => "rebuild it, and go on from the job's checkpoint with `tidemill apply --adopt`",
            (false, false) => "rebuild it, and submit it anew",
            (true, true) => "rebuild the job from its script and its checkpoint with `tidemill apply --adopt`",
            (true, false) => "rebuild the job by submitting its script anew",
        };
        let message = format!("cannot run the job's program: that program was built with {release}; {remedy}");
        Failure::new(FailureKind::InvalidArtifact, message).with_cause(&FailureCause::ProgramTooOld)
    })
}
