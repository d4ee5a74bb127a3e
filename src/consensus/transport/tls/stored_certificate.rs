//! The certificate of a node without the CA's key. It is stored in one file with its key and the trusted CAs, so that
//! all are replaced together.

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use rustls::pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _};
use x509_parser::prelude::{FromDer as _, X509Certificate};

use super::{
    AuthorityError, CertificateIdentity, Credentials, NodeCertificate, PeerRefusal, Pin,
    bundle::{roots_of, vouches},
    files::{self, pem},
    inspect,
};

/// The file's name, in the data directory.
const FILE: &str = "leaf.pem";

/// The certificate and the CAs that a node without the CA's key has received.
#[derive(Debug)]
pub struct StoredCertificate {
    pub(super) certificate: NodeCertificate,
    authorities: Vec<CertificateDer<'static>>,
    identity: CertificateIdentity,
}

impl StoredCertificate {
    /// Combines a certificate with the trusted CAs, one of which must have signed it.
    ///
    /// # Errors
    ///
    /// [`AuthorityError::LeafRefused`], or [`AuthorityError::BundleForeign`] if none of the CAs has signed the
    /// certificate.
    pub fn new(
        certificate: NodeCertificate,
        authorities: Vec<CertificateDer<'static>>,
    ) -> Result<Self, AuthorityError> {
        let own = certificate
            .chain
            .first()
            .ok_or(AuthorityError::LeafRefused(PeerRefusal::NoCertificate))?;
        let identity = inspect(own).map_err(AuthorityError::LeafRefused)?.identity;
        let issuer = authorities.iter().find(|authority| is_signed_by(own, authority));
        let issuer = issuer.ok_or(AuthorityError::BundleForeign)?.clone();
        Ok(Self { certificate: certificate.signed_by(issuer), authorities, identity })
    }

    /// Reads the certificate from `directory`. `None` if there is none.
    ///
    /// # Errors
    ///
    /// The file can't be read, is readable by other users, or is not valid.
    pub fn load(directory: &Path) -> Result<Option<Self>, AuthorityError> {
        let path = Self::path(directory);
        let text = match files::read_key(&path) {
            Err(AuthorityError::File { reason, .. })
                if reason.kind() == io::ErrorKind::NotFound =>
            {
                return Ok(None);
            }
            text => text?,
        };
        let not_pem = |wanted| AuthorityError::NotPem { path: path.clone(), wanted };
        let key =
            PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(|_| not_pem("private key"))?;
        let certificates: Result<Vec<_>, _> =
            CertificateDer::pem_slice_iter(text.as_bytes()).collect();
        let mut certificates = certificates.map_err(|_| not_pem("certificate"))?;
        if certificates.len() < 2 {
            return Err(not_pem("node certificate with its CA"));
        }
        let authorities = certificates.split_off(1);
        Self::new(NodeCertificate::new(certificates, key), authorities).map(Some)
    }

    /// The path of the file.
    #[must_use]
    pub fn path(directory: &Path) -> PathBuf {
        directory.join(FILE)
    }

    /// Writes the certificate to `directory`, durably, replacing an older one.
    ///
    /// # Errors
    ///
    /// File system errors. The older certificate stays.
    pub fn save(&self, directory: &Path) -> Result<(), AuthorityError> {
        let mut text = pem("PRIVATE KEY", self.certificate.key.secret_der());
        for certificate in self.certificate.chain.iter().take(1).chain(&self.authorities) {
            text += &pem("CERTIFICATE", certificate);
        }
        files::replace(directory, FILE, &text, files::KEY_MODE)
    }

    /// The node that the certificate belongs to.
    #[must_use]
    pub const fn identity(&self) -> &CertificateIdentity {
        &self.identity
    }

    /// The trusted CAs.
    #[must_use]
    pub fn authorities(&self) -> &[CertificateDer<'static>] {
        &self.authorities
    }

    /// The hashes of the trusted CAs' keys.
    #[must_use]
    pub fn pins(&self) -> Vec<Pin> {
        let parsed = self.authorities.iter().filter_map(|der| X509Certificate::from_der(der).ok());
        parsed.map(|(_, authority)| Pin::of(authority.public_key().raw)).collect()
    }

    /// The node's own certificate.
    #[must_use]
    pub fn der(&self) -> &CertificateDer<'static> {
        &self.certificate.chain[0]
    }

    /// The CA that signed the certificate.
    #[must_use]
    pub const fn issuer(&self) -> Option<&CertificateDer<'static>> {
        self.certificate.issuer.as_ref()
    }

    /// The same certificate with another list of trusted CAs. Its own CA must be among them.
    ///
    /// # Errors
    ///
    /// As [`StoredCertificate::new`].
    pub fn trusting(
        &self,
        authorities: Vec<CertificateDer<'static>>,
    ) -> Result<Self, AuthorityError> {
        Self::new(self.certificate.clone(), authorities)
    }

    /// Creates credentials from this certificate.
    ///
    /// # Errors
    ///
    /// As [`Credentials::new`].
    pub fn credentials(&self) -> Result<Arc<Credentials>, AuthorityError> {
        Credentials::new(self.certificate.clone(), roots_of(&self.authorities)?)
    }

    /// Makes `credentials` use this certificate and these CAs.
    ///
    /// # Errors
    ///
    /// As [`Credentials::trust`] and [`Credentials::install`].
    pub fn install(&self, credentials: &Credentials) -> Result<(), AuthorityError> {
        self.trust(credentials)?;
        credentials.install(self.certificate.clone())
    }

    /// Makes `credentials` trust these CAs.
    ///
    /// # Errors
    ///
    /// As [`Credentials::trust`].
    pub fn trust(&self, credentials: &Credentials) -> Result<(), AuthorityError> {
        credentials.trust(roots_of(&self.authorities)?)
    }
}

pub(super) fn is_signed_by(
    certificate: &CertificateDer<'_>,
    authority: &CertificateDer<'_>,
) -> bool {
    X509Certificate::from_der(certificate).is_ok_and(|(_, certificate)| {
        vouches(authority, certificate.tbs_certificate.as_ref(), &certificate.signature_value.data)
    })
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt as _;

    use super::*;
    use crate::transport::{CertificateAuthority, NODE_CERTIFICATE_LIFETIME, SigningRequest};
    use apolo_base::model::{ClusterId, NodeId, UnixMillis};

    fn authority(directory: &Path) -> CertificateAuthority {
        CertificateAuthority::create(&directory.join("ca"), UnixMillis::now()).unwrap()
    }

    fn given(authority: &CertificateAuthority) -> StoredCertificate {
        let identity = CertificateIdentity::server(ClusterId(uuid::Uuid::from_u128(7)), NodeId(1));
        let request = SigningRequest::new(&identity).unwrap();
        let chain =
            authority.sign(request.der(), &identity, NODE_CERTIFICATE_LIFETIME, UnixMillis::now());
        StoredCertificate::new(request.accept(chain.unwrap()), authority.certificates().to_vec())
            .unwrap()
    }

    #[test]
    fn a_stored_certificate_reads_back_and_only_its_owner_may_read_the_file() {
        let directory = tempfile::tempdir().unwrap();
        let kept = given(&authority(directory.path()));
        assert!(StoredCertificate::load(directory.path()).unwrap().is_none());

        for _ in 0..2 {
            kept.save(directory.path()).unwrap();
        }

        let again = StoredCertificate::load(directory.path()).unwrap().unwrap();
        assert_eq!(again.identity(), kept.identity());
        assert_eq!(again.authorities(), kept.authorities());
        assert_eq!(again.issuer(), kept.issuer());
        assert_eq!(again.credentials().unwrap().identity(), kept.identity());
        let mode = StoredCertificate::path(directory.path()).metadata().unwrap().mode();
        assert_eq!(mode & 0o777, 0o600);
    }

    #[test]
    fn a_certificate_that_none_of_the_authorities_has_signed_is_refused() {
        let one = tempfile::tempdir().unwrap();
        let two = tempfile::tempdir().unwrap();
        let kept = given(&authority(one.path()));

        let refused = kept.trusting(authority(two.path()).certificates().to_vec());

        assert!(matches!(refused, Err(AuthorityError::BundleForeign)), "{refused:?}");
    }
}
