//! Certificates: the cluster's CA, the nodes' short-lived certificates, and the checks on both sides of a connection.
//!
//! Promises:
//!
//! - A peer is identified by its certificate, never by its address.
//! - Each thing that can be wrong with a certificate has its own [`PeerRefusal`].
//! - Certificates and trusted CAs can be replaced while connections are open.
//!
//! This folder does not decide which protocols a peer may use; [`allowed`](super::allowed) does.
//!
//! ```text
//!  ca.crt, ca.key ─▶ CertificateAuthority ──mint──▶ NodeCertificate ─▶ Credentials ─▶ rustls, both directions
//!                           └──────────────trusted CAs────────────────────▲ ▲
//!                                                                renew ─────┘ (after 2/3 of a certificate's lifetime,
//!                                                                              and whenever the files change)
//! ```

mod authority;
mod bundle;
mod ca_rotation;
mod certificate;
mod config;
mod credentials;
mod error;
mod expired;
mod files;
mod identity;
mod join;
mod refusal;
mod renew;
mod request;
mod stored_certificate;
mod token;
mod verify;

pub use authority::{CertificateAuthority, NODE_CERTIFICATE_LIFETIME, NodeCertificate};
pub use bundle::TrustBundle;
pub use ca_rotation::{CaRotation, CaRotationStage};
pub use credentials::Credentials;
pub use error::AuthorityError;
pub use identity::{CertificateIdentity, CertificateRole};
pub use refusal::PeerRefusal;
pub use renew::{CertificateRenewal, renew};
pub use request::SigningRequest;
pub use stored_certificate::StoredCertificate;
pub use token::{JoinSecret, JoinToken, JoinTokenError, Pin};

pub(super) use certificate::{Validity, inspect};
pub(super) use config::{MEET, client, name_of, server};
pub(super) use join::{Pinned, accepting};
pub(super) use verify::admit;
