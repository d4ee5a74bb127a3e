//! Measures events a second from the socket to a handler, on one CPU core, compared with a plain loop on
//! twilight-gateway.
//!
//! Each round runs all four variants one after another, on a runtime with one thread. apolo runs as a complete node,
//! with its queue, its deliverer, checkpoints through Raft and sled, and HTTP. The plain loop is what a bot without
//! apolo would use.

use std::{
    hint::black_box,
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use apolo::{
    EventTypeFlags, Node, Sequence, ShardTotal, Token,
    bot::ClosureBot,
    config::Config,
    node::Options as NodeOptions,
    simulator::{Fault, GatewayBot, Options, Simulator},
};
use futures_util::StreamExt as _;
use tempfile::TempDir;
use tokio::{
    runtime::Builder,
    sync::oneshot,
    task::JoinSet,
    time::{sleep, timeout},
};
use twilight_gateway::{ConfigBuilder, Intents, ShardId, StreamExt as _, queue::Queue};

use crate::{
    Failure,
    recording::{INTENTS, Recording, SHARDS, Shard, WARM_UP},
    replay::Replay,
    report::{Goal, Report},
};

/// The time limit of a run.
const PATIENCE: Duration = Duration::from_secs(120);

/// What is measured.
#[derive(Clone, Copy, Debug)]
enum Subject {
    Bare,
    Apolo,
    /// apolo with a bot that wants guilds. The node may have a copy of the guilds or not.
    Guilds {
        has_copy: bool,
    },
}

/// The form in which a handler gets events.
#[derive(Clone, Copy, Debug)]
enum Form {
    Typed,
    Raw,
}

/// Repeats one of the runs.
pub(crate) fn profile(report: &mut Report, name: &str, rounds: u32) -> Result<(), Failure> {
    let (subject, form) = match name {
        "bare-typed" => (Subject::Bare, Form::Typed),
        "bare-raw" => (Subject::Bare, Form::Raw),
        "apolo-typed" => (Subject::Apolo, Form::Typed),
        "apolo-raw" => (Subject::Apolo, Form::Raw),
        "copy" => (Subject::Guilds { has_copy: true }, Form::Raw),
        "no-copy" => (Subject::Guilds { has_copy: false }, Form::Raw),
        other => return Err(format!("no run is called {other}").into()),
    };
    let recording = Arc::new(record()?);
    let rates = (0..rounds).map(|_| rate(&recording, subject, form)).collect::<Result<_, _>>()?;
    report.add(name, "1/s", None, rates);
    Ok(())
}

fn record() -> Result<Recording, Failure> {
    eprintln!("recording {SHARDS} shards");
    Builder::new_multi_thread().enable_all().build()?.block_on(Recording::take())
}

pub(crate) fn measure(report: &mut Report, rounds: u32) -> Result<(), Failure> {
    let recording = Arc::new(record()?);
    let events = recording.events();
    let mb = recording.bytes() as f64 / 1e6;
    eprintln!("throughput over {SHARDS} shards, {events} events, {mb:.1} MB, {rounds} rounds");
    for form in [Form::Typed, Form::Raw] {
        let mut bare = Vec::new();
        let mut apolo = Vec::new();
        let mut ratios = Vec::new();
        for round in 0..rounds {
            // The second run may find warmer caches, so the order changes each round.
            let (bare_rate, apolo_rate) = if round % 2 == 0 {
                let bare = rate(&recording, Subject::Bare, form)?;
                (bare, rate(&recording, Subject::Apolo, form)?)
            } else {
                let apolo = rate(&recording, Subject::Apolo, form)?;
                (rate(&recording, Subject::Bare, form)?, apolo)
            };
            ratios.push(apolo_rate / bare_rate);
            bare.push(bare_rate);
            apolo.push(apolo_rate);
        }
        let name = match form {
            Form::Typed => "typed events",
            Form::Raw => "raw events",
        };
        report.add(format!("{name}, bare twilight-gateway"), "1/s", None, bare);
        report.add(format!("{name}, apolo"), "1/s", None, apolo);
        report.add(format!("{name}, apolo to bare"), "ratio", Some(Goal::AtLeast(0.95)), ratios);
    }
    Ok(())
}

/// Compares the same events with and without the copy of the guilds.
pub(crate) fn with_copy(report: &mut Report, rounds: u32) -> Result<(), Failure> {
    let recording = Arc::new(record()?);
    let mut with = Vec::new();
    let mut without = Vec::new();
    let mut ratios = Vec::new();
    for round in 0..rounds {
        let run = |has_copy| rate(&recording, Subject::Guilds { has_copy }, Form::Raw);
        let (one, other) =
            if round % 2 == 0 { (run(true)?, run(false)?) } else { (run(false)?, run(true)?) };
        let (copy, none) = if round % 2 == 0 { (one, other) } else { (other, one) };
        ratios.push(copy / none);
        with.push(copy);
        without.push(none);
    }
    report.add("raw events, without a copy of the guilds", "1/s", None, without);
    report.add("raw events, with a copy of the guilds", "1/s", None, with);
    report.add("raw events, with to without", "ratio", Some(Goal::AtLeast(0.95)), ratios);
    Ok(())
}

/// Returns the events a second of one run. The time counts from when the gateway sends the first event until a handler
/// has got the last one.
fn rate(recording: &Arc<Recording>, subject: Subject, form: Form) -> Result<f64, Failure> {
    let replay = Replay::start(Arc::clone(recording))?;
    let progress = Arc::new(Progress::of(recording));
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let took = runtime.block_on(async {
        match subject {
            Subject::Bare => bare(&replay, &progress, form).await,
            Subject::Apolo => apolo(&replay, &progress, form, None).await,
            Subject::Guilds { has_copy } => apolo(&replay, &progress, form, Some(has_copy)).await,
        }
    })?;
    Ok(recording.events() as f64 / took.as_secs_f64())
}

/// The progress of the handlers.
#[derive(Debug)]
struct Progress {
    /// The last sequence number of each shard.
    last: Vec<u64>,
    warm: AtomicUsize,
    finished: AtomicUsize,
    done: Mutex<Option<oneshot::Sender<Instant>>>,
}

impl Progress {
    fn of(recording: &Recording) -> Self {
        Self {
            last: recording.shards.iter().map(Shard::last).collect(),
            warm: AtomicUsize::new(0),
            finished: AtomicUsize::new(0),
            done: Mutex::default(),
        }
    }

    /// Records that a shard has handled all events before the measurement.
    fn warm(&self) {
        self.warm.fetch_add(1, Ordering::Relaxed);
    }

    /// Records that a handler has got this event.
    fn handled(&self, shard: u32, sequence: u64) {
        if sequence == self.last[shard as usize]
            && self.finished.fetch_add(1, Ordering::Relaxed) + 1 == self.last.len()
            && let Some(done) = self.done.lock().expect("not poisoned").take()
        {
            let _ = done.send(Instant::now());
        }
    }

    /// Starts the measurement when all shards are ready for it, and waits for the last event.
    async fn run(&self, replay: &Replay) -> Result<Duration, Failure> {
        let warm = async {
            while self.warm.load(Ordering::Relaxed) < self.last.len() {
                sleep(Duration::from_millis(5)).await;
            }
        };
        timeout(PATIENCE, warm).await.map_err(|_| "not all shards handled their warm-up")?;
        let (done, end) = oneshot::channel();
        *self.done.lock().expect("not poisoned") = Some(done);
        // Gives background work of the start time to finish.
        sleep(Duration::from_millis(500)).await;
        let began = Instant::now();
        replay.open();
        let end = timeout(PATIENCE, end).await;
        let finished = self.finished.load(Ordering::Relaxed);
        let end = end.map_err(|_| format!("{finished} of {SHARDS} shards came to their end"))??;
        Ok(end - began)
    }
}

/// Allows all identifies at once, because this gateway has no limits.
#[derive(Debug)]
struct Free;

impl Queue for Free {
    fn enqueue(&self, _shard: u32) -> oneshot::Receiver<()> {
        let (leave, granted) = oneshot::channel();
        let _ = leave.send(());
        granted
    }
}

async fn bare(replay: &Replay, progress: &Arc<Progress>, form: Form) -> Result<Duration, Failure> {
    let intents = Intents::from_bits_truncate(INTENTS);
    let mut loops = JoinSet::new();
    for id in 0..SHARDS {
        let config = ConfigBuilder::new("a.benchmark.token".to_owned(), intents)
            .proxy_url(replay.url())
            .queue(Free)
            .build();
        let shard = twilight_gateway::Shard::with_config(ShardId::new(id, SHARDS), config);
        loops.spawn(bare_loop(shard, Arc::clone(progress), form));
    }
    progress.run(replay).await
}

async fn bare_loop(mut shard: twilight_gateway::Shard<Free>, progress: Arc<Progress>, form: Form) {
    let id = shard.id().number();
    let mut is_warm = false;
    loop {
        // If twilight can't decode an event, it returns an error, which counts as an event here.
        match form {
            Form::Typed => drop(black_box(shard.next_event(EventTypeFlags::all()).await)),
            Form::Raw => drop(black_box(shard.next().await)),
        }
        if let Some(session) = shard.session() {
            progress.handled(id, session.sequence());
            if !is_warm && session.sequence() >= WARM_UP as u64 {
                is_warm = true;
                progress.warm();
            }
        }
    }
}

/// The node keeps a copy of the guilds only if `guilds` says that the bot wants them.
async fn apolo(
    replay: &Replay,
    progress: &Arc<Progress>,
    form: Form,
    guilds: Option<bool>,
) -> Result<Duration, Failure> {
    let directory = TempDir::new()?;
    let recommended_shards = ShardTotal::new(SHARDS)?;
    let options = Options { recommended_shards, event_rate: 0.0, ..Options::default() };
    // The simulator answers the REST calls, and names the recording's gateway.
    let rest = Simulator::start(options).await?;
    rest.inject(Fault::GatewayBot { answer: GatewayBot::Url(replay.url()) })?;
    let handled = Arc::clone(progress);
    let mut bot = ClosureBot::default().on_event(move |context, event| {
        black_box(&event);
        if context.sequence() == Sequence(WARM_UP as u64) {
            handled.warm();
        }
        handled.handled(context.shard().0, context.sequence().0);
        async {}
    });
    if matches!(form, Form::Raw) {
        bot = bot.raw();
    }
    if guilds.is_some() {
        bot = bot.on_guild(|_, _| async {});
    }
    let mut config = Config::default();
    config.guild_state = guilds == Some(true);
    config.data_dir = directory.path().to_owned();
    config.http_addr = ([127, 0, 0, 1], 0).into();
    config.quic_addr = ([127, 0, 0, 1], 0).into();
    config.discord_api = rest.api_url().parse()?;
    config.token = Token::parse("a.benchmark.token");
    let node = Node::start(NodeOptions::new(config, Arc::new(bot))).await?;
    let took = progress.run(replay).await;
    node.shutdown().await;
    took
}
