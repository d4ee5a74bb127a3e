//! What an entry node asks of a shard's owner besides events: guilds, members, and commands for Discord.

use std::time::Duration;

use metrics::counter;
use serde_json::json;
use tokio::{
    sync::mpsc,
    time::{Instant, sleep, timeout},
};

use super::{
    Relay,
    channel::{Inbox, Outlet, next},
    message::{Request, ToEntry, ToOwner},
};
use apolo_base::log::warn;
use apolo_base::model::{BotShard, GuildId, Sequence, ShardId, shard_for_guild};
use apolo_discord::guilds::READY;

/// How long an owner may take to answer. It reads a few guilds from its disk at most.
const ANSWER_WITHIN: Duration = Duration::from_secs(10);

/// How long a command waits for its shard. That is longer than a failover, and than Discord's limit makes it wait.
const COMMAND_WITHIN: Duration = Duration::from_secs(120);

/// The pause between two attempts to pass a command on.
const COMMAND_EVERY: Duration = Duration::from_millis(100);

/// How often an owner is asked for members before Discord is. A link also ends when a node renews its certificate, and
/// Discord refuses a second request for a guild within 30 s.
const MEMBERS_TRIES: usize = 3;

/// The pause before the next shard is asked for its READY. No shard may have one for hours.
const READY_EVERY: Duration = Duration::from_millis(250);

/// Which shard takes a gateway command.
#[derive(Clone, Copy, Debug)]
pub(crate) enum CommandTarget {
    /// The one that has this guild when the command is sent.
    Guild(GuildId),
    /// The one whose session has the bot's call in this guild, or will have it.
    Call(GuildId),
    /// The one with this key, unless a resharding closes it first.
    Shard(ShardId),
}

impl Relay {
    /// The data of each guild, as it was before an event. `None` if the owner has not answered.
    pub(crate) async fn guilds(
        &self,
        key: ShardId,
        guilds: Vec<(GuildId, Sequence)>,
        with_members: bool,
    ) -> Option<Vec<Option<String>>> {
        let (_outlet, mut inbox) = self.ask(key, Request::Guilds { guilds, with_members })?;
        match answer(&mut inbox).await? {
            ToEntry::Guilds(guilds) => Some(guilds),
            _ => None,
        }
    }

    /// Asks one shard after the other, until the guild copy of one has Discord's READY.
    pub(crate) async fn any_ready(self) -> String {
        let mut nth = 0;
        loop {
            let state = self.state();
            nth = (nth + 1) % state.cluster_config().map_or(1, |config| config.total.get());
            let key = state.resharding().live.key(ShardId(nth));
            drop(state);
            let read = self.guilds(key, vec![(READY, Sequence(u64::MAX))], false).await;
            if let Some(ready) = read.and_then(|mut read| read.pop().flatten()) {
                return ready;
            }
            sleep(READY_EVERY).await;
        }
    }

    /// Sends a gateway command through a shard. It waits while the shard is moving, or has no connection.
    pub(crate) async fn command(&self, target: CommandTarget, frame: &str) {
        let late = Instant::now() + COMMAND_WITHIN;
        while let Some(key) = self.key_of(target) {
            if Instant::now() >= late {
                return count_dropped_command(
                    key.number(),
                    "its shard has had no connection for two minutes",
                );
            }
            if let Some((_outlet, mut inbox)) = self.ask(key, Request::Command(frame.to_owned()))
                && answer(&mut inbox).await.is_some()
            {
                return;
            }
            sleep(COMMAND_EVERY).await;
        }
    }

    /// Passes on the VOICE_SERVER_UPDATEs that an old shard gets for a bot shard, until that shard is closed.
    pub(crate) async fn voice_servers(
        &self,
        key: ShardId,
        bot_shard: BotShard,
        servers: mpsc::Sender<String>,
    ) {
        while self.key_of(CommandTarget::Shard(key)).is_some() {
            if let Some((_outlet, mut inbox)) = self.ask(key, Request::VoiceServers(bot_shard)) {
                while let Some(ToEntry::Chunk(server)) = next(&mut inbox).await {
                    let _ = servers.send(server).await;
                }
            }
            sleep(COMMAND_EVERY).await;
        }
    }

    fn key_of(&self, target: CommandTarget) -> Option<ShardId> {
        let state = self.0.states.borrow();
        match target {
            CommandTarget::Guild(guild) => state.key_for_command(guild, false),
            CommandTarget::Call(guild) => state.key_for_command(guild, true),
            CommandTarget::Shard(key) => state.id_of(key).map(|_| key),
        }
    }

    /// Answers a request for members from the owner's guild copy. Returns `false` if only Discord can answer it.
    pub(crate) async fn members<T>(
        &self,
        guild: GuildId,
        frame: &str,
        chunks: &mpsc::Sender<T>,
        wrap: fn(String) -> T,
    ) -> bool {
        for _ in 0..MEMBERS_TRIES {
            let request = Request::Members { guild, frame: frame.to_owned() };
            if let Some(key) = self.key_of(CommandTarget::Guild(guild))
                && let Some(is_answered) =
                    self.pass_chunks(key, request, chunks, |chunk| Some(wrap(chunk))).await
            {
                return is_answered;
            }
            sleep(COMMAND_EVERY).await;
        }
        false
    }

    /// The same with the members before an event of the shard with this key. `None` if that has failed, or if `wrap` has
    /// refused a chunk.
    pub(crate) async fn old_members<T>(
        &self,
        (key, before): (ShardId, Sequence),
        guild: GuildId,
        frame: &str,
        chunks: &mpsc::Sender<T>,
        wrap: impl FnMut(String) -> Option<T>,
    ) -> Option<bool> {
        let request = Request::OldMembers { guild, frame: frame.to_owned(), before };
        self.pass_chunks(key, request, chunks, wrap).await
    }

    /// Returns whether the owner knows the members. `None` if the channel ends before it has said so.
    async fn pass_chunks<T>(
        &self,
        key: ShardId,
        request: Request,
        chunks: &mpsc::Sender<T>,
        mut wrap: impl FnMut(String) -> Option<T>,
    ) -> Option<bool> {
        let (outlet, mut inbox) = self.ask(key, request)?;
        loop {
            match answer(&mut inbox).await? {
                ToEntry::Chunk(chunk) => {
                    if chunks.send(wrap(chunk)?).await.is_err() {
                        return Some(true);
                    }
                    outlet.send(ToOwner::Next);
                }
                verdict => return Some(matches!(verdict, ToEntry::Done)),
            }
        }
    }

    /// Lets the bot leave these voice channels, because their process has ended. At Discord, its session would have
    /// ended too. Once another process has a guild, that one decides.
    pub(crate) fn leave_calls(&self, guilds: Vec<GuildId>) {
        let relay = self.clone();
        let leave = async move {
            for guild in guilds {
                let state = relay.state();
                let total = state.claims().total()?;
                let bot_shard = BotShard { total, index: shard_for_guild(guild, total).0 };
                let is_free = state.claims().of(bot_shard).is_none();
                drop(state);
                if is_free {
                    relay.command(CommandTarget::Call(guild), &leave_call(guild)).await;
                }
            }
            Some(())
        };
        self.spawn(leave);
    }

    fn ask(&self, key: ShardId, request: Request) -> Option<(Outlet<ToOwner>, Inbox<ToEntry>)> {
        let state = self.state();
        let owner = state.shard(state.id_of(key)?)?.assignment()?.node;
        let (replies, inbox) = Outlet::alone();
        Some((self.open(owner, key, request, replies), inbox))
    }
}

/// The command by which the bot leaves a guild's voice channel.
pub(crate) fn leave_call(guild: GuildId) -> String {
    let nowhere = json!({
        "guild_id": guild.to_string(), "channel_id": null, "self_mute": false, "self_deaf": false,
    });
    json!({ "op": 4, "d": nowhere }).to_string()
}

/// Counts and logs a command of the bot that will not reach Discord.
pub(crate) fn count_dropped_command(shard: ShardId, reason: &'static str) {
    counter!("apolo_relay_commands_dropped_total").increment(1);
    warn!(shard = shard.0, reason, "a gateway command was dropped");
}

async fn answer(inbox: &mut Inbox<ToEntry>) -> Option<ToEntry> {
    timeout(ANSWER_WITHIN, next(inbox)).await.ok()?
}
