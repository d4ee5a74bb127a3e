//! How many of the bot's commands are answered in time, as the API shows it.

use serde::{Deserialize, Serialize};

/// The interactions of the last minute in the whole cluster: slash commands, buttons and so on. At most 50 of each
/// second are counted.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Commands"))]
pub struct CommandsView {
    /// How many came from Discord. This is the sum of the five outcomes.
    pub received: u32,
    /// How many were answered within 3 s.
    pub in_time: u32,
    /// How many did not reach the bot within 3 s.
    pub undelivered: u32,
    /// How many reached the bot, and got no answer.
    pub unanswered: u32,
    /// How many were answered too late.
    pub late: u32,
    /// How many answers Discord refused, or did not get in time.
    pub failed: u32,
    /// How many of 1,000 are usually answered in time. `None` until there have been enough.
    pub usual_per_mille: Option<u32>,
    /// Whether clearly fewer than usual are answered in time.
    pub fallen: bool,
    /// The time until the bot got an interaction.
    pub apolo: Option<CommandTimes>,
    /// The time from then until its answer.
    pub bot: Option<CommandTimes>,
    /// The time from then until Discord had accepted the answer.
    pub discord: Option<CommandTimes>,
}

/// How long one part of the way takes.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct CommandTimes {
    /// The median, in milliseconds.
    pub median_ms: u32,
    /// The 95th percentile, in milliseconds.
    pub p95_ms: u32,
}

/// The last minute of one bot shard, as its entry node has counted it.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct BotShardFigures {
    /// How many events its process gets in a minute.
    pub events_per_minute: u64,
    /// How many commands it has got, without held ones. This is 0 until an answer has passed through a node.
    pub commands: u32,
    /// How many of them were answered in time.
    pub in_time: u32,
    /// How many of 1,000 it usually answers in time. `None` until there have been enough.
    pub usual_per_mille: Option<u32>,
    /// Whether it answers clearly fewer than usual. This is never set for a bot's only bot shard.
    pub fallen: bool,
}

impl BotShardFigures {
    /// The share that was answered in time, in words.
    pub fn share(&self) -> Option<String> {
        share(self.in_time, self.commands)
    }

    /// That share beside the usual one.
    pub fn comparison(&self) -> Option<String> {
        Some(format!("{}, usually {}", self.share()?, percent(self.usual_per_mille?)))
    }
}

impl CommandsView {
    /// The parts of the way, with their names.
    pub const fn parts(&self) -> [(&'static str, Option<CommandTimes>); 3] {
        [("apolo", self.apolo), ("bot", self.bot), ("discord", self.discord)]
    }

    /// The share that was answered in time, in words.
    pub fn share(&self) -> Option<String> {
        share(self.in_time, self.received)
    }

    /// What became of the others. Empty if there are none.
    pub fn misses(&self) -> String {
        let misses = [
            (self.undelivered, "did not reach the bot in time"),
            (self.unanswered, "got no answer from the bot"),
            (self.late, "got a late answer"),
            (self.failed, "got an answer that Discord did not accept in time"),
        ];
        let found = misses.into_iter().filter(|(count, _)| *count > 0);
        found.map(|(count, what)| format!("{count} {what}")).collect::<Vec<_>>().join(", ")
    }

    /// The warning about a fall.
    pub fn note(&self) -> Option<String> {
        if !self.fallen {
            return None;
        }
        let share = self.share()?;
        let usual =
            self.usual_per_mille.map(|per_mille| format!(" (usually {})", percent(per_mille)));
        Some(format!(
            "only {share} of the last minute's commands were answered in time{}: {}",
            usual.unwrap_or_default(),
            self.misses()
        ))
    }
}

/// It is rounded down, so that 100 % means all.
fn share(part: u32, all: u32) -> Option<String> {
    part.saturating_mul(1_000).checked_div(all).map(percent)
}

fn percent(per_mille: u32) -> String {
    format!("{} %", f64::from(per_mille) / 10.0)
}
