//! TLS for nodes that join with a token. Such a node has no certificate, and verifies the member by the CA's key hash
//! in the token.

use std::sync::{Arc, OnceLock};

use rustls::{
    CertificateError, ClientConfig, Error, OtherError, ServerConfig,
    client::{
        Resumption,
        danger::{ServerCertVerified, ServerCertVerifier},
    },
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::{ClientHello, NoServerSessionStorage, ParsedCertificate, ResolvesServerCert},
    sign::CertifiedKey,
    version::TLS13,
};
use x509_parser::prelude::{FromDer as _, X509Certificate};

use super::{
    AuthorityError, CertificateRole, Credentials, PeerRefusal, Pin, bundle::roots_of,
    credentials::provider, inspect, verify::signature_methods,
};

/// The protocol's name in the TLS handshake (ALPN). It keeps these connections apart from those of `apolo/1`.
const ALPN: &[u8] = b"apolo-join/1";

/// The accepting side. It asks for no certificate, and such a connection can be used only for a join request.
pub(in crate::transport) fn accepting(
    credentials: &Arc<Credentials>,
) -> Result<ServerConfig, AuthorityError> {
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])?
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(ShownCertificate(credentials.clone())));
    config.alpn_protocols = vec![ALPN.to_vec()];
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    config.max_early_data_size = 0;
    Ok(config)
}

/// The present certificate together with its CA, which the joining node compares with its token.
#[derive(Debug)]
struct ShownCertificate(Arc<Credentials>);

impl ResolvesServerCert for ShownCertificate {
    fn resolve(&self, _hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.0.current().join_chain.clone()
    }
}

/// The joining node's check: the member has a certificate of the CA whose key has this hash.
#[derive(Debug)]
pub(in crate::transport) struct Pinned {
    pin: Pin,
    refused: OnceLock<PeerRefusal>,
}

impl Pinned {
    pub(in crate::transport) const fn new(pin: Pin) -> Self {
        Self { pin, refused: OnceLock::new() }
    }

    /// Why the member was refused, if it was.
    pub(in crate::transport) fn refused(&self) -> Option<PeerRefusal> {
        self.refused.get().copied()
    }

    /// The dialling side.
    pub(in crate::transport) fn client(self: &Arc<Self>) -> Result<ClientConfig, AuthorityError> {
        let mut config = ClientConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&TLS13])?
            .dangerous()
            .with_custom_certificate_verifier(self.clone())
            .with_no_client_auth();
        config.alpn_protocols = vec![ALPN.to_vec()];
        config.resumption = Resumption::disabled();
        config.enable_early_data = false;
        Ok(config)
    }

    /// The CA among the `shown` certificates whose key has the expected hash.
    pub(in crate::transport) fn authority<'a, 'b>(
        &self,
        shown: &'a [CertificateDer<'b>],
    ) -> Option<&'a CertificateDer<'b>> {
        shown.iter().find(|der| {
            X509Certificate::from_der(der).is_ok_and(|(_, found)| {
                found.is_ca() && Pin::of(found.public_key().raw) == self.pin
            })
        })
    }

    fn check(
        &self,
        certificate: &CertificateDer<'_>,
        shown: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), PeerRefusal> {
        let refusal = |error: Error| PeerRefusal::of(&error);
        let authority = self.authority(shown).ok_or(PeerRefusal::UnknownAuthority)?;
        let roots = roots_of(&[authority.clone().into_owned()]);
        let roots = roots.map_err(|_| PeerRefusal::UnknownAuthority)?;
        let parsed = ParsedCertificate::try_from(certificate).map_err(refusal)?;
        rustls::client::verify_server_cert_signed_by_trust_anchor(
            &parsed,
            &roots,
            &[],
            now,
            provider().signature_verification_algorithms.all,
        )
        .map_err(refusal)?;
        match inspect(certificate)?.identity.role {
            CertificateRole::Server => Ok(()),
            CertificateRole::Joiner => Err(PeerRefusal::RoleNotAllowed),
        }
    }
}

impl ServerCertVerifier for Pinned {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match self.check(end_entity, intermediates, now) {
            Ok(()) => Ok(ServerCertVerified::assertion()),
            Err(refusal) => {
                let _first = self.refused.set(refusal);
                Err(Error::InvalidCertificate(CertificateError::Other(OtherError(Arc::new(
                    refusal,
                )))))
            }
        }
    }

    signature_methods!();
}
