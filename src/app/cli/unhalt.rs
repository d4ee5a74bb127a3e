//! `apolo unhalt`.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use apolo_base::config::ClientFlags;

use super::{
    CommandFailure,
    client::ApiClient,
    configure::{configure, warn},
    failure::Again,
    output::say,
};

#[derive(clap::Args, Debug)]
#[command(after_help = "\
Discord closed a shard with a fatal code (4004, 4010 to 4014). Since repeated
attempts can cost the bot its token, no shard of the cluster identifies any
more. `apolo status` shows the code and what to fix. Fix that first.

After a restart of all nodes, the command waits up to a minute for a leader.

Examples:
  apolo unhalt")]
pub(super) struct Arguments {
    #[command(flatten)]
    flags: ClientFlags,
}

/// How long to wait for a leader. After a restart of all nodes, a cluster finds one sooner.
const WITHIN: Duration = Duration::from_secs(60);

/// The pause between two attempts.
const RETRY: Duration = Duration::from_millis(500);

pub(super) async fn run(arguments: Arguments) -> Result<(), CommandFailure> {
    let client = ApiClient::new(&configure(arguments.flags)?)?;
    let until = Instant::now() + WITHIN;
    let mut told = false;
    let unhalted = loop {
        match client.unhalt().await {
            Err(failure) if failure.again() == Again::Soon && Instant::now() < until => {
                if !std::mem::replace(&mut told, true) {
                    let why = failure.message();
                    let seconds = WITHIN.as_secs();
                    warn(&format!("{why}; waiting up to {seconds} s for a leader"));
                }
                sleep(RETRY).await;
            }
            answer => break answer?,
        }
    };
    match unhalted.lifted {
        Some(halt) => say(format_args!(
            "lifted: shard {} had been closed with {}; one shard identifies first, then the others",
            halt.shard, halt.code
        )),
        None => say("nothing was halted"),
    }
}
