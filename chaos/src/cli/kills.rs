use super::{ended, progress};
use apolo_chaos::kills::{KillOptions, LIFE, early_kills, kills};
use std::{env, process::ExitCode, time::Duration};

/// `kill -9` under load, and what survived.
#[derive(Debug, clap::Args)]
pub(super) struct Arguments {
    /// Kills.
    #[arg(long, default_value_t = 100)]
    rounds: u64,
    /// Chooses the moments; the report names it.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Shards.
    #[arg(long, default_value_t = 16)]
    shards: u32,
    /// Guilds.
    #[arg(long, default_value_t = 40_000)]
    guilds: u64,
    /// Events a second.
    #[arg(long, default_value_t = 5_000.0)]
    event_rate: f64,
    /// Has no effect, because the simulator always forgets what a heartbeat has acknowledged.
    #[arg(long, hide = true)]
    trim_at_heartbeat: bool,
    /// Let the simulator replay READY and earlier RESUMEDs too: Discord does not document whether it does so.
    #[arg(long)]
    replay_ready: bool,
    /// The simulator's heartbeat interval.
    #[arg(long, value_name = "MS", default_value_t = 41_250)]
    heartbeat_ms: u64,
}

pub(super) async fn run(arguments: &Arguments) -> ExitCode {
    let program = match env::current_exe() {
        Ok(program) => program,
        Err(error) => return ended(Err(error)),
    };
    let bar = progress(arguments.rounds, "kills");
    let options = KillOptions {
        program,
        rounds: arguments.rounds,
        shards: arguments.shards,
        guilds: arguments.guilds,
        event_rate: arguments.event_rate,
        seed: arguments.seed,
        replay_ready: arguments.replay_ready,
        life: LIFE,
        heartbeat: Duration::from_millis(arguments.heartbeat_ms),
    };
    let report = kills(&options, |round| bar.set_position(round)).await;
    bar.finish_and_clear();
    match report {
        Ok(report) => {
            println!("seed {}\n{report}", arguments.seed);
            if report.holds() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
        }
        Err(error) => ended(Err(error)),
    }
}

/// `kill -9` at random moments of the first 3 s after the shards are up.
#[derive(Debug, clap::Args)]
pub(super) struct Early {
    /// Kills.
    #[arg(long, default_value_t = 100)]
    rounds: u64,
    /// Kills after a life of 4 to 5 s, whose restarts the others are compared with.
    #[arg(long, default_value_t = 10)]
    calm: u64,
    /// Chooses the moments; the report names it.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Shards.
    #[arg(long, default_value_t = 4)]
    shards: u32,
    /// Guilds.
    #[arg(long, default_value_t = 40)]
    guilds: u64,
    /// Events a second.
    #[arg(long, default_value_t = 200.0)]
    event_rate: f64,
    /// Let the simulator replay READY and earlier RESUMEDs too: Discord does not document whether it does so.
    #[arg(long)]
    replay_ready: bool,
}

pub(super) async fn run_early(arguments: &Early) -> ExitCode {
    let program = match env::current_exe() {
        Ok(program) => program,
        Err(error) => return ended(Err(error)),
    };
    let bar = progress(arguments.calm + arguments.rounds, "kills");
    let options = KillOptions {
        program,
        rounds: arguments.rounds,
        shards: arguments.shards,
        guilds: arguments.guilds,
        event_rate: arguments.event_rate,
        seed: arguments.seed,
        replay_ready: arguments.replay_ready,
        heartbeat: Duration::from_millis(41_250),
        life: LIFE,
    };
    let report = early_kills(&options, arguments.calm, |round| bar.set_position(round)).await;
    bar.finish_and_clear();
    match report {
        Ok(report) => {
            println!("seed {}\n{report}", arguments.seed);
            if report.holds() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
        }
        Err(error) => ended(Err(error)),
    }
}
