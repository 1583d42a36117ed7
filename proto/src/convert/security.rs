//! Conversions of CA lists, digests and secrets.

use std::collections::BTreeMap;

use bytes::Bytes;
use tidemill_model::security::{Digest, SecretValue, Trust};

use super::Error;
use crate::pb;

impl From<Trust> for pb::Trust {
    fn from(trust: Trust) -> Self {
        Self { cluster: trust.cluster, authorities: trust.authorities.into_iter().map(Into::into).collect() }
    }
}

impl From<pb::Trust> for Trust {
    fn from(trust: pb::Trust) -> Self {
        Self { cluster: trust.cluster, authorities: trust.authorities.into_iter().map(Into::into).collect() }
    }
}

pub fn digest_bytes(digest: Digest) -> Bytes {
    Bytes::copy_from_slice(&digest.0)
}

pub fn digest(bytes: &[u8], field: &'static str) -> Result<Digest, Error> {
    bytes.try_into().map(Digest).map_err(|_| Error::Length { field, actual: bytes.len(), expected: 32 })
}

pub fn secrets(secrets: BTreeMap<String, Bytes>) -> BTreeMap<String, SecretValue> {
    secrets.into_iter().map(|(name, value)| (name, SecretValue(value.into()))).collect()
}
