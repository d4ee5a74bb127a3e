//! Every node's loop: runs exactly the shards that the node owns.
//!
//! The loop looks at the replicated state, decides (`decide.rs`), and starts or stops shards. Four times a second it
//! also reports the shards' progress to the leader. Who owns which shard is decided elsewhere (`control`).
//!
//! It promises:
//!
//! - A shard runs under one epoch at a time.
//! - A session is committed before its first event is delivered.
//! - Nothing is delivered while the node has no lease. Its shards pause, and keep their connections (`lapse.rs`).
//!
//! ```text
//! State (watch) ──▶ Agent ── starts and stops ──▶ Connector ── Feed ──▶ Deliverer ──▶ bot
//!                                                                           │
//! leader ◀── ReportSender ◀── ShardReport ◀── Agent ◀── Progress ◀──────────┘
//! ```
//!
//! Order of calls: [`Agent::new`], then [`Agent::run`], which also renews the lease until all shards have stopped.
//!
//! A handoff:
//!
//! 1. `HandOff` records the next owner. If the old owner is still fetching the shard's guilds, it waits up to 2 s for
//!    them.
//! 2. The old owner stops delivering, except for waiting events that later ones have overtaken. It lets handlers finish
//!    for up to 8 s, and closes the connection with code 4000, which keeps the session.
//! 3. It commits its final report (`Release`), which passes the shard on in the same entry. The new owner resumes, and
//!    delivers only after its own first report. It marks no event as redelivered.

mod decide;
mod deliver;
mod health;
mod lapse;
mod ownership;
mod paced_permits;
mod report;
mod report_sender;
mod resharding;
mod session_log;
mod shard;
mod shard_registry;
mod start;
mod survey;
mod tap;

pub use deliver::resharding::fingerprint::fingerprint;
pub use deliver::{outcome::OutcomeTotals, progress::Progress};
pub use health::token::TokenStanding;
pub use report::live_guild_counts::ShardGuildTotals;
pub use report_sender::LocalReports;
pub use resharding::aborting_close;
pub(crate) use shard_registry::RegisteredShard;
pub use shard_registry::{ShardNow, ShardRegistry};
pub use tap::ShardTap;
pub(crate) use tap::{EventTag, SentProbe, ShardActivity};

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::future::OptionFuture;
use tokio::{
    runtime,
    sync::{Notify, mpsc, watch},
    task::JoinSet,
    time::{Instant, MissedTickBehavior, interval, timeout},
};
use tokio_util::sync::CancellationToken;

use crate::backlog::Backlogs;
use crate::bot::{Context, DynBot, EventPosition, Notice, ShardContext};
use crate::lookup::GuildLookup;
use apolo_base::hooks::{PausePoint, pause};
use apolo_base::log::{info, warn};
use apolo_base::model::{BootEpoch, NodeId, ShardId, UnixMillis};
use apolo_base::vital::vital;
use apolo_consensus::lease::OwnLease;
use apolo_consensus::promises::Voter;
use apolo_consensus::raft::RaftHandle;
use apolo_consensus::state::{ShardReport, State};
use apolo_consensus::transport::Transport;
use apolo_discord::gateway::{self, FatalClose, Permits};
use apolo_discord::guilds::Guilds;
use apolo_services::ipc::Ipc;
use apolo_services::jobs::Jobs;
use apolo_services::kv::Kv;

use crate::standby::GuildCopies;
use decide::{CurrentShards, ShardAction, decide};
use health::halted::Halts;
use health::silence::Silence;
use ownership::fence_of_owner;
use paced_permits::PacedPermits;
use report::final_reports::{FinalReport, FinalReports};
use report::guild_count_proposer::GuildCountProposer;
use report::uncommitted_guild_counts::UncommittedGuildCounts;
use report_sender::ReportSender;
use shard::{HANDLER_GRACE, RunningShard, ShardEnd};

/// How often the shards' progress is reported. The leader commits small steps less often.
const REPORT_EVERY: Duration = Duration::from_millis(250);

/// Least time between two early reports, which a shard asks for when it is far ahead of its checkpoint. A shard hardly
/// gets any further within this time, and all shards that ask meanwhile share one log entry.
const EARLY_REPORT_EVERY: Duration = Duration::from_millis(10);

/// How many fatal close codes may wait for the agent. It handles each at once, and the first is enough to halt.
const FATAL_MAX: usize = 16;

/// How long closing the connections and the last commit may take after the handlers have finished.
const STOP_MARGIN: Duration = Duration::from_secs(1);

/// How long jobs may take to finish. After that, they are returned, and start on another node.
pub const JOBS_WITHIN: Duration = Duration::from_secs(8);

/// What an agent needs.
#[derive(Debug)]
pub struct AgentOptions {
    /// This node.
    pub me: NodeId,
    /// The bot, which handles the events.
    pub bot: Arc<dyn DynBot>,
    /// Template for the shards' connections. Shard, session and URL are filled in for each.
    pub gateway: gateway::GatewayOptions,
    /// Where shards ask for permission to identify.
    pub permits: Arc<dyn Permits>,
    /// The number of this start of the node.
    pub boot: BootEpoch,
    /// The node's lease. The agent renews it.
    pub lease: OwnLease,
    /// Asks the voters for the lease.
    pub voter: Voter,
    /// The connections to other nodes, such as the leader.
    pub transport: Option<Transport>,
    /// Passes reports to the leader's loop if this node leads.
    pub local: LocalReports,
    /// Lists the running shards for the API and the dashboard.
    pub registry: ShardRegistry,
    /// Messages between shards.
    pub ipc: Ipc,
    /// Queries about guilds, for handlers.
    pub lookup: GuildLookup,
    /// The runtime for shards and the bot's code, separate from the node's own. A busy bot therefore delays neither the
    /// node's loops nor its lease.
    pub bots: runtime::Handle,
    /// The bot's key-value data.
    pub kv: Kv,
    /// The job queue, for handlers.
    pub jobs: Jobs,
    /// The copies of the shards' guilds, if the bot wants them.
    pub guilds: Option<Guilds>,
    /// How often an unchanged shard is reported.
    pub health_check_interval: Duration,
    /// A shard without a connection for this long is dead.
    pub shard_timeout: Duration,
    /// Gets the close codes. If only this node's token is wrong, the cluster's identifies are not halted.
    pub token: TokenStanding,
    /// Keep the shards' events for processes on the cluster's gateway.
    pub backlogs: Option<Backlogs>,
    /// No shard starts until this is cancelled.
    pub may_start: Option<CancellationToken>,
    /// Whether the node takes the intents from its bot.
    pub learns_intents: bool,
}

/// A shard and the fatal close code that it got.
type Fatal = (ShardId, FatalClose);

/// A node's loop.
#[derive(Debug)]
pub struct Agent {
    raft: RaftHandle,
    options: AgentOptions,
    running: BTreeMap<ShardId, RunningShard>,
    tasks: JoinSet<(ShardId, ShardEnd)>,
    /// Fatal close codes on their way from the shards to the agent.
    fatal_closes: mpsc::Receiver<Fatal>,
    fatal_sender: mpsc::Sender<Fatal>,
    halts: Halts,
    final_reports: FinalReports,
    guild_counts: GuildCountProposer,
    reports: watch::Sender<Arc<Vec<ShardReport>>>,
    /// Wakes the sender of the reports.
    reports_published: Arc<Notify>,
    /// Signalled by shards that are far ahead of their committed checkpoint, to ask for an early report.
    report_early: Arc<Notify>,
    silence: Silence,
    /// Exchanges copies of guilds with other nodes.
    copies: Option<GuildCopies>,
    sets: resharding::KnownSets,
}

impl Agent {
    /// Creates an agent. It does nothing until [`Agent::run`] is called.
    #[must_use]
    pub fn new(raft: RaftHandle, mut options: AgentOptions) -> Self {
        if let Some(behind_since) = options.guilds.as_ref().and_then(Guilds::behind_since) {
            options.permits = Arc::new(PacedPermits { permits: options.permits, behind_since });
        }
        let (fatal_sender, fatal_closes) = mpsc::channel(FATAL_MAX);
        Self {
            final_reports: FinalReports::new(raft.clone()),
            guild_counts: GuildCountProposer::new(raft.clone()),
            copies: copies(&raft, &options),
            raft,
            options,
            running: BTreeMap::new(),
            tasks: JoinSet::new(),
            fatal_closes,
            fatal_sender,
            halts: Halts::default(),
            reports: watch::Sender::default(),
            reports_published: Arc::default(),
            report_early: Arc::default(),
            silence: Silence::default(),
            sets: resharding::KnownSets::default(),
        }
    }

    /// Runs until `stop`. Then it lets handlers finish, commits their progress, and closes every connection in a way
    /// that keeps the session.
    pub async fn run(mut self, stop: CancellationToken) {
        let mut states = self.raft.cluster_states();
        let mut report_ticks = interval(REPORT_EVERY);
        report_ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let report_early = Arc::clone(&self.report_early);
        // Each early report first waits for a tick. So the next one can't follow before the tick after that.
        let mut early_ticks = interval(EARLY_REPORT_EVERY);
        early_ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut begun = self.options.lease.begun();
        let kept = CancellationToken::new();
        let renewing = kept.clone().run_until_cancelled_owned(self.renew_and_report());
        let renewing = tokio::spawn(vital("the renewal of the lease", renewing));
        loop {
            // 1. Start and stop shards, so that the node runs what it owns.
            let state = Arc::clone(&states.borrow_and_update());
            pause(PausePoint::AgentAfterState).await;
            self.act(&state);
            // 2. Wait for something to do.
            tokio::select! {
                biased;
                () = stop.cancelled() => break,
                // Before the end of the shard itself is handled, or the shard would be started again.
                Some((shard, fatal)) = self.fatal_closes.recv() => self.halt(shard, fatal),
                Some(ended) = self.tasks.join_next() => self.ended(ended, &state),
                () = self.final_reports.settled() => {}
                // The checkpoints had to wait for the guild counts, and may be reported now.
                () = self.guild_counts.settled() => self.report(&Arc::clone(&states.borrow())),
                changed = states.changed() => if changed.is_err() { break },
                _ = begun.changed() => {}
                _ = report_ticks.tick() => {
                    report_ticks.reset_at(self.raft.beat().next(REPORT_EVERY));
                    self.count_and_report(&state);
                    self.look_for_suspects(Instant::now());
                    self.arrange_copies(&state);
                    self.fetch_missing_copies(&state);
                    self.survey(&state, Instant::now());
                }
                () = async { early_ticks.tick().await; report_early.notified().await } => {
                    self.count_and_report(&state);
                }
            }
        }
        let jobs = self.options.jobs.clone();
        let fetched =
            OptionFuture::from(self.handover().map(|handover| handover.wait(&states.borrow())));
        tokio::join!(self.stop(), jobs.close(JOBS_WITHIN), fetched);
        // The lease is renewed up to here, because handlers may only finish while the node may run shards.
        kept.cancel();
        let _ = renewing.await;
    }

    /// Renews the lease and sends the reports. The future never ends.
    fn renew_and_report(&self) -> impl Future<Output = ()> + use<> {
        let voter = self.options.voter.clone();
        let sender = ReportSender {
            boot: self.options.boot,
            transport: self.options.transport.clone(),
            reports: self.reports.subscribe(),
            local: self.options.local.clone(),
            published: Arc::clone(&self.reports_published),
        };
        async move {
            tokio::join!(voter.renew(), sender.run(&voter.raft, voter.lease.timing()));
        }
    }

    fn act(&mut self, state: &State) {
        self.running.values_mut().for_each(RunningShard::follow_lease);
        self.note_halt(state);
        self.follow_resharding(state);
        self.final_reports.forget_the_settled(state);
        let is_outdated = |id: ShardId, running: &RunningShard| {
            Some(running.cluster_config) != state.config_of(id)
        };
        let outdated = self.running.iter().filter(|(id, running)| is_outdated(**id, running));
        let doing = CurrentShards {
            outdated: outdated.map(|(shard, _)| *shard).collect(),
            running: self.running.iter().map(|(shard, running)| (*shard, running.epoch)).collect(),
            releasing: self.final_reports.epochs(),
            resting: &self.halts.resting | &self.waiting_for_resharding(state),
            may_run: self.options.lease.holds()
                && self.options.may_start.as_ref().is_none_or(CancellationToken::is_cancelled),
        };
        for action in decide(state, self.options.me, &doing) {
            match action {
                ShardAction::Start(shard, epoch) => {
                    let latest = || Arc::clone(&self.raft.states().borrow());
                    if let Some(fence) = fence_of_owner(&self.options.lease, latest, shard, epoch) {
                        self.start(state, shard, epoch, fence);
                    }
                }
                ShardAction::Stop(shard) => {
                    let is_handoff = state.shard(shard).is_some_and(|shard| {
                        shard.handoff().is_some() && shard.is_owned_by(self.options.me)
                    });
                    if let Some(running) = self.running.get_mut(&shard)
                        && !(is_handoff && running.delays_handoff(Instant::now()))
                    {
                        running.is_handed_off |= is_handoff;
                        running.stop.cancel();
                    }
                }
                ShardAction::Release(shard, epoch) => {
                    let report = ShardReport::new(shard, epoch);
                    self.final_reports.add(FinalReport {
                        report,
                        uncommitted: UncommittedGuildCounts::default(),
                    });
                }
            }
        }
        self.follow_checkpoints(state);
        self.final_reports.propose(state);
    }

    fn follow_checkpoints(&self, state: &State) {
        self.running
            .iter()
            .for_each(|(shard, running)| running.follow_checkpoint(state.shard(*shard)));
    }

    fn ended(&mut self, ended: Result<(ShardId, ShardEnd), tokio::task::JoinError>, state: &State) {
        // A panic in apolo's own code ends the process. A shard with only half of its tasks would be worse than none.
        let (shard, end) = ended.expect("a shard's task does not panic");
        let Some(mut running) = self.running.remove(&shard) else { return };
        if !matches!(end, ShardEnd::Halted(_)) {
            self.options.registry.remove(shard);
        }
        match end {
            ShardEnd::Halted(fatal) => self.keep_halted(shard, running, fatal),
            ShardEnd::Stopped => {
                let known = state.shard(shard);
                let Some(known) = known.filter(|known| known.epoch() == Some(running.epoch)) else {
                    return;
                };
                // Without a final report, the shard would start here again from an older checkpoint.
                if running.is_handed_off || known.handoff().is_some() {
                    let seen = running.seen(shard, Instant::now(), self.options.shard_timeout);
                    let report = report::final_report(&seen, known, UnixMillis::now());
                    let uncommitted = std::mem::take(&mut *running.uncommitted());
                    self.final_reports.add(FinalReport { report, uncommitted });
                }
            }
            ShardEnd::Fenced => {}
        }
    }

    /// Tells the bot that a shard is dead. The handler gets a task of its own, so that a slow one delays no shard.
    fn tell_dead(&self, shared: Arc<ShardContext>, reason: &str) {
        let context = Context::new(shared, EventPosition::default());
        let notice = Notice::ShardDead { reason: reason.to_owned() };
        self.options.bots.spawn(Arc::clone(&self.options.bot).notice(context, notice));
    }

    async fn stop(mut self) {
        info!(
            shards = self.running.len(),
            "stopping: no more events are delivered, and running handlers finish"
        );
        self.stop_shards_with_their_guilds().await;
        let ended = timeout(HANDLER_GRACE + STOP_MARGIN, async {
            while self.tasks.join_next().await.is_some() {}
        });
        if ended.await.is_err() {
            warn!(
                "some shards did not stop in time; their sessions will be resumed from the last checkpoint"
            );
        }
        self.last_report().await;
    }
}

fn copies(raft: &RaftHandle, options: &AgentOptions) -> Option<GuildCopies> {
    let guilds = options.guilds.clone()?;
    let transport = options.transport.clone()?;
    let me = options.me;
    let bots = options.bots.clone();
    Some(GuildCopies::new(me, guilds, transport, raft.cluster_states(), bots))
}
