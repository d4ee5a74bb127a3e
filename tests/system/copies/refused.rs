//! Cloudflare refuses the addresses of machines.

use apolo::{
    api::PathProblemKind,
    simulator::{Fault, When},
};

use super::*;

/// Refuses these machines, ends the connections of all, and waits until each has lost the gateway.
async fn refuse(machines: &Machines, refused: &[usize], status: u16) {
    let nodes = &machines.nodes;
    refused.iter().for_each(|nth| nodes.discord.refuse_address(nodes.gateway(*nth).ip(), status));
    nodes.discord.inject(Fault::Reset { when: When::Now }).expect("a valid fault");
    until("the status names them", async || {
        let problems = nodes.view(0).await.map(|view| view.paths).unwrap_or_default();
        problems.iter().filter(|problem| problem.kind == PathProblemKind::NoGateway).count()
            == refused.len()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn shards_leave_a_machine_that_cloudflare_refuses_unless_it_refuses_all() {
    let Some(mut machines) = Machines::allowing_all(Library::DiscordJs).await else { return };
    machines.form(PATIENT).await;
    let refused = machines.nodes.owner(apolo::ShardId(0)).await;

    refuse(&machines, &[refused], 403).await;

    let nodes = &machines.nodes;
    until("the shards have moved", async || {
        nodes.are_connected() && !nodes.has_shards(refused).await
    })
    .await;
    machines.keep_writing(WRITE_EVERY);
    machines.answers().await;
    let nodes = &machines.nodes;
    let owners = async || {
        let shards = nodes.view(0).await.expect("it answers").shards;
        Vec::from_iter(shards.into_iter().map(|shard| shard.node))
    };
    let before = owners().await;

    refuse(&machines, &[0, 1, 2], 429).await;
    nodes.discord.clear_faults();

    until("the shards are back", async || nodes.are_connected()).await;
    assert_eq!((owners().await, nodes.identifies_spent()), (before, 0));
}
