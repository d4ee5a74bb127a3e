//! Decides when a bot needs more shards, how many, and when to try again after an abort. Pure.

use std::time::Duration;

use tokio::time::Instant;

use apolo_base::model::{
    GuildId, ShardSet, ShardTotal, likely_multiple, shard_count, shard_for_guild,
};
use apolo_consensus::state::State;

/// A shard with this many guilds is nearly full. The remaining fifth leaves time for several attempts.
const FULL_FROM: u32 = 2_000;

/// The guilds on a new shard, about as Discord recommends. The bot can then double before the next change.
const GUILDS_PER_NEW_SHARD: u64 = 1_000;

/// How many times the expected number of shards is tried at most. Beyond that, more shards are not the remedy.
const EXCESS_MAX: u32 = 8;

/// The wait after an abort. It doubles with each further one, because each attempt costs identifies.
const RETRY_AFTER: Duration = Duration::from_hours(1);

/// The longest wait. Discord grants new identifies each day.
const RETRY_AFTER_MAX: Duration = Duration::from_hours(24);

/// How badly a bot needs more shards.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Shortage {
    /// Discord recommends more, but no shard is nearly full.
    Foreseen,
    NearlyFull,
    /// Discord has closed a shard with 4010 or 4011.
    Closed,
}

impl Shortage {
    pub(super) fn of(state: &State) -> Option<Self> {
        if state.has_outgrown_shards() {
            Some(Self::Closed)
        } else if state.shards().values().any(|shard| shard.health().guild_count >= FULL_FROM) {
            Some(Self::NearlyFull)
        } else {
            (state.gateway()?.recommended > state.cluster_config()?.total).then_some(Self::Foreseen)
        }
    }
}

/// The next number of shards. `None` if none is likely to help.
pub(super) fn next_total(state: &State) -> Option<ShardTotal> {
    let live = state.guild_counts().iter().filter(|(id, _)| !id.is_side());
    let guilds: Vec<_> =
        live.flat_map(|(_, counts)| counts.guilds()).map(|count| count.guild).collect();
    let gateway = state.gateway()?;
    let present = state.cluster_config()?.total;
    if state.has_refused_total() {
        return after_refusal(present, &guilds, gateway.recommended);
    }
    choose(present, &guilds, gateway.recommended, gateway.limits.max_concurrency)
}

/// Every multiple of the recommendation suits Discord. If it has refused one, guessing would only spend identifies.
fn after_refusal(
    present: ShardTotal,
    guilds: &[GuildId],
    recommended: ShardTotal,
) -> Option<ShardTotal> {
    if present.get().is_multiple_of(recommended.get()) {
        return None;
    }
    first_with_room((1..=EXCESS_MAX).map(|times| times * recommended.get()), guilds)
}

fn first_with_room(totals: impl Iterator<Item = u32>, guilds: &[GuildId]) -> Option<ShardTotal> {
    totals.filter_map(|total| ShardTotal::new(total).ok()).find(|total| {
        let mut sizes = vec![0; total.get() as usize];
        guilds.iter().for_each(|guild| sizes[shard_for_guild(*guild, *total).0 as usize] += 1);
        sizes.into_iter().all(|size: u32| size < FULL_FROM)
    })
}

/// Both the guilds and the recommendation may be outdated. If they ask for no more shards, the total doubles.
fn choose(
    present: ShardTotal,
    guilds: &[GuildId],
    recommended: ShardTotal,
    buckets: u32,
) -> Option<ShardTotal> {
    let count = guilds.len() as u64;
    let expected = shard_count(count, GUILDS_PER_NEW_SHARD).max(recommended).get();
    let least = if expected > present.get() { expected } else { present.get() * 2 };
    let multiple = likely_multiple(recommended, buckets);
    let totals = (least..=expected * EXCESS_MAX).filter(|total| total.is_multiple_of(multiple));
    first_with_room(totals, guilds)
}

/// The aborted attempts to add shards. Every node follows them, so that a new leader waits too.
#[derive(Debug, Default)]
pub(super) struct Retries {
    /// The set of the attempt in progress.
    pub(super) pending: Option<ShardSet>,
    live: ShardSet,
    wait: Duration,
    not_before: Option<Instant>,
}

impl Retries {
    pub(super) fn follow(&mut self, state: &State, now: Instant) {
        let live = state.resharding().live;
        let side = state.resharding().pending();
        let grown = side.filter(|(side, _)| side.shards().len() > state.shards().len());
        let pending = grown.map(|(side, _)| side.set);
        if live != self.live {
            *self = Self { live, ..Self::default() };
        } else if self.pending.is_some() && self.pending != pending {
            self.wait = (self.wait * 2).clamp(RETRY_AFTER, RETRY_AFTER_MAX);
            self.not_before = Some(now + self.wait);
        }
        self.pending = pending;
    }

    /// The whole wait, unless it is over.
    pub(super) fn wait(&self, now: Instant) -> Option<Duration> {
        self.not_before.filter(|at| now < *at).map(|_| self.wait)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use apolo_consensus::state::fixtures::{with_limits, with_side_set};

    #[test]
    fn the_next_total_has_room_suits_discord_and_does_not_grow_without_end() {
        for (why, present, guilds, step, recommended, expected) in [
            ("by the guilds", 2, 4_100, 1, 2, Some(5)),
            ("as recommended", 2, 4_100, 1, 6, Some(6)),
            ("a large bot's multiple", 80, 161_000, 1, 160, Some(176)),
            ("a multiple that Discord may require", 16, 33_000, 1, 32, Some(48)),
            ("two would leave all guilds on one shard", 1, 2_000, 2, 1, Some(3)),
            ("closed, and nothing is known", 2, 0, 1, 1, Some(4)),
            ("closed again and again", 8, 0, 1, 1, None),
        ] {
            let guilds: Vec<_> = (0..guilds).map(|nth: u64| GuildId((nth * step) << 22)).collect();
            let [present, recommended] =
                [present, recommended].map(|total| ShardTotal::new(total).unwrap());

            let total = choose(present, &guilds, recommended, 16);

            assert_eq!(total.map(ShardTotal::get), expected, "{why}");
        }
    }

    #[test]
    fn a_refused_total_gives_way_to_the_recommendation_unless_that_was_refused() {
        for (present, expected) in [(2, Some(16)), (20, Some(16)), (16, None), (32, None)] {
            let [present, recommended] = [present, 16].map(|total| ShardTotal::new(total).unwrap());

            assert_eq!(after_refusal(present, &[], recommended).map(ShardTotal::get), expected);
        }
    }

    #[test]
    fn the_wait_doubles_with_each_abort_up_to_a_day() {
        let begun = with_side_set();
        let aborted = with_limits(900);
        let mut retries = Retries::default();
        let mut now = Instant::now();

        for hours in [1, 2, 4, 8, 16, 24, 24] {
            retries.follow(&begun, now);
            assert_eq!(retries.wait(now), None);
            retries.follow(&aborted, now);
            assert_eq!(retries.wait(now), Some(Duration::from_hours(hours)));
            now += Duration::from_hours(hours);
        }
    }
}
