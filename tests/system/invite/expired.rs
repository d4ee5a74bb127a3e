//! Tests which expired certificates are renewed at the join endpoint.

use std::time::Duration;

use apolo::{
    cluster::{Candidates, Waiting},
    invite::{Admission, ExpiredRenewal},
    model::{BootEpoch, NodeId, UnixMillis},
    state::Command,
    transport::{SigningRequest, StoredCertificate},
};
use harness::{
    transport::{Ca, HOUR, ca, server, within},
    until,
};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::{Member, given, given_at, guest, listen};

const TWO: NodeId = NodeId(2);

/// A member that does not accept tokens yet, as without a quorum. Node 2 is a member too.
async fn member(ca: &Ca) -> Member {
    let member = Member::start(ca).await;
    let admission =
        Admission::new(member.raft.clone(), member.transport.clone(), member.signs(ca, HOUR));
    member.transport.serve_join_requests(admission.without_tokens());
    member.raft.add_learner(TWO).await.expect("a learner");
    member
}

fn days_ago(days: u64) -> UnixMillis {
    UnixMillis(UnixMillis::now().0 - Duration::from_hours(24 * days).as_millis() as u64)
}

fn candidates(member: &Member) -> Candidates {
    Candidates::new(vec![member.transport.address().to_string().parse().expect("a peer")], None)
}

/// The new certificate, or the first reason that the node's status shows.
async fn renew(member: &Member, expired: &StoredCertificate) -> Result<StoredCertificate, String> {
    let (waiting, mut shown) = watch::channel(None::<Waiting>);
    let renewal = ExpiredRenewal { expired, candidates: &candidates(member) };
    let ends = async {
        tokio::select! {
            biased;
            renewed = renewal.run(&waiting) => renewed,
            reason = shown.wait_for(Option::is_some) => Err(reason.expect("it runs").as_ref().expect("a reason").to_string()),
        }
    };
    within("it ends", ends).await
}

async fn is_refused(member: Member, expired: &StoredCertificate, cause: &str) {
    let reason = renew(&member, expired).await.expect_err("a refusal");
    assert!(reason.contains(cause), "{reason}");
    member.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_certificate_is_renewed_for_30_days_after_its_end() {
    let ca = ca();
    let member = member(&ca).await;

    let renewed = renew(&member, &given_at(&ca, 2, HOUR, days_ago(29))).await.unwrap();

    assert_eq!(renewed.identity(), &server(2));
    assert!(renewed.credentials().unwrap().validity().1 > UnixMillis::now());
    is_refused(member, &given_at(&ca, 2, HOUR, days_ago(31)), "over 30 days ago").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_certificate_without_its_key_is_refused() {
    let ca = ca();
    let chain = vec![given_at(&ca, 2, HOUR, days_ago(2)).der().clone()];
    let other_key = SigningRequest::new(&server(2)).unwrap().accept(chain);
    let copied = StoredCertificate::new(other_key, ca.authority.certificates().to_vec()).unwrap();

    is_refused(member(&ca).await, &copied, "key").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_certificate_of_a_ca_that_is_no_longer_trusted_is_refused() {
    let old = ca();
    let ca = ca();
    let both = [old.authority.certificates(), ca.authority.certificates()].concat();
    let expired = given_at(&old, 2, HOUR, days_ago(2)).trusting(both).unwrap();

    is_refused(member(&ca).await, &expired, "no longer trusted").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_is_no_member_is_refused() {
    let ca = ca();

    is_refused(member(&ca).await, &given_at(&ca, 3, HOUR, days_ago(2)), "as a member").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_node_is_refused() {
    let ca = ca();
    let member = member(&ca).await;
    member.ok(Command::StartNode { node: TWO, name: "two".to_owned(), boot: BootEpoch(1) }).await;
    member.ok(Command::RemoveNode { node: TWO }).await;

    is_refused(member, &given_at(&ca, 2, HOUR, days_ago(2)), "was removed").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_certificate_of_a_connected_node_is_refused() {
    let ca = ca();
    let member = member(&ca).await;
    let two = listen(&given(&ca, 2, HOUR).credentials().unwrap());
    two.peer(NodeId(1), member.transport.address());
    until("it is connected", async || !member.transport.connected().is_empty()).await;

    is_refused(member, &given_at(&ca, 2, HOUR, days_ago(2)), "is connected").await;
    two.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_node_renews_a_certificate_that_has_expired() {
    let ca = ca();
    let directory = tempfile::tempdir().unwrap();
    let stop = CancellationToken::new();
    let member = member(&ca).await;
    let (two, credentials, mut renewer) =
        guest(given_at(&ca, 2, HOUR, days_ago(2)), directory.path());
    renewer.candidates = Some(candidates(&member));

    let renewing = tokio::spawn(renewer.run(stop.clone()));

    until("it is valid", async || credentials.validity().1 > UnixMillis::now()).await;
    assert!(StoredCertificate::load(directory.path()).unwrap().is_some());
    stop.cancel();
    renewing.await.unwrap();
    two.stop().await;
    member.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_node_also_asks_the_members_that_it_knows() {
    let ca = ca();
    let directory = tempfile::tempdir().unwrap();
    let stop = CancellationToken::new();
    let member = member(&ca).await;
    let known = format!("version 1\n1 {}\n", member.transport.address());
    std::fs::write(directory.path().join("known-members"), known).unwrap();
    let (two, credentials, mut renewer) =
        guest(given_at(&ca, 2, HOUR, days_ago(2)), directory.path());
    renewer.candidates = Some(Candidates::default());

    let renewing = tokio::spawn(renewer.run(stop.clone()));

    until("it is valid", async || credentials.validity().1 > UnixMillis::now()).await;
    stop.cancel();
    renewing.await.unwrap();
    two.stop().await;
    member.stop().await;
}
