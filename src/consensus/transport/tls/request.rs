//! A request for a node certificate. The key is created on this node and never leaves it.

use std::{fmt, fs, io, path::Path};

use rcgen::{CertificateParams, DistinguishedName, IsCa, KeyPair};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};

use super::{
    AuthorityError, CertificateIdentity, NodeCertificate, StoredCertificate,
    authority::names,
    files::{self, file_error},
};

/// Where the key is stored until its certificate has arrived.
const FILE: &str = "join.key";

/// A new key, and the request for its certificate.
pub struct SigningRequest {
    key: KeyPair,
    der: Vec<u8>,
}

impl fmt::Debug for SigningRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SigningRequest").finish_non_exhaustive()
    }
}

impl SigningRequest {
    /// Creates a key and a request for a certificate of `identity`.
    ///
    /// # Errors
    ///
    /// [`AuthorityError::Sign`].
    pub fn new(identity: &CertificateIdentity) -> Result<Self, AuthorityError> {
        Self::with(KeyPair::generate()?, identity)
    }

    /// Does the same with a key that is stored in `directory` and used again after a restart. A token admits only one
    /// key, so a node that ends before it has the answer must repeat its request with the same key.
    ///
    /// # Errors
    ///
    /// [`AuthorityError::Sign`], and file system errors.
    pub fn kept_in(
        directory: &Path,
        identity: &CertificateIdentity,
    ) -> Result<Self, AuthorityError> {
        let kept = match files::read_key(&directory.join(FILE)) {
            Ok(text) => KeyPair::from_pem(&text).ok(),
            Err(AuthorityError::File { reason, .. })
                if reason.kind() == io::ErrorKind::NotFound =>
            {
                None
            }
            Err(error) => return Err(error),
        };
        if let Some(key) = kept {
            return Self::with(key, identity);
        }
        let key = KeyPair::generate()?;
        files::replace(directory, FILE, &key.serialize_pem(), files::KEY_MODE)?;
        Self::with(key, identity)
    }

    /// Creates a request with the key of an earlier certificate, which proves that this node has that key.
    ///
    /// # Errors
    ///
    /// [`AuthorityError::Sign`].
    pub fn renewing(earlier: &StoredCertificate) -> Result<Self, AuthorityError> {
        Self::with(KeyPair::try_from(&earlier.certificate.key)?, earlier.identity())
    }

    /// Removes the stored key. Call this once the certificate is stored.
    ///
    /// # Errors
    ///
    /// File system errors.
    pub fn forget(directory: &Path) -> Result<(), AuthorityError> {
        let path = directory.join(FILE);
        match fs::remove_file(&path) {
            Err(reason) if reason.kind() != io::ErrorKind::NotFound => {
                Err(file_error(&path, reason))
            }
            _ => Ok(()),
        }
    }

    fn with(key: KeyPair, identity: &CertificateIdentity) -> Result<Self, AuthorityError> {
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        params.subject_alt_names = names(identity)?;
        let der = params.serialize_request(&key)?.der().to_vec();
        Ok(Self { key, der })
    }

    /// The request in DER format. It contains only the public key.
    #[must_use]
    pub fn der(&self) -> &[u8] {
        &self.der
    }

    /// Combines the key with the certificate chain that came as the answer.
    #[must_use]
    pub fn accept(self, chain: Vec<CertificateDer<'static>>) -> NodeCertificate {
        let key = PrivateKeyDer::from(PrivatePkcs8KeyDer::from(self.key.serialize_der()));
        NodeCertificate::new(chain, key)
    }
}

/// Refuses a request for anything besides the names of `identity`. It would not be granted anyway, and its sender can't
/// be trusted.
pub(super) fn check_request(
    params: &CertificateParams,
    identity: &CertificateIdentity,
) -> Result<(), AuthorityError> {
    let plain = params.is_ca == IsCa::NoCa || params.is_ca == IsCa::ExplicitNoCa;
    let usages = params.key_usages.is_empty() && params.extended_key_usages.is_empty();
    if params.subject_alt_names == names(identity)? && plain && usages {
        Ok(())
    } else {
        Err(AuthorityError::RequestForeign { granted: *identity })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transport::CertificateAuthority;
    use apolo_base::model::{ClusterId, NodeId};

    #[test]
    fn a_node_that_is_killed_before_it_has_its_certificate_asks_again_with_the_same_key() {
        let directory = tempfile::tempdir().unwrap();
        let identity = CertificateIdentity::server(ClusterId(uuid::Uuid::from_u128(7)), NodeId(1));
        let key = || {
            let request = SigningRequest::kept_in(directory.path(), &identity).unwrap();
            CertificateAuthority::key_of(request.der()).unwrap()
        };

        let first = key();
        let again = key();
        SigningRequest::forget(directory.path()).unwrap();
        SigningRequest::forget(directory.path()).unwrap();

        assert_eq!(first, again);
        assert_ne!(first, key());
    }
}
