//! The joining node's side of the join endpoint.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use bytes::Bytes;
use quinn::{ClientConfig, Connection, Endpoint, VarInt, crypto::rustls::QuicClientConfig};
use rustls::pki_types::CertificateDer;
use thiserror::Error;
use tokio::time::timeout;

use super::{ANSWER_MAX, REQUEST_MAX, join_connection_id, transport};
use crate::transport::{
    AuthorityError, CertificateIdentity, PeerRefusal, Pin, StreamError,
    frame::{FrameReader, FrameWriter},
    tls::{self, Pinned},
};

/// Why a node could not join with its token. The secret was sent only in the case of [`JoinError::Unanswered`].
#[derive(Debug, Error)]
pub enum JoinError {
    /// No answer came.
    #[error("no answer")]
    Silent,
    /// The node that answered has no member certificate of the CA that the token names.
    #[error("the node there is not a member of the token's cluster ({0})")]
    Foreign(PeerRefusal),
    /// The node that answered does not accept join requests: it is not a member, or is leaving.
    #[error("it does not accept join tokens: {0}")]
    Shut(String),
    /// No port is available to send from, or TLS can't be set up.
    #[error("can't send the join request: {0}")]
    Unable(String),
    /// The request was sent, but no answer came.
    #[error("it did not answer the join request: {0}")]
    Unanswered(StreamError),
}

impl From<AuthorityError> for JoinError {
    fn from(error: AuthorityError) -> Self {
        Self::Unable(error.to_string())
    }
}

/// A connection to a member that has proven its identity. No request has been sent yet.
#[derive(Debug)]
pub struct JoinConnection {
    connection: Connection,
    member: CertificateIdentity,
    authority: CertificateDer<'static>,
    /// The endpoint of this connection alone, kept so that its port stays open.
    _endpoint: Endpoint,
}

impl JoinConnection {
    /// Connects to `address`, if the node there is a member with a certificate of the CA whose key has this `pin`.
    ///
    /// # Errors
    ///
    /// [`JoinError`]. Nothing was sent except the handshake.
    pub async fn at(address: SocketAddr, pin: Pin, within: Duration) -> Result<Self, JoinError> {
        let unable = |error: &dyn std::fmt::Display| JoinError::Unable(error.to_string());
        let pinned = Arc::new(Pinned::new(pin));
        let crypto =
            QuicClientConfig::try_from(pinned.client()?).map_err(|error| unable(&error))?;
        let mut config = ClientConfig::new(Arc::new(crypto));
        config.transport_config(Arc::new(transport()));
        config.initial_dst_cid_provider(Arc::new(join_connection_id));
        let any: SocketAddr =
            if address.is_ipv6() { ([0_u16; 8], 0).into() } else { ([0_u8; 4], 0).into() };
        let endpoint = Endpoint::client(any).map_err(|error| unable(&error))?;
        let connecting = endpoint.connect_with(config, address, tls::MEET);
        let connecting = connecting.map_err(|error| unable(&error))?;
        let connection = match timeout(within, connecting).await {
            Err(_) => return Err(JoinError::Silent),
            Ok(Err(error)) => {
                return Err(match (pinned.refused(), error) {
                    (Some(refusal), _) => JoinError::Foreign(refusal),
                    (None, quinn::ConnectionError::TimedOut) => JoinError::Silent,
                    (None, error) => JoinError::Shut(error.to_string()),
                });
            }
            Ok(Ok(connection)) => connection,
        };
        let chain = connection.peer_identity();
        let chain = chain.and_then(|chain| chain.downcast::<Vec<CertificateDer<'static>>>().ok());
        let chain = chain.ok_or(JoinError::Foreign(PeerRefusal::NoCertificate))?;
        let (certificate, shown) =
            chain.split_first().ok_or(JoinError::Foreign(PeerRefusal::NoCertificate))?;
        let member = tls::inspect(certificate).map_err(JoinError::Foreign)?.identity;
        let authority = pinned.authority(shown);
        let authority = authority.ok_or(JoinError::Foreign(PeerRefusal::UnknownAuthority))?.clone();
        Ok(Self { connection, member, authority, _endpoint: endpoint })
    }

    /// The member's identity, as in its certificate.
    #[must_use]
    pub const fn member(&self) -> &CertificateIdentity {
        &self.member
    }

    /// The certificate of the CA that the token names.
    #[must_use]
    pub const fn authority(&self) -> &CertificateDer<'static> {
        &self.authority
    }

    /// Sends the request and returns the answer. Only one request is possible.
    ///
    /// # Errors
    ///
    /// [`JoinError::Unanswered`].
    pub async fn ask(self, request: &[u8], within: Duration) -> Result<Bytes, JoinError> {
        let asked = async {
            let opened = self.connection.open_bi().await;
            let (send, receive) = opened.map_err(|error| crate::transport::quic::ended(&error))?;
            let mut writer = FrameWriter::new(Box::new(send), None, REQUEST_MAX, 0);
            let mut reader = FrameReader::new(Box::new(receive), ANSWER_MAX);
            writer.send(request, within).await?;
            writer.finish();
            reader.next(within).await?.ok_or(StreamError::Truncated)
        };
        let answered = timeout(within, asked).await.unwrap_or(Err(StreamError::Late));
        answered.map_err(JoinError::Unanswered)
    }
}

impl Drop for JoinConnection {
    fn drop(&mut self) {
        self.connection.close(VarInt::from_u32(0), b"all was said");
    }
}
