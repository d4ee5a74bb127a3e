//! Tests members that hold the CA's key together with nodes that do not.

mod certificates;
mod expired;
mod join_endpoint;

use std::{path::Path, sync::Arc, time::Duration};

use harness::{
    anywhere,
    transport::{CLUSTER, Ca, HOUR, calm, server, start},
    until,
};

use apolo::{
    invite::{CertificateRenewer, Signer},
    model::{BootEpoch, NodeId, UnixMillis},
    raft::{self, RaftHandle},
    state::{Command, Outcome},
    store::{MemoryStore, Recovered},
    transport::{Credentials, SigningRequest, StoredCertificate, Transport, TransportOptions},
};

/// How often a node checks its certificate: often enough for a test.
const OFTEN: Duration = Duration::from_millis(20);

/// The only voter of a cluster. It holds the CA's key.
struct Member {
    transport: Transport,
    credentials: Arc<Credentials>,
    raft: RaftHandle,
}

impl Member {
    async fn start(ca: &Ca) -> Self {
        let credentials = ca.credentials(&server(1), HOUR);
        let transport = listen(&credentials);
        let options = raft::RaftOptions {
            node: NodeId(1),
            store: Arc::new(MemoryStore::default()),
            recovered: Recovered::default(),
            transport: Some(transport.clone()),
            profile: apolo::model::Profile::Lan,
            standings: None,
        };
        let raft = RaftHandle::start(options).await.expect("it starts");
        raft.form([NodeId(1)]).await.expect("it forms");
        until("it leads", async || raft.is_leader()).await;
        let member = Self { transport, credentials, raft };
        member.ok(Command::Form { cluster: CLUSTER }).await;
        member
    }

    fn signs(&self, ca: &Ca, lifetime: Duration) -> Signer {
        let signer = Signer::new(self.raft.clone(), Some(ca.path())).with_lifetime(lifetime);
        signer.serve(&self.transport);
        signer
    }

    async fn ok(&self, command: Command) {
        assert_eq!(self.raft.propose(command).await.expect("a commit"), Outcome::Applied);
    }

    async fn stop(self) {
        self.raft.shutdown().await;
        self.transport.stop().await;
    }
}

fn listen(credentials: &Arc<Credentials>) -> Transport {
    let mut options = TransportOptions::quic(anywhere(), credentials.clone(), BootEpoch(1));
    options.timings = calm();
    options.timings.refresh_spread = Duration::from_millis(50);
    start(options)
}

/// The certificate that a node without the CA's key was given.
fn given(ca: &Ca, node: u64, lifetime: Duration) -> StoredCertificate {
    given_at(ca, node, lifetime, UnixMillis::now())
}

/// The same as [`given`], from a member whose clock shows `now`.
fn given_at(ca: &Ca, node: u64, lifetime: Duration, now: UnixMillis) -> StoredCertificate {
    let identity = server(node);
    let request = SigningRequest::new(&identity).expect("a request");
    let chain = ca.authority.sign(request.der(), &identity, lifetime, now);
    let certificate = request.accept(chain.expect("signed"));
    StoredCertificate::new(certificate, ca.authority.certificates().to_vec())
        .expect("a certificate")
}

/// Starts a node without the CA's key, which renews the certificate that it was given.
fn guest(
    kept: StoredCertificate,
    directory: &Path,
) -> (Transport, Arc<Credentials>, CertificateRenewer) {
    let credentials = kept.credentials().expect("a certificate");
    let transport = listen(&credentials);
    let mut renewing =
        CertificateRenewer::new(transport.clone(), credentials.clone(), kept, directory.to_owned());
    renewing.check_every = OFTEN;
    (transport, credentials, renewing)
}
