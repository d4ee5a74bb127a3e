//! The joining node's side: exchanges a token for a certificate.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    path::{Path, PathBuf},
    time::Duration,
};

use rustls::pki_types::CertificateDer;
use thiserror::Error;
use tokio::{sync::watch, time::sleep};
use tokio_util::sync::CancellationToken;

use super::wire::{self, JoinRequest, JoinResponse, SignedCertificate};
use crate::cluster::{Candidates, Waiting};
use crate::transport::{
    AuthorityError, CertificateIdentity, JoinConnection, JoinError, JoinToken, SigningRequest,
    StoredCertificate,
};
use apolo_base::log::{debug, info};
use apolo_base::model::{ClusterId, NodeId, UnixMillis};

/// How long a member may take for the handshake, in which it proves its identity.
pub(super) const MEET_WITHIN: Duration = Duration::from_secs(2);

/// How long a member may take to answer. It has to commit that the token was used.
pub(super) const ANSWER_WITHIN: Duration = Duration::from_secs(15);

/// The pause between two attempts.
const AGAIN_AFTER: Duration = Duration::from_millis(500);

/// How many reported member addresses are remembered.
pub(super) const LEARNT_MAX: usize = 256;

/// The options for joining with a token.
#[derive(Debug)]
pub struct Enrol {
    /// The join token.
    pub token: JoinToken,
    /// The node's id, which belongs to its data directory.
    pub node: NodeId,
    /// The node's name.
    pub name: String,
    /// The cluster that the data directory belongs to, if any. A token of another cluster is refused.
    pub cluster: Option<ClusterId>,
    /// The configured peers, where members may be found.
    pub candidates: Candidates,
    /// Shows what the node is waiting for.
    pub waiting: watch::Sender<Option<Waiting>>,
}

/// The result of joining.
#[derive(Debug)]
pub struct Enrolled {
    /// The node's certificate, and the CAs that it trusts.
    pub kept: StoredCertificate,
    /// Members and their addresses.
    pub members: Vec<(NodeId, SocketAddr)>,
}

/// Why the node could not join.
#[derive(Debug, Error)]
pub enum EnrolError {
    /// The attempt was cancelled.
    #[error("stopped before this node was admitted")]
    Stopped,
    /// A member has refused the node.
    #[error("{address} does not admit this node: {reason}")]
    Refused {
        /// The member's address.
        address: SocketAddr,
        /// The reason that it gave.
        reason: String,
    },
    /// The token belongs to another cluster than the data directory.
    #[error(
        "the join token is for cluster {token}, but the data directory belongs to cluster {own}: create a token in cluster {own}, or start with a new --data-dir"
    )]
    OtherCluster {
        /// The token's cluster.
        token: ClusterId,
        /// The data directory's cluster.
        own: ClusterId,
    },
    /// The received certificate can't be used.
    #[error("the node certificate can't be used: {0}")]
    Leaf(#[from] AuthorityError),
}

/// A key that waits for its certificate. It is created once for a cluster, so that the node can repeat its request with
/// the same key if the answer was lost.
struct PendingKey {
    identity: CertificateIdentity,
    request: SigningRequest,
}

impl Enrol {
    /// Asks all possible members, again and again, until one admits this node or refuses it.
    ///
    /// # Errors
    ///
    /// [`EnrolError`].
    pub async fn run(self, stop: CancellationToken) -> Result<Enrolled, EnrolError> {
        self.run_with(None, stop).await
    }

    /// Does the same with a key that is stored in `directory`, so that a node that is killed before it has the answer
    /// can use its token again. Once the certificate is stored, the caller must [remove](SigningRequest::forget) the
    /// key.
    ///
    /// # Errors
    ///
    /// [`EnrolError`].
    pub async fn run_in(
        self,
        directory: &Path,
        stop: CancellationToken,
    ) -> Result<Enrolled, EnrolError> {
        self.run_with(Some(directory.to_owned()), stop).await
    }

    async fn run_with(
        self,
        directory: Option<PathBuf>,
        stop: CancellationToken,
    ) -> Result<Enrolled, EnrolError> {
        let waiting = self.waiting.clone();
        let run =
            Enrolling { enrol: self, directory, pending: None, learnt: BTreeSet::new() }.run();
        let enrolled = stop.run_until_cancelled(run).await.unwrap_or(Err(EnrolError::Stopped));
        waiting.send_replace(None);
        enrolled
    }
}

struct Enrolling {
    enrol: Enrol,
    /// Where the key is stored.
    directory: Option<PathBuf>,
    pending: Option<PendingKey>,
    learnt: BTreeSet<SocketAddr>,
}

impl Enrolling {
    async fn run(mut self) -> Result<Enrolled, EnrolError> {
        loop {
            // 1. Find the addresses of members.
            let resolution = self.enrol.candidates.resolve().await;
            let addresses: BTreeSet<_> =
                resolution.addresses.union(&self.learnt).copied().collect();
            let mut reasons: BTreeMap<String, String> =
                resolution.failures.iter().cloned().collect();
            // 2. Ask them one after another.
            for address in addresses {
                match self.try_at(address).await? {
                    Ok(enrolled) => return Ok(enrolled),
                    Err(reason) => drop(reasons.insert(address.to_string(), reason)),
                }
            }
            // 3. Tell the operator why none has admitted this node, and try again.
            self.show_waiting(Waiting::Invited { reasons });
            sleep(AGAIN_AFTER).await;
        }
    }

    /// Asks one member. The inner error is a reason to ask other members, and this one again later.
    async fn try_at(
        &mut self,
        address: SocketAddr,
    ) -> Result<Result<Enrolled, String>, EnrolError> {
        let met = JoinConnection::at(address, self.enrol.token.pin, MEET_WITHIN).await;
        let join_connection = match met {
            Ok(join_connection) => join_connection,
            Err(error) => return Ok(Err(error.to_string())),
        };
        let member = *join_connection.member();
        let authority = join_connection.authority().clone();
        let join_request = self.join_request(member.cluster)?;
        let answer = join_connection.ask(&wire::encode(&join_request), ANSWER_WITHIN).await;
        let answer = answer.map_err(|error: JoinError| error.to_string());
        let welcome = answer.and_then(|answer| {
            wire::decode(&answer).map_err(|error| format!("unexpected answer: {error}"))
        });
        match welcome {
            Ok(JoinResponse::In { signed, mut members }) => {
                members.insert(0, (member.node, address));
                info!(cluster = %member.cluster, by = %member.node, "admitted with a join token");
                self.accept(signed, &authority).map(|kept| Ok(Enrolled { kept, members }))
            }
            Ok(JoinResponse::Refused { reason }) => Err(EnrolError::Refused { address, reason }),
            Ok(JoinResponse::NoKey { members }) => {
                self.learnt.extend(members);
                while self.learnt.len() > LEARNT_MAX {
                    self.learnt.pop_last();
                }
                Ok(Err("it does not have the CA's key".to_owned()))
            }
            Ok(JoinResponse::Later { reason }) | Err(reason) => Ok(Err(reason)),
        }
    }

    fn join_request(&mut self, cluster: ClusterId) -> Result<JoinRequest, EnrolError> {
        if let Some(own) = self.enrol.cluster.filter(|own| *own != cluster) {
            return Err(EnrolError::OtherCluster { token: cluster, own });
        }
        let identity = CertificateIdentity::server(cluster, self.enrol.node);
        if self.pending.as_ref().is_none_or(|pending| pending.identity != identity) {
            let request = match &self.directory {
                Some(directory) => SigningRequest::kept_in(directory, &identity)?,
                None => SigningRequest::new(&identity)?,
            };
            self.pending = Some(PendingKey { identity, request });
        }
        let request = self.pending.as_ref().map(|pending| pending.request.der().to_vec());
        Ok(JoinRequest {
            token: self.enrol.token.id,
            secret: *self.enrol.token.secret.expose(),
            node: self.enrol.node,
            name: self.enrol.name.clone(),
            request: request.unwrap_or_default(),
        })
    }

    fn accept(
        &mut self,
        signed: SignedCertificate,
        authority: &CertificateDer<'static>,
    ) -> Result<StoredCertificate, EnrolError> {
        let trusted = std::slice::from_ref(authority);
        let PendingKey { identity, request } =
            self.pending.take().ok_or(AuthorityError::LeafMismatch)?;
        Ok(signed.into_stored(request, &identity, trusted, UnixMillis::now())?)
    }

    /// Tells the operator what the node is waiting for, once for each new reason.
    fn show_waiting(&self, waiting: Waiting) {
        self.enrol.waiting.send_if_modified(|told| {
            if told.as_ref() == Some(&waiting) {
                debug!(reason = %waiting, "still not admitted");
                return false;
            }
            info!(reason = %waiting, "not admitted yet");
            *told = Some(waiting);
            true
        });
    }
}
