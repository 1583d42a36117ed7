//! Tests of a declared script whose SQL program has been replaced.

use tidemill_model::declaration::Declaration;
use tidemill_model::execution::FailureKind;
use tidemill_model::facts::FailureCause;
use tidemill_model::id::BlobId;
use tidemill_model::job_request::JobSource;
use tidemill_model::status::ApplyAction;

use super::{Cluster, file};
use crate::engine::fixture::failure;
use crate::engine::replicated::CommandBody;

const NEW_PROGRAM: BlobId = BlobId([9; 32]);

fn script() -> Declaration {
    let mut wanted = file("a", 2);
    wanted.request.source = JobSource::Script("INSERT INTO b SELECT * FROM a".to_owned());
    wanted
}

impl Cluster {
    fn install(&mut self, blob: BlobId) {
        self.must(CommandBody::RegisterBlob { blob, size_bytes: 3, holders: [].into() });
        self.sql_program = Some(blob);
    }

    fn running_script() -> Self {
        let mut cluster = Self::new();
        cluster.install(BlobId([8; 32]));
        assert_eq!(cluster.deploy(&script()), Ok(ApplyAction::Create));
        cluster
    }
}

#[test]
fn unchanged_script_is_upgraded_once_to_a_new_sql_program() {
    let mut cluster = Cluster::running_script();
    assert_eq!(cluster.deploy(&script()), Ok(ApplyAction::Nothing));
    cluster.install(NEW_PROGRAM);
    assert_eq!(cluster.deploy(&script()), Ok(ApplyAction::Upgrade));
    assert_eq!(cluster.job().spec.artifact(), Some(NEW_PROGRAM));
    assert_eq!(cluster.deploy(&script()), Ok(ApplyAction::Nothing));
}

#[test]
fn new_sql_program_does_not_resume_a_cancelled_job() {
    let mut cluster = Cluster::running_script();
    cluster.cancel();
    cluster.install(NEW_PROGRAM);
    cluster.assert_refused(&script(), "was cancelled");
}

#[test]
fn script_that_failed_for_its_programs_age_resumes_with_a_new_one() {
    let mut cluster = Cluster::running_script();
    let job = cluster.id();
    let checkpoint = cluster.newest_checkpoint();
    let cause = failure(FailureKind::InvalidArtifact).with_cause(&FailureCause::ProgramTooOld);
    cluster.must(CommandBody::FailJob { job, cause: cause.clone() });
    cluster.must(CommandBody::EndUnpublished { job, cause, history_size: 10 });
    assert!(cluster.log.state.resumed_from(job).is_err(), "the same program would fail again");
    cluster.assert_refused(&script(), "has failed");

    cluster.install(NEW_PROGRAM);
    assert_eq!(cluster.deploy(&script()), Ok(ApplyAction::Resume));
    assert_eq!(cluster.starts_from(), checkpoint);
}
