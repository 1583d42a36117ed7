//! Certificates, tokens and guarded ports. `docs/security.md` describes what they protect.
//!
//! Each process has one [`SecurityContext`]. Its [`Port`]s accept connections; its [`ChannelPool`] dials others.
//!
//! Architecture invariant: a server passes each request through [`SecurityContext::admit`], which applies the table in [`access`].

pub mod access;
mod admission;
mod certificate;
mod channels;
pub mod clock;
mod cluster_key;
mod dial;
mod error;
mod expiry;
pub mod files;
mod guard;
mod hash;
mod keyring;
pub mod local_user;
mod member;
mod pem_files;
mod port;
pub mod prepare;
mod proxy;
mod send_queue;
mod serve;
mod settings;
mod tls;
mod token;

pub use admission::{AccessDenied, Accounts};
pub use certificate::{PrivateKey, PublicKey, pem};
pub use channels::{ChannelPool, FORWARDING_AGENT, describe};
pub use cluster_key::{ClusterKey, digest, random};
pub use error::Error;
pub use expiry::CertificateExpiry;
pub use guard::{PlaintextConnectionGuard, SecurityContext};
pub use hash::Sha256;
pub use keyring::{COORDINATOR_TOKEN_LIFETIME, KEYS_FILE, Keyring};
pub use member::{ExpectedMember, Member, MemberRole};
pub use pem_files::PemFiles;
pub use port::{AcceptedConnection, Peer, Port, Stream};
pub use proxy::Proxy;
pub use serve::{serve_grpc, serve_http};
pub use settings::{Settings, is_loopback};
pub use tls::Tls;
pub use token::Token;
