//! Writes events to a process, and learns from pings how far it has read.

use std::{collections::VecDeque, time::Duration};

use serde::Deserialize;
use tokio::time::Instant;

use super::{BotSession, Phase, calls::CallVerdict};
use crate::backlog::{DropReason, WaitingEvent};
use crate::bot::Event;
use crate::guilds::named_by_ready;
use crate::model::{Checkpoint, GuildId, ShardId, UnixMillis};
use crate::proxy::{
    connection::answers::dispatch,
    guilds::{known::Showing, ready::unavailable},
};

/// How many bytes may be unread. The answer to a heartbeat waits behind them, and must come within its interval.
const UNREAD_BYTES_MAX: u64 = 1024 * 1024;

/// A ping follows at least after this many bytes, so that a fast reader never has to wait.
const PING_AFTER_BYTES: u64 = UNREAD_BYTES_MAX / 4;

/// How long an interaction can be answered (Discord's documentation, "Receiving and Responding").
const ANSWERABLE_FOR: Duration = Duration::from_secs(3);

/// The epoch of Discord's ids.
const DISCORD_EPOCH_MS: u64 = 1_420_070_400_000;

/// An event in the journal.
#[derive(Clone, Copy, Debug)]
pub(super) struct Written {
    pub(super) shard: ShardId,
    pub(super) position: Checkpoint,
    pub(super) is_early: bool,
}

/// Counts the bytes that a process has not read yet.
#[derive(Debug, Default)]
pub(super) struct Unread {
    written: u64,
    read: u64,
    /// For each unanswered ping: its position in the journal, and the bytes before it.
    pings: VecDeque<(u64, u64)>,
}

impl Unread {
    pub(super) const fn has_room(&self) -> bool {
        self.written - self.read < UNREAD_BYTES_MAX
    }

    fn wants_ping(&self) -> bool {
        self.written - self.pings.back().map_or(self.read, |(_, bytes)| *bytes) >= PING_AFTER_BYTES
    }
}

impl BotSession<'_, '_> {
    /// Writes as much as the process has room for: interactions first, then guilds, then the other events.
    pub(super) fn write_waiting(&mut self) {
        let has_guilds = matches!(self.phase, Phase::Live | Phase::Assisting);
        while self.unread.has_room() {
            if let Some((shard, event)) = self.early_events.pop_front_if(|_| has_guilds) {
                self.write_event(shard, &event);
            } else if !self.write_guild() {
                let Some((shard, event)) = self.events.pop_front_if(|_| has_guilds) else { break };
                self.write_event(shard, &event);
            }
        }
    }

    /// Sends a ping if one is due. With `hurry`, that is whenever something was written since the last one.
    pub(super) fn ping(&mut self, hurry: bool) {
        if let Some(ping) = self.journal.ping(Instant::now(), hurry) {
            self.connection.socket.ping(ping);
            let Unread { written, pings, .. } = &mut self.unread;
            pings.pop_back_if(|(_, bytes)| bytes == written);
            pings.push_back((self.journal.position(), *written));
        }
    }

    /// Takes the answer to a ping.
    pub(super) fn pong(&mut self, payload: &[u8]) {
        self.read_at = Instant::now();
        self.journal.pong(payload, self.read_at);
        while let Some((_, bytes)) =
            self.unread.pings.pop_front_if(|(at, _)| self.journal.has_read(*at))
        {
            self.unread.read = bytes;
        }
        let handled = self.journal.handled();
        self.handle(handled);
        self.settle_read();
    }

    /// Acknowledges the events that the process has read, to owners that can't wait until it has survived them.
    pub(super) fn settle_read(&mut self) {
        let is_assisting = self.phase == Phase::Assisting;
        if !is_assisting && !self.feeds.values().any(|feed| feed.needs_acknowledgement) {
            self.needs_acknowledgement = false;
            return;
        }
        self.needs_acknowledgement = true;
        let needs_acknowledgement = |it: &Written| {
            is_assisting || self.feeds.get(&it.shard).is_some_and(|it| it.needs_acknowledgement)
        };
        let read = self.journal.remove_read_if(needs_acknowledgement);
        self.handle(read);
        self.acknowledge_news();
    }

    pub(super) fn handle(&mut self, events: Vec<Written>) {
        for Written { shard, position, is_early } in events {
            self.feeds.entry(shard).and_modify(|feed| feed.handle(position, is_early));
        }
    }

    pub(super) fn acknowledge_news(&mut self) {
        let now = Instant::now();
        self.feeds.values_mut().for_each(|feed| feed.acknowledge_news(self.read_at, now));
    }

    /// Writes a payload that can't be sent again, so that the session can't be resumed before it.
    pub(super) fn write_own(&mut self, name: &str, data: &str) {
        let payload = dispatch(name, self.journal.next_own_sequence(), data);
        self.write(payload);
    }

    fn write(&mut self, payload: String) {
        self.unread.written += payload.len() as u64;
        self.connection.socket.write(payload);
        if self.unread.wants_ping() {
            self.ping(true);
        }
    }

    fn write_event(&mut self, shard: ShardId, waiting: &WaitingEvent) {
        let WaitingEvent { position, is_early, .. } = *waiting;
        let Some(feed) = self.feeds.get_mut(&shard) else { return };
        let is_new = feed.write(position, is_early);
        if let Some(channel) = &mut feed.channel {
            channel.credit = channel.credit.saturating_add(waiting.bytes());
            if channel.credit >= self.window / 2 {
                feed.acknowledge(Instant::now());
            }
        }
        let event = Event::undecoded(waiting.name.clone(), waiting.raw.clone());
        let (name, data) = (event.name(), event.data().unwrap_or("null"));
        let written = Written { shard, position, is_early };
        let prepared = if is_new { self.prepare(shard, waiting, data) } else { Prepared::Skip };
        let data = match &prepared {
            Prepared::Skip => return self.journal.passed_over(written),
            Prepared::Unchanged => data,
            Prepared::Changed(data) => data,
        };
        let payload = dispatch(name, self.journal.next_sequence(), data);
        self.journal.sent(written);
        self.write(payload);
        if let Some(guild) = self.library.mend(name, waiting.guild, Some(data), waiting.is_repeated)
        {
            self.write_own("GUILD_UPDATE", &guild);
        }
        if let Some(guild) = waiting.guild {
            self.follow_channels(name, guild, data);
        }
    }

    /// Follows a dispatch with a CHANNEL_DELETE for each channel that the library would wrongly keep.
    pub(super) fn follow_channels(&mut self, name: &str, guild: GuildId, data: &str) {
        let deleted = self.channels.as_mut().map(|channels| channels.follow(name, guild, data));
        for channel in deleted.into_iter().flatten() {
            self.write_own("CHANNEL_DELETE", &channel);
        }
    }

    /// Decides whether and how the process gets an event, and writes what must come before it.
    fn prepare(&mut self, shard: ShardId, event: &WaitingEvent, data: &str) -> Prepared {
        let name = event.name.as_str();
        let is_sent = match (name, event.guild) {
            ("READY", _) => {
                self.write_leaves(shard, named_by_ready(data).into_iter());
                false
            }
            ("VOICE_STATE_UPDATE", Some(guild)) => self.takes_voice_state(guild, data),
            ("INTERACTION_CREATE", _) if self.is_unanswerable(event, data) => {
                let backlogs = self.gateway.relay.backlogs();
                backlogs.count_dropped(self.claim.process.bot_shard, DropReason::Interaction, 1);
                false
            }
            _ => true,
        };
        if !is_sent || !self.intents.admits(name, event.guild.is_some(), data, &self.bot) {
            return Prepared::Skip;
        }
        match (name, event.guild) {
            ("GUILD_CREATE", Some(guild)) => {
                let Showing { has_outage, data } = self.show(guild, data.to_owned());
                if has_outage {
                    self.write_own("GUILD_DELETE", &unavailable(guild).to_string());
                }
                data.map_or(Prepared::Skip, Prepared::Changed)
            }
            ("GUILD_DELETE", Some(guild)) if !self.known.delete(guild, data) => Prepared::Skip,
            _ => self
                .intents
                .without_content(name, data, &self.bot)
                .map_or(Prepared::Unchanged, Prepared::Changed),
        }
    }

    fn takes_voice_state(&mut self, guild: GuildId, data: &str) -> bool {
        let verdict = self.calls.event(guild, data, &self.bot);
        if verdict == CallVerdict::Leave {
            self.leave_stray_call(guild);
        }
        verdict == CallVerdict::Show
    }

    /// Whether an interaction is too old, or may have been answered before this session. Its id says when it was made.
    /// That is compared with this machine's clock only if it has waited, so that a wrong clock costs no live interaction.
    fn is_unanswerable(&self, event: &WaitingEvent, data: &str) -> bool {
        #[derive(Deserialize)]
        struct Interaction<'a> {
            id: &'a str,
        }
        if Duration::from_millis(event.waited_ms.into()) > ANSWERABLE_FOR {
            return true;
        }
        let id = serde_json::from_str(data)
            .ok()
            .and_then(|it: Interaction<'_>| it.id.parse::<u64>().ok());
        let Some(made) = id.map(|id| UnixMillis((id >> 22) + DISCORD_EPOCH_MS)) else {
            return false;
        };
        let age = UnixMillis::now().since(made);
        let is_from_before = age > self.began.elapsed();
        is_from_before && (age > ANSWERABLE_FOR || event.is_repeated && self.claim.follows_loss)
    }
}

/// How the process gets an event.
enum Prepared {
    Skip,
    Unchanged,
    /// With this data instead.
    Changed(String),
}
