//! Tests of a whole node that need its private parts.

use std::time::Duration;

use tokio::{runtime::Builder, time::timeout};

use super::*;
use apolo_base::model::Token;
use apolo_simulator::{self as simulator, Simulator};

const PATIENCE: Duration = Duration::from_secs(60);

/// No system has the address space for a thread with such a stack.
const IMPOSSIBLE_STACK_BYTES: usize = 1 << 60;

#[test]
fn a_node_that_loses_a_task_to_a_refused_thread_is_not_healthy_and_ends() {
    let mut runtime = Builder::new_current_thread();
    let runtime = runtime.enable_all().thread_stack_size(IMPOSSIBLE_STACK_BYTES).build().unwrap();
    runtime.block_on(async {
        let directory = tempfile::tempdir().unwrap();
        let discord = simulator::Options { guilds: 1, event_rate: 0.0, ..Default::default() };
        let discord = Simulator::start(discord).await.unwrap();
        let mut config = Config::default();
        config.data_dir = directory.path().to_owned();
        config.http_addr = ([127, 0, 0, 1], 0).into();
        config.quic_addr = ([127, 0, 0, 1], 0).into();
        config.discord_api = discord.api_url().parse().unwrap();
        config.token = Token::parse("any");
        let options = Options::new(config, Arc::new(apolo_shards::bot::ClosureBot::default()));
        let options = Options { metrics: Some(Metrics::unconnected()), ..options };
        let node = Box::pin(Node::start(options)).await.unwrap();

        timeout(PATIENCE, node.member.vital.panic()).await.expect("it asks for a thread");

        let health = reqwest::get(format!("http://{}/health", node.http_addr())).await.unwrap();
        assert_eq!(health.status(), 503);
        let ended = timeout(PATIENCE, Box::pin(node.run(CancellationToken::new()))).await;
        assert!(matches!(ended, Ok(Err(NodeError::Ended(_)))), "{ended:?}");
    });
}
