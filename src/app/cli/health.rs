//! `apolo health`.

use apolo_base::config::ClientFlags;
use apolo_ports::api::{HealthBody, Readiness};

use super::{CommandFailure, client::ApiClient, configure::configure, launch::alive, output::say};

#[derive(clap::Args, Debug)]
#[command(after_help = "\
For health checks of containers without a shell or curl, and for scripts. It
needs no token.

Examples:
  HEALTHCHECK CMD [\"apolo\", \"health\"]
  apolo health --ready && echo ready")]
pub(super) struct Arguments {
    /// Check whether the node is ready, not only alive
    #[arg(long)]
    ready: bool,
    /// Check whether a rolling update may go on after this node
    #[arg(long, conflicts_with = "ready")]
    update: bool,
    /// Check that the bot under `apolo exec` does not hang; both commands need `APOLO_ALIVE_DIR`
    #[arg(long, conflicts_with_all = ["ready", "update"])]
    bot: bool,
    #[command(flatten)]
    flags: ClientFlags,
}

pub(super) async fn run(arguments: Arguments) -> Result<(), CommandFailure> {
    if arguments.bot {
        return alive::check().and_then(|()| say("alive"));
    }
    let client = ApiClient::for_probes(&configure(arguments.flags)?).await?;
    if arguments.ready || arguments.update {
        let path = if arguments.update { "ready?for=update" } else { "ready" };
        let readiness: Readiness = client.probe(path).await?;
        let failing: Vec<_> = readiness
            .conditions
            .iter()
            .filter(|condition| !condition.holds)
            .map(|condition| format!("{}: {}", condition.name, condition.detail))
            .collect();
        return match readiness.ready {
            true => say("ready"),
            false => Err(CommandFailure::failed(format!("not ready: {}", failing.join("; ")))),
        };
    }
    let body: HealthBody = client.probe("health").await?;
    match body.stall {
        Some(stall) => {
            Err(CommandFailure::failed(format!("{} is not healthy: {stall}", body.node.name)))
        }
        None => say("alive"),
    }
}
