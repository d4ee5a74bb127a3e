//! `apolo simulate`: runs only the Discord simulator, for bots in any library.

use std::{
    fmt::Write as _,
    fs::File,
    io::Write as _,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    time::Duration,
};

use indicatif::{ProgressBar, ProgressStyle};
use tempfile::TempPath;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use crate::app::node::shutdown_requested;
use apolo_base::model::{ShardTotal, text};
use apolo_simulator::{ChatLink, EdgeOptions, Options, Scenario, Simulator, StartError, Truth};

use super::{
    CommandFailure,
    configure::warn,
    output::{say, say_json, thousands},
    values,
};

#[derive(clap::Args, Debug)]
#[command(after_help = EXAMPLES)]
#[expect(clippy::struct_excessive_bools, reason = "independent flags")]
pub(super) struct Arguments {
    /// Port for HTTP and WebSocket; 0 chooses a free one
    #[arg(long, default_value_t = 9_900)]
    port: u16,
    /// Address to listen on; bots are told to connect to it
    #[arg(long, value_name = "IP", default_value_t = IpAddr::V4(Ipv4Addr::LOCALHOST))]
    host: IpAddr,
    /// Host name that bots are told to connect to instead
    #[arg(long, value_name = "NAME", value_parser = host_name)]
    host_name: Option<String>,
    /// Speak TLS, and write the certificate that bots must trust to this new file
    #[arg(long, value_name = "FILE", value_parser = values::path())]
    tls: Option<PathBuf>,
    /// Number of guilds
    #[arg(long, value_name = "COUNT", default_value_t = 16_000,
          value_parser = clap::value_parser!(u64).range(0..=10_000_000))]
    guilds: u64,
    /// Number of shards that `GET /gateway/bot` recommends [default: one for 1,000 guilds]
    #[arg(long, value_name = "COUNT")]
    shards: Option<u32>,
    /// Events a second over all shards
    #[arg(long, value_name = "NUMBER", default_value_t = 500.0, value_parser = rate)]
    event_rate: f64,
    /// Number of shards that may identify at once
    #[arg(long, value_name = "COUNT", default_value_t = 16,
          value_parser = clap::value_parser!(u32).range(1..=65_536))]
    max_concurrency: u32,
    /// Identifies allowed in 24 hours; one more ends all sessions and resets the token
    #[arg(long, value_name = "COUNT", default_value_t = 1_000)]
    identifies: u32,
    /// How long a session can be resumed after its connection has ended
    #[arg(long, value_name = "TIME", default_value = "90s", value_parser = values::duration)]
    session_timeout: Duration,
    /// Forget events once a heartbeat or a RESUME has acknowledged them; this is the default
    #[arg(long)]
    trim_at_heartbeat: bool,
    /// Keep acknowledged events too, until the buffer is full
    #[arg(long, conflicts_with = "trim_at_heartbeat")]
    keep_acknowledged: bool,
    /// Events that a session keeps for a RESUME [default: 75 for each guild, from 100 to 3,500]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u16).range(1..))]
    buffer: Option<u16>,
    /// Ask for a heartbeat when three quarters of --buffer are unacknowledged, and end the session when it is full
    #[arg(long, requires = "buffer")]
    end_when_full: bool,
    /// Replay READY and earlier RESUMED events on RESUME, instead of skipping them
    #[arg(long)]
    replay_ready: bool,
    /// Make all guilds as small as a new one, about 3 kB
    #[arg(long)]
    tiny_guilds: bool,
    /// Give the guilds the sizes of a large bot's: 25 kB on average, and 128 kB at p99
    #[arg(long, conflicts_with = "tiny_guilds")]
    real_sizes: bool,
    /// Give READY the sequence number 0, as Spacebar does
    #[arg(long)]
    ready_at_zero: bool,
    /// Send the guilds after READY without the field `unavailable`, as Spacebar does
    #[arg(long)]
    omit_unavailable: bool,
    /// Seed for guilds, members and events
    #[arg(long, value_name = "NUMBER", default_value_t = 1)]
    seed: u64,
    /// File with faults and the times at which they happen
    #[arg(long, value_name = "FILE", value_parser = values::path())]
    scenario: Option<PathBuf>,
    /// Stop after this time
    #[arg(long = "for", value_name = "TIME", value_parser = values::duration)]
    time: Option<Duration>,
    /// At the end, print everything that happened as JSON
    #[arg(long)]
    json: bool,
}

const EXAMPLES: &str = "\
Examples:
  apolo simulate --port 9900
  DISCORD_TOKEN=any DISCORD_API=http://127.0.0.1:9900/api/v10 apolo run --total-shards 16
  curl http://127.0.0.1:9900/simulator/        how to inspect it and cause faults

A bot in another library needs the address of the API. Any token works:
  discord.js   new Client({ rest: { api: \"http://127.0.0.1:9900/api\" }, intents: … })
  discord.py   discord.http.Route.BASE = \"http://127.0.0.1:9900/api/v10\"
               discord.gateway.DiscordWebSocket.DEFAULT_GATEWAY = yarl.URL(\"ws://127.0.0.1:9900\")
  hikari       GatewayBot(rest_url=\"http://127.0.0.1:9900/api/v10\", token=…)
Simulated users call the slash commands that the bot registers.
Talk to it yourself at http://127.0.0.1:9900/simulator/chat.

A scenario is a TOML file, or JSON with the same names. Each step has a time
since the start, and a fault, new settings, or `clear`, which ends all faults.
The page that the curl command above prints lists them all.

  [[steps]]
  at_ms = 5000
  kind = \"close\"
  code = 4009
  shards = [3]

  [[steps]]
  at_ms = 20000
  event_rate = 5000.0

  [[steps]]
  at_ms = 30000
  clear = true";

/// The maximum size of a scenario file. Even one with the maximum number of steps is smaller.
const SCENARIO_BYTES_MAX: u64 = 4 << 20;

/// How often the counters are updated. The truth is a copy of many records, so this is not done more often.
const LOOK: Duration = Duration::from_secs(1);

/// The default number of guilds for each recommended shard, which is about what Discord recommends.
const GUILDS_PER_SHARD: u64 = 1_000;

pub(super) async fn run(arguments: Arguments) -> Result<(), CommandFailure> {
    let scenario = arguments.scenario.as_deref().map(scenario).transpose()?;
    let mut edge = EdgeOptions::default();
    edge.name = arguments.host_name.clone();
    edge.tls = arguments.tls.is_some();
    let simulator =
        Simulator::start_behind(edge, options(&arguments)?).await.map_err(not_started)?;
    if arguments.real_sizes {
        simulator.use_real_sizes();
    }
    if arguments.end_when_full {
        simulator.end_full_sessions(arguments.buffer.map(|buffer| u64::from(buffer) * 3 / 4));
    }
    let certificate = arguments.tls.as_deref().zip(simulator.certificate());
    let _published = certificate.map(|(path, pem)| publish(path, pem)).transpose()?;
    if let Some(scenario) = scenario {
        simulator.play(scenario);
    }
    say(format_args!("DISCORD_API={}", simulator.api_url()))?;
    let counters = ProgressBar::new_spinner();
    counters.set_style(
        ProgressStyle::with_template("{spinner} {elapsed} {msg}").expect("a constant template"),
    );
    let end = arguments.time.and_then(|time| Instant::now().checked_add(time));
    let stop = CancellationToken::new();
    let asked = tokio::spawn(shutdown_requested(stop.clone()));
    let mut chat = ChatLink::of(&simulator);
    while !stop.is_cancelled() && end.is_none_or(|end| Instant::now() < end) {
        counters.set_message(counts(&simulator.truth()));
        counters.tick();
        let look = Instant::now() + LOOK;
        tokio::select! {
            () = stop.cancelled() => {}
            () = sleep_until(end.map_or(look, |end| look.min(end))) => {}
        }
        chat.take_warnings().iter().for_each(|text| counters.suspend(|| warn(text)));
    }
    asked.abort();
    counters.finish_and_clear();
    let truth = simulator.truth();
    simulator.stop().await;
    if arguments.json { say_json(&truth) } else { say(summary(&truth).trim_end()) }
}

fn options(arguments: &Arguments) -> Result<Options, CommandFailure> {
    if arguments.host.is_unspecified() {
        let text = format!("--host {}: no bot can connect to that address", arguments.host);
        let advice =
            "Use an address at which bots reach this machine: they are told to connect to it.";
        return Err(CommandFailure::usage(text).help(advice));
    }
    let recommended = match arguments.shards {
        Some(shards) => ShardTotal::new(shards)
            .map_err(|error| CommandFailure::usage(format!("--shards: {error}")))?,
        None => apolo_base::model::shard_count(arguments.guilds, GUILDS_PER_SHARD),
    };
    Ok(Options {
        addr: SocketAddr::new(arguments.host, arguments.port),
        seed: arguments.seed,
        guilds: arguments.guilds,
        recommended_shards: recommended,
        event_rate: arguments.event_rate,
        max_concurrency: arguments.max_concurrency,
        session_start_total: arguments.identifies,
        session_start_remaining: arguments.identifies,
        session_timeout: arguments.session_timeout,
        trim_at_heartbeat: arguments.trim_at_heartbeat || !arguments.keep_acknowledged,
        buffer: arguments.buffer.map(usize::from),
        replay_ready: arguments.replay_ready,
        tiny_guilds: arguments.tiny_guilds,
        ready_at_zero: arguments.ready_at_zero,
        omit_unavailable: arguments.omit_unavailable,
        ..Options::default()
    })
}

fn scenario(path: &Path) -> Result<Scenario, CommandFailure> {
    let wrong = |reason: String| {
        CommandFailure::usage(format!("--scenario {}: {reason}", path.display()))
            .help("`apolo simulate --help` shows an example of a scenario.")
    };
    let text = text::read(path, SCENARIO_BYTES_MAX).map_err(wrong)?;
    Scenario::parse(&text).map_err(|error| wrong(error.to_string()))
}

/// Writes the certificate, and removes it when the result is dropped. An existing file may be a real one, so it stays.
fn publish(path: &Path, pem: &str) -> Result<TempPath, CommandFailure> {
    File::create_new(path)
        .and_then(|mut file| file.write_all(pem.as_bytes()))
        .and_then(|()| TempPath::try_from_path(path))
        .map_err(|error| CommandFailure::usage(format!("--tls {}: {error}", path.display())))
}

fn host_name(text: &str) -> Result<String, &'static str> {
    match url::Host::parse(text) {
        Ok(url::Host::Domain(name)) => Ok(name),
        _ => Err("expected a name without a port, such as localhost"),
    }
}

fn not_started(error: StartError) -> CommandFailure {
    CommandFailure::failed(error.to_string())
        .help("Choose another port with --port, or 0 for a free one.")
}

fn rate(text: &str) -> Result<f64, String> {
    match text.parse::<f64>() {
        Ok(rate) if (0.0..=1_000_000.0).contains(&rate) => Ok(rate),
        _ => Err("expected a number from 0 to 1000000".to_owned()),
    }
}

fn counts(truth: &Truth) -> String {
    let connected = truth.sessions.iter().filter(|session| session.connected).count();
    let sent: u64 = truth.sessions.iter().map(|session| session.sent).sum();
    format!(
        "{connected} sessions connected, {} events sent, {} identifies, {} resumes, {} rules broken",
        thousands(sent),
        thousands(truth.identifies_accepted),
        thousands(truth.resumes_accepted),
        thousands(truth.broken.values().map(|broken| broken.count).sum()),
    )
}

fn summary(truth: &Truth) -> String {
    let mut text = String::new();
    let sent: u64 = truth.sessions.iter().map(|session| session.sent).sum();
    let replayed: u64 = truth.sessions.iter().map(|session| session.replayed).sum();
    let lines = [
        ("sessions", truth.sessions.len() as u64),
        ("events sent", sent),
        ("replayed", replayed),
        ("identifies accepted", truth.identifies_accepted),
        ("identifies refused", truth.identifies_refused),
        ("resumes accepted", truth.resumes_accepted),
        ("resumes refused", truth.resumes_refused),
        ("connections", truth.connections_opened),
    ];
    for (name, count) in lines {
        let _ = writeln!(text, "{name:<20} {:>12}", thousands(count));
    }
    if truth.token_reset {
        text.push_str(
            "more identifies were used than a day allows: Discord would have reset the token\n",
        );
    }
    for (rule, broken) in &truth.broken {
        let name = serde_json::to_value(rule).ok();
        let name = name.as_ref().and_then(serde_json::Value::as_str).unwrap_or("?");
        let _ = writeln!(
            text,
            "rule {name} was broken {} times; the last time: {}",
            broken.count, broken.last
        );
    }
    if truth.broken.is_empty() {
        text.push_str("no rule was broken\n");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_help_shows_a_scenario_that_can_be_played() {
        let begin = EXAMPLES.find("[[steps]]").unwrap();

        let scenario = Scenario::parse(&EXAMPLES[begin..]).unwrap();

        assert_eq!(scenario.len(), 3);
    }
}
