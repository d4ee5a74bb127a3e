//! Starts a shard: opens its backlog and its copy of the guilds, and spawns its task.

use std::sync::{Arc, Mutex};

use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::{
    Agent, Progress,
    deliver::{DeliveryStart, resharding::ShardRole},
    health::flapping::Flapping,
    lapse::Lapses,
    report::live_guild_counts::LiveGuildCounts,
    session_log::RaftSessionLog,
    shard::{self, RunningShard},
    shard_registry::RegisteredShard,
    survey::Surveyed,
};
use crate::backlog::BacklogFeed;
use crate::bot::{ClosureBot, DynBot, ShardContext};
use apolo_base::model::{Checkpoint, Epoch, SessionNumber, ShardId, ShardTotal};
use apolo_consensus::lease::Fence;
use apolo_consensus::state::{ClusterConfig, Shard, State};
use apolo_discord::gateway::{
    self, Commands, Connector, Intents, ReplayBuffer, ReplayRequests, ResumePoint,
};
use apolo_discord::guilds::{GuildCopy, GuildReader};

/// A shard as this node owns it.
#[derive(Clone, Copy)]
struct OwnedShard {
    shard: ShardId,
    total: ShardTotal,
    epoch: Epoch,
}

impl Agent {
    pub(super) fn start(&mut self, state: &State, shard: ShardId, epoch: Epoch, fence: Fence) {
        let Some((config, record)) = state.config_of(shard).zip(state.shard(shard)) else { return };
        self.halts.remove(shard);
        let options = self.connection(shard, config, record, state.last_session(shard));
        let (connector, handles) = Connector::new(options, Arc::clone(&self.options.permits))
            .expect("the gateway's URL was admitted when the node started");
        let notice = self.sets.notice_for(shard);
        let role = ShardRole::new(state, shard, handles.received.clone(), notice);
        let stop = CancellationToken::new();
        let owned = OwnedShard { shard, total: config.total, epoch };
        let after = record.session().map(|_| record.checkpoint()).unwrap_or_default();
        let backlog = self.backlog_of(owned, after, &role);
        let resumed = record.session().map(|_| after.session);
        let live_counts = LiveGuildCounts::inherit(state.guild_counts().get(&shard), resumed);
        let buffer = ReplayBuffer::of(live_counts.totals().guilds);
        let guilds = self.copy_of(&role, record, backlog.as_ref(), buffer);
        let shared = self.shared(owned, handles.commands, fence, stop.clone(), guilds.reader());
        let lapses = self.lapses(Arc::clone(&shared));
        let running = RunningShard {
            epoch,
            key: role.key,
            tap: Arc::clone(&role.tap),
            cluster_config: config,
            stop: stop.clone(),
            shared,
            contexts: lapses.contexts.subscribe(),
            progress: Arc::new(Mutex::new(Progress::at_start(record, live_counts.totals()))),
            uncommitted: Arc::default(),
            status: handles.status,
            received: handles.received,
            flapping: Flapping::default(),
            unready_since: None,
            told_dead: false,
            is_handed_off: false,
            surveyed: Surveyed::default(),
        };
        let start = DeliveryStart {
            bot: self.bot_of(shard),
            contexts: lapses.contexts.subscribe(),
            log: Arc::new(RaftSessionLog { raft: self.raft.clone(), shard, epoch }),
            progress: Arc::clone(&running.progress),
            report_early: Arc::clone(&self.report_early),
            session: after.session,
            handled: after.sequence,
            backlog,
            unreported: record.health().last_check.is_none(),
            live_counts,
            uncommitted: Arc::clone(&running.uncommitted),
            guilds,
            role,
            interactions: self.options.gateway.interactions.clone(),
        };
        running.follow_resharding(state, shard);
        running.follow_checkpoint(Some(record));
        self.options.registry.put(shard, registered(&running, handles.control));
        self.running.insert(shard, running);
        let connection =
            shard::ShardConnection { connector, feed: handles.feed, begun: handles.begun };
        let fatal = self.fatal_sender.clone();
        let run = async move {
            (shard, shard::run(connection, start, stop, lapses.follow(), fatal).await)
        };
        self.tasks.spawn_on(run, &self.options.bots);
    }

    pub(super) fn connection(
        &self,
        shard: ShardId,
        ClusterConfig { total, intents, .. }: ClusterConfig,
        record: &Shard,
        previous: SessionNumber,
    ) -> gateway::GatewayOptions {
        let template = self.options.gateway.clone();
        let after = record.checkpoint().sequence;
        let profile = template.profile.clone().with_intents(Intents::from_bits_truncate(intents));
        gateway::GatewayOptions {
            shard,
            total,
            profile: profile.with_fields(self.raft.states().borrow().identify_fields()),
            resume: record.session().map(|session| ResumePoint { session: session.clone(), after }),
            previous,
            ..template
        }
    }

    fn lapses(&self, first: Arc<ShardContext>) -> Lapses {
        Lapses {
            lease: self.options.lease.clone(),
            states: self.raft.states(),
            contexts: watch::Sender::new(first),
            backlogs: self.options.backlogs.clone(),
        }
    }

    /// The bot must not hear of a side shard.
    fn bot_of(&self, shard: ShardId) -> Arc<dyn DynBot> {
        if shard.is_side() {
            return Arc::new(ClosureBot::default());
        }
        Arc::clone(&self.options.bot)
    }

    fn backlog_of(
        &self,
        OwnedShard { shard, total, epoch }: OwnedShard,
        after: Checkpoint,
        role: &ShardRole,
    ) -> Option<BacklogFeed> {
        if shard.is_side() {
            return None;
        }
        let backlogs = self.options.backlogs.as_ref()?;
        let backlog = backlogs.open((shard, total, epoch), after);
        backlog.show_guilds_from(role.last_skipped());
        Some(backlog)
    }

    /// Opens the node's copy of a shard's guilds. It must still show them as they were before the backlog's events.
    fn copy_of(
        &self,
        role: &ShardRole,
        record: &Shard,
        backlog: Option<&BacklogFeed>,
        buffer: ReplayBuffer,
    ) -> GuildCopy {
        let guilds = match self.options.guilds.as_ref() {
            Some(guilds) if role.has_guilds() => guilds,
            _ => return GuildCopy::none(),
        };
        let session = record.session().map(|session| &session.id);
        let checkpoint = record.checkpoint();
        let shown_from =
            backlog.map_or(checkpoint.sequence, |backlog| backlog.shown_from(checkpoint));
        let mut copy = guilds.shard(role.key, session, shown_from);
        copy.limit_checkpoint_delay(buffer.half());
        if session.is_some() && self.raft.cluster_states().borrow().nodes().len() > 1 {
            copy.await_standby(checkpoint.sequence);
        }
        copy
    }

    /// The parts of a handler's context that all events of a shard share.
    fn shared(
        &self,
        OwnedShard { shard, total, epoch }: OwnedShard,
        commands: Commands,
        fence: Fence,
        stopping: CancellationToken,
        guilds: GuildReader,
    ) -> Arc<ShardContext> {
        Arc::new(ShardContext {
            shard,
            total,
            epoch,
            commands,
            states: self.raft.cluster_states(),
            fence,
            stopping,
            cancelled: CancellationToken::new(),
            lapsed: CancellationToken::new(),
            totals: Arc::default(),
            ipc: self.options.ipc.of_shard(shard),
            lookup: self.options.lookup.clone(),
            kv: self.options.kv.clone(),
            jobs: self.options.jobs.clone(),
            guilds,
        })
    }
}

fn registered(running: &RunningShard, control: ReplayRequests) -> RegisteredShard {
    RegisteredShard {
        epoch: running.epoch,
        key: running.key,
        tap: Arc::clone(&running.tap),
        progress: Arc::clone(&running.progress),
        status: running.status.clone(),
        received: running.received.clone(),
        commands: running.shared.commands.clone(),
        guilds: running.shared.guilds.clone(),
        stop: running.stop.clone(),
        control,
        connects_of_late: None,
        halted: false,
    }
}
