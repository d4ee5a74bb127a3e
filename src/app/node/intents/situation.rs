//! What the state says about the intents of the shards, and about those of the bot's processes. Pure.

use std::collections::BTreeSet;

use apolo_base::config::Intents;
use apolo_base::model::{NodeId, ShardSet, ShardTotal, likely_multiple};
use apolo_consensus::state::{
    GatewayLimits, State,
    claims::{ClaimRequest, ClaimStatus},
};
use apolo_discord::gateway::FatalClose;
use apolo_shards::agent::aborting_close;

/// The intent `GUILDS`. The node's copy of the guilds needs it, even if the bot does not.
const GUILDS: u64 = 1;

/// The intents for expressions and scheduled events, which new sessions get besides the bot's. They need no approval, and
/// bring few events. Without them, a bot that restarts would see these parts of a guild as they were when the
/// session began.
pub(in crate::app::node) const QUIET: u64 = 1 << 3 | 1 << 16;

#[derive(Clone, Debug, Default)]
pub(super) struct Situation {
    /// The intents of the shards.
    pub(super) live: u64,
    /// The total for a new cluster whose bot has more shards. Otherwise its shards would share limits that they do not
    /// share at Discord.
    pub(super) higher_total: Option<ShardTotal>,
    pub(super) history: History,
    /// Whether identifies are halted, because Discord has refused these intents.
    pub(super) is_halted: bool,
    /// The intents of all processes together. `None` without a process.
    pub(super) wanted: Option<u64>,
    /// The intents of each process at this node.
    pub(super) own: BTreeSet<u64>,
    /// Whether this node has the first process. It then takes the steps that only one node may take.
    pub(super) is_first: bool,
    /// Whether each bot shard has a connected process.
    pub(super) is_served: bool,
    /// The app of Discord that the bot calls itself.
    pub(super) app: Option<String>,
    /// The newest set of shards.
    pub(super) set: ShardSet,
    pub(super) fate: SetFate,
}

/// How far the cluster has ever come.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(super) enum History {
    NoIdentify,
    NoSession,
    #[default]
    Sessions,
}

/// What has become of a set of shards.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(super) enum SetFate {
    Connecting,
    /// Discord has accepted these intents, but the set does not deliver yet.
    Accepted(u64),
    #[default]
    Live,
    /// Discord has refused its intents.
    Refused,
    Aborted,
}

impl Situation {
    /// `extra` has the intents of this node's extra clients.
    pub(super) fn of(state: &State, me: NodeId, extra: &[u64], is_total_set: bool) -> Self {
        let claims = state.claims();
        let resharding = state.resharding();
        let connected = || claims.granted().filter(|claim| claim.status == ClaimStatus::Connected);
        let processes = || {
            let waiting =
                claims.waiting().iter().filter(|waiter| waiter.request != ClaimRequest::Fallback);
            let all = connected().map(|claim| (claim.node, claim.process.intents));
            let all = all.chain(waiting.map(|waiter| (waiter.node, waiter.process.intents)));
            let all = all.chain(extra.iter().map(|bits| (me, *bits)));
            all.map(|(node, bits)| (node, Intents::among(bits).bits()))
        };
        let has_begun = state.shards().values().any(|shard| shard.checkpoint().session.0 > 0);
        let may_raise = !has_begun && !is_total_set;
        let bot_total = claims.waiting().iter().map(|waiter| waiter.process.bot_shard.total).max();
        let higher_total = bot_total.and_then(|bot| {
            if !may_raise {
                return None;
            }
            let present = state.cluster_config()?.total;
            higher_total(present, bot, state.gateway()?, state.ledger().reserve())
        });
        Self {
            higher_total,
            live: state.cluster_config().map_or(0, |config| config.intents),
            history: match state.ledger().granted() {
                _ if has_begun => History::Sessions,
                0 => History::NoIdentify,
                _ => History::NoSession,
            },
            is_halted: state.ledger().halted().is_some_and(|halt| halt.code == 4014),
            wanted: processes().map(|(_, bits)| bits | GUILDS).reduce(|all, bits| all | bits),
            own: processes().filter(|(node, _)| *node == me).map(|(_, bits)| bits).collect(),
            is_first: processes().next().is_some_and(|(node, _)| node == me),
            is_served: claims
                .total()
                .is_some_and(|total| connected().count() == total.get() as usize),
            app: state.identify_fields().and_then(|fields| fields.app()).map(str::to_owned),
            set: resharding.last,
            fate: match (resharding.pending(), &resharding.aborted) {
                (Some((side, it)), _) if it.is_proven => SetFate::Accepted(side.config.intents),
                (Some(_), _) => SetFate::Connecting,
                (None, Some(reason)) => match aborting_close(reason) {
                    Some(FatalClose(4014)) => SetFate::Refused,
                    _ => SetFate::Aborted,
                },
                (None, None) => SetFate::Live,
            },
        }
    }

    /// Whether the cluster is set up as its first sessions should be.
    pub(super) fn fits_bot(&self) -> bool {
        self.wanted.is_some_and(|wanted| wanted | QUIET == self.live) && self.higher_total.is_none()
    }

    pub(super) const fn is_resharding(&self) -> bool {
        matches!(self.fate, SetFate::Connecting | SetFate::Accepted(_))
    }
}

/// `None` if the cluster has enough shards, or could not start more today.
pub(super) fn higher_total(
    present: ShardTotal,
    bot: ShardTotal,
    gateway: &GatewayLimits,
    reserve: u32,
) -> Option<ShardTotal> {
    let multiple = likely_multiple(gateway.recommended, gateway.limits.max_concurrency);
    let total = bot.get().next_multiple_of(multiple);
    let higher = ShardTotal::new(total).ok()?;
    if bot <= present || total + reserve > gateway.limits.remaining {
        return None;
    }
    Some(higher)
}
