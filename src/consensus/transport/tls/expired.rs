//! Decides whether a certificate that has expired still proves who its node is. Pure.

use std::time::Duration;

use rustls::pki_types::CertificateDer;
use thiserror::Error;
use x509_parser::prelude::{FromDer as _, X509Certificate};

use apolo_base::model::UnixMillis;

use super::{
    CertificateAuthority, CertificateIdentity, inspect, stored_certificate::is_signed_by,
    token::sha256,
};

/// How long after its end a certificate can be renewed. That outlasts a holiday, and limits what an old disk is worth.
const RENEWABLE_FOR: Duration = Duration::from_hours(30 * 24);

/// Why an expired certificate is not renewed.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
pub enum ExpiredRefusal {
    /// It can't be read.
    #[error("it is no node certificate")]
    Malformed,
    /// None of the CAs has signed it.
    #[error("its CA is no longer trusted")]
    Untrusted,
    /// Another key has signed the request, or none.
    #[error("the request was not made with its key")]
    OtherKey,
    /// It is too old.
    #[error("it expired over 30 days ago")]
    TooOld,
}

impl CertificateAuthority {
    /// Returns the identity that `certificate` proves, together with a signing request that its key has made.
    ///
    /// # Errors
    ///
    /// [`ExpiredRefusal`].
    pub fn check_expired(
        &self,
        certificate: &[u8],
        request: &[u8],
        now: UnixMillis,
    ) -> Result<CertificateIdentity, ExpiredRefusal> {
        let der = CertificateDer::from(certificate);
        let inspected = inspect(&der).map_err(|_| ExpiredRefusal::Malformed)?;
        if !self.certificates().iter().any(|authority| is_signed_by(&der, authority)) {
            return Err(ExpiredRefusal::Untrusted);
        }
        let (_, parsed) =
            X509Certificate::from_der(certificate).map_err(|_| ExpiredRefusal::Malformed)?;
        if Self::key_of(request).ok() != Some(sha256(&[parsed.public_key().raw])) {
            return Err(ExpiredRefusal::OtherKey);
        }
        if now > inspected.validity.not_after.plus(RENEWABLE_FOR) {
            return Err(ExpiredRefusal::TooOld);
        }
        Ok(inspected.identity)
    }
}
