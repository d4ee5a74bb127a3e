//! Measures what the users of a large discord.js bot feel in each trouble: on three nodes that allow overlaps, moves
//! and repeats, with and without `--hold-commands`, and alone under a supervisor.
//!
//! The three setups run side by side, each with a simulator of its own. `setup` causes the troubles, and `notes` counts.

mod notes;
mod setup;

use std::{collections::BTreeMap, time::Duration};

use apolo::{
    GuildId, ShardTotal, UnixMillis,
    simulator::{Simulator, world::EventKind},
};
use futures_util::future::try_join_all;
use serde_json::{Value, json};
use tokio::{
    runtime::Runtime,
    time::{Instant, interval, sleep, sleep_until},
};

use crate::{Failure, cost::SHARDS, report::Report};
use notes::Notes;
use setup::{Setup, SetupKind, Trouble};

/// How often each row is measured at most. A round takes about fifteen minutes.
const ROUNDS_MAX: u32 = 3;

/// For how long users write after a trouble has begun. A hang is noticed after 60 s.
const WATCHED_FOR: Duration = Duration::from_secs(90);

/// The time from one trouble of a setup to its next. A bot alone needs up to a minute to be mended.
const ROW_EVERY: Duration = Duration::from_secs(120);

/// The setups' troubles begin so far apart that their bots seldom load guilds at the same time.
const SETUPS_APART: Duration = Duration::from_secs(40);

/// At this interval, one user writes a message, and another one sends a command.
const USE_EVERY: Duration = Duration::from_millis(100);

/// Users begin this long before a trouble, so that it meets events that are not handled yet.
const USED_BEFORE: Duration = Duration::from_secs(3);

/// How long a bot that has caught up may take for a message.
const HANDLED_WITHIN: Duration = Duration::from_secs(1);

/// How long Discord waits for the answer to a command.
const ANSWERED_WITHIN: Duration = Duration::from_secs(3);

/// The time limit for a bot to handle messages again, once it has been mended.
const PATIENCE: Duration = Duration::from_secs(300);

/// What users have sent, by id.
#[derive(Default)]
struct Sent {
    messages: Vec<String>,
    /// With the time at which each was sent.
    commands: BTreeMap<u64, UnixMillis>,
}

/// What users have got in one trouble.
struct Felt {
    answered_percent: f64,
    /// Those whose handler has run within [`ANSWERED_WITHIN`]. It answers at once.
    in_time_percent: f64,
    lost_messages: usize,
    repeated_handlers: usize,
    /// The longest time in which the bot handled no message.
    silence: Duration,
}

pub(crate) fn measure(report: &mut Report, rounds: u32) -> Result<(), Failure> {
    let rounds = rounds.min(ROUNDS_MAX);
    eprintln!("what the users of a large discord.js bot feel, {rounds} rounds");
    let felt = Runtime::new()?.block_on(async {
        let mut setups = try_join_all(SetupKind::ALL.map(Setup::start)).await?;
        try_join_all(setups.iter().map(is_served)).await?;
        for setup in &setups {
            setup.age().await?;
            is_served(setup).await?;
        }
        let begin = (0..).map(|nth| Instant::now() + SETUPS_APART * nth);
        try_join_all(setups.iter_mut().zip(begin).map(|(setup, at)| suffer_all(setup, at, rounds)))
            .await
    })?;
    for (nth, trouble) in Trouble::ALL.into_iter().enumerate() {
        for (kind, felt) in SetupKind::ALL.into_iter().zip(&felt) {
            let mut add = |what, unit, figure: fn(&Felt) -> f64| {
                let samples = felt.iter().skip(nth).step_by(Trouble::ALL.len()).map(figure);
                let name = format!("{}, {}: {what}", trouble.name(), kind.name());
                report.add(name, unit, None, samples.collect());
            };
            add("commands answered", "%", |effect| effect.answered_percent);
            add("commands answered within 3 s", "%", |effect| effect.in_time_percent);
            add("messages lost", "", |effect| effect.lost_messages as f64);
            add("handlers that ran twice", "", |effect| effect.repeated_handlers as f64);
            add("longest silence", "s", |effect| effect.silence.as_secs_f64());
        }
    }
    Ok(())
}

async fn suffer_all(setup: &mut Setup, begin: Instant, rounds: u32) -> Result<Vec<Felt>, Failure> {
    let mut all = Vec::new();
    for (trouble, nth) in (0..rounds).flat_map(|_| Trouble::ALL).zip(0..) {
        sleep_until(begin + ROW_EVERY * nth).await;
        let felt = suffer(setup, trouble).await?;
        let Felt { answered_percent, in_time_percent, lost_messages, repeated_handlers, silence } =
            felt;
        let name = trouble.name();
        let kind = setup.kind.name();
        eprintln!(
            "  {name}, {kind}: {answered_percent:.1} % answered, {in_time_percent:.1} % within 3 s, {lost_messages} lost, {repeated_handlers} twice, silent for {silence:.1?}"
        );
        all.push(felt);
    }
    Ok(all)
}

async fn suffer(setup: &mut Setup, trouble: Trouble) -> Result<Felt, Failure> {
    let discord = setup.discord();
    let before = use_bot(&discord, USED_BEFORE).await?;
    let began = UnixMillis::now();
    let (caused, sent) = tokio::join!(setup.cause(trouble), use_bot(&discord, WATCHED_FOR));
    let sent = caused.and(sent)?;
    let ended = UnixMillis::now();
    setup.mend(trouble).await?;
    // Earlier messages that are not handled by then will never be.
    is_served(setup).await?;

    let notes = Notes::read(setup.notes())?;
    let has_answer =
        |id| discord.seen(id).iter().flatten().any(|message| message["content"] == "pong");
    let answered = sent.commands.iter().filter(|(id, _)| has_answer(**id));
    let delays: Vec<Duration> = answered.filter_map(|(id, at)| notes.delay(*id, *at)).collect();
    let percent = |count: usize| 100.0 * count as f64 / sent.commands.len() as f64;
    let messages = || before.messages.iter().chain(&sent.messages);
    let commands = before.commands.keys().chain(sent.commands.keys()).map(u64::to_string);
    Ok(Felt {
        answered_percent: percent(delays.len()),
        in_time_percent: percent(delays.iter().filter(|delay| **delay <= ANSWERED_WITHIN).count()),
        lost_messages: messages().filter(|id| notes.runs(id) == 0).count(),
        repeated_handlers: messages()
            .cloned()
            .chain(commands)
            .filter(|id| notes.runs(id) > 1)
            .count(),
        silence: notes.longest_silence(began, ended),
    })
}

/// Lets different users write and send commands in all shards, for so long.
async fn use_bot(discord: &Simulator, time: Duration) -> Result<Sent, Failure> {
    let total = ShardTotal::new(SHARDS)?;
    let guilds: Vec<GuildId> =
        total.shards().flat_map(|shard| discord.guild_ids(shard, total)).collect();
    let mut sent = Sent::default();
    let mut ticks = interval(USE_EVERY);
    let command = json!({ "id": "77", "type": 1, "name": "ping" });
    // A step that is prime to the number of guilds visits all shards soon.
    let guilds = guilds.into_iter().cycle().step_by(997);
    for (guild, user) in guilds.zip(1 << 40..).take(time.div_duration_f64(USE_EVERY) as usize) {
        ticks.tick().await;
        // The bot may have left the guild.
        if let Ok(message) = discord.happen(guild, EventKind::MessageCreate) {
            let message: Value = serde_json::from_str(&message.data)?;
            sent.messages.extend(message["id"].as_str().map(str::to_owned));
        }
        if let Ok(id) = discord.interact(guild, user, &command, None) {
            sent.commands.insert(id, UnixMillis::now());
        }
    }
    Ok(sent)
}

/// Waits until the bot handles the messages of all shards, and the cluster could lose a node.
async fn is_served(setup: &Setup) -> Result<(), Failure> {
    let discord = setup.discord();
    let deadline = Instant::now() + PATIENCE;
    while Instant::now() < deadline {
        let sent = use_bot(&discord, USED_BEFORE).await?;
        sleep(HANDLED_WITHIN).await;
        let notes = Notes::read(setup.notes())?;
        let is_handled = !sent.messages.is_empty()
            && sent.messages.iter().all(|message| notes.runs(message) > 0);
        if is_handled && setup.is_whole().await {
            return Ok(());
        }
    }
    Err(format!("{}: the bot is not back\n{}", setup.kind.name(), setup.last_lines()).into())
}
