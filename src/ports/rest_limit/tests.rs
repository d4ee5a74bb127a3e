//! Three nodes on a simulated network, with the simulator's rate limits as Discord, in simulated time.

use std::net::{Ipv4Addr, SocketAddr};

use futures_util::{FutureExt as _, future::join_all};
use http::Method;
use tokio::{sync::watch, task::JoinSet, time::sleep};
use uuid::Uuid;

use super::{outcome::millis, *};
use apolo_base::model::{BootEpoch, ClusterId, NodeId};
use apolo_consensus::lease::Timing;
use apolo_consensus::raft::Leadership;
use apolo_consensus::transport::{
    CertificateIdentity, NetworkConditions, SimulatedNetwork, Transport, TransportOptions,
};
use apolo_simulator::{HiddenLimit, LimitSign, RestAttempt, RestLimits, RestRules};

/// The time to Discord, and the time back.
const WAY: Duration = Duration::from_millis(20);

struct Cluster {
    network: SimulatedNetwork,
    nodes: [RestLimiter; 3],
    leadership: watch::Sender<Leadership>,
    discord: Mutex<RestRules>,
    transports: Vec<Transport>,
    _tasks: JoinSet<()>,
}

/// Discord's status, or the node's refusal.
type Answer = Result<u16, RefusalReason>;

fn address(node: usize) -> SocketAddr {
    SocketAddr::from((Ipv4Addr::LOCALHOST, 7_400 + node as u16))
}

impl Cluster {
    /// Node 0 leads. Nodes below `first_new` have a version without the limiter.
    async fn start(global: Option<u32>, discord: RestLimits, first_new: usize) -> Self {
        let network = SimulatedNetwork::new(1);
        let mut tasks = JoinSet::new();
        let leadership = watch::Sender::new(Leadership::Following { leader: Some(NodeId(0)) });
        let mut transports = Vec::new();
        let nodes = [0, 1, 2].map(|node| {
            let limiter = RestLimiter::new(global);
            let me = NodeId(node as u64);
            limiter.set_application(ApplicationId(7));
            let identity = CertificateIdentity::server(ClusterId(Uuid::nil()), me);
            let socket = network.join(address(node), identity);
            let transport =
                Transport::start(TransportOptions::simulated(socket, BootEpoch(1))).unwrap();
            for other in (0..3).filter(|other| *other != node) {
                transport.peer(NodeId(other as u64), address(other));
            }
            transports.push(transport.clone());
            let leadership = leadership.subscribe();
            let own = limiter.clone();
            let cluster = RestCluster { me, transport, leadership, timing: Timing::LAN };
            if node >= first_new {
                tasks.spawn(async move { _ = tokio::join!(own.run(), own.share(cluster)) });
            }
            limiter
        });
        sleep(millis(2_000)).await;
        let discord = Mutex::new(RestRules::new(discord));
        Self { network, nodes, leadership, discord, transports, _tasks: tasks }
    }

    fn isolate(&self, node: usize) {
        (0..3).for_each(|other| self.network.partition(address(node), address(other)));
    }

    fn elect(&self, node: usize) {
        self.leadership.send_replace(Leadership::Following { leader: Some(NodeId(node as u64)) });
    }

    /// Posts to a path through a node. Also returns how long the request has waited.
    async fn post(&self, node: usize, path: &str) -> (Answer, Duration) {
        self.send(node, path, false).await
    }

    async fn send(&self, node: usize, path: &str, is_spare: bool) -> (Answer, Duration) {
        let segments = Vec::from_iter(path.split('/'));
        let began = Instant::now();
        let mut call = self.nodes[node].call(
            UnixMillis::now(),
            RestRequest {
                method: &Method::POST,
                segments: &segments,
                query: "",
                body: Some(b""),
                caller: Some(Caller::Bot),
            },
        );
        call.is_spare = is_spare;
        if let Err(refusal) = call.wait_for_permit().await {
            call.refused(refusal);
            return (Err(refusal.reason), began.elapsed());
        }
        let waited = began.elapsed();
        sleep(WAY).await;
        let from = (Ipv4Addr::new(10, 0, 0, node as u8).into(), true);
        let ruling = self.discord.lock().unwrap().judge(
            RestAttempt::new("POST", path),
            from,
            Instant::now(),
        );
        sleep(WAY).await;
        let (status, body) = ruling.refusal.unwrap_or_default();
        call.answered(status, &ruling.headers, body.as_bytes(), Some(WaitUnit::Seconds));
        (Ok(status.as_u16()), waited)
    }

    /// Posts to a new channel every `gap_ms`, through these nodes in turn.
    async fn load(&self, nodes: &[usize], count: u32, gap_ms: u32) -> Vec<(Answer, Duration)> {
        let requests = (0..count).map(async |nth| {
            sleep(millis(nth * gap_ms)).await;
            self.post(nodes[nth as usize % nodes.len()], &format!("channels/{}/typing", 100 + nth))
                .await
        });
        join_all(requests).await
    }
}

fn count(answers: &[(Answer, Duration)], wanted: Answer) -> usize {
    answers.iter().filter(|(answer, _)| *answer == wanted).count()
}

#[tokio::test(start_paused = true)]
async fn three_nodes_keep_one_global_limit_and_one_bucket() {
    let cluster = Cluster::start(Some(50), RestLimits::default(), 0).await;

    let spread = cluster.load(&[0, 1, 2], 200, 1).await;
    let flood = join_all((0..15).map(|nth| cluster.post(nth % 3, "channels/1/messages"))).await;

    assert_eq!(count(&spread, Ok(200)), 200);
    assert_eq!((count(&flood, Ok(200)), count(&flood, Ok(429))), (5, 0), "{flood:?}");
}

#[tokio::test(start_paused = true)]
async fn a_flood_of_spare_requests_neither_refuses_nor_delays_those_of_the_bot() {
    // A burst, a steady load, and one near the limit.
    for (global, sent, gap_ms) in
        [(None, 40, 1), (Some(50), 40, 1), (None, 150, 30), (None, 200, 23)]
    {
        let cluster = Cluster::start(global, RestLimits::default(), 0).await;
        let website = join_all((0..1_000_u32).map(async |nth| {
            sleep(millis(nth * 10)).await;
            cluster.send(nth as usize % 3, &format!("guilds/{nth}/members/1"), true).await
        }));
        let bot = async {
            sleep(millis(2_500)).await;
            cluster.load(&[0, 1, 2], sent, gap_ms).await
        };

        let (website, bot) = tokio::join!(website, bot);

        assert!(
            bot.iter().all(|answer| answer.0 == Ok(200) && answer.1 < millis(100)),
            "{gap_ms}: {bot:?}"
        );
        assert_eq!(count(&website, Ok(429)), 0);
        assert!((50..=100).contains(&count(&website, Ok(200))), "{}", count(&website, Ok(200)));
    }
}

#[tokio::test(start_paused = true)]
async fn a_permit_takes_one_round_trip() {
    let cluster = Cluster::start(Some(50), RestLimits::default(), 0).await;

    let answers = cluster.load(&[1, 2], 100, 40).await;

    // tokio's timers round each way up to a millisecond.
    assert!(
        answers.iter().all(|answer| answer.0 == Ok(200) && answer.1 <= 2 * millis(1)),
        "{answers:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn requests_go_on_within_a_second_when_the_leader_or_the_quorum_is_lost() {
    for (successor, after_ms) in [(Some(1), 1_000), (Some(2), 1_130), (None, 1_245)] {
        let cluster = Cluster::start(Some(50), RestLimits::default(), 0).await;
        let fault = async {
            sleep(millis(after_ms)).await;
            cluster.isolate(0);
            sleep(millis(600)).await;
            successor.into_iter().for_each(|node| cluster.elect(node));
        };

        let (answers, ()) = tokio::join!(cluster.load(&[1, 2], 100, 40), fault);

        assert_eq!(count(&answers, Ok(200)), 100);
        assert!(answers.iter().all(|(_, waited)| *waited < millis(1_000)), "{answers:?}");
        assert_eq!(cluster.nodes[2].view("two").alone.is_empty(), successor.is_some());
    }
}

#[tokio::test(start_paused = true)]
async fn a_replaced_connection_to_the_leader_refuses_no_request_and_delays_none_for_a_second() {
    for (dials, other) in [(0, 1), (1, 0)] {
        // A request that was counted twice would leave no room for the channel's second one.
        let discord = RestLimits::default().with(|limits| {
            limits.global = 10_000;
            limits.bucket_size = 2;
            limits.bucket_ms = 60_000;
        });
        let cluster = Cluster::start(None, discord, 0).await;
        let slow = NetworkConditions { delay: millis(10), ..NetworkConditions::default() };
        cluster.network.set_conditions_everywhere(slow);
        let channels = join_all((0..200).map(async |nth| {
            sleep(millis(nth * 3)).await;
            let path = format!("channels/{nth}/messages");
            [cluster.post(1, &path).await, cluster.post(1, &path).await]
        }));
        let replacement = async {
            sleep(millis(250)).await;
            cluster.transports[dials].refresh(NodeId(other));
        };

        let (answers, ()) = tokio::join!(channels, replacement);

        let mut harmed = answers.concat();
        harmed.retain(|(answer, waited)| *answer != Ok(200) || *waited >= millis(1_000));
        assert_eq!(harmed, []);
    }
}

#[test]
fn a_replaced_stream_neither_takes_a_permit_nor_ends_its_successor() {
    let now = Instant::now();
    let key = route::RequestKey::blank(Caller::Bot);
    let ask = |number| wire::ToLeader::Ask { number, key, patience_ms: 5_000 };
    let mut leader = Permits::new(Limiter::new(None, 0, now));
    let (old, _) = leader.add_follower(NodeId(1), now);
    let (new, mut told) = leader.add_follower(NodeId(1), now);

    leader.hear_follower(old, ask(1), now);
    leader.remove_follower(old, now);
    leader.hear_follower(new, ask(2), now);
    leader.settle(now);

    let verdict = limiter::Verdict::Granted { waited_ms: 0 };
    assert_eq!(told.try_recv(), Ok(wire::FromLeader::Decided { number: 2, verdict }));
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_knows_the_limit_the_pauses_and_the_old_leaders_invalid_answers() {
    let discord = RestLimits::default().with(|limits| {
        limits.global = 80;
        limits.bucket_size = 0;
        limits.bucket_ms = 60_000;
    });
    let cluster = Cluster::start(None, discord, 0).await;
    cluster.load(&[0], 100, 1).await;
    sleep(millis(2_000)).await;
    assert_eq!(cluster.post(2, "channels/1/messages").await.0, Ok(429));

    cluster.isolate(0);
    cluster.elect(1);
    sleep(millis(1_000)).await;

    let view = cluster.nodes[1].view("one");
    assert_eq!((view.limit, view.invalid), (Some(80), 101));
    assert_eq!(cluster.post(1, "channels/1/messages").await.0, Err(RefusalReason::Bucket));
}

#[tokio::test(start_paused = true)]
async fn a_limit_that_was_learned_without_a_leader_does_not_slow_the_cluster() {
    let discord = RestLimits::default().with(|limits| limits.global = 120);
    let cluster = Cluster::start(None, discord, 1).await;
    cluster.load(&[1, 2], 200, 1).await;
    assert!(cluster.nodes[1].view("one").limit < Some(120));

    cluster.elect(1);
    sleep(millis(1_000)).await;

    assert_eq!([1, 2].map(|node| cluster.nodes[node].view("").limit), [None; 2]);
}

#[tokio::test(start_paused = true)]
async fn under_a_leader_of_an_older_version_each_node_keeps_the_limit_itself() {
    let cluster = Cluster::start(Some(50), RestLimits::default(), 1).await;

    let answers = cluster.load(&[1], 150, 1).await;

    assert_eq!(count(&answers, Ok(200)), 150);
    assert_eq!(answers[0].1, Duration::ZERO);
    assert_eq!(cluster.nodes[1].view("one").alone, ["one"]);
}

#[tokio::test(start_paused = true)]
async fn a_full_queue_delays_neither_interactions_nor_other_channels() {
    let cluster = Cluster::start(None, RestLimits::default(), 0).await;
    let flood = join_all((0..600).map(|_| cluster.post(1, "channels/1/messages")));
    let others = async {
        sleep(millis(10)).await;
        let waiting = cluster.nodes[1].view("").waiting as usize;
        let paths = ["interactions/1/token/callback", "webhooks/7/token", "channels/2/messages"];
        (waiting, join_all(paths.map(|path| cluster.post(1, path))).await)
    };

    let (flood, (waiting, others)) = tokio::join!(flood, others);

    assert_eq!(waiting, permits::WAITING_MAX - 1);
    assert!(flood.iter().filter(|(_, waited)| *waited < millis(10)).count() > 80);
    assert_eq!(others[..2], [(Ok(200), Duration::ZERO); 2]);
    assert!(others[2].0 == Ok(200) && others[2].1 < millis(5), "{others:?}");
}

#[tokio::test(start_paused = true)]
async fn a_request_whose_client_has_gone_takes_no_room() {
    let cluster = Cluster::start(Some(1), RestLimits::default(), 0).await;

    for _ in 0..10 {
        assert_eq!(cluster.post(1, "channels/1/messages").now_or_never(), None);
    }

    let (answer, waited) = cluster.post(1, "channels/1/messages").await;
    assert!(answer == Ok(200) && waited < millis(10), "{waited:?}");
}

#[tokio::test(start_paused = true)]
async fn a_permit_that_was_not_used_in_time_is_asked_for_again() {
    let cluster = Cluster::start(Some(1), RestLimits::default(), 0).await;
    let mut stalled = Box::pin(cluster.post(1, "channels/1/messages"));
    assert_eq!(stalled.as_mut().now_or_never(), None);
    sleep(millis(1_000)).await;

    let answers = tokio::join!(stalled, cluster.post(2, "channels/2/messages"));

    assert!(answers.0.1.max(answers.1.1) >= millis(1_100), "{answers:?}");
}

#[tokio::test(start_paused = true)]
async fn a_ban_stops_only_its_node_and_ends() {
    let discord = RestLimits::default().with(|limits| {
        limits.ban_after = 1;
        limits.forbidden_channels = vec![1];
    });
    let cluster = Cluster::start(None, discord, 0).await;
    cluster.post(1, "channels/1/messages").await.0.unwrap();
    sleep(millis(1_000)).await;

    assert_eq!(cluster.post(1, "channels/2/messages").await.0, Ok(429));

    assert_eq!(cluster.post(1, "channels/2/messages").await.0, Err(RefusalReason::Banned));
    assert_eq!(cluster.post(2, "channels/2/messages").await.0, Ok(200));
    assert_eq!(cluster.nodes[1].view("one").banned, ["one"]);
    assert_eq!(
        cluster.nodes[1].change(|permits, now| permits.ban.left(now + millis(3_600_000))),
        None
    );
}

#[tokio::test(start_paused = true)]
async fn a_route_that_cloudflare_refuses_stops_no_other() {
    let hidden =
        vec![HiddenLimit::new("POST /invites/*", 0, 3_600_000).shown_as(LimitSign::Cloudflare)];
    let cluster =
        Cluster::start(None, RestLimits::default().with(|limits| limits.hidden = hidden), 0).await;
    for nth in 0..100 {
        assert_ne!(cluster.post(1, &format!("invites/{nth}")).await.0, Ok(200));
    }

    let answers = cluster.load(&[1], 30, 0).await;

    assert!(
        answers.iter().all(|answer| answer.0 == Ok(200) && answer.1 < millis(10)),
        "{answers:?}"
    );
    let view = cluster.nodes[1].view("one");
    assert!(view.banned.is_empty() && view.invalid < 10, "{view:?}");
}

#[tokio::test(start_paused = true)]
async fn a_refused_request_is_held_at_every_node_and_a_different_one_at_none() {
    let hidden = vec![HiddenLimit::new("POST /channels/1/pins/1", 0, 600_000)];
    let cluster =
        Cluster::start(None, RestLimits::default().with(|limits| limits.hidden = hidden), 0).await;
    assert_eq!(cluster.post(1, "channels/1/pins/1").await.0, Ok(429));
    sleep(millis(10)).await;

    assert_eq!(cluster.post(2, "channels/1/pins/2").await.0, Ok(200));
    assert_eq!(cluster.post(2, "channels/1/pins/1").await.0, Err(RefusalReason::Bucket));
}
