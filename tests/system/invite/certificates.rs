//! Tests how nodes without the CA's key renew their certificates, and follow a rotation of the CA, while requests go
//! on.

use std::{future::poll_fn, pin::pin, time::Duration};

use apolo::{
    model::{NodeId, UnixMillis},
    transport::{CaRotation, CaRotationStage, CertificateRenewal, StoredCertificate, renew},
};
use harness::{
    transport::{HOUR, ca, connected, introduce, server, within},
    until,
};
use tokio_util::sync::CancellationToken;

use super::{Member, OFTEN, given, given_at, guest};
use crate::transport::support::{
    load::Load,
    raw::{self, fate, forge, names},
};

#[tokio::test(flavor = "multi_thread")]
async fn a_member_renews_the_certificate_of_one_that_has_no_key() {
    let ca = ca();
    let lifetime = Duration::from_secs(9);
    let one = Member::start(&ca).await;
    one.signs(&ca, lifetime);
    one.raft.add_learner(NodeId(2)).await.expect("a learner");
    let directory = tempfile::tempdir().expect("a directory");
    let (two, credentials, renewing) = guest(given(&ca, 2, lifetime), directory.path());
    let first = credentials.validity();
    let stop = CancellationToken::new();
    introduce((&one.transport, 1), (&two, 2));
    connected(&one.transport, 2, |_| true).await;
    let load = Load::between((&one.transport, 1), (&two, 2));
    let task = tokio::spawn(renewing.run(stop.clone()));

    until("the first certificate is over", async || UnixMillis::now() > first.1).await;
    load.end().await;
    // Stop renewing, so that the certificate does not change between the two comparisons below.
    stop.cancel();
    task.await.expect("it ends");

    let kept = StoredCertificate::load(directory.path()).expect("readable").expect("it is kept");
    assert_eq!(kept.credentials().expect("a certificate").validity(), credentials.validity());
    assert!(credentials.validity().1 > first.1);
    two.stop().await;
    one.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stop_waits_for_a_renewal_that_has_begun() {
    let ca = ca();
    let one = Member::start(&ca).await;
    one.signs(&ca, HOUR);
    one.raft.add_learner(NodeId(2)).await.expect("a learner");
    let directory = tempfile::tempdir().expect("a directory");
    let (two, credentials, renewing) =
        guest(given(&ca, 2, Duration::from_secs(120)), directory.path());
    let first = credentials.validity();
    let stop = CancellationToken::new();
    assert!(credentials.is_due(UnixMillis::now()));
    introduce((&one.transport, 1), (&two, 2));
    connected(&two, 1, |_| true).await;
    let mut run = pin!(renewing.run(stop.clone()));

    let stopped_once_it_has_asked = poll_fn(|context| {
        if one.transport.counters().served() > 0 {
            stop.cancel();
        }
        run.as_mut().poll(context)
    });
    within("it ends", stopped_once_it_has_asked).await;

    let kept = StoredCertificate::load(directory.path()).expect("readable").expect("it is kept");
    assert_eq!(kept.credentials().expect("a certificate").validity(), credentials.validity());
    assert_ne!(credentials.validity(), first);
    two.stop().await;
    one.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_certificate_that_was_signed_while_a_clock_was_ahead_is_renewed_once_it_is_right() {
    let ca = ca();
    let one = Member::start(&ca).await;
    one.signs(&ca, HOUR);
    one.raft.add_learner(NodeId(2)).await.expect("a learner");
    let directory = tempfile::tempdir().expect("a directory");
    let now = UnixMillis::now();
    let ahead = given_at(&ca, 2, HOUR, now.plus(3 * HOUR));
    let (two, credentials, renewing) = guest(ahead, directory.path());
    assert!(credentials.validity().0 > now);
    let stop = CancellationToken::new();
    introduce((&one.transport, 1), (&two, 2));

    let task = tokio::spawn(renewing.run(stop.clone()));

    until("its certificate is valid", async || credentials.validity().0 <= UnixMillis::now()).await;
    stop.cancel();
    task.await.expect("it ends");
    two.stop().await;
    one.stop().await;
}

/// A removed node loses access once its certificate expires, because no member signs the next one.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_is_no_member_gets_no_new_certificate_and_is_cut_off_when_its_own_ends() {
    let ca = ca();
    let one = Member::start(&ca).await;
    one.signs(&ca, HOUR);
    let directory = tempfile::tempdir().expect("a directory");
    let (two, credentials, renewing) =
        guest(given(&ca, 2, Duration::from_secs(5)), directory.path());
    let first = credentials.validity();
    let stop = CancellationToken::new();
    two.peer(NodeId(1), one.transport.address());
    connected(&one.transport, 2, |_| true).await;
    let task = tokio::spawn(renewing.run(stop.clone()));

    until("it is cut off", async || one.transport.connected().is_empty()).await;

    assert!(UnixMillis::now() >= first.1);
    assert_eq!(credentials.validity(), first);
    assert!(StoredCertificate::load(directory.path()).expect("readable").is_none());
    stop.cancel();
    task.await.expect("it ends");
    two.stop().await;
    one.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_ca_is_rotated_under_load_on_nodes_with_and_without_its_key() {
    let ca = ca();
    let one = Member::start(&ca).await;
    one.signs(&ca, HOUR);
    one.raft.add_learner(NodeId(2)).await.expect("a learner");
    let directory = tempfile::tempdir().expect("a directory");
    let (two, credentials, renewing) = guest(given(&ca, 2, HOUR), directory.path());
    let stop = CancellationToken::new();
    let old = ca.authority.pin();
    let renewal = CertificateRenewal { directory: ca.path(), lifetime: HOUR, check_every: OFTEN };
    let tasks = [
        tokio::spawn(renew(renewal, one.credentials.clone(), stop.clone())),
        tokio::spawn(renewing.run(stop.clone())),
    ];
    introduce((&one.transport, 1), (&two, 2));
    connected(&one.transport, 2, |_| true).await;
    let load = Load::between((&one.transport, 1), (&two, 2));
    let trusted = || {
        let kept = StoredCertificate::load(directory.path()).expect("readable");
        kept.map_or(1, |kept| kept.authorities().len())
    };
    let step = |expected| {
        let now = UnixMillis::now();
        let roll = CaRotation::look(&ca.path(), now).and_then(|roll| roll.step(&ca.path(), now));
        assert_eq!(roll.expect("a step").stage, expected);
    };

    step(CaRotationStage::Both);
    until("the one without the key trusts both", async || trusted() == 2).await;
    load.goes_on().await;
    assert_eq!([&one.credentials, &credentials].map(|own| own.pin()), [Some(old); 2]);

    step(CaRotationStage::Switched);
    let switched = || [&one.credentials, &credentials].iter().all(|own| own.pin() != Some(old));
    until("both have leaves of the new one", async || switched()).await;
    // In production, a day passes between the last two steps, in which connections with the old certificates are
    // replaced. Here the test replaces the connection.
    let mut seen = one.transport.watch(NodeId(2)).expect("it was named");
    seen.mark_unchanged();
    one.transport.refresh(NodeId(2));
    until("a new connection has taken over", async || {
        let single = [&one.transport, &two].iter().all(|own| own.counters().connections() == 1);
        single && seen.has_changed().unwrap_or(false)
    })
    .await;
    load.goes_on().await;

    let late = forge(&ca.path(), names(&server(3)), |_| {});
    step(CaRotationStage::Single);
    until("the old one is trusted no more", async || trusted() == 1).await;
    load.end().await;
    let endpoint = raw::client(Some(late), b"apolo/1");
    let connected = endpoint.connect(one.transport.address(), "meet.apolo").expect("a name");
    assert!(within("the new one's certificate is good", connected.into_future()).await.is_ok());

    assert!(one.raft.is_leader());
    stop.cancel();
    for task in tasks {
        task.await.expect("it ends");
    }
    two.stop().await;
    one.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn after_the_last_step_a_certificate_of_the_old_ca_is_refused() {
    let ca = ca();
    let stolen = forge(&ca.path(), names(&server(3)), |_| {});
    let now = UnixMillis::now();
    let mut roll = CaRotation::look(&ca.path(), now).expect("an authority");
    for _ in 0..3 {
        roll = roll.step(&ca.path(), now).expect("a step");
    }
    let one = Member::start(&ca).await;
    let stop = CancellationToken::new();
    let renewal = CertificateRenewal { directory: ca.path(), lifetime: HOUR, check_every: OFTEN };
    let task = tokio::spawn(renew(renewal, one.credentials.clone(), stop.clone()));
    let old = ca.authority.pin();
    until("its certificate is a new one", async || one.credentials.pin() != Some(old)).await;

    let endpoint = raw::client(Some(stolen), b"apolo/1");
    let error = within("it is refused", fate(&endpoint, one.transport.address())).await;

    assert!(!matches!(error, quinn::ConnectionError::LocallyClosed), "{error}");
    assert_eq!(one.transport.counters().served(), 0);
    stop.cancel();
    task.await.expect("it ends");
    one.stop().await;
}
