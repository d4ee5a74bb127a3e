//! Admits nodes that have a join token, and renews certificates that have expired.

use std::{
    fmt,
    net::IpAddr,
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::{BoxFuture, FutureExt as _};
use tokio::time::{Instant, timeout};

use super::{
    Signer,
    attempts::Attempts,
    wire::{self, ExpiredRequest, JoinRequest, JoinResponse, SignedCertificate},
};
use crate::raft::RaftHandle;
use crate::state::{Command, Invitation, Outcome, TokenUse};
use crate::transport::{
    AuthorityError, CertificateAuthority, CertificateIdentity, JoinHandler, JoinSecret, Transport,
};
use apolo_base::codec::CodecError;
use apolo_base::log::{debug, info, warn};
use apolo_base::model::{TokenId, UnixMillis, Unpoisoned as _};

/// How long to wait for a token that another member has created, in case this member's state is behind.
const LAG: Duration = Duration::from_secs(1);

/// The longest name of a node, in bytes.
const NAME_BYTES_MAX: usize = 63;

/// The most members that a joining node is told about.
const MEMBERS_MAX: usize = 64;

const TOO_MANY: &str = "too many wrong tokens came from this address; wait a minute";

/// The message is the same for an unknown token and for a wrong secret, so that an attacker learns nothing from it.
const WRONG: &str = "there is no such token: check that it was copied in full. It may also have expired, been revoked, or \
                     belong to another cluster; `apolo token create` makes a new one";

/// Answers requests at the join endpoint.
#[derive(Clone)]
pub struct Admission {
    raft: RaftHandle,
    transport: Transport,
    signer: Signer,
    attempts: Arc<Mutex<Attempts>>,
    accepts_tokens: bool,
}

impl fmt::Debug for Admission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Admission").field("signer", &self.signer).finish_non_exhaustive()
    }
}

impl JoinHandler for Admission {
    fn answer(&self, source: IpAddr, request: Bytes) -> BoxFuture<'static, Bytes> {
        let this = self.clone();
        async move {
            if !this.attempts(|attempts| attempts.may_try(source, Instant::now())) {
                // Not a warning, so that an attacker can't fill the log.
                debug!(%source, "too many wrong tokens");
                return wire::encode(&JoinResponse::Later { reason: TOO_MANY.to_owned() }).into();
            }
            let welcome = this.welcome(source, &request).await;
            match &welcome {
                // The node asks each second, and the log already says why this member waits.
                JoinResponse::Later { reason } if !this.accepts_tokens => {
                    debug!(%source, %reason, "a node was not admitted yet");
                }
                JoinResponse::Refused { reason } | JoinResponse::Later { reason } => {
                    warn!(%source, %reason, "a node was not admitted");
                }
                JoinResponse::In { .. } | JoinResponse::NoKey { .. } => {}
            }
            wire::encode(&welcome).into()
        }
        .boxed()
    }
}

impl Admission {
    /// Creates it with the `signer` that issues the certificates.
    #[must_use]
    pub fn new(raft: RaftHandle, transport: Transport, signer: Signer) -> Self {
        Self { raft, transport, signer, attempts: Arc::default(), accepts_tokens: true }
    }

    /// Lets tokens wait, because this member's state may still lack them.
    #[must_use]
    pub const fn without_tokens(mut self) -> Self {
        self.accepts_tokens = false;
        self
    }

    async fn welcome(&self, source: IpAddr, request: &[u8]) -> JoinResponse {
        let authority = match self.signer.authority().await {
            Ok(Some(authority)) => authority,
            Ok(None) => return JoinResponse::NoKey { members: self.addresses() },
            Err(error) => return JoinResponse::Later { reason: error.to_string() },
        };
        if let Some(expired) = ExpiredRequest::decode(request) {
            return self.renew(source, &authority, expired);
        }
        if !self.accepts_tokens {
            return JoinResponse::Later { reason: "it waits for a quorum".to_owned() };
        }
        let join_request = match wire::decode::<JoinRequest>(request) {
            Ok(join_request) => join_request,
            Err(error) => {
                self.attempts(|attempts| attempts.note(source, Instant::now()));
                return JoinResponse::Refused { reason: error.to_string() };
            }
        };
        if !self.knows(&join_request).await {
            self.attempts(|attempts| attempts.note(source, Instant::now()));
            return JoinResponse::Refused { reason: WRONG.to_owned() };
        }
        self.admit(source, &authority, join_request).await
    }

    /// Asks no other node, so it works without a quorum.
    fn renew(
        &self,
        source: IpAddr,
        authority: &CertificateAuthority,
        expired: Result<ExpiredRequest, CodecError>,
    ) -> JoinResponse {
        let proven = expired.map_err(|error| error.to_string()).and_then(|expired| {
            let identity =
                authority.check_expired(&expired.certificate, &expired.request, UnixMillis::now());
            Ok((identity.map_err(|refusal| refusal.to_string())?, expired.request))
        });
        let (identity, request) = match proven {
            Ok(proven) => proven,
            Err(reason) => {
                self.attempts(|attempts| attempts.note(source, Instant::now()));
                return JoinResponse::Refused { reason };
            }
        };
        let node = identity.node;
        if identity != CertificateIdentity::server(self.transport.identity().cluster, node) {
            return JoinResponse::Refused {
                reason: "it is no certificate of this cluster".to_owned(),
            };
        }
        if self.raft.states().borrow().is_gone(node) {
            return JoinResponse::Refused { reason: "its node was removed".to_owned() };
        }
        // Both can change: this member's log may be behind, and a dead node's connection ends.
        if !self.raft.members().borrow().contains(node) {
            return JoinResponse::Later {
                reason: "it does not know this node as a member".to_owned(),
            };
        }
        if self.transport.connected().iter().any(|peer| peer.node == node) {
            return JoinResponse::Later { reason: "a node with this id is connected".to_owned() };
        }
        match self.signer.sign(authority, &request, &identity) {
            Ok(signed) => {
                info!(%node, %source, "renewed a member's expired certificate");
                JoinResponse::In { signed, members: Vec::new() }
            }
            Err(error) => JoinResponse::Refused { reason: error.to_string() },
        }
    }

    /// Whether the cluster has this token, and the secret is correct.
    async fn knows(&self, join_request: &JoinRequest) -> bool {
        let token = self.invitation(join_request.token).await;
        let secret = JoinSecret::from_bytes(join_request.secret);
        token.is_some_and(|token| secret.is(&token.salt, &token.hash))
    }

    async fn invitation(&self, token: TokenId) -> Option<Invitation> {
        let mut states = self.raft.states();
        let known = states.wait_for(|state| state.tokens().contains_key(&token));
        let state = timeout(LAG, known).await.ok()?.ok()?;
        state.tokens().get(&token).cloned()
    }

    /// Creates the certificate first, and hands it out last. So a request that can't be signed does not use up the
    /// token, and no node gets a certificate for a token that another node has used.
    async fn admit(
        &self,
        source: IpAddr,
        authority: &CertificateAuthority,
        join_request: JoinRequest,
    ) -> JoinResponse {
        let JoinRequest { token, node, name, request, .. } = join_request;
        if name.is_empty() || name.len() > NAME_BYTES_MAX || name.chars().any(char::is_control) {
            return JoinResponse::Refused { reason: "its node name is invalid".to_owned() };
        }
        let identity = CertificateIdentity::server(self.transport.identity().cluster, node);
        let (signed, key) = match self.prepared(authority, &request, &identity) {
            Ok(prepared) => prepared,
            Err(error) => return JoinResponse::Refused { reason: error.to_string() },
        };
        let by = TokenUse { node, key, at: UnixMillis::now() };
        let used = Command::UseToken { token, name: name.clone(), by };
        match self.raft.propose(used).await {
            Ok(Outcome::Applied) => {
                info!(%token, %node, name, %source, "admitted a node with a join token");
                let members = self.transport.connected();
                let members = members.into_iter().map(|peer| (peer.node, peer.address));
                JoinResponse::In { signed, members: members.take(MEMBERS_MAX).collect() }
            }
            Ok(Outcome::Stale | Outcome::User(_) | Outcome::Restored(_) | Outcome::Jobs(_)) => {
                JoinResponse::Later {
                    reason: "the cluster's state has changed in the meantime".to_owned(),
                }
            }
            Ok(Outcome::Refused(refusal)) => JoinResponse::Refused { reason: refusal.to_string() },
            Err(error) => JoinResponse::Later { reason: error.to_string() },
        }
    }

    fn prepared(
        &self,
        authority: &CertificateAuthority,
        request: &[u8],
        identity: &CertificateIdentity,
    ) -> Result<(SignedCertificate, [u8; 32]), AuthorityError> {
        let signed = self.signer.sign(authority, request, identity)?;
        Ok((signed, CertificateAuthority::key_of(request)?))
    }

    fn addresses(&self) -> Vec<std::net::SocketAddr> {
        let peers = self.transport.connected().into_iter();
        peers.map(|peer| peer.address).take(MEMBERS_MAX).collect()
    }

    fn attempts<T>(&self, with: impl FnOnce(&mut Attempts) -> T) -> T {
        with(&mut self.attempts.lock().unpoisoned())
    }
}
