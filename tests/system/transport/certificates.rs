//! Tests that only a correct node certificate of this cluster can open a stream, and that each fault in a certificate
//! has its own reason.

use std::time::Duration;

use harness::{
    anywhere,
    transport::{CLUSTER, HOUR, ask, ca, calm, connected, server, start, within},
    until,
};

use apolo::{
    model::{BootEpoch, ClusterId, NodeId, UnixMillis},
    transport::{
        CertificateIdentity, CloseCode, Credentials, PeerRefusal, Protocol, Transport,
        TransportOptions,
    },
};
use rcgen::{CertificateParams, ExtendedKeyUsagePurpose, date_time_ymd};
use uuid::Uuid;

use super::support::raw::{self, Pair, dns, fate, names, uri};

/// Connects with `pair`, and expects exactly this refusal and no stream.
async fn refused(node: &Transport, pair: Option<Pair>, reason: PeerRefusal) {
    let before: Vec<_> =
        PeerRefusal::ALL.iter().map(|kind| node.counters().refusals(*kind)).collect();
    let endpoint = raw::client(pair, b"apolo/1");

    let error = within("the connection ends", fate(&endpoint, node.address())).await;

    assert!(!matches!(error, quinn::ConnectionError::TimedOut), "{reason:?}: {error}");
    until("it is counted", async || node.counters().refusals(reason) > before[reason as usize])
        .await;
    for (kind, before) in PeerRefusal::ALL.into_iter().zip(before) {
        let grown = node.counters().refusals(kind) - before;
        assert_eq!(grown, u64::from(kind == reason), "{kind:?}, and {reason:?} was expected");
    }
    assert_eq!(node.counters().served(), 0);
    assert_eq!(node.counters().connections(), 0);
}

#[tokio::test]
async fn no_certificate_is_refused() {
    let node = ca().node(1, 1);

    refused(&node, None, PeerRefusal::NoCertificate).await;
    node.stop().await;
}

#[tokio::test]
async fn certificates_of_others_are_refused() {
    let own = ca();
    let other = ca();
    let node = own.node(1, 1);
    let elsewhere = CertificateIdentity::server(ClusterId(Uuid::from_u128(0xbad)), NodeId(2));
    let honest = names(&server(2));

    refused(&node, Some(raw::self_signed(honest.clone())), PeerRefusal::UnknownAuthority).await;
    let foreign = raw::forge(&other.path(), honest.clone(), |_| {});
    refused(&node, Some(foreign), PeerRefusal::UnknownAuthority).await;
    let valid_elsewhere = raw::forge(&other.path(), names(&elsewhere), |_| {});
    refused(&node, Some(valid_elsewhere), PeerRefusal::UnknownAuthority).await;
    let same_authority = raw::forge(&own.path(), names(&elsewhere), |_| {});
    refused(&node, Some(same_authority), PeerRefusal::OtherCluster).await;
    node.stop().await;
}

#[tokio::test]
async fn certificates_outside_their_validity_are_refused() {
    let ca = ca();
    let node = ca.node(1, 1);
    let honest = names(&server(2));
    let expired = |params: &mut CertificateParams| {
        (params.not_before, params.not_after) =
            (date_time_ymd(2019, 12, 31), date_time_ymd(2020, 1, 1));
    };
    let future = |params: &mut CertificateParams| params.not_before = date_time_ymd(2090, 1, 1);

    let hello = raw::hello(CLUSTER, NodeId(2), BootEpoch(1), 0);
    let cases: [(fn(&mut CertificateParams), _); 2] =
        [(expired, PeerRefusal::Expired), (future, PeerRefusal::NotYetValid)];

    for (change, reason) in cases {
        let pair = raw::forge(&ca.path(), honest.clone(), change);
        let endpoint = raw::client(Some(pair), b"apolo/1");
        // Such a node may only exchange a hello, which tells both sides the other's clock.
        let greeted = raw::greeted(&endpoint, node.address(), &hello).await;
        let connection = greeted.expect("it is told this node's clock");

        let error = within("the connection ends", connection.closed()).await;

        let quinn::ConnectionError::ApplicationClosed(close) = error else { panic!("{error}") };
        assert_eq!(close.error_code.into_inner(), CloseCode::Certificate as u64);
        assert_eq!(node.counters().refusals(reason), 1);
        assert_eq!((node.counters().served(), node.counters().connections()), (0, 0));
    }
    node.stop().await;
}

#[tokio::test]
async fn certificates_with_other_names_are_refused() {
    let ca = ca();
    let node = ca.node(1, 1);
    let own = server(2);
    let [uri_name, dns_name] = [uri(&own.uri()), dns(&own.dns_name())];
    let role = own.uri().replace("/server/", "/admin/");
    let upper = own.uri().to_uppercase();
    let cases = [
        (vec![], PeerRefusal::UriMissing),
        (vec![dns_name.clone()], PeerRefusal::UriMissing),
        (vec![uri_name.clone()], PeerRefusal::ForeignName),
        (vec![uri_name.clone(), uri(&server(3).uri()), dns_name.clone()], PeerRefusal::UriMany),
        (
            vec![uri_name.clone(), uri("https://example.com/"), dns_name.clone()],
            PeerRefusal::UriMany,
        ),
        (vec![uri("spiffe://x/server/1"), dns_name.clone()], PeerRefusal::UriMalformed),
        (vec![uri(&upper), dns_name.clone()], PeerRefusal::UriMalformed),
        (vec![uri(&role), dns_name.clone()], PeerRefusal::RoleUnknown),
        (vec![uri_name.clone(), dns("*.apolo")], PeerRefusal::ForeignName),
        (vec![uri_name.clone(), dns(&server(3).dns_name())], PeerRefusal::ForeignName),
        (vec![uri_name.clone(), dns_name.clone(), dns("*.apolo")], PeerRefusal::ForeignName),
    ];

    for (names, reason) in cases {
        refused(&node, Some(raw::forge(&ca.path(), names, |_| {})), reason).await;
    }
    node.stop().await;
}

#[tokio::test]
async fn a_certificate_for_another_purpose_is_refused() {
    let ca = ca();
    let node = ca.node(1, 1);
    let pair = raw::forge(&ca.path(), names(&server(2)), |params| {
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    });

    refused(&node, Some(pair), PeerRefusal::OtherPurpose).await;
    node.stop().await;
}

#[tokio::test]
async fn an_honest_certificate_is_taken_beside_all_these() {
    let ca = ca();
    let node = ca.node(1, 1);
    let endpoint = raw::client(Some(raw::forge(&ca.path(), names(&server(2)), |_| {})), b"apolo/1");
    let hello = raw::hello(CLUSTER, NodeId(2), BootEpoch(1), 0);

    let greeted = raw::greeted(&endpoint, node.address(), &hello).await;

    assert!(greeted.is_ok(), "{greeted:?}");
    assert_eq!(connected(&node, 2, |_| true).await.node, NodeId(2));
    node.stop().await;
}

/// The members of a new cluster change to its certificates at different moments.
#[tokio::test]
async fn a_dialler_waits_for_a_node_that_is_still_joining_and_counts_no_refusal() {
    let ca = ca();
    let joining = ca.credentials(&CertificateIdentity::joiner(NodeId(2)), HOUR);
    let two = start(TransportOptions::quic(anywhere(), joining, BootEpoch(1)));
    let [one, three] = [ca.node(1, 1), ca.node(3, 1)];

    one.peer(NodeId(2), two.address());
    three.peer(NodeId(4), two.address());
    until("it has tried again", async || one.counters().dials() > 2).await;

    assert!(one.connected().is_empty());
    assert_eq!(one.counters().refusals(PeerRefusal::OtherNode), 0);
    until("a wrong id is refused", async || three.counters().refusals(PeerRefusal::OtherNode) > 0)
        .await;
    for node in [one, two, three] {
        node.stop().await;
    }
}

#[tokio::test]
async fn a_dialler_refuses_another_node_at_the_address() {
    let ca = ca();
    let [one, three] = [ca.node(1, 1), ca.node(3, 1)];

    one.peer(NodeId(2), three.address());
    until("it is refused", async || one.counters().refusals(PeerRefusal::OtherNode) > 0).await;

    assert!(one.connected().is_empty());
    assert_eq!(three.counters().served(), 0);
    one.stop().await;
    three.stop().await;
}

#[tokio::test]
async fn a_dialler_refuses_a_server_of_another_ca() {
    let own = ca();
    let other = ca();
    let one = own.node(1, 1);
    let false_two = other.node(2, 1);

    one.peer(NodeId(2), false_two.address());
    until("it is refused", async || one.counters().refusals(PeerRefusal::UnknownAuthority) > 0)
        .await;

    assert_eq!(false_two.counters().served(), 0);
    let meeting = one.meet(false_two.address(), Duration::from_secs(20)).await;
    assert!(meeting.is_err(), "{meeting:?}");
    one.stop().await;
    false_two.stop().await;
}

#[tokio::test]
async fn two_clusters_with_the_same_ca_never_connect() {
    let ca = ca();
    let one = ca.node(1, 1);
    let elsewhere = CertificateIdentity::server(ClusterId(Uuid::from_u128(0xbad)), NodeId(2));
    let credentials =
        Credentials::from_authority(&ca.authority, &elsewhere, UnixMillis::now()).unwrap();
    let mut options = TransportOptions::quic(anywhere(), credentials, BootEpoch(1));
    options.timings = calm();
    let stranger = start(options);

    stranger.peer(NodeId(1), one.address());
    one.peer(NodeId(2), stranger.address());
    let meeting = stranger.meet(one.address(), Duration::from_secs(20)).await;

    assert!(meeting.is_err(), "{meeting:?}");
    until("both refuse", async || {
        [&one, &stranger].iter().any(|node| node.counters().refusals(PeerRefusal::OtherCluster) > 0)
    })
    .await;
    assert!(one.connected().is_empty() && stranger.connected().is_empty());
    assert_eq!(one.counters().served() + stranger.counters().served(), 0);
    let asked = one.request(NodeId(2), Protocol::Raft, b"x", Duration::from_millis(100)).await;
    assert!(asked.is_err());
    one.stop().await;
    stranger.stop().await;
}

#[tokio::test]
async fn a_node_id_unlike_the_certificates_is_refused_with_a_reason() {
    let ca = ca();
    let [one, three] = [ca.node(1, 1), ca.node(3, 1)];
    one.peer(NodeId(3), three.address());
    ask(&one, 3).await.unwrap();
    let served = one.counters().served();
    let pair = raw::forge(&ca.path(), names(&server(2)), |_| {});
    let endpoint = raw::client(Some(pair), b"apolo/1");

    let as_three = raw::hello(CLUSTER, NodeId(3), BootEpoch(9), 0);
    let error = raw::greeted(&endpoint, one.address(), &as_three).await.unwrap_err();

    let quinn::ConnectionError::ApplicationClosed(close) = error else { panic!("{error}") };
    assert_eq!(close.error_code.into_inner(), 5);
    let reason = String::from_utf8_lossy(&close.reason).into_owned();
    assert!(reason.contains("the hello names node 0000000000000003"), "{reason}");
    assert_eq!(connected(&one, 3, |_| true).await.boot, BootEpoch(1));
    assert_eq!(one.counters().served(), served);
    one.stop().await;
    three.stop().await;
}
