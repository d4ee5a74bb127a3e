//! Builds the API's view of the cluster's gateway: the claims are in the state, and each node has a part of the backlogs.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
};

use serde::{Deserialize, Serialize};

use apolo_base::config::Intents;
use apolo_base::model::{BotShard, NodeId, ShardTotal, whole_millis};
use apolo_consensus::state::State;
use apolo_consensus::state::claims::{
    BotProcess, Claim, ClaimRequest, ClaimStatus, Claims, Waiter,
};
use apolo_ports::api::{
    BacklogView, BotShardRow, BotShardStatus, GatewayView, HeldView, LastDrop, ProcessView,
    WaitReason, WaitingProcess,
};
use apolo_ports::proxy::{LastRefusal, SupervisedConnections};
use apolo_shards::backlog::Backlogs;
use apolo_shards::held::HoldOutcome;

/// This node's part of the cluster's gateway.
#[derive(Clone, Debug)]
pub(in crate::app::node) struct OwnGateway {
    /// `None` if the port is closed.
    pub(crate) address: Option<SocketAddr>,
    pub(crate) last_refusal: Option<LastRefusal>,
    /// `None` if the node handles its events itself.
    pub(crate) backlogs: Option<Backlogs>,
    pub(crate) connections: SupervisedConnections,
    pub(crate) host: super::copies::OwnHost,
}

/// A node's part of the backlogs, as it tells other nodes.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct NodeBacklogs {
    pub(super) is_serving: bool,
    /// By the number of the bot shard. Those without waiting or dropped events are left out.
    pub(crate) parts: BTreeMap<u32, BacklogView>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) held: Option<HeldView>,
    /// The bot shards whose connections there have all closed. The claims say so only after a commit, and a node that
    /// returns first gets its claims back.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) closed: BTreeSet<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) last_drop: Option<LastDrop>,
}

impl OwnGateway {
    /// The gateway with this node's part of the backlogs. `None` if the node has no port and the bot uses none.
    pub(in crate::app::node) fn view(&self, state: &State, name: &str) -> Option<GatewayView> {
        let claims = state.claims();
        let url = self.address.map(|address| format!("http://{address}/api"));
        let refusal = self.last_refusal.as_ref().and_then(LastRefusal::recent);
        let copies = super::copies::view(state, &self.host);
        let Some(total) = claims.total() else {
            let is_used = url.is_some() || copies.is_some();
            return is_used.then(|| GatewayView { url, refusal, copies, ..GatewayView::default() });
        };
        let row = |index| {
            let claim = claims.of(BotShard { total, index });
            BotShardRow {
                bot_shard: index,
                status: claim.map_or(BotShardStatus::Missing, |claim| status(claim)),
                process: claim.map(|claim| process(state, &claim.process, claim.node)),
                backlog: BacklogView::default(),
                figures: None,
            }
        };
        let bot_shards: Vec<_> = (0..total.get()).map(row).collect();
        let connected = bot_shards.iter().map(|row| u32::from(row.status.is_connected())).sum();
        let own = self.backlogs(total);
        let mut view = GatewayView {
            url,
            refusal,
            copies,
            missing_intents: missing_intents(state),
            total: Some(total.get()),
            connected,
            serving: own.is_serving,
            bot_shards,
            waiting_count: claims.waiting().len(),
            waiting: claims.waiting().iter().map(|waiter| waiting(state, waiter)).collect(),
            ..GatewayView::default()
        };
        own.add_to(&mut view, claims, name);
        Some(view)
    }

    /// The status of this node's backlogs for the bot shards of `total`.
    pub(super) fn backlogs(&self, total: ShardTotal) -> NodeBacklogs {
        let Some(backlogs) = &self.backlogs else { return NodeBacklogs::default() };
        let parts = backlogs.status().into_iter().filter_map(|(bot_shard, status)| {
            let part = BacklogView {
                events: status.events,
                bytes: status.bytes,
                oldest_ms: status.oldest.map(whole_millis),
                dropped: status.dropped,
            };
            (bot_shard.total == total && part != BacklogView::default())
                .then_some((bot_shard.index, part))
        });
        let held = backlogs.held().map(|held| HeldView {
            waiting: held.waiting(),
            answered: held.total(HoldOutcome::Answered),
            unanswered: held.total(HoldOutcome::Unanswered),
            expired: held.total(HoldOutcome::Expired),
            refused: held.total(HoldOutcome::Refused),
            failed: held.total(HoldOutcome::Failed),
        });
        let closed = self.connections.closed(total);
        let last_drop = backlogs.last_drop().map(|(reason, at)| LastDrop {
            ago_ms: whole_millis(at.elapsed()),
            reason: reason.in_words().to_owned(),
        });
        NodeBacklogs {
            is_serving: backlogs.is_serving(),
            parts: parts.collect(),
            held,
            closed,
            last_drop,
        }
    }
}

impl NodeBacklogs {
    /// Adds the part of the node with this name to a view that has all bot shards.
    pub(super) fn add_to(&self, view: &mut GatewayView, claims: &Claims, name: &str) {
        if !self.is_serving && !claims.is_empty() {
            view.bypassed_by.push(name.to_owned());
            view.bypassed_by.sort_unstable();
        }
        view.last_drop = view.last_drop.take().into_iter().chain(self.last_drop.clone()).min();
        if let Some(held) = self.held {
            view.held.get_or_insert_default().include(held);
        }
        for row in view.bot_shards.iter_mut().filter(|row| self.closed.contains(&row.bot_shard)) {
            if row.status.is_connected()
                && row.process.as_ref().is_some_and(|process| process.node == name)
            {
                row.status = BotShardStatus::Disconnected;
                view.connected = view.connected.saturating_sub(1);
            }
        }
        for (index, part) in &self.parts {
            if let Some(row) = view.bot_shards.get_mut(*index as usize) {
                row.backlog.include(*part);
                view.backlog.include(*part);
            }
        }
    }
}

fn missing_intents(state: &State) -> Option<String> {
    let connected = state.claims().granted().filter(|claim| claim.status == ClaimStatus::Connected);
    let asked = connected.fold(0, |all, claim| all | claim.process.intents);
    let missing = asked & !state.cluster_config()?.intents;
    (missing != 0).then(|| Intents::among(missing).to_string())
}

const fn status(claim: &Claim) -> BotShardStatus {
    match claim.status {
        ClaimStatus::Connected if claim.is_resumable => BotShardStatus::Connected,
        ClaimStatus::Connected => BotShardStatus::Loading,
        ClaimStatus::Broken | ClaimStatus::Released | ClaimStatus::Lost => {
            BotShardStatus::Disconnected
        }
    }
}

fn process(state: &State, process: &BotProcess, node: NodeId) -> ProcessView {
    ProcessView {
        address: process.address.clone(),
        library: process.library.clone(),
        node: state.nodes().get(&node).map_or_else(|| node.to_string(), |known| known.name.clone()),
    }
}

fn waiting(state: &State, waiter: &Waiter) -> WaitingProcess {
    let reason = match state.claims().request_of(waiter) {
        ClaimRequest::Spare if waiter.request == ClaimRequest::Takeover => WaitReason::Paused,
        ClaimRequest::Spare => WaitReason::Spare,
        ClaimRequest::Fallback => WaitReason::Fallback,
        ClaimRequest::Takeover => WaitReason::Takeover,
        ClaimRequest::Resume(_) => WaitReason::Resume,
        ClaimRequest::Guilds => WaitReason::Guilds,
    };
    let BotShard { total, index } = waiter.process.bot_shard;
    WaitingProcess {
        bot_shard: index,
        total: total.get(),
        process: process(state, &waiter.process, waiter.node),
        reason,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bot_shard_is_disconnected_as_soon_as_its_own_entry_node_says_so() {
        let process = Some(ProcessView { node: "a".to_owned(), ..ProcessView::default() });
        let status = BotShardStatus::Connected;
        let backlog = BacklogView::default();
        let bot_shards =
            vec![BotShardRow { bot_shard: 0, status, process, backlog, figures: None }];
        let mut view =
            GatewayView { total: Some(1), connected: 1, bot_shards, ..GatewayView::default() };
        let part = NodeBacklogs { closed: [0].into(), ..NodeBacklogs::default() };

        part.add_to(&mut view, &Claims::default(), "b");
        assert!(!view.is_degraded());
        part.add_to(&mut view, &Claims::default(), "a");

        assert!(view.is_degraded());
        assert_eq!(view.bot_shards[0].status, BotShardStatus::Disconnected);
    }
}
