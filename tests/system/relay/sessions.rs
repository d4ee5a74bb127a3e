//! Tests that a process continues its session at any node.

use harness::{nodes::Nodes, process::Process};

use super::{Chat, repeated};

#[tokio::test(flavor = "multi_thread")]
async fn a_broken_connection_is_resumed_at_any_node_without_a_repeated_event() {
    let nodes = Nodes::start(3, &[]).await;
    let mut process = Process::start(nodes.gateway(0), [0, 1]).await;
    let chat = Chat::start(&nodes);

    for nth in [0, 1, 2, 2, 0] {
        chat.goes_on(40).await;
        process = process.resume(nodes.gateway(nth)).await;
    }

    assert_eq!(repeated(&[&process], &chat.stop().await).await, 0);
    nodes.is_known_to(&process, [0, 1]).await;
    assert_eq!(["RESUMED", "op 9", "repeated role"].map(|it| process.count(it)), [5, 0, 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_process_resumes_elsewhere_when_its_entry_node_stops_or_is_killed() {
    let mut nodes = Nodes::start(3, &[]).await;
    let process = Process::start(nodes.gateway(1), [0, 1]).await;
    let chat = Chat::start(&nodes);

    chat.goes_on(50).await;
    nodes.stop(1).await;
    assert_eq!(process.closed().await, 4000);
    let process = process.resume(nodes.gateway(2)).await;
    nodes.run(1);
    assert_eq!(
        repeated(&[&process], &chat.stop().await).await,
        0,
        "an orderly stop repeats nothing"
    );

    nodes.are_whole().await;
    let chat = Chat::start(&nodes);
    chat.goes_on(50).await;
    nodes.kill(2);
    let process = process.resume(nodes.gateway(0)).await;
    repeated(&[&process], &chat.stop().await).await;

    nodes.is_known_to(&process, [0, 1]).await;
    assert_eq!(["RESUMED", "op 9", "outage"].map(|it| process.count(it)), [2, 0, 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_node_restarts_without_a_lost_or_repeated_event() {
    let mut nodes = Nodes::start(1, &[]).await;
    let first = Process::start(nodes.gateway(0), [0, 2]).await;
    let second = Process::start(nodes.gateway(0), [1, 2]).await;
    let chat = Chat::start(&nodes);
    chat.goes_on(50).await;

    nodes.stop(0).await;
    nodes.run(0);
    nodes.are_whole().await;
    let resumed = first.resume(nodes.gateway(0)).await;
    let identified = Process::start(nodes.gateway(0), [1, 2]).await;

    assert_eq!(repeated(&[&resumed, &second, &identified], &chat.stop().await).await, 0);
    nodes.is_known_to(&resumed, [0, 2]).await;
    nodes.is_known_to(&identified, [1, 2]).await;
    assert_eq!(
        (resumed.count("op 9"), identified.count("repeated role"), nodes.identifies_spent()),
        (0, 0, 0)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_a_quorum_sends_nothing_and_lets_its_processes_go() {
    let mut nodes = Nodes::start(3, &[]).await;
    let process = Process::start(nodes.gateway(0), [0, 1]).await;
    let chat = Chat::start(&nodes);
    chat.goes_on(20).await;

    nodes.kill(1);
    nodes.kill(2);
    assert_eq!(process.closed().await, 4000);
    nodes.run(1);
    nodes.are_whole().await;
    let process = process.resume(nodes.gateway(1)).await;

    repeated(&[&process], &chat.stop().await).await;
    assert_eq!(process.count("op 9"), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_gets_its_quorum_back_replaces_the_node_that_is_still_missing() {
    let mut nodes = Nodes::start(3, &[]).await;
    let leader =
        (0..3).find(|nth| nodes.log(*nth).contains("is now the leader")).expect("a leader");
    let others = [(leader + 1) % 3, (leader + 2) % 3];
    for other in others {
        nodes.kill(other);
    }
    let is_missed = |nodes: &Nodes, nth| {
        nodes
            .log(leader)
            .contains(&format!("its lease has expired node={}", harness::nodes::name(nth)))
    };
    let has_tried = async || {
        others.iter().any(|nth| is_missed(&nodes, *nth))
            || nodes.log(leader).contains("no shard runs")
    };
    super::until("the leader misses a node", has_tried).await;

    nodes.run(others[usize::from(is_missed(&nodes, others[0]))]);

    nodes.are_whole().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_that_has_ended_is_not_resumed() {
    let nodes = Nodes::start(1, &[]).await;
    let process = Process::start(nodes.gateway(0), [0, 1]).await;
    process.close().await;

    let process = process.resume(nodes.gateway(0)).await;

    assert_eq!((process.count("RESUMED"), process.count("op 9")), (0, 1));
}
