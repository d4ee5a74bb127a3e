//! `apolo kv`: reads and changes key-value data from a shell.

mod lock;
mod show;

use std::{
    io::{self, Read},
    time::Duration,
};

use clap::{Args, Subcommand};
use serde::de::DeserializeOwned;

use super::{
    CommandFailure,
    client::{AnswerArguments, ApiClient},
    configure::configure,
    output::{Listing, say_exactly, thousands},
    values,
};
use apolo_ports::api::{
    Expected, KvAsk, KvChanges, KvDone, KvRequest, KvRow, KvScore, KvText, ScoreChange,
};

use apolo_consensus::state::kv::VALUE_BYTES_MAX;

/// If a value is too long, this many bytes of it are read, so that the error can say how long it is.
const COUNTED_MAX: u64 = 1024 * 1024 * 1024;

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(super) struct Arguments {
    #[command(subcommand)]
    command: Command,
}

const EXAMPLES: &str = "\
Examples:
  apolo kv put greeting 'hello there'             set a value
  apolo kv put session/7 x --ttl 30m              set a value that expires after 30 minutes
  apolo kv get greeting                           print only the value, for scripts
  apolo kv put config - < config.json             set a value from a file, at most 64 KiB
  apolo kv cas leader-note '' me                  set a value if it is empty now
  apolo kv incr commands/today --ttl 24h          count; the counter expires after a day
  apolo kv list session/                          list the keys that begin with session/
  apolo kv watch session/                         print changes of these keys
  apolo kv score xp ada 10                        add 10 to a score on a leaderboard
  apolo kv top xp --limit 25                      show its first 25 members
  apolo kv lock nightly -- ./backup.sh            run a job on one node only

Reads include every write that was answered before, on any node. With --local,
they may be outdated. A list of more than 1,000 rows is read in parts, so its
rows can be from different moments.

With --endpoint, all of these commands need APOLO_API_TOKEN.";

#[derive(Debug, Subcommand)]
enum Command {
    /// Print the value of a key
    Get(Get),
    /// Set the value of a key
    Put(Put),
    /// Set the value of a key if it has the expected value
    Cas(Cas),
    /// Delete a key of any kind
    Delete(Delete),
    /// List keys that begin with a prefix
    List(List),
    /// Add to a counter, and print the result
    Incr(Incr),
    /// Print changes as they happen, until Ctrl-C
    Watch(Watch),
    /// Run a command while holding a lock, so that it runs only once at a time
    Lock(lock::Arguments),
    /// Change a member's score on a leaderboard
    Score(Score),
    /// Show the top members of a leaderboard
    Top(Top),
}

/// What all of them take.
#[derive(Args, Debug)]
struct Common {
    /// Namespace of the key
    #[arg(short, long, default_value = "default", value_name = "NAME")]
    namespace: String,
    #[command(flatten)]
    answer: AnswerArguments,
}

#[derive(Args, Debug)]
struct Get {
    /// The key
    key: String,
    /// Read this node's copy, which needs no quorum but may be outdated
    #[arg(long)]
    local: bool,
    #[command(flatten)]
    common: Common,
}

#[derive(Args, Debug)]
struct Put {
    /// The key
    key: String,
    /// The value; `-` reads it from stdin
    #[arg(allow_hyphen_values = true)]
    value: String,
    /// Time to live, such as 90s or 12h [default: forever]
    #[arg(long, value_name = "TIME", value_parser = span)]
    ttl: Option<Duration>,
    /// Only if the key does not exist
    #[arg(long, conflicts_with = "if_revision")]
    if_absent: bool,
    /// Only if this is the revision of the key's last change
    #[arg(long, value_name = "REVISION")]
    if_revision: Option<u64>,
    #[command(flatten)]
    common: Common,
}

#[derive(Args, Debug)]
struct Cas {
    /// The key
    key: String,
    /// The value that the key must have
    #[arg(allow_hyphen_values = true)]
    expected: String,
    /// The new value
    #[arg(allow_hyphen_values = true)]
    value: String,
    /// Time to live of the new value [default: forever]
    #[arg(long, value_name = "TIME", value_parser = span)]
    ttl: Option<Duration>,
    #[command(flatten)]
    common: Common,
}

#[derive(Args, Debug)]
struct Delete {
    /// The key
    key: String,
    /// Only if this is the revision of the key's last change
    #[arg(long, value_name = "REVISION")]
    if_revision: Option<u64>,
    #[command(flatten)]
    common: Common,
}

#[derive(Args, Debug)]
struct List {
    /// Beginning of the keys; all keys without it
    #[arg(default_value = "")]
    prefix: String,
    /// Only keys after this one
    #[arg(long, value_name = "KEY")]
    after: Option<String>,
    /// Maximum number of keys [default: all]
    #[arg(long, value_name = "COUNT")]
    limit: Option<usize>,
    /// Read this node's copy, which needs no quorum but may be outdated
    #[arg(long)]
    local: bool,
    #[command(flatten)]
    common: Common,
}

#[derive(Args, Debug)]
struct Incr {
    /// The key
    key: String,
    /// Amount to add
    #[arg(default_value_t = 1, allow_negative_numbers = true)]
    by: i64,
    /// Time to live of a new counter; an existing one keeps its own
    #[arg(long, value_name = "TIME", value_parser = span)]
    ttl: Option<Duration>,
    #[command(flatten)]
    common: Common,
}

#[derive(Args, Debug)]
struct Watch {
    /// Beginning of the keys; all keys without it
    #[arg(default_value = "")]
    prefix: String,
    /// Show changes from this revision on, if they are still stored [default: only new changes]
    #[arg(long, value_name = "REVISION")]
    from: Option<u64>,
    #[command(flatten)]
    common: Common,
}

#[derive(Args, Debug)]
struct Score {
    /// The leaderboard
    board: String,
    /// The member
    member: String,
    /// Amount to add, or the new score with --set
    #[arg(allow_negative_numbers = true, required_unless_present = "remove")]
    by: Option<i64>,
    /// Set the score instead of adding to it
    #[arg(long, conflicts_with = "remove")]
    set: bool,
    /// Remove the member from the leaderboard
    #[arg(long, conflicts_with = "by")]
    remove: bool,
    #[command(flatten)]
    common: Common,
}

#[derive(Args, Debug)]
struct Top {
    /// The leaderboard
    board: String,
    /// Maximum number of members
    #[arg(long, default_value_t = 10, value_name = "COUNT")]
    limit: usize,
    /// Read this node's copy, which needs no quorum but may be outdated
    #[arg(long)]
    local: bool,
    #[command(flatten)]
    common: Common,
}

/// A client for one namespace.
#[derive(Debug)]
struct Asking {
    client: ApiClient,
    namespace: String,
    json: bool,
}

impl Asking {
    fn new(common: Common) -> Result<Self, CommandFailure> {
        let Common { namespace, answer: AnswerArguments { json, flags } } = common;
        Ok(Self { client: ApiClient::new(&configure(flags)?)?, namespace, json })
    }

    async fn ask<T: DeserializeOwned>(&self, ask: KvAsk) -> Result<T, CommandFailure> {
        self.client.post(&["kv"], &KvRequest { namespace: self.namespace.clone(), ask }).await
    }

    async fn change(&self, ask: KvAsk) -> Result<KvDone, CommandFailure> {
        self.ask(ask).await.map_err(CommandFailure::of_change)
    }
}

pub(super) async fn run(arguments: Arguments) -> Result<(), CommandFailure> {
    match arguments.command {
        Command::Get(arguments) => get(arguments).await,
        Command::Put(arguments) => put(arguments).await,
        Command::Cas(Cas { key, expected, value, ttl, common }) => {
            let value = KvText::Text(value);
            let expected = Expected::Value(KvText::Text(expected));
            let put = KvAsk::Put { key, value, ttl_ms: ttl.map(millis), expected };
            changed(common, put).await
        }
        Command::Delete(Delete { key, if_revision, common }) => {
            let expected = if_revision.map_or(Expected::Anything, Expected::Revision);
            changed(common, KvAsk::Delete { key, expected }).await
        }
        Command::List(arguments) => list(arguments).await,
        Command::Incr(Incr { key, by, ttl, common }) => {
            changed(common, KvAsk::Increment { key, by, ttl_ms: ttl.map(millis) }).await
        }
        Command::Watch(arguments) => watch(arguments).await,
        Command::Lock(arguments) => lock::run(arguments).await,
        Command::Score(Score { board, member, by, set, remove, common }) => {
            let by = by.unwrap_or(0);
            let change = match (remove, set) {
                (true, _) => ScoreChange::Remove,
                (false, true) => ScoreChange::Set(by),
                (false, false) => ScoreChange::Add(by),
            };
            changed(common, KvAsk::Score { key: board, member, change }).await
        }
        Command::Top(arguments) => top(arguments).await,
    }
}

/// Lists keys. A node returns a long list in parts, so it is asked until there is no more.
async fn list(List { prefix, after, limit, local, common }: List) -> Result<(), CommandFailure> {
    let asking = Asking::new(common)?;
    let mut listing = Listing::new(show::KEYS, asking.json);
    let mut after = after;
    let mut left = limit.unwrap_or(usize::MAX);
    while left > 0 {
        let list = KvAsk::List { prefix: prefix.clone(), after: after.take(), most: left, local };
        let rows: Vec<KvRow> = asking.ask(list).await?;
        let Some(last) = rows.last() else { break };
        after = Some(last.key.clone());
        left = left.saturating_sub(rows.len());
        if !listing.page(&rows, show::key)? {
            return Ok(());
        }
    }
    listing.end()
}

async fn top(Top { board, limit, local, common }: Top) -> Result<(), CommandFailure> {
    let asking = Asking::new(common)?;
    let mut listing = Listing::new(show::SCORES, asking.json);
    let mut after = None;
    let mut left = limit;
    while left > 0 {
        let top = KvAsk::Top { key: board.clone(), most: left, after: after.clone(), local };
        let rows: Vec<KvScore> = asking.ask(top).await?;
        let Some(last) = rows.last() else { break };
        left = left.saturating_sub(rows.len());
        after = Some(last.clone());
        if !listing.page(&rows, show::score)? {
            return Ok(());
        }
    }
    listing.end()
}

async fn get(Get { key, local, common }: Get) -> Result<(), CommandFailure> {
    let asking = Asking::new(common)?;
    let row: Option<KvRow> = asking.ask(KvAsk::Get { key: key.clone(), local }).await?;
    match row {
        Some(row) => show::row(&row, asking.json),
        None => Err(CommandFailure::failed(format!(
            "there is no key {key:?} in the namespace {:?}",
            asking.namespace
        ))
        .help("`apolo kv list` shows all keys. To use another namespace, add -n NAME.")),
    }
}

async fn put(arguments: Put) -> Result<(), CommandFailure> {
    let Put { key, value, ttl, if_absent, if_revision, common } = arguments;
    let value = if value == "-" { value_of(io::stdin().lock())? } else { KvText::Text(value) };
    let expected = match if_revision {
        Some(revision) => Expected::Revision(revision),
        None if if_absent => Expected::Absent,
        None => Expected::Anything,
    };
    changed(common, KvAsk::Put { key, value, ttl_ms: ttl.map(millis), expected }).await
}

async fn changed(common: Common, ask: KvAsk) -> Result<(), CommandFailure> {
    let asking = Asking::new(common)?;
    let done = asking.change(ask).await?;
    show::done(&done, asking.json)
}

async fn watch(Watch { prefix, from, common }: Watch) -> Result<(), CommandFailure> {
    let asking = Asking::new(common)?;
    let mut from = from;
    loop {
        let watch = KvAsk::Watch { prefix: prefix.clone(), from };
        let KvChanges { next, changes } = asking.ask(watch).await?;
        for change in &changes {
            if !say_exactly(&show::change(change, asking.json)?)? {
                return Ok(());
            }
        }
        from = Some(next);
    }
}

/// Reads a value. Of a value that is too long, only the allowed part is kept in memory.
pub(super) fn value_of(input: impl Read) -> Result<KvText, CommandFailure> {
    let failed = |error: io::Error| CommandFailure::failed(format!("can't read stdin: {error}"));
    let mut input = input.take(COUNTED_MAX);
    let mut bytes = Vec::new();
    input.by_ref().take(VALUE_BYTES_MAX as u64).read_to_end(&mut bytes).map_err(failed)?;
    match io::copy(&mut input, &mut io::sink()).map_err(failed)? {
        0 => Ok(KvText::of(&bytes)),
        more => {
            let length = bytes.len() as u64 + more;
            let most = VALUE_BYTES_MAX as u64;
            let least = if length == COUNTED_MAX { "at least " } else { "" };
            let length = thousands(length);
            let most = thousands(most);
            let why = format!("the value has {least}{length} bytes; at most {most} are allowed");
            Err(CommandFailure::failed(why))
        }
    }
}

/// The maximum time to live.
const SPAN_MAX: Duration = Duration::from_hours(10 * 365 * 24);

pub(super) fn span(text: &str) -> Result<Duration, String> {
    match values::duration(text)? {
        span if span.is_zero() => Err("expected a time above 0".to_owned()),
        span if span > SPAN_MAX => Err("expected at most ten years".to_owned()),
        span => Ok(span),
    }
}

pub(super) fn millis(span: Duration) -> u64 {
    u64::try_from(span.as_millis().max(1)).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_that_is_too_long_is_refused_with_its_length() {
        let value = |length: u64| value_of(io::repeat(b'x').take(length));

        assert!(value(65_536).is_ok());
        let why = value(3_000_000).unwrap_err().message();
        assert_eq!(why, "the value has 3,000,000 bytes; at most 65,536 are allowed");
    }

    #[test]
    fn a_time_to_live_is_more_than_nothing() {
        assert_eq!(span("1m 30s"), Ok(Duration::from_secs(90)));
        for wrong in ["0s", "", "soon"] {
            assert!(span(wrong).is_err(), "{wrong}");
        }
        assert_eq!(millis(Duration::from_micros(1)), 1);
    }
}
