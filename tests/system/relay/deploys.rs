//! Tests that each event reaches one process while processes replace each other.

use apolo::simulator::world::EventKind;
use futures_util::future::join_all;
use harness::{
    discord::happen,
    nodes::{Nodes, PATIENT},
    process::Process,
    until,
};

use super::{Chat, repeated};

#[tokio::test(flavor = "multi_thread")]
async fn a_deploy_neither_loses_nor_repeats_an_event_even_with_another_number_of_shards() {
    let nodes = Nodes::start(3, &[PATIENT]).await;
    let mut all = vec![Process::start(nodes.gateway(0), [0, 1]).await];
    let chat = Chat::start(&nodes);

    for (round, total) in [1, 3, 3, 5].into_iter().enumerate() {
        chat.goes_on(30).await;
        let start =
            |index| Process::start(nodes.gateway((round + index as usize + 1) % 3), [index, total]);
        let new = join_all((0..total).map(start)).await;
        chat.reaches(|| new.iter().flat_map(|it| it.got().messages.clone()).collect()).await;
        for old in &mut all {
            old.kill().await;
        }
        all.extend(new);
    }

    assert_eq!(repeated(&all.iter().collect::<Vec<_>>(), &chat.stop().await).await, 0);
    for (index, process) in (0..).zip(&all[all.len() - 5..]) {
        nodes.is_known_to(process, [index, 5]).await;
    }
    assert_eq!(all.iter().map(|process| process.count("repeated role")).sum::<usize>(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deploy_repeats_nothing_while_a_node_with_a_long_lease_is_frozen() {
    let nodes = Nodes::start(3, &[PATIENT]).await;
    let leader = nodes.leader().await;
    let old = Process::start(nodes.gateway(leader), [0, 1]).await;
    let chat = Chat::start(&nodes);
    chat.reaches(|| old.got().messages.iter().cloned().collect()).await;

    nodes.signal((leader + 1) % 3, "STOP");
    let new = Process::start(nodes.gateway((leader + 2) % 3), [0, 1]).await;
    chat.reaches(|| new.got().messages.iter().cloned().collect()).await;

    assert_eq!(repeated(&[&old, &new], &chat.stop().await).await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_old_process_goes_on_and_nothing_repeats_while_the_nodes_renew_their_certificates() {
    let nodes = Nodes::start(3, &[PATIENT, "--log-level=info,apolo::transport::peer=debug"]).await;
    let old = Process::start(nodes.gateway(0), [0, 1]).await;
    let new = Process::identify(nodes.gateway(1), [0, 1]).await;
    new.reads(false);
    until("the old one hands over", async || nodes.log(0).contains("takes over")).await;
    let chat = Chat::at(&nodes, 50);
    old.until("it still gets events", |got| !got.messages.is_empty()).await;
    old.reads(false);
    chat.goes_on(nodes.guilds().len()).await;

    let replaced = || nodes.log(0).matches("connection replaced").count();
    let before = replaced();
    nodes.rotate_ca();
    until("both connections are replaced", async || replaced() >= before + 2).await;
    old.reads(true);
    for guild in nodes.guilds() {
        happen(&nodes.discord, guild, EventKind::InteractionCreate);
    }
    let guilds = nodes.guilds().len();
    old.until("a command of each guild", |got| got.count("INTERACTION_CREATE") == guilds).await;
    new.reads(true);
    chat.reaches(|| new.got().messages.iter().cloned().collect()).await;
    old.close().await;

    assert_eq!(repeated(&[&old, &new], &chat.stop().await).await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_old_process_answers_while_the_new_one_loads_and_takes_over_again_if_that_one_ends() {
    let nodes = Nodes::start(3, &[PATIENT]).await;
    let guild = nodes.guilds()[0];
    let old = Process::start(nodes.gateway(0), [0, 1]).await;
    let new = Process::identify(nodes.gateway(1), [0, 1]).await;
    new.reads(false);
    until("the old one hands over", async || nodes.log(0).contains("takes over")).await;

    let message = happen(&nodes.discord, guild, EventKind::MessageCreate);
    happen(&nodes.discord, guild, EventKind::RoleCreate);
    happen(&nodes.discord, guild, EventKind::InteractionCreate);
    old.until("the interaction", |got| got.count("INTERACTION_CREATE") == 1).await;
    assert_eq!((old.got().messages.clone(), old.count("GUILD_ROLE_CREATE")), (vec![message], 0));
    new.reads(true);
    new.until("the change", |got| got.count("GUILD_ROLE_CREATE") == 1).await;
    assert_eq!(
        ["MESSAGE_CREATE", "INTERACTION_CREATE", "repeated role"].map(|it| new.count(it)),
        [0; 3]
    );

    drop(new);
    old.until("it is asked to identify", |got| got.count("op 9") == 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_new_process_gets_the_events_that_the_old_one_hangs_with_during_a_deploy() {
    let nodes = Nodes::start(1, &[]).await;
    let old = Process::start(nodes.gateway(0), [0, 1]).await;
    let new = Process::identify(nodes.gateway(0), [0, 1]).await;
    new.reads(false);
    until("the old one hands over", async || nodes.log(0).contains("takes over")).await;
    let write = |guild| happen(&nodes.discord, guild, EventKind::MessageCreate);
    let mut messages: Vec<_> = nodes.guilds().into_iter().map(write).collect();
    repeated(&[&old], &messages).await;

    old.reads(false);
    messages = nodes.guilds().into_iter().map(write).collect();
    let taken = async || nodes.metric(r#"apolo_events_total{type="MESSAGE_CREATE""#).await;
    until("they are lent", async || taken().await >= 2.0 * messages.len() as f64).await;
    new.reads(true);

    assert_eq!(repeated(&[&new], &messages).await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn with_spares_one_of_three_replicas_gets_ready_and_the_next_when_it_dies() {
    let nodes = Nodes::start(3, &["--spares", PATIENT]).await;
    let chat = Chat::start(&nodes);
    let mut replicas =
        join_all((0..3).map(|nth| Process::identify(nodes.gateway(nth), [0, 1]))).await;
    let ready = |replicas: &[Process]| {
        (0..3).filter(|nth| replicas[*nth].count("READY") > 0).collect::<Vec<_>>()
    };

    until("one gets events", async || replicas.iter().any(|it| it.got().messages.len() > 200))
        .await;
    let first = ready(&replicas);
    assert_eq!(first.len(), 1);
    replicas[first[0]].kill().await;
    chat.goes_on(50).await;

    repeated(&replicas.iter().collect::<Vec<_>>(), &chat.stop().await).await;
    assert_eq!(ready(&replicas).len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bot_moves_from_the_per_node_port_to_the_gateway_and_back_without_a_lost_event() {
    let nodes = Nodes::start(1, &[]).await;
    let (per_node, gateway) = (nodes.addresses[0].per_node, nodes.gateway(0));
    let mut all = vec![Process::start(per_node, [0, 1]).await];
    let chat = Chat::start(&nodes);

    for address in [gateway, per_node] {
        let next = Process::identify(address, [0, 1]).await;
        until("the log has the advice", async || nodes.log(0).contains("first stop those")).await;
        chat.goes_on(100).await;
        assert_eq!(next.count("READY"), 0, "the group has one kind of process at a time");
        all.last().expect("there is one").close().await;
        next.until("it gets events", |got| !got.messages.is_empty()).await;
        all.push(next);
    }

    repeated(&all.iter().collect::<Vec<_>>(), &chat.stop().await).await;
    assert_eq!(nodes.identifies_spent(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn old_processes_serve_their_guilds_while_another_number_of_shards_starts_one_by_one() {
    let nodes = Nodes::start(2, &[PATIENT]).await;
    let mut all = join_all((0..3).map(|index| Process::start(nodes.gateway(0), [index, 3]))).await;
    let (chat, mut messages) = (Chat::start(&nodes), Vec::new());

    for index in 0..4 {
        all.push(Process::start(nodes.gateway(1), [index, 4]).await);
        for guild in nodes.guilds() {
            happen(&nodes.discord, guild, EventKind::GuildUpdate);
            messages.push(happen(&nodes.discord, guild, EventKind::MessageCreate));
        }
        repeated(&all.iter().collect::<Vec<_>>(), &messages).await;
    }

    assert_eq!(repeated(&all.iter().collect::<Vec<_>>(), &chat.stop().await).await, 0);
    for (index, process) in (0..).zip(&all[3..]) {
        nodes.is_known_to(process, [index, 4]).await;
    }
    let sum = |name| all.iter().map(|process| process.count(name)).sum::<usize>();
    assert_eq!((sum("GUILD_UPDATE"), sum("repeated role")), (messages.len(), 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_version_that_crashes_soon_after_it_is_ready_costs_no_event() {
    let nodes = Nodes::start(1, &[]).await;
    let (chat, mut all) = (Chat::start(&nodes), Vec::new());

    for _ in 0..4 {
        let mut broken = Process::start(nodes.gateway(0), [0, 1]).await;
        chat.goes_on(30).await;
        broken.kill().await;
        all.push(broken);
    }
    all.push(Process::start(nodes.gateway(0), [0, 1]).await);
    chat.goes_on(50).await;

    repeated(&all.iter().collect::<Vec<_>>(), &chat.stop().await).await;
    assert!(!nodes.log(0).contains("crashed three times"));
}
