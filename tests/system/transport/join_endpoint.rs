//! Tests joiners without a certificate. They may send one request and get one answer, and they reveal their request
//! only to a member.

use std::{
    net::{IpAddr, SocketAddr},
    sync::{Arc, Mutex},
    time::Duration,
};

use apolo::{
    model::{BootEpoch, NodeId, UnixMillis},
    transport::{
        CertificateAuthority, CertificateIdentity, Credentials, JoinConnection, JoinError,
        JoinHandler, NodeCertificate, PeerRefusal, Pin, Protocol, StreamError, Transport,
        TransportOptions, join,
    },
};
use bytes::Bytes;
use futures_util::future::{BoxFuture, FutureExt as _};
use harness::{
    anywhere,
    transport::{Ca, HOUR, PATIENCE, ca, calm, server, within},
    until,
};
use quinn::{ConnectionError, ConnectionId, Endpoint};

use super::support::raw::{self, names};

/// A join handler that returns each request as its answer, and records it.
#[derive(Clone, Default)]
struct Echo(Arc<Mutex<Vec<Bytes>>>);

impl JoinHandler for Echo {
    fn answer(&self, _source: IpAddr, request: Bytes) -> BoxFuture<'static, Bytes> {
        self.0.lock().expect("no panic").push(request.clone());
        async move { request }.boxed()
    }
}

impl Echo {
    fn heard(&self) -> Vec<Bytes> {
        self.0.lock().expect("no panic").clone()
    }
}

/// Starts a member with an open join endpoint.
fn member(ca: &Ca, node: u64) -> (Transport, Echo) {
    let echo = Echo::default();
    let transport = ca.node(node, 1);
    transport.serve_join_requests(echo.clone());
    (transport, echo)
}

/// A client without a certificate whose first packet marks it as a joiner.
fn joining_endpoint(alpn: &[u8]) -> Endpoint {
    let mut endpoint = raw::client(None, alpn);
    let mut config = raw::config(None, alpn);
    config.initial_dst_cid_provider(Arc::new(|| {
        let mut id = *b"apolo-join0123456789";
        rand::fill(&mut id[10..]);
        ConnectionId::new(&id)
    }));
    endpoint.set_default_client_config(config);
    endpoint
}

async fn join_request(
    endpoint: &Endpoint,
    to: SocketAddr,
) -> Result<quinn::Connection, ConnectionError> {
    within("it ends", endpoint.connect(to, "meet.apolo").expect("a name").into_future()).await
}

#[tokio::test]
async fn a_joiner_that_knows_the_authoritys_key_is_answered_by_a_member() {
    let ca = ca();
    let (one, echo) = member(&ca, 1);

    let join_connection =
        JoinConnection::at(one.address(), ca.authority.pin(), PATIENCE).await.unwrap();
    assert_eq!(join_connection.member(), &server(1));
    assert_eq!(join_connection.authority(), ca.authority.certificate());
    assert!(echo.heard().is_empty(), "nothing is sent before the member has proven itself");
    let answer = join_connection.ask(b"may I", PATIENCE).await.unwrap();

    assert_eq!(answer, "may I");
    assert_eq!(echo.heard(), ["may I"]);
    assert_eq!(one.counters().served(), 0);
    one.stop().await;
}

#[tokio::test]
async fn joiners_are_refused_until_there_is_a_join_handler() {
    let ca = ca();
    let one = ca.node(1, 1);

    let error = JoinConnection::at(one.address(), ca.authority.pin(), PATIENCE).await.unwrap_err();

    assert!(matches!(error, JoinError::Shut(_)), "{error}");
    one.stop().await;
}

/// A client without a certificate can only use the join endpoint, and only with its exact protocol.
#[tokio::test]
async fn without_a_certificate_there_is_no_other_way_in() {
    let ca = ca();
    let (one, echo) = member(&ca, 1);

    for (endpoint, expected) in [
        (joining_endpoint(b"apolo/1"), "any known protocol"),
        (joining_endpoint(b"h3"), "any known protocol"),
        (raw::client(None, b"apolo-join/1"), "any known protocol"),
    ] {
        let error = join_request(&endpoint, one.address()).await.unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
    }
    let error = within("it ends", raw::fate(&raw::client(None, b"apolo/1"), one.address())).await;
    assert!(error.to_string().contains("sent no certificates"), "{error}");

    assert!(echo.heard().is_empty());
    assert_eq!((one.counters().served(), one.counters().connections()), (0, 0));
    one.stop().await;
}

#[tokio::test]
async fn requests_of_member_protocols_reach_only_the_join_handler() {
    let ca = ca();
    let (one, echo) = member(&ca, 1);
    let hello = raw::hello(server(2).cluster, NodeId(2), BootEpoch(1), 0);
    let mut requests = vec![hello];
    requests.extend(Protocol::ALL.map(|protocol| vec![protocol as u8, 0, 0, 0, 1, 42]));

    for request in requests {
        let endpoint = joining_endpoint(b"apolo-join/1");
        let connection = join_request(&endpoint, one.address()).await.unwrap();
        let (mut send, mut receive) = connection.open_bi().await.unwrap();
        send.write_all(&request).await.unwrap();
        let _ = send.finish();
        let _whatever = within("it ends", receive.read_to_end(join::ANSWER_MAX)).await;

        let second = tokio::time::timeout(Duration::from_millis(20), connection.open_bi()).await;
        assert!(!matches!(second, Ok(Ok(_))), "one stream, and no second one");
        connection.close(0_u32.into(), b"");
    }

    assert_eq!((one.counters().served(), one.counters().connections()), (0, 0));
    assert!(one.connected().is_empty());
    assert!(echo.heard().iter().all(|heard| heard.len() < 8), "{:?}", echo.heard());
    one.stop().await;
}

#[tokio::test]
async fn a_joiner_has_one_stream_whose_request_is_short() {
    let ca = ca();
    let (one, echo) = member(&ca, 1);
    for length in [u32::MAX, u32::try_from(join::REQUEST_MAX).unwrap() + 1] {
        let endpoint = joining_endpoint(b"apolo-join/1");
        let connection = join_request(&endpoint, one.address()).await.unwrap();
        let (mut send, _receive) = connection.open_bi().await.unwrap();
        send.write_all(&length.to_be_bytes()).await.unwrap();

        within("it is closed", connection.closed()).await;
    }
    let endpoint = joining_endpoint(b"apolo-join/1");
    let connection = join_request(&endpoint, one.address()).await.unwrap();
    let mut opened = Vec::new();
    while let Ok(stream) =
        tokio::time::timeout(Duration::from_millis(50), connection.open_bi()).await
    {
        opened.push(stream.unwrap());
    }

    assert_eq!(opened.len(), 1);
    assert!(connection.open_uni().now_or_never().is_none());
    assert!(echo.heard().is_empty());
    one.stop().await;
}

/// Silent joiners can take all the places that there are for joiners, but only until they time out. Peers have their
/// own places.
#[tokio::test]
async fn silent_joiners_do_not_keep_others_out_for_long() {
    let ca = ca();
    let (one, _echo) = member(&ca, 1);
    let endpoint = joining_endpoint(b"apolo-join/1");
    let mut silent = Vec::new();
    let refused = loop {
        match join_request(&endpoint, one.address()).await {
            Ok(connection) => silent.push(connection),
            Err(error) => break error,
        }
        assert!(silent.len() <= 64, "joiners are not bounded");
    };
    assert!(refused.to_string().contains("refused"), "{refused}");
    assert_eq!(one.counters().refusals(PeerRefusal::TooMany), 1);
    let two = ca.node(2, 1);
    two.peer(NodeId(1), one.address());
    assert_eq!(
        harness::transport::ask(&two, 1).await.unwrap(),
        "hello",
        "peers have their own places"
    );

    let first = within("it is closed", silent[0].closed()).await;

    assert!(!matches!(first, ConnectionError::LocallyClosed), "{first}");
    let answered = async {
        loop {
            let met = JoinConnection::at(one.address(), ca.authority.pin(), PATIENCE).await;
            if let Ok(join_connection) = met {
                return join_connection.ask(b"may I", PATIENCE).await;
            }
        }
    };
    assert_eq!(within("it is let in", answered).await.unwrap(), "may I");
    one.stop().await;
    two.stop().await;
}

/// A node with another CA, at an address where the joiner expects a member.
fn impostor(certificate: NodeCertificate, ca: &Ca) -> (Transport, Echo) {
    let credentials =
        Credentials::new(certificate, ca.authority.roots().expect("roots")).expect("a certificate");
    let mut options = TransportOptions::quic(anywhere(), credentials, BootEpoch(1));
    options.timings = calm();
    let transport = harness::transport::start(options);
    let echo = Echo::default();
    transport.serve_join_requests(echo.clone());
    (transport, echo)
}

fn minted(
    ca: &Ca,
    identity: &CertificateIdentity,
    lifetime: Duration,
    now: UnixMillis,
) -> NodeCertificate {
    ca.authority.mint(identity, lifetime, now).expect("a certificate")
}

#[tokio::test]
async fn a_joiner_tells_a_false_member_nothing() {
    let real = ca();
    let false_one = ca();
    let now = UnixMillis::now();
    let real_authority = real.authority.certificate().clone();
    let long_ago = UnixMillis(now.0 - 7_200_000);
    let forged = |identity: &CertificateIdentity| {
        let (certificate, key) = raw::forge(&false_one.path(), names(identity), |_| {});
        NodeCertificate::new(vec![certificate], key).signed_by(real_authority.clone())
    };
    let cases = [
        (minted(&false_one, &server(1), HOUR, now), PeerRefusal::UnknownAuthority),
        // The false member has copied the real CA's certificate, which it can get with a join request.
        (forged(&server(1)), PeerRefusal::UnknownAuthority),
        (
            minted(&real, &CertificateIdentity::joiner(NodeId(1)), HOUR, now),
            PeerRefusal::RoleNotAllowed,
        ),
        (minted(&real, &server(1), HOUR, long_ago), PeerRefusal::Expired),
    ];

    for (certificate, expected) in cases {
        let (one, echo) = impostor(certificate, &false_one);

        let error =
            JoinConnection::at(one.address(), real.authority.pin(), PATIENCE).await.unwrap_err();

        assert!(matches!(error, JoinError::Foreign(found) if found == expected), "{error}");
        one.stop().await;
        assert!(echo.heard().is_empty(), "{expected}");
    }
}

#[tokio::test]
async fn a_joining_node_needs_a_new_token_to_trust_a_new_ca() {
    let old = ca();
    let new = ca();
    let (one, _echo) = member(&new, 1);

    let error = JoinConnection::at(one.address(), old.authority.pin(), PATIENCE).await.unwrap_err();

    assert!(matches!(error, JoinError::Foreign(PeerRefusal::UnknownAuthority)), "{error}");
    assert_ne!(old.authority.pin(), new.authority.pin());
    let again = CertificateAuthority::load(&new.path(), UnixMillis::now()).unwrap();
    assert_eq!(again.pin(), new.authority.pin());
    one.stop().await;
}

#[tokio::test]
async fn an_address_without_a_node_counts_as_silent() {
    let unused = std::net::UdpSocket::bind(anywhere()).unwrap();

    let wait = Duration::from_millis(100);
    let met = JoinConnection::at(unused.local_addr().unwrap(), Pin([0; 32]), wait).await;

    assert!(matches!(met, Err(JoinError::Silent)), "{met:?}");
}

#[tokio::test]
async fn a_request_that_is_too_long_is_not_sent() {
    let ca = ca();
    let (one, echo) = member(&ca, 1);
    let join_connection =
        JoinConnection::at(one.address(), ca.authority.pin(), PATIENCE).await.unwrap();

    let error = join_connection.ask(&vec![0; join::REQUEST_MAX + 1], PATIENCE).await.unwrap_err();

    assert!(matches!(error, JoinError::Unanswered(StreamError::TooLarge { .. })), "{error}");
    until("it is gone", async || one.half_open() == 0).await;
    assert!(echo.heard().is_empty());
    one.stop().await;
}
