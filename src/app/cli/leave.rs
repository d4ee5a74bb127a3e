//! `apolo leave`.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::{CommandFailure, client::ApiClient, configure::configure, output::say};
use crate::app::node::has_left;
use apolo_base::config::{ClientFlags, Config};

/// How long the other nodes may take to take over the shards, and the process to end.
const WITHIN: Duration = Duration::from_secs(120);

/// How often to check whether the node is still running.
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// After this many requests without an answer, the node has ended.
const UNANSWERED_MAX: usize = 5;

#[derive(clap::Args, Debug)]
#[command(after_help = "\
The node hands off its shards and the leadership, is removed from the cluster's
members, and ends with status 0. Wait for that before the next node leaves.

Make sure that nothing starts the process again, such as Restart=always or a
StatefulSet: the node would only say that it has left, and end. To let it join
again as a new node, empty its data directory.

For restarts, use SIGTERM: it removes no member. A pod that a StatefulSet scales
away leaves by itself if it may read the StatefulSet (--kubernetes-api). For a
dead node, use `apolo remove`.

Examples:
  apolo leave --data-dir /var/lib/apolo

On Kubernetes, scale down once the status no longer shows the node:
  kubectl exec apolo-bot-3 -- apolo leave
  kubectl exec apolo-bot-0 -- apolo status
  kubectl scale statefulset apolo-bot --replicas=3")]
pub(super) struct Arguments {
    #[command(flatten)]
    flags: ClientFlags,
}

pub(super) async fn run(arguments: Arguments) -> Result<(), CommandFailure> {
    let config = configure(arguments.flags)?;
    let client = ApiClient::new(&config)?;
    say(client.change(&["leave"]).await?.done)?;
    let deadline = Instant::now() + WITHIN;
    let mut unanswered = 0;
    loop {
        let view = match client.view().await {
            Ok(view) => view,
            Err(_) if unanswered < UNANSWERED_MAX => {
                unanswered += 1;
                sleep(LOOK_EVERY).await;
                continue;
            }
            Err(_) => return ended(&config),
        };
        unanswered = 0;
        let drained = view.nodes.iter().any(|node| node.id == view.node.id && node.drains);
        if Instant::now() >= deadline {
            let message = format!("{} has not left yet", view.node.name);
            let help = if drained {
                "Its shards are still being handed off: `apolo shards` shows which."
            } else {
                "It runs shards again. Its log says why it did not leave."
            };
            return Err(CommandFailure::failed(message).help(help));
        }
        sleep(LOOK_EVERY).await;
    }
}

/// Reports how the node has ended. If it ran on this machine, its data directory says whether it has left.
fn ended(config: &Config) -> Result<(), CommandFailure> {
    if config.endpoint.is_some() {
        return say(
            "the node has stopped; run `apolo status` on another node to check that it has left",
        );
    }
    if has_left(&config.data_dir) {
        return say("the node has left the cluster");
    }
    Err(CommandFailure::failed("the node stopped before it had left the cluster").help(
        "It is still a member, and drained. Start it again, then run `apolo undrain` or `apolo leave`. If it never \
         comes back, run `apolo remove` on another node.",
    ))
}
