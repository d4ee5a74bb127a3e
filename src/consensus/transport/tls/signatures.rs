//! The check of a handshake's signature, which is the same for every certificate verifier. Only TLS 1.3 is supported.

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
            let provider = $crate::consensus::transport::tls::credentials::provider();
            let algorithms = &provider.signature_verification_algorithms;
            ::rustls::crypto::verify_tls13_signature(message, cert, dss, algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<::rustls::SignatureScheme> {
            let provider = $crate::consensus::transport::tls::credentials::provider();
            provider.signature_verification_algorithms.supported_schemes()
        }
    };
}

pub(super) use signature_methods;
