//! The protocol version and the release that calls carry, and their checks.

use tidemill_model::release::{OLDEST_PEER, Release, TooOld};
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

/// gRPC metadata key for the client's release.
pub const RELEASE_METADATA: &str = "tidemill-release";

/// gRPC metadata key for the oldest release of a server that the client works with.
pub const OLDEST_PEER_METADATA: &str = "tidemill-oldest-peer";

/// Metadata of a task manager without a certificate. A leader of 0.5.0 needs it to make that task manager enroll.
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
    /// The server is older than the previous release.
    #[error(
        "cannot talk to {peer}: that server runs {release}; upgrade it to {} first, or stop all servers and start them on {RELEASE}",
        Release::OLDEST_PEER
    )]
    OldServer { peer: String, release: TooOld },
    #[error("cannot serve the call: the client was built with {0}; upgrade the command line, or rebuild the program")]
    OldClient(TooOld),
    #[error(
        "cannot serve the call: the client works only with {0} or later, and this coordinator runs {RELEASE}; upgrade the \
         cluster, or use a client of its release"
    )]
    NewClient(Release),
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

/// Reads the release that a peer reports. Without one, `is_recent` tells whether the message has all that 0.5.0 sends.
/// Returns `None` for an older peer.
pub fn reported_release(text: &str, is_recent: bool) -> Option<Release> {
    text.parse().ok().or(is_recent.then_some(Release::UNREPORTED))
}

/// Checks that a server works beside this build. `peer` names the server in the error.
///
/// # Errors
///
/// Fails if the server is older than the previous release.
pub fn check_server(release: Option<Release>, peer: impl FnOnce() -> String) -> Result<(), Error> {
    Release::check(release).map(drop).map_err(|release| Error::OldServer { peer: peer(), release })
}

/// Client interceptor that adds the protocol version and the release to each call.
#[derive(Debug, Clone, Copy, Default)]
pub struct AddVersionInterceptor;

impl Interceptor for AddVersionInterceptor {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        request.metadata_mut().insert(PROTOCOL_METADATA, MetadataValue::<Ascii>::from(PROTOCOL_VERSION));
        request.metadata_mut().insert(RELEASE_METADATA, MetadataValue::from_static(RELEASE));
        request.metadata_mut().insert(OLDEST_PEER_METADATA, MetadataValue::from_static(OLDEST_PEER));
        Ok(request)
    }
}

/// Server interceptor that refuses clients with a newer protocol, or with a release that is too far from this one.
/// Calls without a version are accepted, because servers and general tools send none.
#[derive(Debug, Clone, Copy, Default)]
pub struct CheckVersionInterceptor;

impl Interceptor for CheckVersionInterceptor {
    fn call(&mut self, request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(named) = request.metadata().get(PROTOCOL_METADATA) {
            let version = named.to_str().ok().and_then(|text| text.parse().ok()).unwrap_or(0);
            check_version(version, || "the client".to_owned())?;
            let text = |key| request.metadata().get(key).and_then(|value| value.to_str().ok()).unwrap_or_default();
            Release::check(reported_release(text(RELEASE_METADATA), true)).map_err(Error::OldClient)?;
            if let Some(oldest) = text(OLDEST_PEER_METADATA).parse().ok().filter(|oldest| *oldest > Release::CURRENT) {
                return Err(Error::NewClient(oldest).into());
            }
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
    fn client_two_releases_away_is_refused_by_name() {
        let refusal = |key, release| {
            let mut request = AddVersionInterceptor.call(Request::new(())).expect("it only adds");
            request.metadata_mut().insert(key, MetadataValue::from_static(release));
            CheckVersionInterceptor.call(request).err().map(|status| status.message().to_owned())
        };
        assert_eq!(refusal(RELEASE_METADATA, OLDEST_PEER), None);
        assert_eq!(refusal(OLDEST_PEER_METADATA, RELEASE), None);
        let old = refusal(RELEASE_METADATA, "0.4.0").expect("too old");
        assert!(old.contains("built with release 0.4.0") && old.contains("rebuild the program"), "{old}");
        let new = refusal(OLDEST_PEER_METADATA, "99.0.0").expect("too new");
        assert!(new.contains("only with 99.0.0 or later") && new.contains("upgrade the cluster"), "{new}");
    }

    #[test]
    fn the_interceptor_adds_a_version_that_servers_accept() {
        let request = AddVersionInterceptor.call(Request::new(())).expect("it only adds");
        assert_eq!(request.metadata().get("tidemill-protocol").expect("the header"), "1");
        CheckVersionInterceptor.call(request).expect("of this version");
    }
}
