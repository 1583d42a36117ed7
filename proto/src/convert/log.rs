//! Wire conversions for job log listings and positions.

use tidemill_model::id::AttemptNumber;
use tidemill_model::log::{JobLog, LogPlace, LogStream};

use super::Error;
use crate::pb;

impl From<LogStream> for pb::LogStream {
    fn from(stream: LogStream) -> Self {
        match stream {
            LogStream::Stdout => Self::Stdout,
            LogStream::Stderr => Self::Stderr,
        }
    }
}

fn stream(value: i32, field: &'static str) -> Result<LogStream, Error> {
    match pb::LogStream::try_from(value) {
        Ok(pb::LogStream::Stdout) => Ok(LogStream::Stdout),
        Ok(pb::LogStream::Stderr) => Ok(LogStream::Stderr),
        Ok(pb::LogStream::Unspecified) | Err(_) => Err(Error::UnknownEnum { field, value }),
    }
}

impl From<JobLog> for pb::JobLog {
    fn from(log: JobLog) -> Self {
        let JobLog { attempt, stream, start, end } = log;
        Self { attempt: attempt.0, stream: pb::LogStream::from(stream).into(), start, end }
    }
}

impl TryFrom<pb::JobLog> for JobLog {
    type Error = Error;

    fn try_from(log: pb::JobLog) -> Result<Self, Error> {
        let pb::JobLog { attempt, stream: value, start, end } = log;
        Ok(Self { attempt: AttemptNumber(attempt), stream: stream(value, "JobLog.stream")?, start, end })
    }
}

impl From<LogPlace> for pb::LogPlace {
    fn from(place: LogPlace) -> Self {
        let LogPlace { attempt, stream, offset } = place;
        Self { attempt: attempt.0, stream: pb::LogStream::from(stream).into(), offset }
    }
}

impl TryFrom<pb::LogPlace> for LogPlace {
    type Error = Error;

    fn try_from(place: pb::LogPlace) -> Result<Self, Error> {
        let pb::LogPlace { attempt, stream: value, offset } = place;
        Ok(Self { attempt: AttemptNumber(attempt), stream: stream(value, "LogPlace.stream")?, offset })
    }
}
