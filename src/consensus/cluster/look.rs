//! Asks the nodes at several addresses at once.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    time::Duration,
};

use futures_util::{
    FutureExt as _,
    stream::{StreamExt as _, iter},
};
use tokio::time::timeout;

use crate::transport::{
    CertificateIdentity, CertificateRole, CloseCode, ConnectionEnded, Meeting, PeerRefusal,
    Transport, TransportError,
};
use apolo_base::model::NodeId;

use super::{AskingNode, Candidates, PeerAnswer, PeerQuestion};

/// How long one address may take in all. A handshake and an answer take three round trips.
pub(super) const ANSWER_WITHIN: Duration = Duration::from_secs(1);

/// The same for a promise, which also takes four syncs of up to 500 ms each.
pub(super) const PROMISE_WITHIN: Duration = Duration::from_secs(5);

/// How many addresses are asked at the same time. Each costs a handshake.
const ASKED_MAX: usize = 32;

/// The result of asking one address.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) enum QuestionOutcome {
    /// There was no answer.
    Silent,
    /// The address is this node's own.
    Myself,
    /// The node there is a member of another cluster. TLS refuses the connection, so nothing more is known.
    Foreign,
    /// The answer can't be used, for this reason.
    Unclear(String),
    /// The answer, and the node that sent it.
    Answer(NodeId, PeerAnswer),
}

/// Asks all `addresses` the same question.
pub(super) async fn ask_all(
    transport: &Transport,
    addresses: BTreeSet<SocketAddr>,
    question: &[u8],
) -> BTreeMap<SocketAddr, QuestionOutcome> {
    let mut asked = Vec::with_capacity(addresses.len());
    for address in addresses {
        asked.push(
            ask(transport, address, question, ANSWER_WITHIN)
                .map(move |reply| (address, reply))
                .boxed(),
        );
    }
    iter(asked).buffer_unordered(ASKED_MAX).collect().await
}

/// Finds members of the caller's cluster: those that answer at `candidates`, and those that they report.
pub async fn members(
    transport: &Transport,
    candidates: &Candidates,
    name: &str,
) -> Vec<(NodeId, SocketAddr)> {
    let own = *transport.identity();
    let from = AskingNode { node: own.node, name: name.to_owned(), boot: transport.boot() };
    let question = PeerQuestion::WhoAreYou { from, sees: BTreeSet::from([own.node]) };
    let addresses = candidates.resolve().await.addresses;
    let mut found = Vec::new();
    for (address, reply) in ask_all(transport, addresses, &question.encode()).await {
        if let QuestionOutcome::Answer(node, PeerAnswer::Member { cluster, peers, .. }) = reply
            && cluster == own.cluster
        {
            found.push((node, address));
            found.extend(peers.into_iter().map(|peer| (peer.node, peer.address)));
        }
    }
    found
}

/// Asks one address.
pub(super) async fn ask(
    transport: &Transport,
    address: SocketAddr,
    question: &[u8],
    within: Duration,
) -> QuestionOutcome {
    let asked = async {
        let meeting = match transport.meet(address, ANSWER_WITHIN).await {
            Ok(meeting) => meeting,
            Err(ended) => return unmet(&ended),
        };
        match meeting.ask(question, within).await {
            Ok(bytes) => match PeerAnswer::decode(&bytes) {
                Ok(answer) => check(&meeting, answer),
                Err(error) => QuestionOutcome::Unclear(error.to_string()),
            },
            Err(error @ TransportError::Refused { .. }) => {
                QuestionOutcome::Unclear(error.to_string())
            }
            Err(_) => QuestionOutcome::Silent,
        }
    };
    timeout(within, asked).await.unwrap_or(QuestionOutcome::Silent)
}

fn unmet(ended: &ConnectionEnded) -> QuestionOutcome {
    match ended {
        ConnectionEnded::ByPeer { .. } if ended.is(CloseCode::Myself) => QuestionOutcome::Myself,
        ConnectionEnded::ByPeer { .. } if ended.is(CloseCode::Stopping) => QuestionOutcome::Silent,
        ConnectionEnded::Handshake { .. } if ended.refusal() == Some(PeerRefusal::OtherCluster) => {
            QuestionOutcome::Foreign
        }
        ConnectionEnded::ByPeer { .. } | ConnectionEnded::Handshake { .. } => {
            QuestionOutcome::Unclear(ended.to_string())
        }
        ConnectionEnded::ByUs | ConnectionEnded::Silent | ConnectionEnded::Failed { .. } => {
            QuestionOutcome::Silent
        }
    }
}

/// Accepts an answer only if the node and the cluster in it match the certificate.
fn check(meeting: &Meeting, answer: PeerAnswer) -> QuestionOutcome {
    let node = meeting.peer().node;
    let says_another = answer.who().is_some_and(|(says, _)| says != node);
    if says_another || !fits(&meeting.identity(), &answer) {
        return QuestionOutcome::Unclear(format!(
            "the answer of node {node} does not match its certificate"
        ));
    }
    QuestionOutcome::Answer(node, answer)
}

fn fits(proven: &CertificateIdentity, answer: &PeerAnswer) -> bool {
    let is_member = proven.role == CertificateRole::Server;
    match answer {
        PeerAnswer::Empty { .. } | PeerAnswer::Lost { .. } => !is_member,
        PeerAnswer::Member { cluster, .. } => is_member && *cluster == proven.cluster,
        PeerAnswer::Promised { cluster, .. } => !is_member || *cluster == proven.cluster,
        PeerAnswer::Kept | PeerAnswer::Refused { .. } => true,
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use apolo_base::model::ClusterId;

    #[test]
    fn only_a_members_certificate_makes_a_member() {
        let cluster = |id| ClusterId(Uuid::from_u128(id));
        let node = NodeId(1);
        let name = "a".to_owned();
        let member =
            PeerAnswer::Member { node, name: name.clone(), cluster: cluster(7), peers: vec![] };
        let empty = PeerAnswer::Empty { node, name, expect: 3, sees: BTreeSet::new() };

        assert!(fits(&CertificateIdentity::server(cluster(7), node), &member));
        assert!(!fits(&CertificateIdentity::server(cluster(8), node), &member));
        assert!(!fits(&CertificateIdentity::joiner(node), &member));
        assert!(fits(&CertificateIdentity::joiner(node), &empty));
        assert!(!fits(&CertificateIdentity::server(cluster(7), node), &empty));
    }

    #[test]
    fn a_node_that_stops_is_silent_and_one_that_refuses_is_not() {
        let closed =
            |code: CloseCode| ConnectionEnded::ByPeer { code: code as u64, reason: String::new() };

        assert_eq!(unmet(&closed(CloseCode::Myself)), QuestionOutcome::Myself);
        assert_eq!(unmet(&closed(CloseCode::Stopping)), QuestionOutcome::Silent);
        assert!(matches!(unmet(&closed(CloseCode::NotAdmitted)), QuestionOutcome::Unclear(_)));
        assert_eq!(unmet(&ConnectionEnded::Silent), QuestionOutcome::Silent);
    }
}
