//! The messages for joining with a token and for renewing certificates, encoded by apolo's [`codec`]. New variants are
//! added at the end of each enum, and new fields at the end of each variant.

use std::net::SocketAddr;

use rustls::pki_types::CertificateDer;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::transport::{
    AuthorityError, CertificateIdentity, SigningRequest, StoredCertificate, TrustBundle,
};
use apolo_base::{
    codec::{self, CodecError},
    model::{NodeId, TokenId, UnixMillis},
};

/// The version of these messages.
const VERSION: u8 = 1;

/// A request to join with a token. It has no `Debug`, because it contains the token's secret.
#[derive(Clone, Eq, PartialEq, Serialize, Deserialize)]
pub(super) struct JoinRequest {
    pub(super) token: TokenId,
    pub(super) secret: [u8; 32],
    pub(super) node: NodeId,
    pub(super) name: String,
    /// The signing request: PKCS #10 in DER format.
    pub(super) request: Vec<u8>,
}

/// A request to renew an expired certificate. Its answer is a [`JoinResponse`] too.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub(super) struct ExpiredRequest {
    /// In DER format.
    pub(super) certificate: Vec<u8>,
    /// The signing request, made with that certificate's key.
    pub(super) request: Vec<u8>,
}

impl ExpiredRequest {
    /// Its version tells it from a [`JoinRequest`], and makes older members ask for an update.
    const VERSION: u8 = 2;

    pub(super) fn encode(&self) -> Vec<u8> {
        codec::encode(Self::VERSION, self)
    }

    /// `None` if the bytes are another request.
    pub(super) fn decode(bytes: &[u8]) -> Option<Result<Self, CodecError>> {
        bytes.strip_prefix(&[Self::VERSION]).map(codec::read)
    }
}

/// A certificate, and the CAs that its holder should trust.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub(super) struct SignedCertificate {
    pub(super) chain: Vec<Vec<u8>>,
    pub(super) authorities: TrustBundle,
}

impl SignedCertificate {
    /// Checks that a `trusted` CA vouches for it, and that it is for `own` and for the request's key.
    pub(super) fn into_stored(
        self,
        request: SigningRequest,
        own: &CertificateIdentity,
        trusted: &[CertificateDer<'_>],
        now: UnixMillis,
    ) -> Result<StoredCertificate, AuthorityError> {
        let (authorities, _) = self.authorities.check(trusted, now)?;
        let chain = self.chain.into_iter().map(CertificateDer::from).collect();
        let kept = StoredCertificate::new(request.accept(chain), authorities)?;
        if kept.identity() != own {
            return Err(AuthorityError::LeafForeign { found: *kept.identity(), own: *own });
        }
        kept.credentials()?;
        Ok(kept)
    }
}

/// The answer to a request to join.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub(super) enum JoinResponse {
    /// The node is admitted.
    In {
        signed: SignedCertificate,
        /// Other members and their addresses.
        members: Vec<(NodeId, SocketAddr)>,
    },
    /// The node is refused.
    Refused { reason: String },
    /// The node may try again later.
    Later { reason: String },
    /// This member does not have the CA's key. Others may have it.
    NoKey { members: Vec<SocketAddr> },
}

/// A member's request.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub(super) enum RenewalRequest {
    /// Asks for the trusted CAs.
    Authorities,
    /// Asks for a new certificate.
    Certificate {
        /// The signing request: PKCS #10 in DER format.
        request: Vec<u8>,
    },
}

/// The answer to a member's request.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub(super) enum RenewalReply {
    Authorities(TrustBundle),
    Certificate(SignedCertificate),
    /// This member does not have the CA's key.
    NoKey,
    Refused {
        reason: String,
    },
}

pub(super) fn encode(message: &impl Serialize) -> Vec<u8> {
    codec::encode(VERSION, message)
}

pub(super) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
    codec::decode(VERSION, bytes)
}

/// Reads any bytes as each of the messages.
#[cfg(any(test, feature = "testing"))]
pub fn fuzz(bytes: &[u8]) {
    codec::fuzz::<JoinRequest>(bytes);
    codec::fuzz::<ExpiredRequest>(bytes);
    codec::fuzz::<JoinResponse>(bytes);
    codec::fuzz::<RenewalRequest>(bytes);
    codec::fuzz::<RenewalReply>(bytes);
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn line<T: Serialize + DeserializeOwned>(name: &str, message: &T) -> String {
        codec::recorded(VERSION, name, message)
    }

    #[test]
    fn bytes_of_version_1_are_still_read_and_written_the_same() {
        let authorities: TrustBundle =
            codec::read(&[1, 2, 7, 8, 0xac, 2, 2, 5, 6]).expect("a bundle");
        let signed =
            SignedCertificate { chain: vec![vec![1, 2]], authorities: authorities.clone() };
        let members = vec![(NodeId(300), "10.0.0.7:7400".parse().expect("an address"))];
        let reason = || "no".to_owned();
        let join_request = JoinRequest {
            token: TokenId(0xbeef),
            secret: [3; 32],
            node: NodeId(300),
            name: "a".to_owned(),
            request: vec![4, 5],
        };

        let lines = [
            line("knock", &join_request),
            line("in", &JoinResponse::In { signed: signed.clone(), members: members.clone() }),
            line("refused", &JoinResponse::Refused { reason: reason() }),
            line("later", &JoinResponse::Later { reason: reason() }),
            line("no-key", &JoinResponse::NoKey { members: vec![members[0].1] }),
            line("ask-authorities", &RenewalRequest::Authorities),
            line("ask-leaf", &RenewalRequest::Certificate { request: vec![4, 5] }),
            line("authorities", &RenewalReply::Authorities(authorities)),
            line("leaf", &RenewalReply::Certificate(signed)),
            line("reply-no-key", &RenewalReply::NoKey),
            line("reply-refused", &RenewalReply::Refused { reason: reason() }),
        ];

        assert_eq!(lines.concat(), include_str!("../../../tests/data/invite/messages-v1.txt"));
    }

    #[test]
    fn the_request_for_an_expired_certificate_keeps_its_bytes_and_is_no_join_request() {
        let request = ExpiredRequest { certificate: vec![7], request: vec![4, 5] };

        assert_eq!(request.encode(), [2, 1, 7, 2, 4, 5]);
        assert_eq!(decode::<JoinRequest>(&request.encode()).err(), Some(CodecError::Newer(2)));
        assert_eq!(ExpiredRequest::decode(&request.encode()), Some(Ok(request)));
    }

    #[test]
    fn trailing_bytes_are_ignored_and_a_later_version_is_refused() {
        let mut bytes = encode(&RenewalRequest::Certificate { request: vec![4, 5] });
        bytes.extend([1, 2, 3]);

        assert_eq!(decode(&bytes), Ok(RenewalRequest::Certificate { request: vec![4, 5] }));
        assert_eq!(decode::<RenewalRequest>(&[2, 0]), Err(CodecError::Newer(2)));
        assert!(matches!(decode::<RenewalRequest>(&[1, 9]), Err(CodecError::Malformed(_))));
    }

    proptest! {
        #[test]
        fn no_bytes_make_it_panic(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            let versioned = [&[VERSION], &bytes[..]].concat();
            let _ = decode::<JoinRequest>(&versioned);
            let _ = decode::<JoinResponse>(&versioned);
            let _ = decode::<RenewalRequest>(&versioned);
            let _ = decode::<RenewalReply>(&versioned);
        }
    }
}
