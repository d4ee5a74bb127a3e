//! Tests a handoff whose target stops taking shards.

use std::sync::{Arc, Mutex};

use apolo::{ShardId, bot::ClosureBot, http::StatusView};
use harness::{DEADLINE, embedded::Cluster, said};
use tokio::{sync::watch, time::timeout};

const SHARD: ShardId = ShardId(0);

fn owner(view: &StatusView) -> Option<String> {
    view.shards.iter().find(|row| row.shard == SHARD)?.node.clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_handoff_that_is_withdrawn_while_a_handler_runs_repeats_no_event() {
    let is_open = watch::Sender::new(true);
    let handled = watch::Sender::new(Vec::new());
    let blocked = Arc::new(Mutex::new(None));
    let parts = (is_open.clone(), handled.clone(), Arc::clone(&blocked));
    let bot = ClosureBot::default().on_event(move |context, _| {
        let (is_open, handled, blocked) = parts.clone();
        async move {
            if context.shard() == SHARD {
                if !*is_open.borrow() {
                    *blocked.lock().expect("no panic") = Some(context.cancelled().clone());
                }
                handled.send_modify(|all| all.push(context.sequence()));
                is_open
                    .subscribe()
                    .wait_for(|is_open| *is_open)
                    .await
                    .expect("the test has a sender");
            }
        }
    });
    let cluster = Cluster::with_bot(3, 3, bot).await;
    let from = owner(&cluster.whole(3).await).expect("it has an owner");
    let to = if from == "node-1" { "node-2" } else { "node-1" };
    is_open.send_replace(false);
    cluster.sees("a handler that waits", |_| blocked.lock().expect("no panic").is_some()).await;

    for words in [&["move", "0", to][..], &["drain", to]] {
        let output = cluster.apolo(cluster.index_of(&from), words).await;
        assert_eq!(output.status.code(), Some(0), "{}", said(&output));
    }
    let before = handled.borrow().len();
    is_open.send_replace(true);

    let mut handled = handled.subscribe();
    let more = timeout(DEADLINE, handled.wait_for(|all| all.len() > before + 40)).await;
    let mut all = more.expect("the shard goes on").expect("the bot has a sender").clone();
    all.sort_unstable();
    let repeated: Vec<_> = all.windows(2).filter(|pair| pair[0] == pair[1]).collect();
    assert!(repeated.is_empty(), "{repeated:?}");
}
