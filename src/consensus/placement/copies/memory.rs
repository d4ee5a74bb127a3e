//! What the plan of the copies needs to know about the past.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use super::progress::{CopyProgress, CopySigns, StartHistory, Verdict};
use super::recovery::Recovery;
use crate::placement::COOL_DOWN;
use crate::state::copies::{BotCopy, Copies, CopyId, StartReason};
use crate::state::{
    State,
    claims::{Claim, ClaimStatus},
};
use apolo_base::model::{BotShard, NodeId};

/// How long a node that has just started may take to offer. A lost node is waited for about as long.
const OFFERS_WITHIN: Duration = Duration::from_secs(2);

/// A node that was lost for this long has closed its bot's connections. The state shows that within the same time.
const DISCONNECTS_AFTER: Duration = Duration::from_secs(2);

/// How long a host is avoided after a copy has failed there.
const AVOIDED_FOR: Duration = Duration::from_mins(5);

/// The most time that counts against a copy between two looks. In a longer gap, the node was frozen.
const GAP_MAX: Duration = Duration::from_secs(1);

/// Every node keeps this, so that a new leader can plan at once.
#[derive(Debug, Default)]
pub struct HostMemory {
    now: Duration,
    /// Whether each member is a host, and since when that is so.
    members: BTreeMap<NodeId, (bool, Duration)>,
    /// The hosts that have just returned from such a loss, and when.
    returned: BTreeMap<NodeId, Duration>,
    /// The last copy of each bot shard that has failed, or was late, on each host.
    failed: BTreeMap<(NodeId, Option<BotShard>), Failure>,
    /// Set while there are such failures.
    recovery: Option<Recovery>,
    copies: BTreeMap<CopyId, CopyProgress>,
    /// The copies at the last look.
    seen: Arc<Copies>,
    /// When each copy was last known to work, or else began.
    well_at: BTreeMap<CopyId, Duration>,
    histories: BTreeMap<Option<BotShard>, StartHistory>,
    has_been_ready: bool,
    hang_timeout: Option<Duration>,
    expected_nodes: usize,
    news: HostNews,
}

#[derive(Clone, Copy, Debug)]
struct Failure {
    began: Duration,
    last_seen: Duration,
}

/// What the nodes tell each other outside the log.
#[derive(Debug, Default)]
pub struct HostNews {
    /// The hosts whose copy waits for Discord's REST API.
    pub await_discord: BTreeSet<NodeId>,
    /// The hosts whose processes have lately got events that an earlier process has had.
    pub have_repeats: BTreeSet<NodeId>,
    /// How long the last start took. A node that has restarted has not seen it.
    pub last_start: Option<Duration>,
    /// The bot shards whose host replaces their process on request. That is a deploy, although the log does not have it.
    pub replacing: BTreeSet<Option<u32>>,
}

impl HostMemory {
    /// The memory of a node with this `--hang-timeout` and this `--expect`.
    #[must_use]
    pub fn new(hang_timeout: Option<Duration>, expected_nodes: usize) -> Self {
        Self { hang_timeout, expected_nodes, ..Self::default() }
    }

    /// Lets the time until `now` count against no copy, because the cluster could not serve one.
    pub fn excuse(&mut self, now: Duration) {
        self.now = now;
        self.copies.values_mut().for_each(CopyProgress::forget_sessions);
    }

    /// Takes what the nodes say now.
    pub fn hear(&mut self, news: HostNews) {
        self.news = news;
    }

    /// The longest of the bot shards' last starts.
    #[must_use]
    pub fn last_start(&self) -> Option<Duration> {
        self.histories.values().filter_map(|history| history.last_start).max()
    }

    /// Looks at the state. `now` counts from any fixed moment.
    pub fn observe(&mut self, state: &State, members: impl Iterator<Item = NodeId>, now: Duration) {
        let seen = members.map(|id| {
            let is_host = state.is_host(id);
            let before = self.members.get(&id);
            if is_host
                && matches!(before, Some(&(false, since)) if now >= since + DISCONNECTS_AFTER)
            {
                self.returned.insert(id, now);
            }
            let same = before.filter(|(was_host, _)| *was_host == is_host);
            (id, same.copied().unwrap_or((is_host, now)))
        });
        self.members = seen.collect();
        self.returned.retain(|_, at| now < *at + DISCONNECTS_AFTER);
        let passed = now.saturating_sub(std::mem::replace(&mut self.now, now)).min(GAP_MAX);
        self.note_failed_trials(state.copies());
        self.observe_copies(state, passed);
        // A restart may have mended the host.
        self.failed
            .retain(|(id, _), failure| now < failure.last_seen + AVOIDED_FOR && state.is_host(*id));
        self.follow_recovery(state);
    }

    /// Forgets the failures once new code works, because the old code was probably their cause.
    fn follow_recovery(&mut self, state: &State) {
        let now = self.now;
        if self.failed.is_empty()
            || self.recovery.get_or_insert_with(|| Recovery::new(state, now)).observe(state, now)
        {
            self.failed.clear();
            self.recovery = None;
        }
    }

    /// A successor that has ended without being told to has failed its trial. The state keeps that of a new release.
    fn note_failed_trials(&mut self, copies: &Arc<Copies>) {
        let before = std::mem::replace(&mut self.seen, Arc::clone(copies));
        for (id, copy) in before.placed.iter().filter(|(id, _)| !copies.placed.contains_key(id)) {
            let predecessor =
                before.predecessor(*id).and_then(|predecessor| copies.placed.get(&predecessor));
            let is_given_up = predecessor.is_some_and(|copy| !copy.is_stopping);
            if is_given_up && !copy.is_stopping && copy.reason != StartReason::Trial {
                let failure = Failure { began: self.now, last_seen: self.now };
                self.failed.insert((copy.node, copy.bot_shard), failure);
            }
        }
    }

    fn observe_copies(&mut self, state: &State, passed: Duration) {
        if state.bot_stop().is_stopped() {
            return self.copies.clear();
        }
        let copies = state.copies();
        let deploying = state.copies().deploying();
        self.copies.retain(|id, _| copies.placed.contains_key(id));
        self.well_at.retain(|id, _| copies.placed.contains_key(id));
        self.histories.retain(|shard, _| shard.map(|shard| shard.total) == copies.bot_shards);
        self.has_been_ready |= copies.placed.values().any(|copy| copy.report.is_ready);
        // A bot on the WebSocket API never has a claim, so it never counts as ready.
        let can_be_ready = (self.has_been_ready || self.news.last_start.is_some())
            && state.claims().total().is_some();
        let trial = copies
            .placed
            .iter()
            .rfind(|(_, copy)| copy.reason == StartReason::Trial && !state.has_passed(copy.node))
            .map(|(id, _)| *id);
        for (&id, copy) in &copies.placed {
            let offer = state.offer_of(copy.node);
            let place = (copy.node, copy.bot_shard);
            let index = copy.bot_shard.map(|bot_shard| bot_shard.index);
            let is_replaced = self.news.replacing.contains(&index);
            let is_deployed = deploying == Some(id) || is_replaced;
            let deploy = if is_deployed { Some(copies.deploy) } else { None };
            let awaits_discord = self.news.await_discord.contains(&copy.node);
            let signs = CopySigns {
                node: copy.node,
                process: (offer.map(|offer| offer.boot), copy.report.restarts, deploy),
                is_ready: copy.report.is_ready,
                ends_in_a_row: copy.report.ends_since_ready,
                sessions: digest(claims_of(state, copy)),
                unready: claims_of(state, copy)
                    .find(|claim| !claim.is_resumable)
                    .map(|claim| (claim.process.bot_shard.index, digest([claim]))),
                is_kept_waiting: !copy.report.is_ready
                    && (awaits_discord || is_kept_waiting(state, copy)),
                has_repeats: self.news.have_repeats.contains(&copy.node),
                has_deadline: can_be_ready && deploy.is_none(),
                stops_first: state.stops_first(copy.node),
            };
            let history = self.histories.entry(copy.bot_shard).or_default();
            history.last_start = history.last_start.or(self.news.last_start);
            history
                .home
                .take_if(|home| !state.is_host(*home) || !state.nodes()[home].takes_shards());
            let first = || CopyProgress::new(signs, history, self.failed.contains_key(&place));
            let progress = self.copies.entry(id).or_insert_with(first);
            // After a failed trial, the old process identifies again.
            let may_return = state.is_displaced(copy) || trial.is_some_and(|trial| trial > id);
            // The news do not show where one replacement ends and the next begins.
            if !state.is_host(copy.node) || may_return || is_replaced {
                progress.forget_sessions();
            }
            // A copy that stops may lose its connection, or never get ready.
            if !copy.is_stopping {
                progress.observe(signs, passed, self.hang_timeout, history);
            }
            let well_at = self.well_at.entry(id).or_insert(self.now);
            let is_current = state.is_host(copy.node) && !self.returned.contains_key(&copy.node);
            if is_current && copy.report.is_ready {
                *well_at = self.now;
            }
            if progress.verdict != Verdict::Keep {
                self.failed.insert(place, Failure { began: *well_at, last_seen: self.now });
            }
        }
    }

    pub(super) fn verdict(&self, id: CopyId) -> Verdict {
        self.copies.get(&id).map_or(Verdict::Keep, |progress| progress.verdict)
    }

    /// Whether any host replaces a process on request.
    pub(super) fn is_any_replaced(&self) -> bool {
        !self.news.replacing.is_empty()
    }

    /// Whether the node is no host, but may be about to offer.
    pub(super) fn is_awaited(&self, node: NodeId) -> bool {
        matches!(self.members.get(&node), Some(&(false, since)) if self.now < since + OFFERS_WITHIN)
    }

    /// Whether the state may still show the host's copies as they were before its loss.
    pub(super) fn has_just_returned(&self, node: NodeId) -> bool {
        self.returned.contains_key(&node)
    }

    /// Whether every member, and every node that is still to join, has said whether it has the bot's command.
    pub(super) fn have_all_reported(&self, state: &State) -> bool {
        self.members.len() >= self.expected_nodes
            && self.members.keys().all(|id| state.has_reported(*id))
    }

    pub(super) fn awaits_any(&self) -> bool {
        self.members.keys().any(|id| self.is_awaited(*id))
    }

    pub(super) fn has_failed(&self, node: NodeId) -> bool {
        self.failed.range((node, None)..).next().is_some_and(|((id, _), _)| *id == node)
    }

    /// When the bot shard's trouble on this host began, which may be long before it was found.
    pub(super) fn failed_at(&self, node: NodeId, bot_shard: Option<BotShard>) -> Option<Duration> {
        self.failed.get(&(node, bot_shard)).map(|failure| failure.began)
    }

    /// Whether the host has been well for long enough that a healthy copy may move there.
    pub(super) fn is_steady(&self, node: NodeId) -> bool {
        !self.has_failed(node)
            && matches!(self.members.get(&node), Some(&(true, since)) if self.now >= since + COOL_DOWN)
    }
}

fn claims_of<'a>(state: &'a State, copy: &'a BotCopy) -> impl Iterator<Item = &'a Claim> {
    let there = state.claims().granted().filter(|claim| claim.node == copy.node);
    there.filter(|claim| copy.overlaps(Some(claim.process.bot_shard))).map(|claim| &**claim)
}

/// A digest of the sessions that have these claims.
fn digest<'a>(claims: impl IntoIterator<Item = &'a Claim>) -> u64 {
    let bytes = claims.into_iter().flat_map(|claim| claim.process.session.0.bytes());
    bytes.fold(0_u64, |digest, byte| digest.wrapping_mul(31).wrapping_add(u64::from(byte)))
}

/// Whether the copy's node is lost, or its process waits for its claim or its guilds.
fn is_kept_waiting(state: &State, copy: &BotCopy) -> bool {
    let is_own = |node, bot_shard| node == copy.node && copy.overlaps(Some(bot_shard));
    let mut loading = state
        .claims()
        .granted()
        .filter(|claim| claim.status == ClaimStatus::Connected && !claim.is_resumable);
    !state.is_host(copy.node)
        || loading.any(|claim| is_own(claim.node, claim.process.bot_shard))
        || state
            .claims()
            .waiting()
            .iter()
            .any(|waiter| is_own(waiter.node, waiter.process.bot_shard))
}
