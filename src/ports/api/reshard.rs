//! Changing the shards while the bot runs: the request, its plan, and the progress.

use serde::{Deserialize, Serialize};

use apolo_base::model::{ShardId, ShardStatus, ShardTotal};
use apolo_consensus::state::resharding::ReshardOptions;

/// The default of the longest pause, in milliseconds. An interaction must be answered within 3 s.
const PAUSE_MS_DEFAULT: u64 = 2_000;

/// The bounds of the longest pause. A pause takes a few commits, and Discord can't repeat the events of a long one.
const PAUSE_MS: std::ops::RangeInclusive<u64> = 500..=60_000;

/// The default of the time limit, in milliseconds. It is enough for 350 shards with one identify bucket.
const TIMEOUT_MS_DEFAULT: u64 = 30 * 60_000;

/// Asks for other shards.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ReshardRequest {
    /// The number of shards. By default, it stays.
    #[cfg_attr(test, schemars(with = "Option<u32>", range(min = 1)))]
    pub total: Option<ShardTotal>,
    /// The intents, as Discord's bit set. By default, they stay.
    pub intents: Option<u64>,
    /// How long the bot's events may pause. By default, 2 seconds.
    #[cfg_attr(test, schemars(range(min = *PAUSE_MS.start(), max = *PAUSE_MS.end())))]
    pub pause_max_ms: Option<u64>,
    /// When to abort if there has been no switch. By default, after 30 minutes.
    #[cfg_attr(test, schemars(range(min = 1)))]
    pub timeout_ms: Option<u64>,
    /// Whether to switch although some events have no pair. The first events may then come twice.
    pub allow_repeats: bool,
    /// Whether to only return the plan.
    pub dry_run: bool,
}

/// What to close.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum ReshardEnd {
    /// The new shards, before the switch.
    Abort,
    /// The old sessions that are kept for voice calls.
    Calls,
}

/// What a resharding costs.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ReshardPlan {
    /// The present number of shards.
    pub from: u32,
    /// The new number of shards.
    pub to: u32,
    /// The new intents.
    pub intents: u64,
    /// The set with the new shards, if it exists. The change is done when `resharding.set` in the status is this one.
    pub set: Option<u16>,
    /// How many identifies it takes.
    pub identifies: u32,
    /// How many are left today before that.
    pub identifies_left: u32,
    /// How long these identifies take, in milliseconds.
    pub connect_ms: u64,
    /// The most additional disk space that a node needs until the switch, in bytes.
    pub disk_bytes: u64,
    /// What the operator should know.
    pub warnings: Vec<String>,
}

/// The cluster's sets of shards.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Resharding"))]
pub struct ReshardView {
    /// The number of the set that delivers events. Each resharding creates a new one.
    pub set: u16,
    /// Its number of shards.
    pub total: u32,
    /// Its intents.
    pub intents: u64,
    /// How many of its shards have reported that they are connected.
    pub delivering: usize,
    /// The number of shards that Discord recommends.
    pub recommended: Option<u32>,
    /// Its shard with the most guilds.
    pub fullest: FullestShard,
    /// The shards that are connected beside it.
    pub side: Option<SideSetView>,
    /// Why the last resharding was aborted, if it was.
    pub aborted: Option<String>,
    /// What keeps the cluster from adding shards by itself, while it has too few.
    pub obstacle: Option<String>,
}

/// The shard with the most guilds.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
pub struct FullestShard {
    /// The shard.
    pub shard: ShardId,
    /// Its number of guilds.
    pub guilds: u32,
}

/// Shards that are connected, but deliver no events: new ones before the switch, or old ones that are kept for voice
/// calls.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "SideSet"))]
pub struct SideSetView {
    /// The number of the set.
    pub set: u16,
    /// The total that its shards have identified with.
    pub total: u32,
    /// Their intents.
    pub intents: u64,
    /// How far the resharding is.
    pub stage: ReshardStage,
    /// How many of them are connected.
    pub connected: usize,
    /// How many events both sets have got since the comparison last began.
    pub paired: u64,
    /// What has recently kept the switch from happening.
    pub problem: Option<String>,
    /// How many voice calls the old sessions have.
    pub calls: usize,
    /// The shards, in order. A status without shards has at most 64, and prefers those that are not connected.
    pub shards: Vec<SideShardRow>,
}

/// How far a resharding is.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
pub enum ReshardStage {
    /// Some new shards are not connected.
    Connecting,
    /// The events of both sets are compared.
    Comparing,
    /// The old shards finish their events.
    Pausing,
    /// The new shards deliver. Old ones stay connected for their voice calls.
    Calls,
}

/// A shard of the side set.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "SideShard"))]
pub struct SideShardRow {
    /// Its number.
    pub shard: ShardId,
    /// The name of its owner.
    pub node: Option<String>,
    /// Its status.
    pub status: ShardStatus,
    /// Its number of guilds.
    pub guilds: u32,
}

impl ReshardRequest {
    /// The settings, with their defaults.
    ///
    /// # Errors
    ///
    /// Which one is out of range.
    pub fn options(&self) -> Result<ReshardOptions, String> {
        let options = ReshardOptions {
            pause_ms_max: self.pause_max_ms.unwrap_or(PAUSE_MS_DEFAULT),
            timeout_ms: self.timeout_ms.unwrap_or(TIMEOUT_MS_DEFAULT),
            allows_repeats: self.allow_repeats,
        };
        if !PAUSE_MS.contains(&options.pause_ms_max) {
            return Err("the longest pause must be between 500 ms and 60 s".to_owned());
        }
        if options.timeout_ms == 0 {
            return Err("the time limit must be above zero".to_owned());
        }
        Ok(options)
    }
}

impl SideSetView {
    /// Keeps at most `most` shards in the list, and prefers those that are not connected.
    pub(crate) fn abridge(&mut self, most: usize) {
        self.shards.sort_by_key(|row| row.status == ShardStatus::Ready);
        self.shards.truncate(most);
        self.shards.sort_by_key(|row| row.shard.0);
    }

    /// How far the resharding is, on one line.
    #[must_use]
    pub fn summary(&self) -> String {
        let Self { total, connected, paired, calls, .. } = self;
        match self.stage {
            ReshardStage::Connecting => format!("{connected} of {total} new shards are connected"),
            ReshardStage::Comparing => match &self.problem {
                Some(problem) => format!(
                    "comparing {total} new shards, {paired} events paired; last problem: {problem}"
                ),
                None => format!("comparing {total} new shards, {paired} events paired"),
            },
            ReshardStage::Pausing => {
                format!("the old shards finish their events before {total} new ones take over")
            }
            ReshardStage::Calls => {
                format!("{} old shards stay connected for {calls} voice calls", self.shards.len())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A resharding from two shards to `total`. The last new shard is not connected yet.
    fn resharding(total: u32) -> ReshardView {
        let row = |shard: u32| SideShardRow {
            shard: ShardId(shard),
            node: Some("apolo-0".to_owned()),
            status: if shard + 1 < total { ShardStatus::Ready } else { ShardStatus::Spawning },
            guilds: 900,
        };
        let side = SideSetView {
            set: 1,
            total,
            intents: 513,
            stage: ReshardStage::Connecting,
            connected: total as usize - 1,
            paired: 0,
            problem: None,
            calls: 0,
            shards: (0..total).map(row).collect(),
        };
        ReshardView {
            set: 0,
            total: 2,
            intents: 513,
            delivering: 2,
            recommended: Some(total),
            fullest: FullestShard { shard: ShardId(1), guilds: 2_100 },
            side: Some(side),
            aborted: None,
            obstacle: None,
        }
    }

    #[test]
    fn an_abridged_side_set_keeps_the_shards_that_are_not_connected() {
        let mut side = resharding(10).side.unwrap();

        side.abridge(3);

        let listed: Vec<u32> = side.shards.iter().map(|row| row.shard.0).collect();
        assert_eq!(listed, [0, 1, 9]);
        assert_eq!((side.total, side.connected), (10, 9));
    }
}
