//! The protocol version and its compatibility check.

use tonic::metadata::{Ascii, MetadataValue};
use tonic::service::Interceptor;
use tonic::{Request, Status};

use crate::convert;
use crate::pb::ErrorKind;

/// This release's protocol version for Raft frames, hellos and client calls.
///
/// Increment it for changes that an older release would misinterpret. A new optional field needs no increment.
pub const PROTOCOL_VERSION: u32 = 1;

/// Version of a data connection's handshake and of the subsequent frames.
pub const DATA_PROTOCOL_VERSION: u32 = 1;

/// The version that `--version` prints.
pub const RELEASE: &str = env!("CARGO_PKG_VERSION");

/// gRPC metadata key for the client's protocol version.
pub const PROTOCOL_METADATA: &str = "tidemill-protocol";

/// Metadata of a task manager that has no certificate but can use one. A secured cluster refuses its session as
/// unauthenticated, so that it enrolls first. Earlier releases do not send it.
pub const CAN_ENROLL_METADATA: &str = "tidemill-can-enroll";

/// An incompatible peer.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The peer uses a newer protocol version.
    #[error(
        "cannot talk to {peer}: its protocol version is {theirs}, but this process supports up to {PROTOCOL_VERSION}; \
         upgrade coordinators first, then task managers, then clients"
    )]
    Newer { peer: String, theirs: u32 },
    #[error("cannot talk to {peer}: no protocol version was sent; upgrade that process")]
    Missing { peer: String },
}

impl From<Error> for Status {
    fn from(error: Error) -> Self {
        convert::status(ErrorKind::User, error.to_string(), None)
    }
}

/// Checks that this release supports version `theirs`. `peer` names the sender in the error.
///
/// # Errors
///
/// Fails if the version is newer than this release's, or is 0 (missing).
pub fn check_version(theirs: u32, peer: impl FnOnce() -> String) -> Result<(), Error> {
    match theirs {
        0 => Err(Error::Missing { peer: peer() }),
        1..=PROTOCOL_VERSION => Ok(()),
        _ => Err(Error::Newer { peer: peer(), theirs }),
    }
}

/// Client interceptor that adds the protocol version to each call.
#[derive(Debug, Clone, Copy, Default)]
pub struct AddVersionInterceptor;

impl Interceptor for AddVersionInterceptor {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        request.metadata_mut().insert(PROTOCOL_METADATA, MetadataValue::<Ascii>::from(PROTOCOL_VERSION));
        Ok(request)
    }
}

/// Server interceptor that refuses clients with a newer version. Calls without a version are accepted.
#[derive(Debug, Clone, Copy, Default)]
pub struct CheckVersionInterceptor;

impl Interceptor for CheckVersionInterceptor {
    fn call(&mut self, request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(named) = request.metadata().get(PROTOCOL_METADATA) {
            let version = named.to_str().ok().and_then(|text| text.parse().ok()).unwrap_or(0);
            check_version(version, || "the client".to_owned())?;
        }
        Ok(request)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn call(version: Option<&'static str>) -> Result<(), String> {
        let mut request = Request::new(());
        if let Some(version) = version {
            request.metadata_mut().insert(PROTOCOL_METADATA, MetadataValue::from_static(version));
        }
        CheckVersionInterceptor.call(request).map(drop).map_err(|status| status.message().to_owned())
    }

    #[test]
    fn newer_client_is_refused_with_upgrade_advice() {
        assert_eq!(call(None), Ok(()));
        assert_eq!(call(Some("1")), Ok(()));
        let refused = call(Some("2")).expect_err("newer");
        assert!(refused.contains("version is 2") && refused.contains("upgrade coordinators first"), "{refused}");
        assert!(call(Some("x")).is_err());
    }

    #[test]
    fn the_interceptor_adds_a_version_that_servers_accept() {
        let request = AddVersionInterceptor.call(Request::new(())).expect("it only adds");
        assert_eq!(request.metadata().get("tidemill-protocol").expect("the header"), "1");
        CheckVersionInterceptor.call(request).expect("of this version");
    }
}
