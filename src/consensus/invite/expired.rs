//! Renews a certificate that has expired, with which a node can no longer connect to its peers.
//!
//! The node asks at the join endpoint of a member with the CA's key. That needs no quorum, because the cluster may have
//! none until this node is back.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    time::Duration,
};

use tokio::{sync::watch, time::sleep};

use super::{
    enrol::{ANSWER_WITHIN, LEARNT_MAX, MEET_WITHIN},
    wire::{self, ExpiredRequest, JoinResponse, SignedCertificate},
};
use crate::cluster::{Candidates, Waiting};
use crate::transport::{
    AuthorityError, JoinConnection, JoinError, SigningRequest, StoredCertificate,
};
use apolo_base::log::warn;
use apolo_base::model::UnixMillis;

/// The pause between two attempts. The member with the key may still be booting.
const AGAIN_AFTER: Duration = Duration::from_secs(1);

/// Why no member has renewed the certificate.
#[derive(Debug)]
pub(super) enum NotRenewed {
    /// A member has refused for good, for this reason.
    Refused(String),
    /// Another attempt may work. Contains each address with its reason.
    NotYet(BTreeMap<String, String>),
}

/// The renewal of an expired certificate.
#[derive(Debug)]
pub struct ExpiredRenewal<'a> {
    /// The certificate.
    pub expired: &'a StoredCertificate,
    /// The configured peers, and the known members.
    pub candidates: &'a Candidates,
}

impl ExpiredRenewal<'_> {
    /// Asks until a member renews the certificate, and shows the reasons in `waiting`. The caller stores the result.
    ///
    /// # Errors
    ///
    /// The reason for which a member has refused for good.
    pub async fn run(
        &self,
        waiting: &watch::Sender<Option<Waiting>>,
    ) -> Result<StoredCertificate, String> {
        let show = |reasons| {
            let now = Waiting::Expired { reasons };
            if waiting.borrow().as_ref() != Some(&now) {
                warn!("{now}");
                waiting.send_replace(Some(now));
            }
        };
        loop {
            match self.ask_all().await {
                Ok(renewed) => return Ok(renewed),
                Err(NotRenewed::NotYet(reasons)) => show(reasons),
                Err(NotRenewed::Refused(reason)) => {
                    show(BTreeMap::from([("the cluster".to_owned(), reason.clone())]));
                    return Err(reason);
                }
            }
            sleep(AGAIN_AFTER).await;
        }
    }

    /// Asks each candidate once, and the members that these name.
    pub(super) async fn ask_all(&self) -> Result<StoredCertificate, NotRenewed> {
        let resolution = self.candidates.resolve().await;
        let mut reasons: BTreeMap<_, _> = resolution.failures.iter().cloned().collect();
        let mut unasked = resolution.addresses.clone();
        let mut asked = BTreeSet::new();
        while let Some(address) = unasked.pop_first()
            && asked.len() < LEARNT_MAX
        {
            asked.insert(address);
            let reason = match self.ask(address).await {
                Ok((JoinResponse::In { signed, .. }, request)) => {
                    match self.accept(request, signed) {
                        Ok(renewed) => return Ok(renewed),
                        Err(error) => error.to_string(),
                    }
                }
                Ok((JoinResponse::Refused { reason }, _)) => {
                    return Err(NotRenewed::Refused(reason));
                }
                Ok((JoinResponse::NoKey { members }, _)) => {
                    unasked.extend(members.into_iter().filter(|member| !asked.contains(member)));
                    "it does not have the CA's key".to_owned()
                }
                Ok((JoinResponse::Later { reason }, _)) | Err(reason) => reason,
            };
            reasons.insert(address.to_string(), reason);
        }
        Err(NotRenewed::NotYet(reasons))
    }

    async fn ask(&self, address: SocketAddr) -> Result<(JoinResponse, SigningRequest), String> {
        let connection = self.connect(address).await?;
        if connection.member().cluster != self.expired.identity().cluster {
            return Err("it belongs to another cluster".to_owned());
        }
        let request = SigningRequest::renewing(self.expired).map_err(|error| error.to_string())?;
        let certificate = self.expired.der().to_vec();
        let bytes = ExpiredRequest { certificate, request: request.der().to_vec() }.encode();
        let answer =
            connection.ask(&bytes, ANSWER_WITHIN).await.map_err(|error| error.to_string())?;
        let answer =
            wire::decode(&answer).map_err(|error| format!("unexpected answer: {error}"))?;
        Ok((answer, request))
    }

    /// While the CA is being replaced, the member's certificate may be from either one.
    async fn connect(&self, address: SocketAddr) -> Result<JoinConnection, String> {
        let mut problem = "no CA is trusted".to_owned();
        for pin in self.expired.pins() {
            match JoinConnection::at(address, pin, MEET_WITHIN).await {
                Ok(connection) => return Ok(connection),
                Err(JoinError::Foreign(refusal)) => {
                    problem = format!("its certificate is refused: {refusal}");
                }
                Err(JoinError::Shut(_)) => return Err("it is not running as a member".to_owned()),
                Err(error) => return Err(error.to_string()),
            }
        }
        Err(problem)
    }

    fn accept(
        &self,
        request: SigningRequest,
        signed: SignedCertificate,
    ) -> Result<StoredCertificate, AuthorityError> {
        signed.into_stored(
            request,
            self.expired.identity(),
            self.expired.authorities(),
            UnixMillis::now(),
        )
    }
}
