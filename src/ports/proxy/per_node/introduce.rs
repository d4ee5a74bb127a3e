//! Sends a bot its guilds: all of them after READY, and later those of shards that move to this node.

use std::sync::Arc;

use futures_util::{StreamExt as _, stream};
use tokio::time::{Instant, interval};
use uuid::Uuid;

use super::{
    connection::{CHECK_EVERY, PerNodeConnection, SETTLE_WITHIN},
    known::Moves,
    opening::{Arrival, GuildAtSequence, Opening},
    session::{ClusterShards, PerNodeSession},
    succession::Predecessor,
};
use crate::groups::{Subscription, TakenEvent};
use crate::proxy::{
    connection::frames::BotDisconnect,
    guilds::library::Library,
    guilds::ready::{self, Ready},
};
use apolo_base::log::{info, warn};
use apolo_base::model::{GuildId, ShardId, ShardShare, ShardTotal};

/// How many guilds are read from the copy at the same time.
const READ_AT_ONCE: usize = 16;

/// How many guilds are sent to a running bot before events of other shards get their turn. This is about half a
/// megabyte.
const BATCH: usize = 32;

impl PerNodeConnection<'_> {
    /// Sends READY and each guild.
    pub(super) async fn begin(
        &mut self,
        library: Library,
        subscription: Subscription,
        predecessor: Option<Predecessor>,
        share: ShardShare,
        total: ShardTotal,
        opening: Opening,
    ) -> Result<PerNodeSession, BotDisconnect> {
        let Opening { ready, guilds, copies, mut known, waiting } = opening;
        known.library = library;
        let ids: Vec<_> = guilds.iter().map(|shown| shown.guild).collect();
        let id = Uuid::new_v4().simple().to_string();
        let places = waiting.iter().map(TakenEvent::place);
        let group = self.hub.claims.with_record(share, |record| record.suspects.group(places));
        let ready = Ready { discords: ready, session: id, url: self.url.clone(), share };
        let kept = self.guilds_to_keep(library, share, &ids, &waiting);
        let (named, clock) = (self.hub.named.clone(), self.hub.clock.clone());
        let shards = ClusterShards { named, total, set: self.set, clock };
        let mut session =
            PerNodeSession::new(ready, subscription, known, waiting, shards, group, Instant::now());
        session.login = self.own_login(share);
        let named: Vec<_> = ids.iter().chain(&kept).copied().collect();
        let Some(ready) = session.ready(&named) else {
            warn!("Discord's READY can't be read, so no bot can be served");
            return Err(BotDisconnect::Refused(4000, "the node has no READY"));
        };
        self.socket.feed(ready).await?;
        session.follow(predecessor);
        self.until_ready_is_read(&mut session).await?;
        let with_members = library.gets_members(self.hub.intents());
        let read = |shown| read(shown, with_members);
        let read = stream::iter(guilds).map(read).buffered(READ_AT_ONCE);
        tokio::pin!(read);
        let bot = session.bot();
        let mut next_check = Instant::now();
        while let Some((guild, data)) = read.next().await {
            let data = data.map(|data| self.calls.end_stray(guild, data, &bot, total));
            if Instant::now() >= next_check {
                session.lend(Instant::now());
                next_check = Instant::now() + CHECK_EVERY;
            }
            self.socket.feed(session.guild(guild, data.as_deref())).await?;
            self.hear_all(Some(&mut session)).await?;
        }
        for copy in copies {
            copy.review(&mut session.known).await;
        }
        for guild in &kept {
            self.socket.feed(session.guild(*guild, None)).await?;
            self.hear_all(Some(&mut session)).await?;
        }
        if library.keeps_guilds() {
            // The process may still have guilds of shards that were on this node earlier. They are marked as
            // unavailable. This comes last, because Eris is not ready while it knows of unavailable guilds.
            let outdated = self.outdated_guilds(share, &ids);
            for guild in outdated.into_iter().filter(|guild| !kept.contains(guild)) {
                self.socket.feed(session.outage(guild)).await?;
                self.hear_all(Some(&mut session)).await?;
            }
        }
        session.told_guilds();
        self.socket.flush().await?;
        self.hub.claims.with_record(share, |record| record.began = Some(Instant::now()));
        Ok(session)
    }

    /// Waits until a ping shows that the process has read the READY that was just sent. discord.js handles READY a step
    /// later than other events. Guilds that it reads together with READY overtake it, and stay unavailable.
    pub(super) async fn until_ready_is_read(
        &mut self,
        session: &mut PerNodeSession,
    ) -> Result<(), BotDisconnect> {
        let (sent, mut check_interval) = (Instant::now(), interval(CHECK_EVERY));
        while !session.has_read_ready() {
            self.ask_how_far(session, true).await?;
            tokio::select! {
                heard = self.socket.incoming.recv() => self.hear(heard, Some(session)).await?,
                () = self.stop.cancelled() => return Err(BotDisconnect::Stopping),
                _ = check_interval.tick() => {
                    session.lend(Instant::now());
                    session.settle_lent();
                    // A process that hangs must not keep its successor out.
                    let is_in_the_way =
                        sent.elapsed() >= SETTLE_WITHIN && self.hub.claims.is_wanted(session.share());
                    if is_in_the_way || session.journal.is_silent(Instant::now()) {
                        return Err(BotDisconnect::Gone);
                    }
                }
            }
        }
        Ok(())
    }

    /// The guilds that a process may have in its cache, although they are not among those that it was just `sent`.
    fn outdated_guilds(&self, share: ShardShare, sent: &[GuildId]) -> Vec<GuildId> {
        let mut outdated = self.hub.sources(share).guilds_elsewhere();
        // The first process may have outlived the node. A bot on another node has reported the leaves since then.
        if self.hub.claims.with_record(share, |record| record.began.is_none()) {
            let mut left = self.hub.guilds_left(share);
            for guild in sent {
                left.remove(guild);
            }
            outdated.extend(left);
        }
        outdated
    }

    /// Tells a running bot about the shards that have moved to this node, and about those that have left it.
    pub(super) async fn follow_shards(
        &mut self,
        session: &mut PerNodeSession,
    ) -> Result<(), BotDisconnect> {
        if session.known.has_changed() {
            // The bot has to identify again anyway, and gets the guilds then.
            return Ok(());
        }
        let hub = Arc::clone(self.hub);
        let sources = hub.sources(session.share());
        let running = sources.running(&session.known).await;
        let Moves { come, gone } =
            session.known.compare(&running, |shard| sources.is_elsewhere(shard));
        if session.known.library == Library::Unknown {
            // A node without shards either stops, or gets some soon.
            let has_moved = !come.is_empty() || !gone.is_empty();
            if has_moved && !running.is_empty() {
                session.known.change(Instant::now());
            }
            return Ok(());
        }
        if let Some(total) = hub.total() {
            self.follow_fetched_guilds(session, total);
            for shard in gone {
                self.calls.forget(shard, total);
                session.leave(shard);
            }
        }
        if come.is_empty() { Ok(()) } else { self.arrive(session, &come).await }
    }

    /// Sends a running bot the guilds of these shards, and then their events.
    async fn arrive(
        &mut self,
        session: &mut PerNodeSession,
        shards: &[ShardId],
    ) -> Result<(), BotDisconnect> {
        let hub = Arc::clone(self.hub);
        let unsent = session.take_unsent(shards);
        let Arrival { guilds, points, copies, waiting, others } =
            hub.sources(session.share()).arrive(shards, unsent, &session.subscription).await;
        session.send_first(others);
        // The session keeps them, because the connection may break before all guilds are sent.
        session.hold(waiting, Instant::now());
        if guilds.iter().any(|shown| session.known.prelude(shown.guild).is_none()) {
            session.known.change(Instant::now());
            return Ok(());
        }
        info!(
            session = session.id(),
            shards = shards.len(),
            guilds = guilds.len(),
            "the bot gets the guilds of shards that have come to this node"
        );
        let (bot, total) = (session.bot(), hub.known_total().await);
        let with_members = session.known.library.gets_members(hub.intents());
        let read = |shown| read(shown, with_members);
        let announced = session.announce(guilds.iter().map(|shown| shown.guild));
        if !announced.is_empty()
            && let Some(ready) = session.ready_adding(&announced)
        {
            self.socket.feed(ready).await?;
            self.until_ready_is_read(session).await?;
            // These are as many as the process has guilds. Between the batches, they would hold up all events.
            while let Some(payload) = session.next_own() {
                self.socket.feed(payload).await?;
                self.hear_all(Some(session)).await?;
            }
        }
        for batch in guilds.chunks(BATCH) {
            let read = stream::iter(batch.to_vec()).map(read).buffered(READ_AT_ONCE);
            let mut batch: Vec<_> = read.collect().await;
            for (guild, data) in &mut batch {
                *data = data.take().map(|data| self.calls.end_stray(*guild, data, &bot, total));
            }
            for payload in session.introduce(&batch, &announced) {
                self.socket.feed(payload).await?;
            }
            self.hear_all(Some(session)).await?;
            self.send_events(session, false).await?;
        }
        for point in points.values() {
            session.known.add_shard(point.shard, point.epoch, point.session, point.taken);
        }
        for copy in copies {
            copy.review(&mut session.known).await;
        }
        let shown: Vec<_> = points.into_keys().collect();
        session.keep_only(&shown, &guilds.iter().map(|shown| shown.guild).collect());
        let unsent = session.take_unsent(shards);
        session.send_first(unsent);
        Ok(())
    }
}

/// The data of a guild's GUILD_CREATE. `None` if the guild is unavailable or gone.
async fn read(shown: GuildAtSequence, with_members: bool) -> (GuildId, Option<String>) {
    let data = shown.reader.guild_for_bot(shown.guild, shown.before, with_members).await;
    (shown.guild, data.and_then(ready::introduction))
}
