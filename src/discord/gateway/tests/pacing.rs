//! The shards of a large bot do not all connect at once.

use std::sync::Arc;

use tokio::task::yield_now;

use crate::gateway::{
    Connector, GatewayOptions, Hosts, IdentifyProfile, Intents, ReconnectTurns, Stop,
    script::Granted,
};
use apolo_base::model::{ShardTotal, Token};

#[tokio::test]
async fn another_task_never_waits_for_more_than_a_few_shards_that_connect() {
    apolo_base::crypto::install_provider();
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("ws://{}", silent.local_addr().unwrap());
    let profile = IdentifyProfile::new(&Token::parse("secret").unwrap(), Intents::GUILDS);
    let total = ShardTotal::new(100).unwrap();
    let turns = ReconnectTurns::default();
    let mut statuses = Vec::new();
    for shard in total.shards() {
        let options = GatewayOptions {
            hosts: Hosts::of_api(&"http://127.0.0.1/api".parse().unwrap()),
            turns: Some(turns.clone()),
            ..GatewayOptions::new(shard, total, profile.clone(), url.clone())
        };
        let (connector, handles) = Connector::new(options, Arc::new(Granted::default())).unwrap();
        tokio::spawn(connector.run(Stop::new()));
        statuses.push(handles);
    }

    let bystander = tokio::spawn(async move {
        let mut begun = 0;
        let mut most_at_once = 0;
        while begun < statuses.len() {
            yield_now().await;
            let now = statuses.iter().filter(|shard| shard.status.borrow().connects > 0).count();
            most_at_once = most_at_once.max(now - begun);
            begun = now;
        }
        most_at_once
    });

    let most_at_once = bystander.await.unwrap();
    assert!(most_at_once <= 16, "{most_at_once}");
}
