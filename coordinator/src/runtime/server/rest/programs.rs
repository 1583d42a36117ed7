//! Lists and deletes programs, and has the leader register one that any coordinator has received.

use futures::StreamExt;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tidemill_model::id::BlobId;
use tidemill_model::status::json::Programs;
use tidemill_proto::pb::client_client::ClientClient;
use tidemill_security::access::AccessLevel;
use tonic::Status;

use super::context::{Answer, Context, ok, parse};
use crate::runtime::replicated_log::{Leadership, ReplicatedLog};
use crate::runtime::server::node::Node;
use crate::runtime::server::programs::blob_exchange::chunks;
use crate::runtime::server::programs::budget;
use crate::runtime::server::programs::upload::LocalProgram;
use crate::runtime::server::refusal::internal;
use crate::runtime::server::security::CallerContext;

#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct UploadedProgram {
    /// The program's id in a request to submit or upgrade a job.
    sha256: String,
    size_bytes: u64,
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ProgramReference {
    /// The id that the upload has returned.
    sha256: String,
    /// The executable's file name.
    pub(super) name: String,
}

impl ProgramReference {
    pub(super) fn blob(&self) -> Result<BlobId, Status> {
        parse("a SHA-256 of 64 hexadecimal digits", &self.sha256)
    }
}

pub(super) fn list(context: &Context<'_>) -> Programs {
    budget::list(context.node, &context.replica).into()
}

/// Answers with the remaining programs.
pub(super) async fn delete(context: &Context<'_>, id: &str) -> Answer {
    if !AccessLevel::Admin.admits(&context.call.caller) {
        return Err(context.node.forbid(context.call, "deleting a program needs the role admin; ask an administrator"));
    }
    budget::delete(context.node, &context.handle, parse("a program's SHA-256", id)?).await?;
    ok(list(context))
}

impl LocalProgram {
    /// Answers once a majority of the coordinators has the program.
    pub(super) async fn register(&self, node: &Node, call: &CallerContext) -> Answer {
        let Self { blob, size_bytes } = *self;
        let log = node.initialized()?.log;
        let mut leadership = log.leadership();
        let known = *leadership.borrow();
        if let Leadership::Follower { leader: Some(leader) } = known {
            let address = log.members().remove(&leader).ok_or_else(|| node.not_leading())?.client_address;
            let missing = || internal("cannot pass the program on: its file was removed; try again");
            // The leader's hash check refuses a stream that lacks a piece.
            let pieces = chunks(blob, node.blobs().read(blob)?.ok_or_else(missing)?);
            let pieces = pieces.filter_map(|piece| std::future::ready(piece.ok()));
            let mut client = ClientClient::new(node.channels().for_upload(&address)?);
            tokio::select! {
                answer = client.put_blob(call.forwarded(pieces)) => drop(answer?),
                _ = leadership.wait_for(|now| *now != known) => return Err(node.not_leading()),
            }
        } else {
            let (replica, handle) = node.leading()?;
            budget::register(node, &replica, &handle, blob, size_bytes).await?;
        }
        ok(UploadedProgram { sha256: blob.to_string(), size_bytes })
    }
}
