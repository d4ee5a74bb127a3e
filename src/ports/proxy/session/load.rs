//! Sends a process its READY and its guilds.
//!
//! Discord sends these only at the start of its own session, long before most processes connect. So the session reads the
//! guilds from the owners' guild copies. A process that later misses changes gets those changes, or else the shard's
//! guilds anew.

use std::{collections::VecDeque, fmt, future::pending, pin::Pin, time::Duration};

use futures_util::future::{BoxFuture, FutureExt as _, MaybeDone, maybe_done};
use tokio::time::Instant;

use super::{BotSession, Interruption, Phase, intents::IntentFilter, old_lists::ListPoint};
use crate::proxy::{
    connection::frames::BotDisconnect, guilds::ready::Ready, supervised::UpdateContent, traffic,
};
use crate::relay::{Listing, Relay};
use apolo_base::log::{info, warn};
use apolo_base::model::{Checkpoint, GuildId, Sequence, ShardId, ShardSet};
use apolo_consensus::state::State;
use apolo_shards::backlog::Needs;

/// How many guilds are read at a time. This is about half a megabyte.
pub(super) const BATCH: usize = 32;

pub(super) const NO_READY: BotDisconnect = BotDisconnect::Refused(4000, "the node has no READY");

/// How often the log says that a process still lacks guilds.
const WARN_EVERY: Duration = Duration::from_secs(30);

/// A process that sends a frame this long after its first ping, and no pong, ignores pings.
const PONGS_WITHIN: Duration = Duration::from_secs(3);

/// The data of each guild of a batch, unless the owner does not answer.
type Reading = BoxFuture<'static, Option<Vec<Option<String>>>>;

/// Reads the guilds of one shard after the other.
#[derive(Default)]
pub(super) struct Loads {
    load: Option<Load>,
    /// The loads after the start whose guilds are all written, each with the journal's position of the last one. Only
    /// what the process has read counts, because a RESUME at another node would not bring the rest again.
    written: VecDeque<(u64, Load)>,
    /// The READY of any shard, for a process whose own shards have no guild copy.
    other_ready: Option<MaybeDone<BoxFuture<'static, String>>>,
    /// When to warn next, while the process lacks guilds.
    warns_at: Option<Instant>,
}

/// The guilds of one shard on their way from its owner.
struct Load {
    shard: ShardId,
    /// The last event that the guilds contain.
    after: Checkpoint,
    /// Whether all guilds are up to date. Otherwise the next subscription asks for the guilds again.
    is_whole: bool,
    unread: VecDeque<(GuildId, Sequence)>,
    /// The sequence of the guilds that have no waiting change.
    unchanged: Option<Sequence>,
    reading: Option<(Vec<GuildId>, Reading)>,
    read: VecDeque<(GuildId, Option<String>)>,
}

impl fmt::Debug for Loads {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Loads").finish_non_exhaustive()
    }
}

impl Loads {
    /// Whether guilds wait to be written.
    pub(super) fn has_guilds(&self) -> bool {
        self.load.as_ref().is_some_and(|load| !load.read.is_empty())
    }

    pub(super) fn forget(&mut self, shard: ShardId) {
        self.load.take_if(|load| load.shard == shard);
        self.written.retain(|(_, load)| load.shard != shard);
    }

    /// Whether a shard's events wait until the process has read its guilds.
    pub(super) fn awaits_reading(&self) -> bool {
        !self.written.is_empty()
    }

    /// Waits until guilds or a READY have been read. The error names a shard whose owner has not answered. Cancel safe.
    pub(super) async fn read(&mut self) -> Result<(), ShardId> {
        if let Some(ready @ MaybeDone::Future(_)) = &mut self.other_ready {
            ready.await;
            return Ok(());
        }
        let Some(Load { shard, reading: reading @ Some(_), read, .. }) = &mut self.load else {
            return pending().await;
        };
        let Some((guilds, future)) = reading.as_mut() else { return pending().await };
        let data = future.await;
        let guilds = std::mem::take(guilds);
        *reading = None;
        if data.is_none() {
            info!(
                shard = shard.0,
                "the shard's owner has not sent the next guilds, so the bot gets that shard's guilds from the start"
            );
        }
        read.extend(guilds.into_iter().zip(data.ok_or(*shard)?));
        Ok(())
    }

    /// The READY of any shard, once it has been read. The first call asks for it.
    fn other_ready(&mut self, relay: &Relay) -> Option<String> {
        let ask = || maybe_done(relay.clone().any_ready().boxed());
        Pin::new(self.other_ready.get_or_insert_with(ask)).output_mut().cloned()
    }

    /// Asks for the next guilds, unless enough are waiting to be written.
    fn ask(&mut self, relay: &Relay, set: ShardSet, with_members: bool, intents: IntentFilter) {
        let Some(load) =
            self.load.as_mut().filter(|load| load.reading.is_none() && load.read.len() < BATCH)
        else {
            return;
        };
        let batch: Vec<_> = load.unread.drain(..BATCH.min(load.unread.len())).collect();
        if !batch.is_empty() {
            let guilds = batch.iter().map(|(guild, _)| *guild).collect();
            let relay = relay.clone();
            let shard = set.key(load.shard);
            let has_unheard = intents.unheard_parts().next().is_some();
            let changed: Vec<usize> = (0..batch.len())
                .filter(|nth| has_unheard && Some(batch[*nth].1) != load.unchanged)
                .collect();
            let again: Vec<_> =
                changed.iter().map(|nth| (batch[*nth].0, Sequence(u64::MAX))).collect();
            let reading = async move {
                let mut read = relay.guilds(shard, batch, with_members).await?;
                if !again.is_empty() {
                    let newest = relay.guilds(shard, again, false).await?;
                    for (nth, newest) in changed.into_iter().zip(newest) {
                        if let (Some(Some(guild)), Some(newest)) = (read.get_mut(nth), newest)
                            && let Some(mended) = intents.with_unheard_parts(guild, &newest)
                        {
                            *guild = mended;
                        }
                    }
                }
                Some(read)
            };
            load.reading = Some((guilds, reading.boxed()));
        }
    }
}

impl BotSession<'_, '_> {
    /// Takes the id of the bot's user from the first READY of Discord's.
    pub(super) fn learn_bot(&mut self, discords: &str) {
        if !self.knowledge.knows_bot() && !discords.is_empty() {
            self.knowledge.set_bot(self.ready(discords).bot().unwrap_or_default());
        }
    }

    /// Goes on to the next phase of a start, if its condition holds.
    pub(super) fn advance_phase(&mut self) -> Result<(), Interruption> {
        match self.life.phase() {
            Phase::Listing { late } => return self.send_ready(Instant::now() >= late),
            Phase::Ready { position } if self.progress.journal().has_read(position) => {
                self.life.read_ready()
            }
            _ => self.follow_reading(),
        }
        Ok(())
    }

    /// Lets the events come whose guilds the process has read.
    pub(super) fn follow_reading(&mut self) {
        while self.life.is_live()
            && let Some((_, load)) =
                self.loads.written.pop_front_if(|(end, _)| self.progress.journal().has_read(*end))
        {
            self.end_load(&load);
            self.start_loaded();
            self.release_commands(|shard| shard == load.shard);
        }
        self.go_live_if_loaded();
    }

    /// Ends the start, if the process has read all its guilds.
    fn go_live_if_loaded(&mut self) {
        let Phase::Loaded { position } = self.life.phase() else { return };
        if !self.progress.journal().has_read(position) {
            return;
        }
        self.await_listeners(Instant::now());
        self.start_loaded();
        traffic::began("identified");
        let bot_shard = self.claim.process.bot_shard;
        let took_ms = self.began.elapsed().as_millis();
        info!(%bot_shard, library = self.claim.process.library, took_ms, "the bot has received its guilds");
        for command in std::mem::take(&mut self.connection.commands) {
            self.command(command);
        }
    }

    /// Names a library that never gets its guilds, because no pong shows that it has read READY.
    pub(super) fn warn_of_ignored_pings(&self) {
        let socket = &self.connection.socket;
        if matches!(self.life.phase(), Phase::Ready { .. })
            && self.progress.journal().unanswered_for(socket.received_at) >= PONGS_WITHIN
            && socket.answers.note_ignored_pings()
        {
            let bot_shard = self.claim.process.bot_shard;
            let library = &self.claim.process.library;
            warn!(%bot_shard, library, "the bot's library answers no WebSocket ping, so it gets no guilds and no events; see docs/other-libraries.md");
        }
    }

    /// Says what a process waits for, if it has lacked guilds for long.
    pub(super) fn warn_of_slow_load(&mut self, now: Instant) {
        let is_loaded = self.life.is_live() && !self.subscriptions.lacks_guilds();
        if self.life.is_assisting() || is_loaded {
            self.loads.warns_at = None;
            return;
        }
        if now < *self.loads.warns_at.get_or_insert(now + WARN_EVERY) {
            return;
        }
        self.loads.warns_at = Some(now + WARN_EVERY);
        let waits_for = match self.life.phase() {
            Phase::Listing { .. } if self.gateway.supervised.withholds_ready(now) => "Discord",
            Phase::Ready { .. } | Phase::Loaded { .. } => "the process",
            _ if !self.progress.has_room_for_guilds() || self.loads.awaits_reading() => {
                "the process"
            }
            _ => "the shards' owners",
        };
        let bot_shard = self.claim.process.bot_shard;
        let shards: Vec<_> = self.subscriptions.lacking_guilds().map(|shard| shard.0).collect();
        warn!(%bot_shard, ?shards, waits_for, "a process of the bot has not received all its guilds yet");
    }

    /// Sends READY once all owners have listed their guilds. If an owner is late or needs a survey, READY takes the ids of
    /// that shard's guilds from the cluster's guild counts.
    fn send_ready(&mut self, is_late: bool) -> Result<(), Interruption> {
        let listings: Vec<_> = self.subscriptions.listings().collect();
        let listed = || listings.iter().filter_map(|(_, listing)| *listing);
        // A survey is slow, so READY does not wait for one if that would delay the events of other shards. Those may
        // belong to other bot shards too: discord.js holds back the events of all its bot shards until the last one is
        // ready.
        let has_siblings = self.claim.process.bot_shard.total.get() > 1 && self.shards.get() > 1;
        let delays_others = has_siblings || listed().next().is_some();
        let left_out = if delays_others { self.left_out().len() } else { 0 };
        if listed().count() + left_out < if is_late { 1 } else { listings.len() } {
            return Ok(());
        }
        let own =
            listed().find(|listing| !listing.ready.is_empty()).map(|listing| listing.ready.clone());
        let Some(discords) = own.or_else(|| self.loads.other_ready(&self.gateway.relay)) else {
            return Ok(());
        };
        // Ready listeners rely on Discord being reachable. The check at the IDENTIFY is not enough, because a spare may
        // have identified long ago.
        if !self.gateway.reaches_discord() {
            return Ok(());
        }
        self.loads.other_ready = None;
        let state = self.gateway.relay.state();
        let mut guilds = Vec::new();
        for (shard, listing) in &listings {
            match listing {
                Some(listing) => guilds.extend(listing.guilds.iter().map(|guild| guild.guild)),
                None => guilds.extend(self.counted_guilds(*shard, &state)),
            }
        }
        let Some(ready) = self.ready(&discords).naming(guilds.iter().copied()) else {
            warn!("Discord's READY can't be read, so no bot can be served");
            return Err(Interruption::Disconnected(NO_READY));
        };
        self.learn_bot(&discords);
        guilds.into_iter().for_each(|guild| self.knowledge.await_guild(guild));
        self.write_own("READY", &ready);
        self.note_guilds();
        // discord.js handles READY later than guilds that arrive with it, and then reports that the bot has joined those
        // guilds. So the guilds wait until the process has read READY.
        self.life.wrote_ready(self.progress.journal().position());
        Ok(())
    }

    /// Lets the extra clients of the process's start begin.
    pub(super) fn note_guilds(&self) {
        if let Some(client) = &self.connection.client {
            client.role.note_guilds();
        }
    }

    /// The shards that need a survey, and that the start does not wait for. There are none while an old process serves,
    /// because waiting then costs nothing.
    fn left_out(&self) -> Vec<ShardId> {
        let surveyed: Vec<_> = self.subscriptions.surveyed().collect();
        if !surveyed.is_empty() && self.has_predecessor() { Vec::new() } else { surveyed }
    }

    fn counted_guilds(&self, shard: ShardId, state: &State) -> Vec<GuildId> {
        let bot_shard = self.claim.process.bot_shard;
        warn!(%bot_shard, shard = shard.0, "the shard's owner has not listed its guilds, so they are unavailable to the bot until it does");
        let counted =
            state.guild_counts().get(&shard).into_iter().flat_map(|counts| counts.guilds());
        counted.map(|size| size.guild).filter(|guild| bot_shard.has(*guild)).collect()
    }

    fn ready(&self, discords: &str) -> Ready {
        Ready::of(&self.claim.process, &self.connection.accepted.url, discords.to_owned())
    }

    /// Writes the next guild, or takes the next step towards it. Returns whether it has done anything.
    pub(super) fn write_guild(&mut self) -> bool {
        if !matches!(self.life.phase(), Phase::Loading | Phase::Live) {
            return false;
        }
        self.loads.ask(
            &self.gateway.relay,
            self.set,
            self.knowledge.library().gets_members(self.claim.process.intents),
            self.knowledge.intents(),
        );
        let Some(load) = &mut self.loads.load else { return self.begin_load() };
        if let Some((guild, data)) = load.read.pop_front() {
            if let Some(data) = data {
                let effects = self.knowledge.guild(guild, data);
                self.apply(effects);
            }
            return true;
        }
        let Some(load) = self.loads.load.take_if(|load| load.reading.is_none()) else {
            return false;
        };
        if self.life.is_live() {
            self.loads.written.push_back((self.progress.journal().position(), load));
        } else {
            self.end_load(&load);
        }
        true
    }

    fn end_load(&mut self, load: &Load) {
        let needs = if load.is_whole { Needs::Nothing } else { Needs::Guilds };
        self.subscriptions.loaded(load.shard, load.after, needs);
    }

    /// Begins with the next shard whose guilds are listed.
    fn begin_load(&mut self) -> bool {
        let Some((shard, listing)) = self.subscriptions.next_listing() else {
            if self.life.phase() == Phase::Loading {
                let left_out = self.left_out();
                let shards = self.shards;
                let outages = self.knowledge.postpone_guilds(&left_out, shards);
                self.apply(outages);
                self.life.wrote_guilds(self.progress.journal().position());
            }
            return false;
        };
        let Listing { guilds, after, is_whole, .. } = listing;
        let missed = self.subscriptions.take_missed(shard);
        missed.iter().flatten().for_each(|event| self.write_missed(shard, event));
        let is_anew = self.life.is_live() && missed.is_none();
        let ids = || guilds.iter().map(|guild| guild.guild).collect();
        self.share(shard, || UpdateContent::Guilds { guilds: ids(), is_anew });
        let present = guilds.iter().map(|listed| listed.guild);
        let leaves = self.knowledge.keep_guilds(shard, self.shards, present, missed.is_none());
        self.apply(leaves);
        let lacks = |guild| missed.is_none() || !self.knowledge.is_available(guild);
        let unread =
            guilds.into_iter().filter(|guild| self.knowledge.gets_guilds() && lacks(guild.guild));
        let unread: VecDeque<_> =
            unread.filter_map(|guild| Some((guild.guild, guild.before?))).collect();
        // Each waiting change has a sequence of its own. The other guilds share the one after the last event.
        let sequences = || unread.iter().map(|(_, before)| *before);
        let unchanged = sequences()
            .max()
            .filter(|last| sequences().filter(|sequence| sequence == last).count() > 1);
        let key = self.set.key(shard);
        self.members.old_lists.show(unread.iter().map(|&(guild, before)| {
            (guild, ListPoint { key, before, has_changes: Some(before) != unchanged })
        }));
        self.loads.load = Some(Load {
            shard,
            after,
            is_whole,
            unread,
            unchanged,
            reading: None,
            read: VecDeque::new(),
        });
        true
    }
}
