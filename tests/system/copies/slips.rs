//! A newcomer's slips on the way from one node to three.

use std::{fs, process::Command};

use harness::{
    discord::quiet_discord,
    nodes::{Nodes, PATIENT},
    said, until,
};

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_node_a_copied_data_directory_and_a_missing_voter_are_each_named() {
    let options = quiet_discord();
    let shards = options.recommended_shards;
    let discord = apolo::simulator::Simulator::start(options).await.unwrap();
    let mut nodes =
        Nodes::prepare(env!("CARGO_BIN_EXE_apolo").as_ref(), discord, shards, 3).unwrap();
    nodes.settings = vec![PATIENT.to_owned(), "--wait-for=none".to_owned()];
    nodes.expect = 1;
    nodes.run(0);
    nodes.are_whole().await;
    nodes.stop(0).await;
    assert!(Command::new("cp").arg("-a").args(&nodes.data_dirs[..2]).status().unwrap().success());
    nodes.expect = 3;

    nodes.run(0);
    until("a warning from a node that stays ready", async || {
        let status = nodes.apolo(0, &["status", "--ready"]);
        let expected = [" degraded: ", "only 1 of the 3 nodes that --expect names"];
        status.status.success() && expected.iter().all(|text| said(&status).contains(text))
    })
    .await;

    nodes.run(1);
    for nth in 0..2 {
        until("the copy is noticed", async || {
            nodes.log(nth).contains("has a copy of this node's data")
        })
        .await;
    }

    nodes.kill(1);
    fs::remove_dir_all(&nodes.data_dirs[1]).unwrap();
    (1..3).for_each(|nth| nodes.run(nth));
    until("the learner is named", async || nodes.log(2).contains("does not vote yet")).await;
    nodes.are_whole().await;
}
