//! What each row may lose. A loss above the goal is a known limit if apolo can't avoid it, and otherwise a miss.

use std::time::Duration;

use super::{Trouble, load::COMMANDS_PER_SECOND, stage::REPLAYED_MAX, tally::Tally};

/// The two pauses do not end at the same instant, so this many more commands may be late than for the direct bot.
const AS_DIRECT_BUT_FOR: usize = 2;

/// A failover on disks whose syncs take 200 ms.
pub(super) const SLOW_FAILOVER_SECONDS: u64 = 6;

/// That failover, a refused RESUME, and the identify, for which a new leader waits 6 s.
pub(super) const SLOW_NEW_SESSION_SECONDS: u64 = 16;

/// One kind of loss in one run.
#[derive(Clone, Copy, Debug)]
pub(super) struct Loss {
    pub(super) name: &'static str,
    pub(super) count: usize,
    pub(super) goal: usize,
    /// What the trouble itself may cost.
    pub(super) known_limit: usize,
}

impl Loss {
    pub(super) fn limit(self) -> usize {
        self.goal.max(self.known_limit)
    }
}

/// The lost messages, the late commands and the identifies of a run, each with its limits.
pub(super) fn losses(
    trouble: Trouble,
    (rate, lasts): (u64, Duration),
    bot: &Tally,
    direct: &Tally,
) -> [Loss; 3] {
    use Trouble as T;
    let shards = u64::from(trouble.shards());
    let all_shards = |seconds: u64| seconds * COMMANDS_PER_SECOND;
    let one_shard = |seconds: u64| all_shards(seconds) / shards;
    let outlasts_replay = rate / shards * SLOW_FAILOVER_SECONDS > REPLAYED_MAX as u64;
    // In this order: messages, commands, identifies.
    let known_limits = match trouble {
        T::SlowSyncsKill if outlasts_replay => {
            [SLOW_NEW_SESSION_SECONDS * rate / shards, one_shard(SLOW_NEW_SESSION_SECONDS), 1]
        }
        T::SlowSyncsKill => [0, one_shard(SLOW_FAILOVER_SECONDS), 0],
        // A silent connection looks like a quiet one for some seconds.
        T::EntryDiscord => [0, all_shards(10), 0],
        T::FollowerDiscord => [0, one_shard(20), 0],
        // The bot has to move to another node.
        T::EntryAlone => [0, all_shards(6), 0],
        // The pause outlasts the lease. The node's return then takes about ten round trips, each of which waits for a
        // processor, while the direct bot only has to wake up.
        T::EntryPause => [0, direct.late_commands() as u64 + all_shards(1), 0],
        // No node may deliver.
        T::NoQuorum => [0, all_shards(lasts.as_secs()), 0],
        // The shards' back-off.
        T::DiscordRefuses => [0, all_shards(2), 0],
        // No node runs.
        T::RestartAll => [0, all_shards(8), 0],
        _ => [0; 3],
    };
    let [messages, commands, identifies] = known_limits.map(|limit| limit as usize);
    let late_goal = match trouble {
        T::EntryPause => direct.late_commands() + AS_DIRECT_BUT_FOR,
        _ => bot.commands / 100,
    };
    [
        ("lost messages", bot.lost_messages, 0, messages),
        ("late commands", bot.late_commands(), late_goal, commands),
        ("identifies", bot.identifies, 0, identifies),
    ]
    .map(|(name, count, goal, known_limit)| Loss { name, count, goal, known_limit })
}
