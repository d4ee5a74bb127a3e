//! The cluster's certificate authority (CA), which signs the certificates of its nodes.

use std::{fmt, path::Path, sync::Arc, time::Duration};

use rcgen::{
    BasicConstraints, CertificateParams, CertificateSigningRequestParams, DistinguishedName,
    DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose, PublicKeyData,
    SanType, SerialNumber, SigningKey as _,
};
use rustls::{
    RootCertStore,
    pki_types::{CertificateDer, CertificateSigningRequestDer, PrivateKeyDer, PrivatePkcs8KeyDer},
};
use time::OffsetDateTime;
use x509_parser::prelude::{FromDer as _, X509Certificate};

use apolo_base::model::{UnixMillis, whole_millis};

use super::{
    AuthorityError, CertificateIdentity, Pin, TrustBundle, bundle::roots_of, certificate::millis,
    files, request::check_request, token::sha256,
};

/// The lifetime of a node's certificate. It is short because a stolen key can't be revoked, and long enough for nodes
/// to keep running for at least eight hours without the CA.
pub const NODE_CERTIFICATE_LIFETIME: Duration = Duration::from_hours(24);

/// A certificate is valid from this long before its creation, so that a node whose clock is behind does not refuse it.
const BACKDATE: Duration = Duration::from_mins(5);

/// The lifetime of a new CA: ten years. `apolo ca rotate` replaces it sooner.
const AUTHORITY_LIFETIME: Duration = Duration::from_hours(24 * 365 * 10);

/// A node's certificate and its private key. `Debug` does not show the key.
pub struct NodeCertificate {
    pub(super) chain: Vec<CertificateDer<'static>>,
    pub(super) key: PrivateKeyDer<'static>,
    /// The CA that signed the certificate. It is shown to nodes that join with a token.
    pub(super) issuer: Option<CertificateDer<'static>>,
}

impl Clone for NodeCertificate {
    fn clone(&self) -> Self {
        let Self { chain, key, issuer } = self;
        Self { chain: chain.clone(), key: key.clone_key(), issuer: issuer.clone() }
    }
}

impl NodeCertificate {
    /// Creates it from the certificate chain, which begins with the node's own certificate, and the key.
    #[must_use]
    pub const fn new(chain: Vec<CertificateDer<'static>>, key: PrivateKeyDer<'static>) -> Self {
        Self { chain, key, issuer: None }
    }

    /// Adds the CA that signed the certificate. Other nodes can join through this node only if it is known.
    #[must_use]
    pub fn signed_by(mut self, issuer: CertificateDer<'static>) -> Self {
        self.issuer = Some(issuer);
        self
    }
}

impl fmt::Debug for NodeCertificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodeCertificate")
            .field("certificates", &self.chain.len())
            .finish_non_exhaustive()
    }
}

/// The CA's private key, its certificate, and all CA certificates that nodes trust.
///
/// While the CA is being replaced, there are two of these: `ca.crt` has the old and the new one, and `ca.key` belongs
/// to the one that signs.
pub struct CertificateAuthority {
    issuer: Issuer<'static, KeyPair>,
    issuer_der: CertificateDer<'static>,
    trusted: Vec<CertificateDer<'static>>,
}

impl fmt::Debug for CertificateAuthority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CertificateAuthority")
            .field("trusted", &self.trusted.len())
            .finish_non_exhaustive()
    }
}

impl CertificateAuthority {
    /// Creates a new CA and writes it to `directory`, as `ca.crt` and `ca.key` (mode 0600).
    ///
    /// # Errors
    ///
    /// [`AuthorityError::Exists`] if there is one already, and file system errors.
    pub fn create(directory: &Path, now: UnixMillis) -> Result<Self, AuthorityError> {
        let (certificate, key) = Self::generate(now)?;
        files::create(directory, &certificate, &key)?;
        Self::load(directory, now)
    }

    /// Does the same for a node that was never part of a cluster. If an interrupted creation has left a key without its
    /// certificate, the key is replaced, because it can't have signed anything.
    ///
    /// # Errors
    ///
    /// As [`CertificateAuthority::create`].
    pub fn create_anew(directory: &Path, now: UnixMillis) -> Result<Self, AuthorityError> {
        if !Self::is_in(directory) {
            files::discard(directory)?;
        }
        Self::create(directory, now)
    }

    /// Whether there is a CA in `directory`. Does not read the files.
    #[must_use]
    pub fn is_in(directory: &Path) -> bool {
        files::is_authority(directory)
    }

    /// Creates a new CA and returns its certificate and key in PEM format, to be stored by the caller.
    ///
    /// # Errors
    ///
    /// [`AuthorityError::Sign`].
    pub fn generate(now: UnixMillis) -> Result<(String, String), AuthorityError> {
        let key = KeyPair::generate()?;
        let serial = random_serial();
        let mut name = DistinguishedName::new();
        // The serial number in the name tells two CAs of one cluster apart.
        name.push(DnType::CommonName, format!("apolo cluster CA {serial}"));
        let mut params = CertificateParams::default();
        params.distinguished_name = name;
        params.serial_number = Some(serial);
        // The CA may sign node certificates, but no other CA.
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        params.not_before = at(UnixMillis(now.0.saturating_sub(whole_millis(BACKDATE))));
        params.not_after = at(now.plus(AUTHORITY_LIFETIME));
        let certificate = params.self_signed(&key)?;
        Ok((certificate.pem(), key.serialize_pem()))
    }

    /// Reads `ca.crt` and `ca.key` from `directory`.
    ///
    /// # Errors
    ///
    /// A file is missing, unreadable, not in PEM format, or readable by others; a certificate is not a CA; the key
    /// matches none of the certificates; or the CA has expired.
    pub fn load(directory: &Path, now: UnixMillis) -> Result<Self, AuthorityError> {
        files::finish(directory)?;
        let certificates = directory.join(files::CERTIFICATES);
        let key_path = directory.join(files::KEY);
        let trusted = files::read_certificates(&certificates)?;
        let key = KeyPair::from_pem(&files::read_key(&key_path)?).map_err(|_| {
            AuthorityError::NotPem { path: key_path.clone(), wanted: "private key" }
        })?;
        let public = key.subject_public_key_info();
        let mut own = None;
        for (nth, der) in trusted.iter().enumerate() {
            let not_an_authority =
                || AuthorityError::NotAnAuthority { path: certificates.clone(), nth: nth + 1 };
            let (_, parsed) = X509Certificate::from_der(der).map_err(|_| not_an_authority())?;
            if !parsed.is_ca() {
                return Err(not_an_authority());
            }
            if parsed.public_key().raw == public {
                own = Some((der.clone(), millis(parsed.validity().not_after.timestamp())));
            }
        }
        let Some((issuer_der, ended)) = own else {
            return Err(AuthorityError::Mismatch { key: key_path, certificates });
        };
        if ended <= now {
            return Err(AuthorityError::Ended { path: certificates, ended });
        }
        let issuer = Issuer::from_ca_cert_der(&issuer_der, key)?;
        Ok(Self { issuer, issuer_der, trusted })
    }

    /// The CAs that nodes trust: all certificates in `ca.crt`.
    ///
    /// # Errors
    ///
    /// [`AuthorityError::Tls`] if a certificate can't be a trust anchor.
    pub fn roots(&self) -> Result<Arc<RootCertStore>, AuthorityError> {
        roots_of(&self.trusted)
    }

    /// The certificates in `ca.crt`.
    #[must_use]
    pub fn certificates(&self) -> &[CertificateDer<'static>] {
        &self.trusted
    }

    /// The certificate of the CA that signs.
    #[must_use]
    pub const fn certificate(&self) -> &CertificateDer<'static> {
        &self.issuer_der
    }

    /// The hash of the CA's public key, which join tokens contain.
    #[must_use]
    pub fn pin(&self) -> Pin {
        Pin::of(&self.issuer.key().subject_public_key_info())
    }

    /// The trusted CA certificates for nodes without the CA's key, signed by this CA.
    ///
    /// # Errors
    ///
    /// [`AuthorityError::Sign`].
    pub fn bundle(&self, now: UnixMillis) -> Result<TrustBundle, AuthorityError> {
        let certificates: Vec<_> = self.trusted.iter().map(|der| der.to_vec()).collect();
        let proof = self.issuer.key().sign(&TrustBundle::message(&certificates, now))?;
        Ok(TrustBundle { certificates, made_at: now, proof })
    }

    /// Creates a key and a certificate for `identity`. The certificate expires `lifetime` after `now`.
    ///
    /// # Errors
    ///
    /// [`AuthorityError::Sign`].
    pub fn mint(
        &self,
        identity: &CertificateIdentity,
        lifetime: Duration,
        now: UnixMillis,
    ) -> Result<NodeCertificate, AuthorityError> {
        let key = KeyPair::generate()?;
        let certificate = self.certify(&key, identity, lifetime, now)?;
        let key = PrivateKeyDer::from(PrivatePkcs8KeyDer::from(key.serialize_der()));
        Ok(NodeCertificate::new(vec![certificate], key).signed_by(self.issuer_der.clone()))
    }

    /// Signs the request of a node that created its own key, which never leaves that node. All other contents of the
    /// certificate come from `identity`, not from the request.
    ///
    /// # Errors
    ///
    /// [`AuthorityError::RequestMalformed`], or [`AuthorityError::RequestForeign`] if the request asks for another
    /// role, another node or additional names.
    pub fn sign(
        &self,
        request: &[u8],
        identity: &CertificateIdentity,
        lifetime: Duration,
        now: UnixMillis,
    ) -> Result<Vec<CertificateDer<'static>>, AuthorityError> {
        let request = CertificateSigningRequestDer::from(request);
        let request = CertificateSigningRequestParams::from_der(&request)
            .map_err(|_| AuthorityError::RequestMalformed)?;
        check_request(&request.params, identity)?;
        Ok(vec![self.certify(&request.public_key, identity, lifetime, now)?])
    }

    /// The hash of a request's public key. The request's signature proves that its sender has the private key.
    ///
    /// # Errors
    ///
    /// [`AuthorityError::RequestMalformed`].
    pub fn key_of(request: &[u8]) -> Result<[u8; 32], AuthorityError> {
        let request = CertificateSigningRequestDer::from(request);
        let request = CertificateSigningRequestParams::from_der(&request)
            .map_err(|_| AuthorityError::RequestMalformed)?;
        Ok(sha256(&[&request.public_key.subject_public_key_info()]))
    }

    fn certify(
        &self,
        key: &impl PublicKeyData,
        identity: &CertificateIdentity,
        lifetime: Duration,
        now: UnixMillis,
    ) -> Result<CertificateDer<'static>, AuthorityError> {
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        params.serial_number = Some(random_serial());
        params.subject_alt_names = names(identity)?;
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        params.use_authority_key_identifier_extension = true;
        params.not_before = at(UnixMillis(now.0.saturating_sub(whole_millis(BACKDATE))));
        params.not_after = at(now.plus(lifetime));
        Ok(params.signed_by(key, &self.issuer)?.der().clone())
    }

    /// Whether both sign with the same certificate and trust the same CAs.
    pub(super) fn is_same(&self, other: &Self) -> bool {
        self.issuer_der == other.issuer_der && self.trusted == other.trusted
    }
}

/// All names that a certificate of `identity` contains.
pub(super) fn names(identity: &CertificateIdentity) -> Result<Vec<SanType>, AuthorityError> {
    Ok(vec![
        SanType::URI(identity.uri().try_into()?),
        SanType::DnsName(identity.dns_name().try_into()?),
    ])
}

fn random_serial() -> SerialNumber {
    let mut bytes: [u8; 16] = rand::random();
    // A serial number is positive (RFC 5280, 4.1.2.2).
    bytes[0] &= 0x7f;
    SerialNumber::from_slice(&bytes)
}

/// Converts to the precision of certificates, which is whole seconds.
fn at(time: UnixMillis) -> OffsetDateTime {
    let seconds = i64::try_from(time.0 / 1000).unwrap_or(i64::MAX);
    OffsetDateTime::from_unix_timestamp(seconds).unwrap_or(OffsetDateTime::UNIX_EPOCH)
}
