//! `apolo kv lock`: runs a command while holding a lock, so that it runs on one node at a time.

use std::{
    process::{Child, Command, ExitStatus},
    time::Duration,
};

use tokio::time::{Instant, sleep};

use super::{Asking, Common, millis, span};
use crate::app::cli::failure::{Again, CommandFailure};
use apolo_consensus::lease::{Clock, Moment};
use apolo_ports::api::KvAsk;

/// How often to check whether the command has ended.
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// The pause between two attempts to take or renew a lock.
const TRY_EVERY: Duration = Duration::from_secs(1);

/// The shortest time to live. The lock is renewed three times within it.
const TTL_MIN: Duration = Duration::from_secs(3);

#[derive(clap::Args, Debug)]
#[command(after_help = "\
Examples:
  apolo kv lock nightly -- ./backup.sh              fails at once if the lock is taken
  apolo kv lock nightly --wait 10m -- ./backup.sh   waits for the lock

The command gets the lock's token in APOLO_LOCK_TOKEN. The token grows each time
the lock is taken. If the command writes to another system, send the token
along: that system can then refuse a write with a lower token than it has seen.

If the lock is lost, the command is killed, but not the processes that it has
started, and apolo exits with status 1. If apolo itself is killed, the command
continues without the lock.")]
pub(super) struct Arguments {
    /// Name of the lock
    name: String,
    /// How long the lock stays taken after its last renewal, at least 3s
    #[arg(long, default_value = "15s", value_name = "TIME", value_parser = span)]
    ttl: Duration,
    /// How long to wait for the lock [default: not at all]
    #[arg(long, value_name = "TIME", value_parser = span)]
    wait: Option<Duration>,
    #[command(flatten)]
    common: Common,
    /// The command and its arguments
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<String>,
}

pub(super) async fn run(arguments: Arguments) -> Result<(), CommandFailure> {
    let Arguments { name, ttl, wait, common, command } = arguments;
    if ttl < TTL_MIN {
        return Err(CommandFailure::usage("--ttl must be at least 3s")
            .help("The lock is renewed three times within this time."));
    }
    let asking = Asking::new(common)?;
    let mut acquired = acquire(&asking, name, ttl, wait.unwrap_or_default()).await?;
    let ended = acquired.watch_over(&command).await;
    let release = KvAsk::Release { key: acquired.name.clone(), token: acquired.token };
    let released = asking.change(release).await;
    let status = ended?;
    if !status.success() {
        return Err(CommandFailure::failed(format!("{} ended with {status}", command.join(" "))));
    }
    released.map(drop)
}

/// A lock that this process holds.
struct AcquiredLock<'a> {
    asking: &'a Asking,
    name: String,
    token: u64,
    ttl: Duration,
    /// Until when no other process can have the lock. This counts from when the request was sent.
    until: Moment,
    renew_at: Moment,
}

/// This clock continues while the machine is suspended, as the lock's time to live does.
const CLOCK: Clock = Clock::Boottime;

/// The holder considers the lock lost a sixteenth earlier than the leader, because their clocks may run at different
/// speeds.
const MARGIN: u32 = 16;

async fn acquire(
    asking: &Asking,
    name: String,
    ttl: Duration,
    wait: Duration,
) -> Result<AcquiredLock<'_>, CommandFailure> {
    let deadline = Instant::now() + wait;
    let holder = format!("cli-{}-{:08x}", std::process::id(), rand::random::<u32>());
    loop {
        let sent = CLOCK.now();
        let ask = KvAsk::Acquire { key: name.clone(), holder: holder.clone(), ttl_ms: millis(ttl) };
        match asking.change(ask).await {
            Ok(done) => {
                let token = done.token.ok_or_else(|| {
                    CommandFailure::failed("this version can't read the node's answer: use the node's own version of apolo")
                })?;
                let until = sent + (ttl - ttl / MARGIN);
                let renew_at = sent + ttl / 3;
                return Ok(AcquiredLock { asking, name, token, ttl, until, renew_at });
            }
            Err(failure) if failure.again() == Again::Same => return Err(failure),
            Err(failure) if Instant::now() >= deadline => return Err(failure),
            Err(_) => sleep(TRY_EVERY.min(deadline - Instant::now())).await,
        }
    }
}

impl AcquiredLock<'_> {
    /// Runs the command until it ends, or until the lock is lost.
    async fn watch_over(&mut self, command: &[String]) -> Result<ExitStatus, CommandFailure> {
        let mut child = self.start(command)?;
        loop {
            match child.try_wait() {
                Ok(Some(status)) => return Ok(status),
                Ok(None) => {}
                Err(error) => {
                    return Err(CommandFailure::failed(format!(
                        "can't wait for the command: {error}"
                    )));
                }
            }
            if let Err(failure) = self.renew().await {
                // The command may have ended meanwhile, so errors are ignored.
                let _ = child.kill();
                let _ = child.wait();
                return Err(failure);
            }
            sleep(LOOK_EVERY).await;
        }
    }

    fn start(&self, command: &[String]) -> Result<Child, CommandFailure> {
        let [program, arguments @ ..] = command else {
            return Err(CommandFailure::usage("no command is given: name it after `--`"));
        };
        let started = Command::new(program)
            .args(arguments)
            .env("APOLO_LOCK_TOKEN", self.token.to_string())
            .spawn();
        started.map_err(|error| CommandFailure::failed(format!("can't run {program}: {error}")))
    }

    async fn renew(&mut self) -> Result<(), CommandFailure> {
        let sent = CLOCK.now();
        if sent < self.renew_at {
            return Ok(());
        }
        let key = self.name.clone();
        let token = self.token;
        let ask = KvAsk::Renew { key, token, ttl_ms: millis(self.ttl) };
        let left = self.until.since(sent);
        match tokio::time::timeout(left, self.asking.change(ask)).await {
            Ok(Ok(_)) => {
                self.until = sent + (self.ttl - self.ttl / MARGIN);
                self.renew_at = sent + self.ttl / 3;
                Ok(())
            }
            // Another process has, or had, the lock.
            Ok(Err(failure)) if failure.again() == Again::AfterChange => Err(self.lost()),
            // Tries again soon, as long as the lock is valid.
            Ok(Err(_)) if CLOCK.now() < self.until => {
                self.renew_at = sent + TRY_EVERY;
                Ok(())
            }
            Ok(Err(_)) | Err(_) => Err(self.lost()),
        }
    }

    fn lost(&self) -> CommandFailure {
        CommandFailure::failed(format!(
            "the lock {:?} was lost, and the command was killed",
            self.name
        ))
    }
}
