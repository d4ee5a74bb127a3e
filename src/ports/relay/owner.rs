//! Serves the channels to the shards that run on this node.

use std::{sync::Arc, time::Duration};

use futures_util::future::{join, join_all};
use tokio::{
    sync::{mpsc, watch},
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;

use super::{
    channel::{Inbox, Outlet, next},
    message::{Listing, Request, ToEntry, ToOwner},
    predecessor::{MovingSubscriptions, OwnerChannel},
};
use apolo_base::log::warn;
use apolo_base::model::{BotShard, GuildId, Sequence, ShardId};
use apolo_consensus::state::State;
use apolo_discord::gateway::{CommandError, Commands};
use apolo_discord::guilds::{GuildReader, MemberRequest};
use apolo_shards::agent::{ShardRegistry, ShardTap};
use apolo_shards::backlog::{Backlogs, Needs, Subscribe, SubscribeRefusal};

/// How long a subscription waits for a complete copy of the guilds. After that, the process gets the events with the
/// guilds that there are, and the others later.
const WHOLE_WITHIN: Duration = Duration::from_secs(30);

/// How often to check whether the guild copy is complete.
const WHOLE_EVERY: Duration = Duration::from_millis(25);

/// The intent `GUILD_MEMBERS`. Without it, Discord sends no joins and leaves, so no list of members is complete.
const MEMBERS: u64 = 1 << 1;

/// The shards of this node, as entry nodes reach them.
#[derive(Debug)]
pub(super) struct Owner {
    pub(super) backlogs: Backlogs,
    pub(super) registry: ShardRegistry,
    pub(super) states: watch::Receiver<Arc<State>>,
    pub(super) moving: MovingSubscriptions,
}

impl Owner {
    /// Serves a request in a task of its own, which ends with the channel. `retired` says that its stream is about to end.
    pub(super) fn serve(
        self: &Arc<Self>,
        key: ShardId,
        request: Request,
        replies: Outlet<ToEntry>,
        retired: CancellationToken,
    ) -> Outlet<ToOwner> {
        let (outlet, inbox) = Outlet::alone();
        let owner = Arc::clone(self);
        tokio::spawn(async move {
            let (shard, running) = owner.registry.with_key(key)?;
            let reader = running.guilds;
            match request {
                Request::Command(frame) => command(shard, &running.commands, frame, &replies),
                Request::VoiceServers(bot_shard) => {
                    pass_voice_servers(&running.tap, bot_shard, inbox, &replies).await
                }
                _ if shard.is_side() => None,
                Request::Subscribe(subscribe) => {
                    owner
                        .subscription(shard, reader, subscribe, inbox, Arc::new(replies), retired)
                        .await
                }
                Request::Continue(bot_shard, claim) => {
                    let channel = OwnerChannel { inbox, replies: Arc::new(replies), retired };
                    owner.moving.continue_on((shard, bot_shard, claim), channel)
                }
                Request::Guilds { guilds, with_members } => {
                    read_guilds(&reader, guilds, with_members, &replies).await
                }
                Request::Members { guild, frame } => {
                    let request = MemberRequest::read(guild, &frame);
                    owner.members(&reader, request, inbox, &replies).await
                }
                Request::OldMembers { guild, frame, before } => {
                    let request =
                        MemberRequest::read(guild, &frame).map(|request| request.before(before));
                    owner.members(&reader, request, inbox, &replies).await
                }
            }
        });
        outlet
    }

    async fn subscription(
        &self,
        shard: ShardId,
        reader: GuildReader,
        subscribe: Subscribe,
        mut inbox: Inbox<ToOwner>,
        replies: Arc<Outlet<ToEntry>>,
        retired: CancellationToken,
    ) -> Option<()> {
        // 1. Wait for the guild copy, if the process needs it.
        let ready = match subscribe.needs {
            Needs::Nothing => None,
            Needs::Guilds | Needs::List => tokio::select! {
                ready = self.ready(shard, &reader, &replies) => Some(ready?),
                _ = next(&mut inbox) => return None,
            },
        };
        // 2. Take a place in the backlog, and list the guilds as they are at that place.
        let sink = Arc::clone(&replies);
        let sink = Box::new(move |delivery| sink.send(ToEntry::Delivery(delivery)));
        let (subscription, opening) = match self.backlogs.subscribe(shard, subscribe, sink) {
            Ok(subscribed) => subscribed,
            Err(SubscribeRefusal::NotNow) => return None,
            Err(SubscribeRefusal::Gap) => {
                replies.send(ToEntry::Outdated);
                return None;
            }
        };
        let mut is_whole = true;
        let mut listed = None;
        if let Some(ready) = ready {
            listed = reader.revision();
            let stored = reader.ids_before(opening.taken.sequence.next()).await;
            // A guild copy that has been closed meanwhile has no guilds, which must not look like a list.
            reader.ready_or_empty().await?;
            is_whole = listed.is_some() && listed == reader.revision();
            if !is_whole && subscribe.needs == Needs::Guilds {
                subscription.note_incomplete_guilds();
            }
            let guilds = opening.list(stored, self.unavailable(shard, is_whole).into_iter());
            if opening.has_lent {
                replies.send(ToEntry::Lent);
            }
            if opening.has_sent_missed && is_whole {
                replies.send(ToEntry::Done);
            }
            let listing = Listing { ready, guilds, after: opening.after, is_whole };
            replies.send(ToEntry::Listed(listing));
        } else {
            subscription.start();
        }
        // 3. Pass on what the entry node says.
        loop {
            let message = tokio::select! {
                message = next(&mut inbox) => message?,
                () = reader.up_to_date(), if !is_whole => {
                    is_whole = true;
                    replies.send(ToEntry::Outdated);
                    continue;
                }
            };
            match message {
                // The guild copy has lost guilds while the process got them.
                ToOwner::Start if listed.is_some() && listed != reader.revision() => {
                    replies.send(ToEntry::Outdated);
                }
                ToOwner::Start => subscription.start(),
                ToOwner::Acknowledge(acknowledgement) => subscription.acknowledge(&acknowledgement),
                ToOwner::GiveBack(events) => subscription.give_back(&events),
                ToOwner::Release { has_crashed } => {
                    subscription.release(has_crashed);
                    replies.send(ToEntry::Done);
                    return Some(());
                }
                ToOwner::Assist => {
                    let key = (shard, subscribe.bot_shard, subscribe.claim);
                    let channel = OwnerChannel { inbox, replies, retired };
                    return self.serve_predecessor(key, subscription, channel).await;
                }
                ToOwner::Open(..) | ToOwner::Next => return None,
            }
        }
    }

    /// The shard's READY, as soon as its guild copy is complete. `None` if the shard stops before that.
    async fn ready(
        &self,
        shard: ShardId,
        reader: &GuildReader,
        replies: &Outlet<ToEntry>,
    ) -> Option<String> {
        let epoch = self.registry.epoch(shard)?;
        let late = Instant::now() + WHOLE_WITHIN;
        let mut has_told = false;
        while self.registry.epoch(shard) == Some(epoch) {
            if reader.is_whole() || Instant::now() >= late {
                return reader.ready_or_empty().await;
            }
            reader.set_awaited(true);
            if reader.needs_survey() && !std::mem::replace(&mut has_told, true) {
                replies.send(ToEntry::Guilds(Vec::new()));
            }
            sleep(WHOLE_EVERY).await;
        }
        None
    }

    /// The shard's guilds that the guild copy may lack: those that Discord has only named, or all if the copy is
    /// incomplete.
    fn unavailable(&self, shard: ShardId, is_whole: bool) -> Vec<GuildId> {
        let state = self.states.borrow();
        let counted =
            state.guild_counts().get(&shard).map(|counts| counts.guilds()).unwrap_or_default();
        counted
            .iter()
            .filter(|guild| !is_whole || guild.members.is_none())
            .map(|guild| guild.guild)
            .collect()
    }

    /// Sends the chunks of an answer, each after the entry node has asked for it.
    async fn members(
        &self,
        reader: &GuildReader,
        request: Option<MemberRequest>,
        mut inbox: Inbox<ToOwner>,
        replies: &Outlet<ToEntry>,
    ) -> Option<()> {
        let intents = self.states.borrow().cluster_config()?.intents;
        let request = if intents & MEMBERS == 0 { None } else { request };
        let Some(request) = request else {
            replies.send(ToEntry::Outdated);
            return None;
        };
        let (sender, mut chunks) = mpsc::channel(1);
        let answering =
            async move { reader.answer_members(&request, &sender, ToEntry::Chunk).await };
        let sending = async move {
            while let Some(chunk) = chunks.recv().await {
                replies.send(chunk);
                next(&mut inbox).await?;
            }
            Some(())
        };
        let (is_known, sent) = join(answering, sending).await;
        sent.map(|()| replies.send(if is_known { ToEntry::Done } else { ToEntry::Outdated }))
    }
}

async fn read_guilds(
    reader: &GuildReader,
    guilds: Vec<(GuildId, Sequence)>,
    with_members: bool,
    replies: &Outlet<ToEntry>,
) -> Option<()> {
    if with_members {
        reader.await_lists().await;
    }
    let read = |(guild, before)| reader.guild_for_bot(guild, before, with_members);
    let guilds = join_all(guilds.into_iter().map(read)).await;
    // A guild copy that has been closed meanwhile has no guilds, which must not look like an outage.
    reader.ready_or_empty().await?;
    replies.send(ToEntry::Guilds(guilds));
    Some(())
}

fn command(
    shard: ShardId,
    commands: &Commands,
    frame: String,
    replies: &Outlet<ToEntry>,
) -> Option<()> {
    match commands.try_send(frame) {
        Ok(()) => {}
        Err(error @ CommandError::TooLong(_)) => {
            warn!(shard = shard.number().0, %error, "a gateway command was dropped")
        }
        Err(CommandError::Full | CommandError::Disconnected) => return None,
    }
    replies.send(ToEntry::Done);
    Some(())
}

async fn pass_voice_servers(
    tap: &ShardTap,
    bot_shard: BotShard,
    mut inbox: Inbox<ToOwner>,
    replies: &Outlet<ToEntry>,
) -> Option<()> {
    loop {
        tokio::select! {
            biased;
            _ = next(&mut inbox) => return None,
            server = tap.voice_server(bot_shard) => replies.send(ToEntry::Chunk(server?)),
        }
    }
}
