//! A coordinator's part in security: its keys, the gate before its services, and the services for keys and users.

mod audit;
mod gate;
mod join_service;
mod joining;
mod key_changes;
mod key_store;
mod ownership;
mod restore;
mod service;
mod survey;

pub(super) use audit::AuditDeduplicator;
pub(super) use gate::{CallerContext, answer_grpc, answer_http};
pub(super) use join_service::{JOIN_MESSAGE_BYTES_MAX, JoinService};
pub(super) use joining::join;
pub(super) use key_changes::advance_keys;
pub(super) use key_store::{KeyStore, follow_keys};
pub(super) use restore::RestoredKeys;
pub(super) use service::SecurityService;
pub(super) use survey::TaskManagerSecurityReports;
