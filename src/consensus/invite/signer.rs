//! Signs certificates for members without the CA's key, on members that have it.

use std::{fmt, path::PathBuf, time::Duration};

use bytes::Bytes;
use tokio::task::spawn_blocking;

use super::wire::{self, RenewalReply, RenewalRequest, SignedCertificate};
use crate::raft::RaftHandle;
use crate::transport::{
    self, AuthorityError, CertificateAuthority, CertificateIdentity, NODE_CERTIFICATE_LIFETIME,
    Peer, Protocol, StreamRefused, Transport,
};
use apolo_base::log::{info, warn};
use apolo_base::model::{NodeId, UnixMillis};

/// Signs node certificates, if this member has the CA's key.
#[derive(Clone)]
pub struct Signer {
    raft: RaftHandle,
    directory: Option<PathBuf>,
    lifetime: Duration,
}

impl fmt::Debug for Signer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Signer").field("directory", &self.directory).finish_non_exhaustive()
    }
}

impl Signer {
    /// Signs with the CA in `directory`. Without a directory, it answers that it does not have the key.
    #[must_use]
    pub const fn new(raft: RaftHandle, directory: Option<PathBuf>) -> Self {
        Self { raft, directory, lifetime: NODE_CERTIFICATE_LIFETIME }
    }

    /// Sets the lifetime of the certificates.
    #[must_use]
    pub const fn with_lifetime(mut self, lifetime: Duration) -> Self {
        self.lifetime = lifetime;
        self
    }

    /// Answers members' requests from now on.
    pub fn serve(&self, transport: &Transport) {
        let signer = self.clone();
        let cluster = transport.identity().cluster;
        transport.register(
            Protocol::Sign,
            transport::answer(move |peer: Peer, request: Bytes| {
                let signer = signer.clone();
                let identity = CertificateIdentity::server(cluster, peer.node);
                async move { signer.answer(&identity, &request).await }
            }),
        );
    }

    /// `identity` is the proven identity of the peer. It can only get a certificate for this identity.
    async fn answer(
        &self,
        identity: &CertificateIdentity,
        request: &[u8],
    ) -> Result<Bytes, StreamRefused> {
        let ask: RenewalRequest = wire::decode(request).map_err(|error| {
            warn!(%identity, %error, "received an unreadable request for a certificate");
            StreamRefused::Failed
        })?;
        let reply = if self.is_member(identity.node) {
            self.reply(identity, ask).await
        } else {
            // This is how a removed node is shut out: its certificate expires.
            RenewalReply::Refused { reason: "it is not a member".to_owned() }
        };
        if let RenewalReply::Refused { reason } = &reply {
            warn!(%identity, %reason, "did not renew a node's certificate");
        }
        Ok(wire::encode(&reply).into())
    }

    fn is_member(&self, node: NodeId) -> bool {
        self.raft.members().borrow().contains(node)
    }

    async fn reply(&self, identity: &CertificateIdentity, ask: RenewalRequest) -> RenewalReply {
        let done = match self.authority().await {
            Ok(None) => return RenewalReply::NoKey,
            Ok(Some(authority)) => match ask {
                RenewalRequest::Authorities => {
                    authority.bundle(UnixMillis::now()).map(RenewalReply::Authorities)
                }
                RenewalRequest::Certificate { request } => {
                    info!(%identity, "renewing a member's certificate");
                    self.sign(&authority, &request, identity).map(RenewalReply::Certificate)
                }
            },
            Err(error) => Err(error),
        };
        done.unwrap_or_else(|error| RenewalReply::Refused { reason: error.to_string() })
    }

    /// Loads the CA, because its files may have been replaced since the last time.
    pub(super) async fn authority(&self) -> Result<Option<CertificateAuthority>, AuthorityError> {
        let Some(directory) = self.directory.clone() else { return Ok(None) };
        let loading =
            spawn_blocking(move || CertificateAuthority::load(&directory, UnixMillis::now()));
        loading.await.expect("reading files does not panic").map(Some)
    }

    pub(super) fn sign(
        &self,
        authority: &CertificateAuthority,
        request: &[u8],
        identity: &CertificateIdentity,
    ) -> Result<SignedCertificate, AuthorityError> {
        let now = UnixMillis::now();
        let chain = authority.sign(request, identity, self.lifetime, now)?;
        let chain = chain.iter().map(|der| der.to_vec()).collect();
        Ok(SignedCertificate { chain, authorities: authority.bundle(now)? })
    }
}
