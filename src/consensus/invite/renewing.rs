//! Renews the certificate of a node without the CA's key, and keeps its list of trusted CAs up to date.

use std::{path::PathBuf, pin::pin, sync::Arc, time::Duration};

use rustls::pki_types::CertificateDer;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::{
    KnownMembers,
    expired::{ExpiredRenewal, NotRenewed},
    wire::{self, RenewalReply, RenewalRequest, SignedCertificate},
};
use crate::cluster::{Candidates, Waiting};
use crate::transport::{
    AuthorityError, Credentials, Protocol, SigningRequest, StoredCertificate, Transport,
    TrustBundle,
};
use apolo_base::hooks::spawn_blocking;
use apolo_base::log::{info, warn};
use apolo_base::model::{NodeId, UnixMillis};

/// How often a member with the CA's key is asked for the trusted CAs.
const CHECK_EVERY: Duration = Duration::from_secs(30);

/// How long a member may take to answer.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);

/// How long a stop waits for a renewal that has begun. A disk that hangs must not keep the node from stopping.
const FINISH_WITHIN: Duration = Duration::from_secs(5);

/// Renews the certificate of a node that has received it from a member.
#[derive(Debug)]
pub struct CertificateRenewer {
    /// The node's transport.
    pub transport: Transport,
    /// The credentials that the transport uses.
    pub credentials: Arc<Credentials>,
    /// The present certificate and the trusted CAs.
    pub kept: StoredCertificate,
    /// The directory in which they are stored.
    pub directory: PathBuf,
    /// How often to ask a member.
    pub check_every: Duration,
    /// Where to ask once the certificate has expired, besides the known members. No peer is connected then.
    pub candidates: Option<Candidates>,
}

impl CertificateRenewer {
    /// Creates it with the usual interval.
    #[must_use]
    pub const fn new(
        transport: Transport,
        credentials: Arc<Credentials>,
        kept: StoredCertificate,
        directory: PathBuf,
    ) -> Self {
        Self { transport, credentials, kept, directory, check_every: CHECK_EVERY, candidates: None }
    }

    /// Renews the certificate when [it is due](Credentials::is_due), and when another CA has begun to sign. Trusts new
    /// CAs at once if their list is signed by a CA that is trusted already. Invalid answers change nothing.
    pub async fn run(mut self, stop: CancellationToken) {
        let mut asked_last = None;
        let mut complained = None;
        while stop.run_until_cancelled(sleep(self.check_every)).await.is_some() {
            let mut round = pin!(self.round(&mut asked_last));
            match stop.run_until_cancelled(round.as_mut()).await {
                // A write can't be cancelled. It would change the data directory after the node has released it.
                None => return drop(timeout(FINISH_WITHIN, round).await),
                Some(Ok(())) => complained = None,
                Some(Err(error)) => {
                    if complained.as_ref() != Some(&error) {
                        warn!(
                            error,
                            "could not check the node certificate; the current one stays in use"
                        );
                        complained = Some(error);
                    }
                }
            }
        }
    }

    async fn round(&mut self, asked_last: &mut Option<NodeId>) -> Result<(), String> {
        let has_expired = self.credentials.validity().1 <= UnixMillis::now();
        if has_expired && let Some(candidates) = self.candidates.as_ref() {
            let directory = self.directory.clone();
            let known = spawn_blocking(move || KnownMembers::load(&directory)).await;
            let candidates = &known.unwrap_or_default().and(candidates);
            return match (ExpiredRenewal { expired: &self.kept, candidates }).ask_all().await {
                Ok(renewed) => self.install(renewed).await.map_err(|error| error.to_string()),
                Err(NotRenewed::Refused(reason)) => Err(reason),
                Err(NotRenewed::NotYet(reasons)) => Err(Waiting::Expired { reasons }.to_string()),
            };
        }
        let mut peers: Vec<_> =
            self.transport.connected().into_iter().map(|peer| peer.node).collect();
        peers.sort_by_key(|peer| Some(*peer) != *asked_last);
        let mut problem = "no connected member has the CA's key".to_owned();
        for peer in peers {
            if let Some(RenewalReply::Authorities(bundle)) =
                self.ask(peer, &RenewalRequest::Authorities).await
            {
                match self.take(peer, &bundle).await {
                    Ok(()) => {
                        *asked_last = Some(peer);
                        return Ok(());
                    }
                    // The clock of this member may be wrong. The next member may have the right time.
                    Err(error) => problem = format!("{peer}: {error}"),
                }
            }
        }
        Err(problem)
    }

    /// Renews the certificate or updates the trusted CAs, if the received list requires it.
    async fn take(&mut self, peer: NodeId, bundle: &TrustBundle) -> Result<(), AuthorityError> {
        let now = UnixMillis::now();
        let (authorities, signer) = bundle.check(self.kept.authorities(), now)?;
        // The answer to a renewal includes the new list of CAs. It is not applied earlier, because it may no longer
        // contain the CA that signed the present certificate.
        if self.credentials.is_due(now) || self.kept.issuer() != Some(&signer) {
            self.renew(peer).await
        } else {
            self.trust(authorities).await
        }
    }

    async fn ask(&self, peer: NodeId, ask: &RenewalRequest) -> Option<RenewalReply> {
        let request = wire::encode(ask);
        let asked = self.transport.request(peer, Protocol::Sign, &request, ANSWER_WITHIN).await;
        match wire::decode(&asked.ok()?) {
            Ok(reply) => Some(reply),
            Err(error) => {
                warn!(node = %peer, %error, "received an unreadable answer about certificates");
                None
            }
        }
    }

    /// Stores the new CAs before it uses them, so that they are still trusted after a restart.
    async fn trust(
        &mut self,
        authorities: Vec<CertificateDer<'static>>,
    ) -> Result<(), AuthorityError> {
        if authorities == self.kept.authorities() {
            return Ok(());
        }
        let kept = self.kept.trusting(authorities)?;
        let kept = self.save(kept).await?;
        kept.trust(&self.credentials)?;
        info!(
            authorities = kept.authorities().len(),
            "the cluster's certificate authorities have changed"
        );
        self.kept = kept;
        Ok(())
    }

    async fn renew(&mut self, peer: NodeId) -> Result<(), AuthorityError> {
        let request = SigningRequest::new(self.credentials.identity())?;
        let ask = RenewalRequest::Certificate { request: request.der().to_vec() };
        match self.ask(peer, &ask).await {
            Some(RenewalReply::Certificate(signed)) => self.accept(request, signed).await,
            Some(RenewalReply::Refused { reason }) => {
                warn!(node = %peer, reason, "the node certificate was not renewed");
                Ok(())
            }
            Some(RenewalReply::Authorities(_) | RenewalReply::NoKey) | None => Ok(()),
        }
    }

    async fn accept(
        &mut self,
        request: SigningRequest,
        signed: SignedCertificate,
    ) -> Result<(), AuthorityError> {
        let own = self.credentials.identity();
        let trusted = self.kept.authorities();
        self.install(signed.into_stored(request, own, trusted, UnixMillis::now())?).await
    }

    /// Stores the certificate before it is used. After a restart, peers then see the same one.
    async fn install(&mut self, kept: StoredCertificate) -> Result<(), AuthorityError> {
        let kept = self.save(kept).await?;
        kept.install(&self.credentials)?;
        metrics::counter!("apolo_transport_renewals_total").increment(1);
        info!(identity = %kept.identity(), "a member renewed this node's certificate");
        self.kept = kept;
        Ok(())
    }

    /// Uses another thread, because this one must not wait for the disk.
    async fn save(&self, kept: StoredCertificate) -> Result<StoredCertificate, AuthorityError> {
        let directory = self.directory.clone();
        let saving = spawn_blocking(move || kept.save(&directory).map(|()| kept));
        saving.await.expect("saving a certificate does not panic")
    }
}
