//! Regularly asks the nodes for their status.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::future::join_all;
use tokio::{
    sync::watch,
    time::{MissedTickBehavior, interval, sleep, timeout},
};

use crate::app::cli::client::ApiClient;
use apolo_base::model::{SessionNumber, ShardId};
use apolo_ports::api::{BacklogView, CopiesView, StatusView, gateway_readiness};

/// How often the nodes are asked.
const ASK_EVERY: Duration = Duration::from_millis(400);

/// How long a node may take to answer. A local node needs milliseconds, and one that hangs must not delay the table.
const ANSWER_WITHIN: Duration = Duration::from_millis(300);

/// How often the nodes are asked for their metrics, which cost more than their status.
const METRICS_EVERY: Duration = Duration::from_secs(1);

/// A bot that has left an event unread for this long counts as away. It may be stopped in a debugger.
const BOT_HANGS_AFTER: Duration = Duration::from_secs(10);

/// The highest committed checkpoint that any node has reported for each session. While the bot is away, it is the
/// last event that the owner has received.
pub(super) type Checkpoints = BTreeMap<(ShardId, SessionNumber), u64>;

/// What the nodes have reported.
#[derive(Clone, Debug, Default)]
pub(super) struct PolledNodes {
    /// The first node's view of the cluster, completed by what the others report about their own shards. `None` if no
    /// node answered in the last round.
    pub(super) view: Option<StatusView>,
    /// What a node that is not yet a member waits for.
    pub(super) waiting: Option<String>,
    pub(super) checkpoints: Checkpoints,
    /// The positions of the nodes that are ready for a bot's processes.
    pub(super) ready: Vec<usize>,
    /// The events that wait for a bot on the gateway, and the most dropped ones that were reported.
    pub(super) backlog: BacklogView,
}

/// Asks the nodes until the receiver is dropped.
pub(super) async fn poll(clients: Arc<[ApiClient]>, seen: watch::Sender<PolledNodes>) {
    let mut rounds = interval(ASK_EVERY);
    rounds.set_missed_tick_behavior(MissedTickBehavior::Skip);
    while !seen.is_closed() {
        rounds.tick().await;
        let answers = join_all(clients.iter().map(|client| timeout(ANSWER_WITHIN, client.view())));
        let answers: Vec<_> = answers.await.into_iter().map(|answer| answer.ok()?.ok()).collect();
        let is_ready =
            |nth: &usize| answers[*nth].as_ref().is_some_and(|view| gateway_readiness(view).ready);
        let ready: Vec<_> = (0..answers.len()).filter(is_ready).collect();
        let views: Vec<StatusView> = answers.into_iter().flatten().collect();
        seen.send_modify(|now| {
            now.ready = ready;
            if let Some(gateway) = views.iter().find_map(|view| view.gateway.as_ref()) {
                // A node that is killed forgets how many events it has dropped.
                let dropped = now.backlog.dropped.max(gateway.backlog.dropped);
                now.backlog = BacklogView { dropped, ..gateway.backlog };
            }
            now.waiting = views.iter().find_map(|view| view.waiting.clone());
            note(&mut now.checkpoints, &views);
            now.view = merge(views);
        });
    }
}

/// Completes when every node reports that another node has a copy of its guilds.
pub(super) async fn until_guilds_are_copied(clients: Arc<[ApiClient]>) {
    let is_copied = async |client: &ApiClient| {
        let metrics = client.page("metrics").await.unwrap_or_default();
        String::from_utf8_lossy(&metrics).lines().any(|line| line == "apolo_guild_copies_alone 0")
    };
    while join_all(clients.iter().map(is_copied)).await.contains(&false) {
        sleep(METRICS_EVERY).await;
    }
}

fn note(checkpoints: &mut Checkpoints, views: &[StatusView]) {
    for view in views {
        // A checkpoint stays before the events that wait for a bot that has gone. These events are not lost.
        let is_bot_away = view.gateway.as_ref().is_some_and(|gateway| {
            let oldest = gateway.backlog.oldest_ms.map(Duration::from_millis);
            gateway.unconnected() > 0 || oldest >= Some(BOT_HANGS_AFTER)
        });
        for row in &view.shards {
            let Some(session) = row.session else { continue };
            let safe = if is_bot_away && row.here { row.sequence } else { row.checkpoint };
            let highest = checkpoints.entry((row.shard, session)).or_default();
            *highest = safe.0.max(row.checkpoint.0).max(*highest);
        }
    }
}

/// Merges the views. The rows of a shard come from its owner, and the bot's process from its node, if these have answered.
fn merge(views: Vec<StatusView>) -> Option<StatusView> {
    let mut views = views.into_iter().filter(|view| view.waiting.is_none());
    let mut merged = views.next()?;
    for mut view in views {
        let name = view.node.name.clone();
        if let Some((all, own)) = merged.consumers.as_mut().zip(view.consumers.take()) {
            all.groups.extend(own.groups);
        }
        if let Some((all, own)) = copies_of(&mut merged).zip(copies_of(&mut view)) {
            let own = own.rows.iter().rfind(|row| row.node == name);
            for row in all.rows.iter_mut().filter(|row| row.node == name) {
                row.usage = own.and_then(|own| own.usage.clone());
            }
        }
        for row in view.shards.into_iter().filter(|row| row.here) {
            let known = merged.shards.iter_mut().find(|known| known.shard == row.shard);
            if let Some(known) = known.filter(|known| known.epoch == row.epoch) {
                *known = row;
            }
        }
    }
    Some(merged)
}

fn copies_of(view: &mut StatusView) -> Option<&mut CopiesView> {
    view.gateway.as_mut()?.copies.as_mut()
}

#[cfg(test)]
mod tests {
    use super::*;
    use apolo_base::model::Sequence;
    use apolo_ports::api::{ShardPhase, ShardRow};

    fn view(epoch: &str, here: bool, checkpoint: u64) -> StatusView {
        let row = ShardRow {
            epoch: Some(epoch.to_owned()),
            here,
            phase: if here { ShardPhase::Connected } else { ShardPhase::Elsewhere },
            session: Some(SessionNumber(1)),
            checkpoint: Sequence(checkpoint),
            ..ShardRow::new(ShardId(0))
        };
        StatusView { shards: vec![row], ..StatusView::default() }
    }

    #[test]
    fn the_owner_knows_best_unless_the_shard_has_moved_on() {
        let phase = |views| merge(views).unwrap().shards[0].phase;

        assert_eq!(phase(vec![view("1.7", false, 3), view("1.7", true, 4)]), ShardPhase::Connected);
        assert_eq!(phase(vec![view("1.9", false, 3), view("1.7", true, 4)]), ShardPhase::Elsewhere);
    }

    #[test]
    fn a_checkpoint_that_was_seen_once_stays_seen() {
        let mut checkpoints = Checkpoints::new();

        note(&mut checkpoints, &[view("1.7", true, 9)]);
        note(&mut checkpoints, &[view("1.7", false, 4)]);

        assert_eq!(checkpoints[&(ShardId(0), SessionNumber(1))], 9);
    }
}
