//! The code of a refused call.
//!
//! The code travels in a header. An `ErrorDetail` would make clients take a missing identity for a
//! server's fault.

use std::error::Error;
use std::io;

use tidemill_model::refusal::{Refusal, RefusalCode};
use tonic::Status;
use tonic::metadata::MetadataValue;

const HEADER: &str = "tidemill-refusal";

/// Marks a refusal without a code, for which 0.5.0 would otherwise search the message.
const OTHER: &str = "other";

/// Adds a code to a status. A status that sums up several calls may have several.
pub fn mark(status: &mut Status, code: Option<RefusalCode>) {
    status.metadata_mut().append(HEADER, MetadataValue::from_static(code.map_or(OTHER, RefusalCode::name)));
}

/// Tells whether the server has refused the call, or this process the server's certificate, for this reason.
pub fn has_code(status: &Status, code: RefusalCode) -> bool {
    if status.metadata().contains_key(HEADER) {
        status.metadata().get_all(HEADER).iter().any(|value| value == code.name())
    } else {
        own_refusal(status).is_some_and(|refusal| refusal.code == Some(code))
    }
}

/// Finds the refusal with which this process has ended a handshake.
fn own_refusal(status: &Status) -> Option<&Refusal> {
    let mut causes = std::iter::successors(status.source(), |cause| (*cause).source());
    causes.find_map(|cause| cause.downcast_ref::<io::Error>()?.get_ref()?.downcast_ref())
}
