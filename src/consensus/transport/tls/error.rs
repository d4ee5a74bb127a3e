//! Errors of CA files, node certificates and signing requests.

use std::{io, path::PathBuf};

use thiserror::Error;

use apolo_base::model::{Ahead, UnixMillis};

use super::{CertificateIdentity, PeerRefusal};

/// Why a CA, a certificate or a signing request was not accepted. The previous ones stay in use.
#[derive(Debug, Error)]
pub enum AuthorityError {
    /// A file is missing, or can't be read or written.
    #[error("can't use {path}: {reason}")]
    File {
        /// The file.
        path: PathBuf,
        /// The system's error.
        reason: io::Error,
    },
    /// There is a CA already.
    #[error("{path} already exists; choose another --ca-dir for a new certificate authority")]
    Exists {
        /// The existing file.
        path: PathBuf,
    },
    /// Other users could read or change the key.
    #[error("key {path} has mode {mode:04o}: others could read or change it; run chmod 600 {path}")]
    Exposed {
        /// The key's file.
        path: PathBuf,
        /// Its mode.
        mode: u32,
    },
    /// A file is larger than any certificate or key.
    #[error("{path} is larger than {max} bytes, so it is not a certificate or key")]
    TooLarge {
        /// The file.
        path: PathBuf,
        /// The maximum size in bytes.
        max: u64,
    },
    /// A file does not contain what was expected.
    #[error("{path} has no {wanted} in PEM format")]
    NotPem {
        /// The file.
        path: PathBuf,
        /// What was expected.
        wanted: &'static str,
    },
    /// A certificate is not a CA.
    #[error("certificate {nth} in {path} may not sign others (it is not a CA)")]
    NotAnAuthority {
        /// The file.
        path: PathBuf,
        /// Which one, from 1.
        nth: usize,
    },
    /// The key matches none of the certificates.
    #[error("key {key} matches no certificate in {certificates}; put the matching pair there")]
    Mismatch {
        /// The key's file.
        key: PathBuf,
        /// The certificates' file.
        certificates: PathBuf,
    },
    /// The CA has expired.
    #[error(
        "the certificate authority in {path} expired at {ended:?} (milliseconds since 1970); create a new one"
    )]
    Ended {
        /// The file.
        path: PathBuf,
        /// When it expired.
        ended: UnixMillis,
    },
    /// A key does not belong to its certificate.
    #[error("the node certificate and its key do not match")]
    LeafMismatch,
    /// A certificate belongs to another node.
    #[error("the node certificate is for {found}, but this node is {own}")]
    LeafForeign {
        /// The identity in the certificate.
        found: CertificateIdentity,
        /// This node's identity.
        own: CertificateIdentity,
    },
    /// Peers would refuse the certificate.
    #[error("peers would refuse the node certificate: {0}")]
    LeafRefused(PeerRefusal),
    /// A signing request asks for more than the identity that was granted.
    #[error("the signing request asks for more than {granted}")]
    RequestForeign {
        /// The granted identity.
        granted: CertificateIdentity,
    },
    /// A signing request can't be read, or its signature is wrong.
    #[error("the signing request is malformed")]
    RequestMalformed,
    /// The received list of CAs has a date that is minutes off, so one of the two clocks is wrong.
    #[error(
        "the clock of this node is {own}, compared with that of the member that answered; set the wrong clock right"
    )]
    BundleDate {
        /// How far this node's clock is ahead.
        own: Ahead,
    },
    /// The received list of CAs is not signed by a trusted one.
    #[error("the received certificate authorities are not signed by one that this node trusts")]
    BundleForeign,
    /// Signing failed.
    #[error("can't sign: {0}")]
    Sign(#[from] rcgen::Error),
    /// rustls returned an error.
    #[error("can't be used for TLS: {0}")]
    Tls(#[from] rustls::Error),
}
