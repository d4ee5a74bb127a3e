//! Tests with three nodes on a simulated network. Node 3 is the voter.

use std::net::SocketAddr;

use tokio::time::{sleep, timeout};
use uuid::Uuid;

use super::{
    detour::{Destination, STEADY_AFTER},
    *,
};
use crate::api::PathProblemKind;
use apolo_base::model::{BootEpoch, ClusterId};
use apolo_consensus::transport::{CertificateIdentity, SimulatedNetwork, TransportOptions};

const SOON: Duration = Duration::from_secs(20);

fn address(node: u8) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, node], 7400))
}

pub(crate) async fn three_nodes(network: &SimulatedNetwork) -> [Paths; 3] {
    let nodes = [1, 2, 3].map(|node: u8| {
        let identity =
            CertificateIdentity::server(ClusterId(Uuid::from_u128(1)), NodeId(node.into()));
        let options =
            TransportOptions::simulated(network.join(address(node), identity), BootEpoch(1));
        let transport = Transport::start(options).unwrap();
        for peer in (1..=3).filter(|peer| *peer != node) {
            transport.peer(NodeId(peer.into()), address(peer));
        }
        Paths::serve(&transport)
    });
    for node in &nodes[..2] {
        node.transport.watch(NodeId(3)).unwrap().wait_for(Option::is_some).await.unwrap();
    }
    nodes
}

async fn without_a_link_between_1_and_2() -> (SimulatedNetwork, [Paths; 3]) {
    let network = SimulatedNetwork::new(1);
    network.partition(address(1), address(2));
    let nodes = three_nodes(&network).await;
    sleep(SOON).await;
    (network, nodes)
}

#[tokio::test(start_paused = true)]
async fn a_problem_reaches_a_node_without_a_link_to_its_reporter_and_expires() {
    let (_network, [one, two, _]) = without_a_link_between_1_and_2().await;
    two.set_own_links(vec![(NodeId(3), LinkFault::Slow { round_trip_ms: 80 })]);

    two.exchange(NodeId(3)).await.unwrap();
    one.exchange(NodeId(3)).await.unwrap();

    assert_eq!(one.problems(&State::default())[0].round_trip_ms, Some(80));
    sleep(KEPT_FOR).await;
    assert_eq!(one.problems(&State::default()), []);
}

#[tokio::test(start_paused = true)]
async fn a_detour_carries_frames_both_ways_and_ends_with_its_far_end() {
    let (_network, [one, two, _]) = without_a_link_between_1_and_2().await;
    let (accepted, mut streams) = tokio::sync::mpsc::unbounded_channel();
    one.exchange(NodeId(3)).await.unwrap();
    assert!(one.detour_to_relay(NodeId(2)).await.is_none(), "it has no relay yet");
    two.serve_relay(move |stream| accepted.send(stream).unwrap());

    let mut near = one.detour_to_relay(NodeId(2)).await.unwrap();
    let mut far = streams.recv().await.unwrap();
    near.send(b"there", SOON).await.unwrap();
    far.send(b"back", SOON).await.unwrap();

    assert_eq!(far.receive(SOON).await.unwrap().unwrap(), "there");
    assert_eq!(near.receive(SOON).await.unwrap().unwrap(), "back");
    drop(far);
    assert!(timeout(SOON, near.receive(2 * SOON)).await.unwrap().is_err());
}

#[tokio::test(start_paused = true)]
async fn a_link_is_steady_only_some_time_after_its_return() {
    let (network, [one, ..]) = without_a_link_between_1_and_2().await;
    assert!(timeout(SOON, one.link_is_steady(NodeId(2))).await.is_err());

    network.heal_all();
    let healed = Instant::now();
    timeout(SOON, one.link_is_steady(NodeId(2))).await.unwrap();

    assert!(healed.elapsed() >= STEADY_AFTER);
}

#[tokio::test(start_paused = true)]
async fn the_line_is_down_only_if_each_node_reports_that_it_has_lost_both_hosts() {
    let (_network, [one, _, voter]) = without_a_link_between_1_and_2().await;
    let lose = async |path: &DiscordPath| {
        path.doubt();
        assert!(timeout(SOON, path.run(|| ready(false))).await.is_err());
    };
    let line = |gateway, api| {
        let own = PathReport { gateway, api, links: Vec::new() };
        let news = PathNews { own, others: Vec::new() };
        let bytes = codec::encode(VERSION, &(news, GatewayDetail::default()));
        voter.answer(NodeId(1), voter.read(NodeId(1), &bytes).unwrap());
        voter.line([NodeId(1)].into_iter())
    };
    lose(&voter.gateway).await;
    assert_eq!(line(Reach::Lost, Reach::Lost), Line::Probed);

    lose(&voter.api).await;

    assert_eq!(line(Reach::Lost, Reach::Lost), Line::Down);
    assert_eq!(line(Reach::Lost, Reach::Doubted), Line::Probed);
    assert_eq!(line(Reach::Lost, Reach::Confirmed), Line::Up);
    assert_eq!(line(Reach::Confirmed, Reach::Lost), Line::Up);
    assert_eq!(voter.line([NodeId(2)].into_iter()), Line::Probed, "it has not reported");
    one.gateway.note_traffic();
    one.exchange(NodeId(3)).await.unwrap();
    assert_eq!(voter.line([NodeId(1), NodeId(2)].into_iter()), Line::Up);
}

#[test]
fn a_link_is_named_once_and_a_lost_host_says_whether_others_reach_it() {
    let report = |api, peer| PathReport {
        gateway: Reach::Lost,
        api,
        links: vec![(NodeId(peer), LinkFault::Down)],
    };
    let reports = [(NodeId(1), report(Reach::Lost, 2)), (NodeId(2), report(Reach::Confirmed, 1))];

    let problems = report::problems(&reports.into(), NodeId(1), |node| node.0.to_string());

    let found: Vec<_> = problems
        .iter()
        .map(|problem| (problem.kind, &*problem.node, problem.others_reach))
        .collect();
    let expected = [
        (PathProblemKind::NoGateway, "1", false),
        (PathProblemKind::NoApi, "1", true),
        (PathProblemKind::LinkDown, "1", false),
        (PathProblemKind::NoGateway, "2", false),
    ];
    assert_eq!(found, expected);
}

#[test]
fn messages_have_the_bytes_that_other_versions_read() {
    let links =
        vec![(NodeId(7), LinkFault::Down), (NodeId(8), LinkFault::Slow { round_trip_ms: 80 })];
    let own = PathReport { gateway: Reach::Confirmed, api: Reach::Doubted, links };
    let others = vec![(NodeId(9), PathReport { api: Reach::Lost, ..PathReport::default() })];
    let destinations = [Destination::Relay, Destination::RelayOf(NodeId(7)), Destination::Api];

    let news = codec::encode(VERSION, &PathNews { own, others });

    assert_eq!(news, [1, 1, 2, 2, 7, 0, 8, 1, 80, 1, 9, 0, 3, 0]);
    assert_eq!(
        destinations.map(|destination| codec::encode(VERSION, &destination)),
        [&[1, 0][..], &[1, 1, 7], &[1, 2]]
    );
}

#[tokio::test(start_paused = true)]
async fn the_detail_follows_the_news_and_keeps_its_bytes() {
    let (_network, [one, _, voter]) = without_a_link_between_1_and_2().await;
    let news = PathNews::default();
    one.gateway.note_traffic();
    sleep(Duration::from_millis(100)).await;

    let bytes = one.write(&news);
    let read = voter.read(NodeId(1), &bytes);
    sleep(Duration::from_millis(50)).await;

    assert_eq!(bytes, [1, 0, 0, 0, 0, 0, 1, 100]);
    assert_eq!(read, Some(news));
    let ages = voter.gateway_details().into_values().map(|detail| detail.heard_ms_ago);
    assert_eq!(Vec::from_iter(ages), [Some(150), None]);
}
