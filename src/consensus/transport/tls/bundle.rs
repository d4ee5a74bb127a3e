//! The list of trusted CAs, as nodes without the CA's key receive it: signed by a CA that they trust already.
//!
//! Without the signature, a member without the CA's key could make others trust a CA of its own.

use std::{sync::Arc, time::Duration};

use rustls::{RootCertStore, pki_types::CertificateDer};
use serde::{Deserialize, Serialize};
use x509_parser::prelude::{FromDer as _, X509Certificate};

use apolo_base::model::{Ahead, UnixMillis};

use super::{AuthorityError, credentials::provider, token::sha256};

/// The signed message begins with this, so that the signature can't be used for anything else.
const PURPOSE: &[u8] = b"apolo authorities 1";

/// The most CAs in a bundle. Two are needed while one replaces the other; the rest is reserve.
const AUTHORITIES_MAX: usize = 4;

/// The maximum age of a bundle. An older one may contain a CA that is no longer trusted. Clocks may differ by as much
/// as node certificates are backdated.
const FRESH: Duration = Duration::from_mins(5);

/// All trusted CA certificates, signed by the CA that signs node certificates.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct TrustBundle {
    pub(super) certificates: Vec<Vec<u8>>,
    pub(super) made_at: UnixMillis,
    pub(super) proof: Vec<u8>,
}

impl TrustBundle {
    /// The bytes that are signed.
    pub(super) fn message(certificates: &[Vec<u8>], made_at: UnixMillis) -> Vec<u8> {
        let hashes = certificates.iter().flat_map(|certificate| sha256(&[certificate]));
        PURPOSE.iter().copied().chain(made_at.0.to_be_bytes()).chain(hashes).collect()
    }

    /// Returns all CAs in the bundle and the one that signed it, which must be among `trusted`.
    ///
    /// # Errors
    ///
    /// [`AuthorityError::BundleForeign`] if no trusted CA has signed the bundle, and [`AuthorityError::BundleDate`] if
    /// it is too old or from the future.
    pub fn check(
        &self,
        trusted: &[CertificateDer<'_>],
        now: UnixMillis,
    ) -> Result<(Vec<CertificateDer<'static>>, CertificateDer<'static>), AuthorityError> {
        let foreign = AuthorityError::BundleForeign;
        if self.certificates.is_empty() || self.certificates.len() > AUTHORITIES_MAX {
            return Err(foreign);
        }
        if now.since(self.made_at).max(self.made_at.since(now)) > FRESH {
            return Err(AuthorityError::BundleDate { own: Ahead::between(now, self.made_at) });
        }
        let message = Self::message(&self.certificates, self.made_at);
        let all: Vec<_> =
            self.certificates.iter().map(|der| CertificateDer::from(der.clone())).collect();
        let by = all.iter().filter(|authority| trusted.contains(authority));
        let by = by.clone().find(|authority| vouches(authority, &message, &self.proof));
        let by = by.ok_or(foreign)?.clone();
        Ok((all, by))
    }
}

/// Whether `authority` has signed `message`.
pub(super) fn vouches(authority: &CertificateDer<'_>, message: &[u8], signature: &[u8]) -> bool {
    let Ok((_, authority)) = X509Certificate::from_der(authority) else { return false };
    let key = &authority.public_key().subject_public_key.data;
    // Each algorithm accepts only keys of its own kind.
    let mut kinds = provider().signature_verification_algorithms.all.iter();
    authority.is_ca() && kinds.any(|kind| kind.verify_signature(key, message, signature).is_ok())
}

/// Makes trust anchors of the certificates.
///
/// # Errors
///
/// [`AuthorityError::Tls`] if a certificate can't be one.
pub(super) fn roots_of(
    certificates: &[CertificateDer<'static>],
) -> Result<Arc<RootCertStore>, AuthorityError> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates {
        roots.add(certificate.clone())?;
    }
    Ok(Arc::new(roots))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transport::CertificateAuthority;

    const NOW: UnixMillis = UnixMillis(1_790_000_000_000);

    fn authority() -> (CertificateAuthority, Vec<CertificateDer<'static>>) {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("ca");
        let authority = CertificateAuthority::create(&path, NOW).unwrap();
        let certificates = authority.certificates().to_vec();
        (authority, certificates)
    }

    #[test]
    fn a_bundle_is_accepted_only_if_it_is_fresh_and_signed_by_a_trusted_ca() {
        let (own, trusted) = authority();
        let (_, others) = authority();
        let bundle = own.bundle(NOW).unwrap();

        assert_eq!(bundle.check(&trusted, NOW).unwrap(), (trusted.clone(), trusted[0].clone()));
        assert!(bundle.check(&trusted, NOW.plus(FRESH)).is_ok());
        let refused = bundle.check(&others, NOW);
        assert!(matches!(refused, Err(AuthorityError::BundleForeign)), "{refused:?}");
        for now in [NOW.plus(FRESH + Duration::from_millis(1)), UnixMillis(NOW.0 - 300_001)] {
            let refused = bundle.check(&trusted, now);
            assert!(matches!(refused, Err(AuthorityError::BundleDate { .. })), "{refused:?}");
        }
    }

    #[test]
    fn a_bundle_with_a_ca_added_after_signing_is_refused() {
        let (own, trusted) = authority();
        let (_, others) = authority();
        let mut bundle = own.bundle(NOW).unwrap();

        bundle.certificates.push(others[0].to_vec());

        assert!(bundle.check(&trusted, NOW).is_err());
    }
}
