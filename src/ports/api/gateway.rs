//! The bot's processes on the cluster's gateway, as the API shows them.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{BotShardFigures, CopiesView, HeldView};

/// A bot shard whose oldest event has waited this long is behind. A failover or a deploy takes less.
const BEHIND_FROM: Duration = Duration::from_secs(60);

/// A bot that has left its events waiting for this long while it loads is still down.
const LOADS_LATE_FROM_MS: u64 = 10_000;

/// The cluster's gateway, with the bot's processes. In `/api/v1/cluster` and in the status stream, each list has at
/// most 64 rows, preferably those that need attention.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Gateway"))]
pub struct GatewayView {
    /// The URL that bots use at this node instead of Discord's API. `None` if the node has not opened the port.
    pub url: Option<String>,
    /// When and why this node has refused a bot, if it has in the last ten minutes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub refusal: Option<String>,
    /// The intents that a connected process has asked for, and that the shards do not have yet.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub missing_intents: Option<String>,
    /// The number of bot shards. `None` unless the bot uses the gateway.
    pub total: Option<u32>,
    /// How many of them have a connected process.
    pub connected: u32,
    /// Whether the events of this node's shards go to the gateway.
    pub serving: bool,
    /// The nodes whose events go to another kind of process, although the gateway has processes.
    pub bypassed_by: Vec<String>,
    /// The sum of all backlogs.
    pub backlog: BacklogView,
    /// The bot shards, in order.
    pub bot_shards: Vec<BotShardRow>,
    /// The number of processes that wait for a bot shard.
    pub waiting_count: usize,
    /// These processes, in the order of their arrival.
    pub waiting: Vec<WaitingProcess>,
    /// The copies of the bot that the nodes run. `None` unless a node has the bot's command.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub copies: Option<CopiesView>,
    /// The commands that came while the bot was away. `None` without `--hold-commands`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub held: Option<HeldView>,
    /// The last event that was dropped.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_drop: Option<LastDrop>,
}

/// When and why an event was dropped.
#[derive(Clone, Debug, Default, Eq, Ord, PartialEq, PartialOrd, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
pub struct LastDrop {
    /// How long ago, in milliseconds.
    pub ago_ms: u64,
    /// The reason in words.
    pub reason: String,
}

/// The events that wait for the bot. In a survey, this is the sum over the nodes that have answered. Otherwise it is
/// this node's part.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Backlog"))]
pub struct BacklogView {
    /// The number of events that no process has handled yet.
    pub events: u64,
    /// Their size, as `--backlog-size` counts it.
    pub bytes: u64,
    /// How long the oldest of them has waited, in milliseconds.
    pub oldest_ms: Option<u64>,
    /// The number of events that the nodes have dropped since they started.
    pub dropped: u64,
}

/// A shard, as the bot's processes count them.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "BotShard"))]
pub struct BotShardRow {
    /// Its number, counted from 0.
    pub bot_shard: u32,
    /// Whether it has a process.
    pub status: BotShardStatus,
    /// The process that has it.
    pub process: Option<ProcessView>,
    /// Its events that wait.
    pub backlog: BacklogView,
    /// What it has got and answered in the last minute. `None` unless its entry node counts that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub figures: Option<BotShardFigures>,
}

/// Whether a bot shard has a process.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
pub enum BotShardStatus {
    /// Its process is connected, and has its guilds.
    Connected,
    /// Its process is connected, and is receiving its guilds.
    Loading,
    /// Its process has lost the connection, and may still come back.
    Disconnected,
    /// It has no process.
    #[default]
    Missing,
}

/// A process of the bot. It has no session id, because that would let a reader resume the session.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Process"))]
pub struct ProcessView {
    /// Its IP address. A loopback address is shown as `localhost@` and the name of the machine.
    pub address: String,
    /// The name of its library.
    pub library: String,
    /// The name of its entry node, which has its connection.
    pub node: String,
}

/// A process that waits for a bot shard.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct WaitingProcess {
    /// The bot shard that it has asked for.
    pub bot_shard: u32,
    /// The number of bot shards that it has asked for.
    pub total: u32,
    /// The process.
    pub process: ProcessView,
    /// Why it waits.
    pub reason: WaitReason,
}

/// Why a process waits.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
pub enum WaitReason {
    /// It takes over when the bot shard's process ends.
    #[default]
    Spare,
    /// It was displaced, and takes over again if its successor ends.
    Fallback,
    /// It is about to take over.
    Takeover,
    /// It would take over, but takeovers are paused.
    Paused,
    /// It is about to continue its session.
    Resume,
    /// Its shards don't know their guilds yet, or no node reaches Discord.
    Guilds,
}

impl GatewayView {
    /// How many bot shards have no connected process.
    #[must_use]
    pub fn unconnected(&self) -> u32 {
        self.total.unwrap_or_default().saturating_sub(self.connected)
    }

    /// Whether some events can't reach the bot now, or reach it late.
    #[must_use]
    pub fn is_degraded(&self) -> bool {
        self.unconnected() > 0
            || !self.bypassed_by.is_empty()
            || self.backlog.is_behind()
            || self.bot_shards.iter().any(|row| self.loads_late(row))
            || self.copies.iter().flat_map(|copies| &copies.rows).any(|row| row.crash().is_some())
    }

    /// Whether a process still lacks guilds, although events have long waited. A shard's move hides their age, so any
    /// wait counts while the bot lacks a ready copy.
    pub(super) fn loads_late(&self, row: &BotShardRow) -> bool {
        let lacks_copy = self.copies.as_ref().is_some_and(|copies| copies.ready < copies.wanted);
        let late_from_ms = if lacks_copy { 0 } else { LOADS_LATE_FROM_MS };
        row.status == BotShardStatus::Loading && row.backlog.oldest_ms >= Some(late_from_ms)
    }

    /// Keeps at most `rows_max` bot shards and as many waiting processes, preferably those that need attention. The
    /// sums stay as they are.
    pub fn abridge(&mut self, rows_max: usize) {
        self.copies.iter_mut().for_each(|copies| copies.abridge(rows_max));
        self.bot_shards.sort_by_key(|row| {
            let backlog = row.backlog;
            let has_fallen = row.figures.is_some_and(|figures| figures.fallen);
            (
                row.status.is_connected(),
                !has_fallen,
                !backlog.is_behind(),
                backlog.dropped == 0,
                row.bot_shard,
            )
        });
        self.bot_shards.truncate(rows_max);
        self.bot_shards.sort_by_key(|row| row.bot_shard);
        if self.waiting.len() > rows_max {
            self.waiting.sort_by_key(|waiter| waiter.reason == WaitReason::Spare);
            self.waiting.truncate(rows_max);
        }
    }
}

impl BacklogView {
    /// Whether the oldest event has waited for too long.
    #[must_use]
    pub fn is_behind(&self) -> bool {
        self.oldest_ms.is_some_and(|ms| Duration::from_millis(ms) >= BEHIND_FROM)
    }

    /// Adds another part.
    pub fn include(&mut self, part: Self) {
        self.events = self.events.saturating_add(part.events);
        self.bytes = self.bytes.saturating_add(part.bytes);
        self.oldest_ms = self.oldest_ms.max(part.oldest_ms);
        self.dropped = self.dropped.saturating_add(part.dropped);
    }
}

impl BotShardStatus {
    /// Every status.
    pub const ALL: [Self; 4] = [Self::Connected, Self::Loading, Self::Disconnected, Self::Missing];

    /// Whether a process is connected.
    #[must_use]
    pub const fn is_connected(self) -> bool {
        matches!(self, Self::Connected | Self::Loading)
    }

    /// Its name in the API and in metrics.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Connected => "connected",
            Self::Loading => "loading",
            Self::Disconnected => "disconnected",
            Self::Missing => "missing",
        }
    }
}

impl WaitReason {
    /// Every reason.
    pub const ALL: [Self; 6] =
        [Self::Spare, Self::Fallback, Self::Takeover, Self::Paused, Self::Resume, Self::Guilds];

    /// Its name in the API and in metrics.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Spare => "spare",
            Self::Fallback => "fallback",
            Self::Takeover => "takeover",
            Self::Paused => "paused",
            Self::Resume => "resume",
            Self::Guilds => "guilds",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::sample_gateway;

    #[test]
    fn a_bot_that_still_loads_after_an_outage_is_not_healthy() {
        let mut view = sample_gateway(1);
        view.bot_shards[0].status = BotShardStatus::Loading;
        assert!(!view.is_degraded());

        view.bot_shards[0].backlog.oldest_ms = Some(LOADS_LATE_FROM_MS);

        assert!(view.is_degraded());
    }

    #[test]
    fn a_bot_that_loads_without_a_ready_copy_is_not_healthy_however_new_its_events_are() {
        let mut view = sample_gateway(1);
        view.bot_shards[0].status = BotShardStatus::Loading;
        view.bot_shards[0].backlog.oldest_ms = Some(100);

        let verdicts = [1, 0].map(|ready| {
            view.copies = Some(CopiesView { wanted: 1, ready, ..CopiesView::default() });
            view.is_degraded()
        });

        assert_eq!(verdicts, [false, true]);
    }

    #[test]
    fn an_abridged_list_keeps_the_bot_shards_that_need_attention() {
        let mut view = sample_gateway(4_096);
        view.bot_shards[4_000].status = BotShardStatus::Missing;
        view.bot_shards[3_000].backlog.oldest_ms = Some(61_000);
        view.bot_shards[2_000].backlog.dropped = 1;
        view.bot_shards[1_000].figures =
            Some(BotShardFigures { fallen: true, ..BotShardFigures::default() });

        view.abridge(5);

        let kept: Vec<_> = view.bot_shards.iter().map(|row| row.bot_shard).collect();
        assert_eq!(kept, [0, 1_000, 2_000, 3_000, 4_000]);
    }
}
