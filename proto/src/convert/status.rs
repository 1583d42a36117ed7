//! Errors on the wire: a gRPC status with an `ErrorDetail` that tells the caller how to react.

use bytes::Bytes;
use prost::Message;
use tonic::{Code, Status};

use crate::pb::{ErrorDetail, ErrorKind};

/// Maximum length of a status message, which may quote another server's whole error page. Header encoding can triple
/// the length. Clients accept 16 KiB of headers and lose the whole response beyond that.
const MESSAGE_BYTES_MAX: usize = 4096;

/// Suffix of a truncated message.
const CUT: &str = " ... (cut)";

/// Builds an error status. `leader` is the `host:port` to retry at, if known.
pub fn status(kind: ErrorKind, message: impl Into<String>, leader: Option<String>) -> Status {
    let mut message = message.into();
    if message.len() > MESSAGE_BYTES_MAX {
        let mut ends = (0..=MESSAGE_BYTES_MAX - CUT.len()).rev();
        message.truncate(ends.find(|end| message.is_char_boundary(*end)).unwrap_or_default());
        message += CUT;
    }
    let detail = ErrorDetail { kind: kind.into(), leader };
    Status::with_details(code(kind), message, Bytes::from(detail.encode_to_vec()))
}

/// Decodes the detail of a status. Returns `None` if the status did not come from a coordinator's service.
pub fn error_detail(status: &Status) -> Option<ErrorDetail> {
    if status.details().is_empty() {
        return None;
    }
    ErrorDetail::decode(status.details()).ok()
}

fn code(kind: ErrorKind) -> Code {
    match kind {
        ErrorKind::Unspecified => Code::Unknown,
        ErrorKind::User => Code::InvalidArgument,
        ErrorKind::NotLeader | ErrorKind::NotInitialized => Code::FailedPrecondition,
        ErrorKind::NoLeader | ErrorKind::UnknownOutcome => Code::Unavailable,
        ErrorKind::NotFound => Code::NotFound,
        ErrorKind::Internal => Code::Internal,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grpc_error_carries_kind_and_leader_hint() {
        let refusal = status(ErrorKind::NotLeader, "cannot submit job: not the leader", Some("host:1".into()));
        assert_eq!(refusal.code(), Code::FailedPrecondition);
        assert_eq!(refusal.message(), "cannot submit job: not the leader");
        let detail = error_detail(&refusal).expect("it has a detail");
        assert_eq!((detail.kind(), detail.leader.as_deref()), (ErrorKind::NotLeader, Some("host:1")));
    }

    #[test]
    fn long_error_is_truncated_at_a_char_boundary() {
        let refusal = status(ErrorKind::User, "\u{fc}".repeat(5000), None);
        assert!(refusal.message().len() <= MESSAGE_BYTES_MAX && refusal.message().ends_with("\u{fc} ... (cut)"));
        assert_eq!(status(ErrorKind::User, "x".repeat(MESSAGE_BYTES_MAX), None).message().len(), MESSAGE_BYTES_MAX);
    }

    #[test]
    fn non_tidemill_grpc_status_has_no_error_detail() {
        assert_eq!(error_detail(&Status::unavailable("connection refused")), None);
        let garbage = Status::with_details(Code::Internal, "x", Bytes::from_static(&[0xff; 9]));
        assert_eq!(error_detail(&garbage), None);
    }

    #[test]
    fn malformed_message_is_classified_as_a_user_error() {
        let refusal = Status::from(crate::convert::Error::Missing { field: "JobSpec.graph" });
        assert_eq!(error_detail(&refusal).map(|detail| detail.kind()), Some(ErrorKind::User));
        assert!(refusal.message().contains("JobSpec.graph"), "{}", refusal.message());
    }
}
