//! A bot gets a guild again if its first introduction did not bring the right one.

use std::{fs, pin::pin, sync::Arc};

use futures_util::FutureExt as _;
use tempfile::TempDir;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::{owned, session, shared};
use crate::bot::{Context, EventPosition, KnownGuilds, ShardContext};
use apolo_base::model::{GuildId, Sequence, ShardId};
use apolo_consensus::lease::Fence;
use apolo_discord::guilds::{GuildCopy, Guilds};

const GUILD: GuildId = GuildId(5);
const LATER: Sequence = Sequence(1_000);
const READY: &str = r#"{"d":{"user":{"id":"1"},"guilds":[{"id":"5"}]}}"#;
const CREATE: &str = r#"{"d":{"id":"5"}}"#;

/// A guild copy with one guild, which has the events up to 2, for a shard with this checkpoint.
async fn copy_at(checkpoint: u64) -> (TempDir, GuildCopy, Context) {
    let directory = TempDir::new().unwrap();
    fs::write(directory.path().join("identity"), "").unwrap();
    let guilds = Guilds::open(directory.path());
    let mut first = guilds.shard(ShardId(0), None, Sequence(0));
    first.begin_session(&session().id);
    first.take("READY", Sequence(1), &Arc::new(READY.to_owned()));
    first.take("GUILD_CREATE", Sequence(2), &Arc::new(CREATE.to_owned()));
    first.flush().await;
    drop(first);

    let copy = guilds.shard(ShardId(0), Some(&session().id), Sequence(checkpoint));
    assert_eq!(copy.reader().ids().await, [GUILD]);
    let states = watch::channel(Arc::new(owned())).1;
    let rest =
        Arc::into_inner(shared(states, &Fence::default(), &CancellationToken::new())).unwrap();
    let shared = Arc::new(ShardContext { guilds: copy.reader(), ..rest });
    (directory, copy, Context::new(shared, EventPosition::default()))
}

#[tokio::test]
async fn a_guild_whose_introduction_was_cancelled_is_still_unknown() {
    let known = KnownGuilds::default();
    let (_directory, _copy, context) = copy_at(2).await;

    let first = known.missing(&context, GUILD, LATER, false).now_or_never().flatten();
    let second = known.missing(&context, GUILD, LATER, false).await;

    assert_ne!(first.is_some(), second.is_some());
    assert!(known.missing(&context, GUILD, LATER, false).await.is_none());
}

#[tokio::test]
async fn a_guild_that_was_read_just_before_its_copy_was_filled_comes_again() {
    let known = KnownGuilds::default();
    let (_directory, copy, context) = copy_at(9).await;
    let mut reading = pin!(known.missing(&context, GUILD, LATER, false));
    let read = reading.as_mut().now_or_never();

    let mut filler = copy.reader().filler().unwrap();
    filler.take("READY", READY.to_owned());
    filler.take("GUILD_CREATE", CREATE.to_owned());
    assert!(filler.finish().await);
    if read.is_none() {
        assert!(reading.await.is_some());
    }

    assert!(known.missing(&context, GUILD, LATER, false).await.is_some());
}
