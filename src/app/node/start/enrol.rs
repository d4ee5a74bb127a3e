//! How a node without the certificate authority's key gets a certificate.

use std::{net::SocketAddr, path::PathBuf, pin::pin};

use futures_util::future::{Either, select};
use tokio::{sync::watch, task::JoinHandle, time::sleep};
use tokio_util::sync::CancellationToken;

use super::{entry::NodeEntry, identity::useless, member::RETRY};
use crate::app::node::NodeError;
use apolo_base::log::info;
use apolo_base::model::{ClusterId, NodeId};
use apolo_base::vital::vital;
use apolo_consensus::cluster::{self, Candidates, Waiting};
use apolo_consensus::invite::{
    Admission, Enrol, EnrolError, Enrolled, ExpiredRenewal, KnownMembers, Signer,
};
use apolo_consensus::raft::RaftHandle;
use apolo_consensus::store;
use apolo_consensus::transport::{
    JoinToken, Protocol, SigningRequest, StoredCertificate, Transport,
};

impl NodeEntry {
    /// Presents the join token until a member accepts it, and stores the certificate.
    pub(in crate::app::node) async fn enrol(
        &self,
        token: JoinToken,
        identity: &store::DirectoryIdentity,
        waiting: watch::Sender<Option<Waiting>>,
    ) -> Result<Enrolled, NodeError> {
        let enrol = Enrol {
            token,
            node: identity.node,
            name: self.config.name.clone(),
            cluster: identity.cluster,
            candidates: self.candidates_and_members(),
            waiting,
        };
        let directory = &self.config.data_dir;
        let enrolled = Box::pin(enrol.run_in(directory, self.stop.clone())).await?;
        let kept = enrolled.kept.save(directory).and_then(|()| SigningRequest::forget(directory));
        kept.map_err(|source| NodeError::Leaf { source })?;
        info!(leaf = %StoredCertificate::path(directory).display(), "the join token has been used, and is no longer needed");
        Ok(enrolled)
    }

    /// Has a member renew the expired certificate. A token is tried beside that, because it may be a new one.
    pub(super) async fn renew(
        &self,
        expired: &StoredCertificate,
        token: Option<Box<JoinToken>>,
        identity: &store::DirectoryIdentity,
    ) -> Result<StoredCertificate, NodeError> {
        let candidates = self.candidates_and_members();
        let renewal = ExpiredRenewal { expired, candidates: &candidates };
        let invited = async {
            let token = token.ok_or(None)?;
            let enrolled = self.enrol(*token, identity, watch::Sender::new(None)).await;
            enrolled.map(|enrolment| enrolment.kept).map_err(Some)
        };
        let refused = |reason: String, of_token: Option<NodeError>| {
            let problem = format!(
                "this certificate expired while the node was off, and was not renewed: {reason}"
            );
            of_token.unwrap_or_else(|| useless(&self.config, &problem))
        };
        let either = async {
            match select(pin!(renewal.run(&self.waiting)), pin!(invited)).await {
                Either::Left((Ok(kept), _)) | Either::Right((Ok(kept), _)) => Ok(kept),
                Either::Left((Err(reason), invited)) => {
                    invited.await.map_err(|error| refused(reason, error))
                }
                Either::Right((Err(error), renewal)) => {
                    renewal.await.map_err(|reason| refused(reason, error))
                }
            }
        };
        let ended = self.stop.run_until_cancelled(either).await;
        self.waiting.send_replace(None);
        let kept = ended.ok_or(NodeError::Stopped)??;
        let directory = &self.config.data_dir;
        let saved = kept.save(directory).and_then(|()| SigningRequest::forget(directory));
        saved.map_err(|source| NodeError::Leaf { source })?;
        info!("a member renewed this node's expired certificate");
        Ok(kept)
    }

    /// The configured peers, and the members that this node has met since it was invited.
    pub(super) fn candidates_and_members(&self) -> Candidates {
        KnownMembers::load(&self.config.data_dir).and(&self.candidates)
    }

    /// Keeps the members' addresses for later starts.
    pub(super) fn remember_members(
        &self,
        raft: &RaftHandle,
        transport: &Transport,
        stop: &CancellationToken,
    ) -> JoinHandle<()> {
        let directory = self.config.data_dir.clone();
        let keeping =
            KnownMembers::load(&directory).keep(transport.clone(), raft.members(), directory);
        let keeping = stop.clone().run_until_cancelled_owned(keeping);
        tokio::spawn(vital("the list of known members", async {
            keeping.await;
        }))
    }

    /// Finds members that can admit this node. Needed if the node got its certificate before a restart, but was not
    /// admitted yet.
    pub(super) async fn find_members(
        &self,
        transport: &Transport,
    ) -> Result<Vec<(NodeId, SocketAddr)>, NodeError> {
        let found = async {
            loop {
                let name = &self.config.name;
                let found = cluster::members(transport, &self.candidates, name).await;
                if !found.is_empty() {
                    return found;
                }
                self.waiting.send_replace(Some(Waiting::Looking));
                sleep(RETRY).await;
            }
        };
        let found = self.stop.run_until_cancelled(found).await.ok_or(NodeError::Stopped);
        self.waiting.send_replace(None);
        found
    }
}

/// The cluster that the certificate is for. It must match the data directory.
pub(super) fn cluster_of(
    kept: &StoredCertificate,
    known: Option<ClusterId>,
) -> Result<ClusterId, NodeError> {
    let token = kept.identity().cluster;
    match known.filter(|own| *own != token) {
        Some(own) => Err(EnrolError::OtherCluster { token, own }.into()),
        None => Ok(token),
    }
}

/// Refuses requests of removed nodes, whose certificates remain valid for a while. They may still ask for the members,
/// and learn through Raft that they were removed.
pub(super) fn bar_removed(raft: &RaftHandle, transport: &Transport) {
    let states = raft.states();
    transport.bar(move |node, protocol| {
        !matches!(protocol, Protocol::Raft | Protocol::Join) && states.borrow().is_gone(node)
    });
}

/// Renews expired certificates from now on. This member may get no quorum until their nodes are back.
pub(super) fn renew_expired(raft: &RaftHandle, transport: &Transport, directory: Option<PathBuf>) {
    let admission =
        Admission::new(raft.clone(), transport.clone(), Signer::new(raft.clone(), directory));
    transport.serve_join_requests(admission.without_tokens());
}

/// Signs certificates for members without the CA's key, and admits nodes with a join token. Only members that have the
/// CA in `directory` can sign.
pub(super) fn receive(raft: &RaftHandle, transport: &Transport, directory: Option<PathBuf>) {
    let signer = Signer::new(raft.clone(), directory);
    signer.serve(transport);
    transport.serve_join_requests(Admission::new(raft.clone(), transport.clone(), signer));
}
