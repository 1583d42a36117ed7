//! A refusal carries its code, whatever its words.

use anyhow::{Context, Result};
use tidemill_model::refusal::RefusalCode;
use tidemill_model::security::Trust;
use tidemill_proto::pb::client_client::ClientClient;
use tidemill_proto::pb::{self, raft_client::RaftClient};
use tidemill_proto::refusal::has_code;
use tidemill_security::{ChannelPool, SecurityContext, Tls};
use tonic::{Request, Status};

use super::site::TestDeployment;

fn codes(status: &Status) -> Vec<RefusalCode> {
    RefusalCode::ALL.into_iter().filter(|code| has_code(status, *code)).collect()
}

fn channels(trust: Trust) -> ChannelPool {
    ChannelPool::new(SecurityContext::client(Tls::without_certificate(trust)))
}

#[tokio::test]
async fn refusals_by_either_end_carry_their_codes() -> Result<()> {
    let site = TestDeployment::secured(1, 0, &[]).await?;
    let token = site.token("admin")?;
    let address = site.address("c1", "client");

    let mut request = Request::new(pb::IdentifyRequest::default());
    request.metadata_mut().insert("authorization", token.bearer().as_bytes().try_into()?);
    let mut client = RaftClient::new(channels(token.trust.clone()).shared(&address)?);
    let denied = client.identify(request).await.err().context("a user is no member")?;
    let reworded = Status::with_metadata(denied.code(), "other words", denied.metadata().clone());
    assert_eq!(codes(&reworded), [RefusalCode::MembersOnly], "{denied}");
    assert_eq!(codes(&Status::new(denied.code(), denied.message())), [], "words alone are no code");

    let without_authority = channels(Trust { authorities: Vec::new(), ..token.trust.clone() });
    let call = |channel| async { ClientClient::new(channel).cluster_status(pb::ClusterStatusRequest::default()).await };
    let failed = without_authority.ask(&[address], call).await.err().context("the server is not trusted")?;
    assert_eq!(codes(&failed), [RefusalCode::UntrustedCertificate], "{failed}");
    assert!(failed.message().ends_with("cannot verify the server: the certificate is not from a trusted CA"));
    Ok(())
}
