//! Wire conversions for requests to plan and run a job.

use tidemill_model::job_request::{Invocation, JobRequest, JobSource, RequestRefusal, RequestedJob};

use super::{Error, blob_bytes, blob_id, job_id, required, uuid_bytes};
use crate::pb;
use crate::pb::program_change::Executable;
use crate::pb::request_job_request::Source;
use crate::pb::request_job_response::{Job, Outcome};

impl From<JobRequest> for pb::RequestJobRequest {
    fn from(JobRequest { id, source, invocation }: JobRequest) -> Self {
        let source = match source {
            JobSource::Executable(blob, name) => Source::Executable(Executable { artifact: blob_bytes(blob), name }),
            JobSource::Script(text) => Source::Script(text),
        };
        let Invocation { key, name, arguments, parallelism, options, variables, working_directory, labels } =
            invocation;
        let id = uuid_bytes(id.0);
        Self {
            id,
            source: Some(source),
            key,
            name,
            arguments,
            parallelism,
            options,
            variables,
            working_directory,
            labels,
        }
    }
}

impl TryFrom<pb::RequestJobRequest> for JobRequest {
    type Error = Error;

    fn try_from(request: pb::RequestJobRequest) -> Result<Self, Error> {
        let pb::RequestJobRequest {
            id,
            source,
            key,
            name,
            arguments,
            parallelism,
            options,
            variables,
            working_directory,
            labels,
        } = request;
        let source = match required(source, "RequestJobRequest.source")? {
            Source::Executable(it) => JobSource::Executable(blob_id(&it.artifact, "Executable.artifact")?, it.name),
            Source::Script(text) => JobSource::Script(text),
        };
        let invocation =
            Invocation { key, name, arguments, parallelism, options, variables, working_directory, labels };
        Ok(Self { id: job_id(&id, "RequestJobRequest.id")?, source, invocation })
    }
}

impl From<Result<RequestedJob, RequestRefusal>> for pb::RequestJobResponse {
    fn from(answer: Result<RequestedJob, RequestRefusal>) -> Self {
        let outcome = match answer {
            Ok(RequestedJob { job, is_new, forgotten_as, warnings }) => {
                Outcome::Job(Job { id: uuid_bytes(job.0), is_new, forgotten_as, warnings, is_labelled: true })
            }
            Err(RequestRefusal::Busy(message)) => Outcome::Busy(message),
            Err(RequestRefusal::Conflict(message)) => Outcome::Conflict(message),
            Err(RequestRefusal::Unplanned(message)) => Outcome::Unplanned(message),
            Err(RequestRefusal::NotUploaded(message)) => Outcome::NotUploaded(message),
        };
        Self { outcome: Some(outcome) }
    }
}

impl pb::RequestJobResponse {
    /// Reads an answer that stands for the refusal of another call.
    pub fn into_refusal(self) -> Result<RequestRefusal, Error> {
        required(self.into_answer()?.err(), "RequestJobResponse.outcome")
    }

    pub fn into_answer(self) -> Result<Result<RequestedJob, RequestRefusal>, Error> {
        Ok(match required(self.outcome, "RequestJobResponse.outcome")? {
            Outcome::Job(Job { id, is_new, forgotten_as, warnings, .. }) => {
                Ok(RequestedJob { job: job_id(&id, "RequestJobResponse.Job.id")?, is_new, forgotten_as, warnings })
            }
            Outcome::Busy(message) => Err(RequestRefusal::Busy(message)),
            Outcome::Conflict(message) => Err(RequestRefusal::Conflict(message)),
            Outcome::Unplanned(message) => Err(RequestRefusal::Unplanned(message)),
            Outcome::NotUploaded(message) => Err(RequestRefusal::NotUploaded(message)),
        })
    }
}
