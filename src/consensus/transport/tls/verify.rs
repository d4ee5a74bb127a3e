//! The check of a peer's certificate, the same in both directions: first the chain, then the identity. The
//! certificate's dates are checked after the hello and before any other data (see `greet`).

use std::sync::Arc;

use rustls::{
    CertificateError, DistinguishedName, Error, OtherError,
    client::{
        danger::{ServerCertVerified, ServerCertVerifier},
        verify_server_name,
    },
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::{
        ParsedCertificate,
        danger::{ClientCertVerified, ClientCertVerifier},
    },
};

use super::{
    CertificateIdentity, CertificateRole, Credentials, MEET, PeerRefusal,
    credentials::{at_any_date, provider},
    inspect, name_of,
};
use crate::transport::counters::TransportCounters;

/// Checks peers' certificates against the CAs that are trusted at the moment, and counts refusals.
#[derive(Debug)]
pub(super) struct Verifier {
    pub(super) credentials: Arc<Credentials>,
    pub(super) counters: Arc<TransportCounters>,
}

impl Verifier {
    fn refuse(&self, refusal: PeerRefusal) -> Error {
        self.counters.refuse(refusal);
        invalid(refusal)
    }

    /// Whether this is the node that was dialled, but still with the certificate that it joins with. That is normal while
    /// a cluster forms.
    fn is_still_joining(&self, certificate: &CertificateDer<'_>, name: &ServerName<'_>) -> bool {
        let cluster = self.credentials.identity().cluster;
        inspect(certificate).is_ok_and(|found| {
            found.identity.role == CertificateRole::Joiner
                && name.to_str() == name_of(cluster, found.identity.node)
        })
    }

    fn check_client(
        &self,
        certificate: &CertificateDer<'_>,
        rest: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), PeerRefusal> {
        self.credentials.current().check_signatures(certificate, rest, now)?;
        admit(self.credentials.identity(), &inspect(certificate)?.identity)
    }

    fn check_server(
        &self,
        certificate: &CertificateDer<'_>,
        rest: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        now: UnixTime,
    ) -> Result<(), PeerRefusal> {
        let refusal = |error: Error| PeerRefusal::of(&error);
        let parsed = ParsedCertificate::try_from(certificate).map_err(refusal)?;
        let roots = &self.credentials.current().roots;
        let algorithms = provider().signature_verification_algorithms.all;
        at_any_date(certificate, now, |at| {
            rustls::client::verify_server_cert_signed_by_trust_anchor(
                &parsed, roots, rest, at, algorithms,
            )
            .map_err(refusal)
        })?;
        let found = inspect(certificate)?.identity;
        admit(self.credentials.identity(), &found)?;
        if name.to_str() == MEET {
            return Ok(());
        }
        verify_server_name(&parsed, name).map_err(refusal)?;
        if name.to_str() == found.dns_name() { Ok(()) } else { Err(PeerRefusal::OtherNode) }
    }
}

fn invalid(refusal: PeerRefusal) -> Error {
    Error::InvalidCertificate(CertificateError::Other(OtherError(Arc::new(refusal))))
}

/// Whether to accept a peer at all. Which protocols it may then use is up to [`allowed`](crate::transport::allowed).
///
/// Members of different clusters never connect, even if their clusters have the same CA. A joining node may connect to
/// members and to other joining nodes.
pub(in crate::transport) fn admit(
    own: &CertificateIdentity,
    peer: &CertificateIdentity,
) -> Result<(), PeerRefusal> {
    match (own.role, peer.role) {
        (CertificateRole::Server, CertificateRole::Server) if own.cluster != peer.cluster => {
            Err(PeerRefusal::OtherCluster)
        }
        (CertificateRole::Server, CertificateRole::Server | CertificateRole::Joiner)
        | (CertificateRole::Joiner, CertificateRole::Server | CertificateRole::Joiner) => Ok(()),
    }
}

impl ClientCertVerifier for Verifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.check_client(end_entity, intermediates, now)
            .map(|()| ClientCertVerified::assertion())
            .map_err(|refusal| self.refuse(refusal))
    }

    signature_methods!();
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.check_server(end_entity, intermediates, server_name, now)
            .map(|()| ServerCertVerified::assertion())
            .map_err(|refusal| match refusal {
                PeerRefusal::OtherNode if self.is_still_joining(end_entity, server_name) => {
                    invalid(refusal)
                }
                _ => self.refuse(refusal),
            })
    }

    signature_methods!();
}

/// Implements the three methods for signatures. rustls declares them in both `ClientCertVerifier` and
/// `ServerCertVerifier`, without a common trait.
macro_rules! signature_methods {
    () => {
        fn verify_tls12_signature(
            &self,
            _message: &[u8],
            _cert: &::rustls::pki_types::CertificateDer<'_>,
            _dss: &::rustls::DigitallySignedStruct,
        ) -> Result<::rustls::client::danger::HandshakeSignatureValid, ::rustls::Error> {
            Err(::rustls::Error::General("TLS 1.2 is not spoken here".to_owned()))
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            cert: &::rustls::pki_types::CertificateDer<'_>,
            dss: &::rustls::DigitallySignedStruct,
        ) -> Result<::rustls::client::danger::HandshakeSignatureValid, ::rustls::Error> {
            let provider = $crate::transport::tls::credentials::provider();
            let algorithms = &provider.signature_verification_algorithms;
            ::rustls::crypto::verify_tls13_signature(message, cert, dss, algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<::rustls::SignatureScheme> {
            let provider = $crate::transport::tls::credentials::provider();
            provider.signature_verification_algorithms.supported_schemes()
        }
    };
}

pub(super) use signature_methods;
