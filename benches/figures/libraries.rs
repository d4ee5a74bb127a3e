//! Measures the processor time of an event: a bot with apolo's library beside bots with discord.js and discord.py.
//!
//! Each bot is a process with the same 16 shards, and gets the same events as fast as it reads them. Its handler for
//! messages does nothing.

use std::{
    env,
    hint::black_box,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::Arc,
    time::Duration,
};

use apolo::{
    Apolo, ShardTotal, Token,
    config::Config,
    simulator::{Fault, GatewayBot, Options, Simulator},
    twilight_model::gateway::event::DispatchEvent,
};
use harness::NodeProcess;
use tempfile::TempDir;
use tokio::{
    runtime::Runtime,
    time::{Instant, sleep},
};

use crate::{
    Failure,
    recording::{Recording, SHARDS},
    replay::Replay,
    report::{Goal, Report},
    usage::processor_time,
};

/// The time limit for everything that a bot does.
const PATIENCE: Duration = Duration::from_secs(90);

/// A bot that uses less than `IDLE` of the processor in this time has handled all that it got.
const SETTLE: Duration = Duration::from_secs(2);
const IDLE: Duration = Duration::from_millis(100);

const TOKEN: &str = "a.benchmark.token";

#[derive(Clone, Copy, Debug)]
enum Library {
    Apolo,
    DiscordJs,
    DiscordPy,
}

/// The bot's process. It is killed when this is dropped.
struct Bot(NodeProcess);

pub(crate) fn measure(report: &mut Report, rounds: u32) -> Result<(), Failure> {
    Runtime::new()?.block_on(async {
        let recording = Arc::new(Recording::take().await?);
        let events = recording.events();
        eprintln!("processor time of {events} events over {SHARDS} shards, {rounds} rounds");
        let libraries: Vec<_> = [Library::Apolo, Library::DiscordJs, Library::DiscordPy]
            .into_iter()
            .filter(|library| library.is_installed())
            .collect();
        let mut rates: Vec<_> = libraries.iter().map(|_| Vec::new()).collect();
        for _ in 0..rounds {
            for (library, rates) in libraries.iter().zip(&mut rates) {
                let used = library.processor_time(&recording).await;
                let used = used.map_err(|failure| format!("{library:?}: {failure}"))?;
                rates.push(events as f64 / used.as_secs_f64());
            }
        }
        let own = rates[0].clone();
        for (library, rates) in libraries.iter().zip(rates) {
            let name = format!("events for a second of processor time, {library:?}");
            if !matches!(library, Library::Apolo) {
                let goal = matches!(library, Library::DiscordJs).then_some(Goal::AtLeast(8.0));
                let ratios = own.iter().zip(&rates).map(|(own, other)| own / other).collect();
                report.add(format!("{name}: apolo to it"), "ratio", goal, ratios);
            }
            report.add(name, "1/s", None, rates);
        }
        Ok(())
    })
}

impl Library {
    fn is_installed(self) -> bool {
        let needs = match self {
            Self::Apolo => return true,
            Self::DiscordJs => "node_modules/discord.js",
            Self::DiscordPy => ".venv/bin/python",
        };
        let is_installed = place().join(needs).exists();
        if !is_installed {
            eprintln!("  {self:?} is left out: there is no tests/libraries/{needs}");
        }
        is_installed
    }

    fn start(self, api: &str, gateway: &str) -> Result<Bot, Failure> {
        let mut command = match self {
            Self::Apolo => {
                let mut command = Command::new(env::current_exe()?);
                command.args(["--bot", api]);
                command
            }
            Self::DiscordJs => {
                let mut command = Command::new("node");
                command.arg(place().join("reads_discordjs.mjs"));
                command
            }
            Self::DiscordPy => {
                let mut command = Command::new(place().join(".venv/bin/python"));
                command.arg(place().join("reads_discordpy.py"));
                command
            }
        };
        command.env("DISCORD_API", api).env("DISCORD_GATEWAY", gateway);
        command.env("DISCORD_TOKEN", TOKEN).stdin(Stdio::null());
        Ok(Bot(NodeProcess(command.spawn()?)))
    }

    /// The processor time that a bot uses from the first event of the recording to the last.
    async fn processor_time(self, recording: &Arc<Recording>) -> Result<Duration, Failure> {
        let replay = Replay::start(Arc::clone(recording))?;
        // The simulator answers the REST calls, and names the recording's gateway.
        let rest = Simulator::start(Options {
            recommended_shards: ShardTotal::new(SHARDS)?,
            max_concurrency: SHARDS,
            event_rate: 0.0,
            ..Options::default()
        });
        let rest = rest.await?;
        rest.inject(Fault::GatewayBot { answer: GatewayBot::Url(replay.url()) })?;
        let mut bot = self.start(&rest.api_url(), &replay.url())?;
        let before = bot.settled(|| replay.is_warm()).await?;
        replay.open();
        Ok(bot.settled(|| replay.is_finished()).await? - before)
    }
}

impl Bot {
    /// Waits until `is_sent`, and then until the bot has nothing more to do. Returns its processor time.
    async fn settled(&mut self, is_sent: impl Fn() -> bool) -> Result<Duration, Failure> {
        let deadline = Instant::now() + PATIENCE;
        let mut used = self.processor_time()?;
        loop {
            sleep(SETTLE).await;
            if let Some(status) = self.0.0.try_wait()? {
                return Err(format!("it has ended: {status}").into());
            }
            let now = self.processor_time()?;
            if is_sent() && now - used < IDLE {
                return Ok(now);
            }
            if Instant::now() >= deadline {
                return Err(format!("still busy after {PATIENCE:?}, with {now:?} of work").into());
            }
            used = now;
        }
    }

    fn processor_time(&self) -> Result<Duration, Failure> {
        processor_time(&self.0.0.id().to_string())
    }
}

/// Runs the bot with apolo's library.
pub(crate) fn run_bot(api: &str) -> Result<(), Failure> {
    let directory = TempDir::new()?;
    let mut config = Config::default();
    config.data_dir = directory.path().to_owned();
    config.http_addr = ([127, 0, 0, 1], 0).into();
    config.quic_addr = ([127, 0, 0, 1], 0).into();
    config.discord_api = api.parse()?;
    config.token = Token::parse(TOKEN);
    let apolo = Apolo::new(config).on_event(|_, event| async move {
        if let Some(DispatchEvent::MessageCreate(message)) = event.typed() {
            black_box(message);
        }
    });
    Ok(Runtime::new()?.block_on(apolo.run())?)
}

fn place() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/libraries")
}
