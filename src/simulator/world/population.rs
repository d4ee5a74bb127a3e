//! The guilds of one shard, with their size and activity.

use rand::{RngExt as _, SeedableRng as _};

use super::{
    WorldOptions,
    home::HOME,
    profile::{Guild, GuildScale},
    snowflake::{Random, guild_of_shard, scramble},
};
use apolo_base::model::{DISCORD_GUILDS_PER_SHARD_MAX, GuildId, ShardId, ShardTotal};

/// The median number of members of a guild.
const MEMBERS_MEDIAN: f64 = 60.0;

/// The spread of the log-normal distribution. With it, one guild in twenty thousand has more than 100,000 members.
const MEMBERS_SIGMA: f64 = 1.9;

/// The number of members of the largest guild.
const MEMBERS_MAX: f64 = 1_000_000.0;

/// The number of events in a guild grows with the number of members to this power, so larger guilds are busier, but not
/// in proportion.
const ACTIVITY_EXPONENT: f64 = 0.7;

/// Above this variance, a binomial number is approximated by the normal distribution. Below it, every trial is drawn.
const COINS_VARIANCE_MAX: f64 = 64.0;

/// A shard's guilds in the order of their ids, and a tree of their activity. The tree is used to choose busy guilds
/// more often.
#[derive(Debug)]
pub(super) struct Population {
    guilds: Vec<Guild>,
    /// A Fenwick tree of the guilds' activity. Guilds in an outage count as 0.
    activity: Vec<u64>,
    members: u64,
    unavailable: usize,
}

impl Population {
    /// Draws the guilds of one shard.
    ///
    /// The time is proportional to the number of the shard's guilds. Drawing the whole bot's guilds and selecting those
    /// of the shard would take much longer: each of 448 shards would draw a million guilds. The result has the same
    /// distribution: the number of guilds in each shard is a multinomial draw (see [`guilds_of`]). A guild's creation
    /// time is then moved by less than `total` milliseconds so that its id belongs to the shard, which hardly matters
    /// in a span of 10¹¹ milliseconds.
    pub(super) fn draw(options: &WorldOptions, shard: ShardId) -> Self {
        let mut random = Random::seed_from_u64(
            scramble(options.seed)
                ^ scramble(u64::from(options.total.get()) << 32 | u64::from(shard.0)),
        );
        let count = guilds_of(options.seed, options.guilds, options.total, shard);
        let mut guilds: Vec<Guild> =
            (0..count).map(|_| draw_guild(&mut random, shard, options.total)).collect();
        guilds.sort_unstable_by_key(|guild| guild.id);
        guilds.dedup_by_key(|guild| guild.id);
        let mut population = Self { guilds, activity: Vec::new(), members: 0, unavailable: 0 };
        population.count_up();
        population
    }

    pub(super) fn guilds(&self) -> &[Guild] {
        &self.guilds
    }

    /// The number of members in all guilds. The bot is a member of each guild.
    pub(super) const fn members(&self) -> u64 {
        self.members + self.guilds.len() as u64
    }

    pub(super) const fn unavailable(&self) -> usize {
        self.unavailable
    }

    pub(super) fn find(&self, id: GuildId) -> Option<usize> {
        self.guilds.binary_search_by_key(&id, |guild| guild.id).ok()
    }

    /// The index of a guild that is not in an outage. Busy guilds are chosen more often.
    pub(super) fn busy(&self, random: &mut Random) -> Option<usize> {
        let total = prefix_sum(&self.activity, self.activity.len());
        (total > 0).then(|| descend(&self.activity, random.random_range(0..total)))
    }

    /// Whether [`Self::busy`] finds a guild.
    pub(super) fn has_activity(&self) -> bool {
        prefix_sum(&self.activity, self.activity.len()) > 0
    }

    /// The caller must not change its members or its outage.
    pub(super) fn guild_mut(&mut self, place: usize) -> &mut Guild {
        &mut self.guilds[place]
    }

    /// The index of the first guild in an outage.
    pub(super) fn in_outage(&self) -> Option<usize> {
        if self.unavailable == 0 {
            return None;
        }
        self.guilds.iter().position(|guild| guild.unavailable)
    }

    /// Adds a guild that the bot joins. Does nothing if the bot is in it already.
    pub(super) fn join(&mut self, guild: Guild) {
        if let Err(place) = self.guilds.binary_search_by_key(&guild.id, |guild| guild.id) {
            self.guilds.insert(place, guild);
            self.count_up();
        }
    }

    /// Replaces each guild with one of this scale.
    pub(super) fn set_scale(&mut self, scale: GuildScale) {
        self.guilds = self.guilds.iter().map(|guild| guild.with_scale(scale)).collect();
        self.count_up();
    }

    /// Removes a guild that the bot leaves.
    pub(super) fn leave(&mut self, place: usize) -> Guild {
        let guild = self.guilds.remove(place);
        self.count_up();
        guild
    }

    /// Begins or ends a guild's outage.
    pub(super) fn set_unavailable(&mut self, place: usize, unavailable: bool) {
        self.guilds[place].unavailable = unavailable;
        self.count_up();
    }

    /// Takes a guild out so that an event can change it. [`Self::give_back`] must follow.
    ///
    /// The guild is not cloned, because a second reference to its changes would make the next change copy them.
    pub(super) fn lend(&mut self, place: usize) -> Guild {
        let guild = &mut self.guilds[place];
        let changes = guild.changes.take();
        Guild { changes, ..guild.clone() }
    }

    /// Puts a guild back after an event has changed it.
    pub(super) fn give_back(&mut self, place: usize, guild: Guild) {
        let before = self.guilds[place].members;
        self.members = self.members - u64::from(before) + u64::from(guild.members);
        self.guilds[place] = guild;
    }

    /// Rebuilds the tree and the sums. This takes linear time, but joins and leaves are rare.
    fn count_up(&mut self) {
        self.members = self.guilds.iter().map(|guild| u64::from(guild.members)).sum();
        self.unavailable = self.guilds.iter().filter(|guild| guild.unavailable).count();
        self.activity.clear();
        self.activity.extend(self.guilds.iter().map(activity));
        for place in 1..=self.activity.len() {
            let parent = place + place.isolate_lowest_one();
            if parent <= self.activity.len() {
                self.activity[parent - 1] += self.activity[place - 1];
            }
        }
    }
}

/// Draws a guild that the bot can join.
pub(super) fn draw_guild(random: &mut Random, shard: ShardId, total: ShardTotal) -> Guild {
    let members = draw_members(random);
    Guild::new(guild_of_shard(random, shard, total), members)
}

/// Draws the number of members of a guild.
pub(super) fn draw_members(random: &mut Random) -> u32 {
    let members = MEMBERS_MEDIAN * (MEMBERS_SIGMA * normal(random)).exp();
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "clamped to a range that fits"
    )]
    let members = members.clamp(2.0, MEMBERS_MAX) as u32;
    members
}

/// The number of the bot's guilds on the shard. The distribution is the same as if every guild had an independent
/// random id, but the ids are not drawn.
///
/// A binomial draw splits the guilds over the lower and the upper half of the shards, and so on down to one shard.
/// Every shard walks the same tree with the same seeds, so the counts of all shards add up to `guilds`. If all guilds
/// fit into Discord's limit for each shard, no shard exceeds it, because Discord would not let a bot run with so few
/// shards otherwise.
fn guilds_of(seed: u64, guilds: u64, total: ShardTotal, shard: ShardId) -> u64 {
    let mut first = 0;
    let mut end = total.get();
    let mut count = guilds;
    while end - first > 1 {
        let middle = first + (end - first) / 2;
        let share = f64::from(middle - first) / f64::from(end - first);
        let node = scramble(u64::from(first) << 32 | u64::from(end));
        let mut random = Random::seed_from_u64(scramble(seed ^ u64::from(total.get())) ^ node);
        let lower = binomial(&mut random, count, share);
        let room = |shards: u32| u64::from(shards) * DISCORD_GUILDS_PER_SHARD_MAX;
        let lower = if count <= room(end - first) {
            lower.clamp(count.saturating_sub(room(end - middle)), room(middle - first))
        } else {
            lower
        };
        if shard.0 < middle {
            end = middle;
            count = lower;
        } else {
            first = middle;
            count -= lower;
        }
    }
    count
}

/// Draws how many of `trials` succeed.
#[expect(
    clippy::cast_precision_loss,
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "counts of guilds are far below 2^53, and the draw is clamped"
)]
fn binomial(random: &mut Random, trials: u64, share: f64) -> u64 {
    let mean = trials as f64 * share;
    let variance = mean * (1.0 - share);
    if variance < COINS_VARIANCE_MAX {
        return (0..trials).map(|_| u64::from(random.random_bool(share))).sum();
    }
    let draw = mean + variance.sqrt() * normal(random);
    (draw.round().max(0.0) as u64).min(trials)
}

/// A draw from the standard normal distribution (Box and Muller).
fn normal(random: &mut Random) -> f64 {
    let radius = (-2.0 * (1.0 - random.random::<f64>()).ln()).sqrt();
    radius * (std::f64::consts::TAU * random.random::<f64>()).cos()
}

/// A guild's weight in the draw. It is in sixteenths, so that small guilds differ too.
fn activity(guild: &Guild) -> u64 {
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "at most 16 times a million to the power of 0.7"
    )]
    let weight = (16.0 * f64::from(guild.members).powf(ACTIVITY_EXPONENT)) as u64;
    if guild.unavailable || guild.id == HOME { 0 } else { weight.max(1) }
}

fn prefix_sum(tree: &[u64], mut place: usize) -> u64 {
    let mut sum = 0;
    while place > 0 {
        sum += tree[place - 1];
        place -= place.isolate_lowest_one();
    }
    sum
}

/// The first index whose prefix sum is above `target`.
fn descend(tree: &[u64], mut target: u64) -> usize {
    let mut place = 0;
    let mut step = (tree.len() + 1).next_power_of_two() >> 1;
    while step > 0 {
        let next = place + step;
        if next <= tree.len() && tree[next - 1] <= target {
            target -= tree[next - 1];
            place = next;
        }
        step >>= 1;
    }
    place
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(guilds: u64, total: u32) -> WorldOptions {
        WorldOptions { seed: 11, guilds, total: ShardTotal::new(total).unwrap() }
    }

    #[test]
    fn the_shards_counts_add_up_to_the_bots_guilds() {
        for (guilds, total) in [(0, 3), (1, 16), (16_000, 16), (1_000_000, 448), (999, 7)] {
            let options = options(guilds, total);
            let sum: u64 = options
                .total
                .shards()
                .map(|shard| guilds_of(options.seed, guilds, options.total, shard))
                .sum();

            assert_eq!(sum, guilds);
        }
    }

    #[test]
    fn no_shard_is_overfull_where_all_guilds_fit() {
        for (guilds, total) in [(40_000, 16), (1_120_000, 448), (2_499, 1)] {
            let options = options(guilds, total);
            let counts: Vec<u64> = options
                .total
                .shards()
                .map(|shard| guilds_of(options.seed, guilds, options.total, shard))
                .collect();

            assert!(counts.iter().all(|count| *count <= 2_500), "{guilds} on {total}");
            assert_eq!(counts.iter().sum::<u64>(), guilds);
        }
    }

    #[test]
    fn shards_differ_as_much_as_independent_ids_would_make_them() {
        let options = options(1_000_000, 448);
        let counts: Vec<f64> = options
            .total
            .shards()
            .map(|shard| guilds_of(options.seed, options.guilds, options.total, shard) as f64)
            .collect();

        let mean = counts.iter().sum::<f64>() / 448.0;
        let deviation =
            (counts.iter().map(|count| (count - mean).powi(2)).sum::<f64>() / 448.0).sqrt();

        assert!((40.0..55.0).contains(&deviation), "expected √2232 ≈ 47, got {deviation}");
        assert!(counts.iter().all(|count| *count <= 2_500.0));
    }

    #[test]
    fn members_have_a_long_tail() {
        let population = Population::draw(&options(200_000, 1), ShardId(0));
        let mut members: Vec<u32> = population.guilds().iter().map(|guild| guild.members).collect();
        members.sort_unstable();

        assert!((50..70).contains(&members[members.len() / 2]));
        assert!((2..40).contains(&members.iter().filter(|count| **count > 100_000).count()));
    }

    #[test]
    fn guilds_are_drawn_in_proportion_to_their_activity() {
        let population = Population::draw(&options(50, 1), ShardId(0));
        let mut random = Random::seed_from_u64(2);
        let mut drawn = vec![0_u64; population.guilds().len()];
        for _ in 0..200_000 {
            drawn[population.busy(&mut random).unwrap()] += 1;
        }

        let total: u64 = population.guilds().iter().map(activity).sum();

        for (guild, drawn) in population.guilds().iter().zip(drawn) {
            let expected = 200_000.0 * activity(guild) as f64 / total as f64;
            let tolerance = 6.0 * expected.sqrt() + 1.0;
            assert!((drawn as f64 - expected).abs() < tolerance, "{drawn} against {expected}");
        }
    }

    #[test]
    fn a_guild_in_an_outage_is_never_drawn() {
        let mut population = Population::draw(&options(8, 1), ShardId(0));
        let mut random = Random::seed_from_u64(2);
        population.set_unavailable(3, true);

        assert!((0..10_000).all(|_| population.busy(&mut random) != Some(3)));

        for place in 0..8 {
            population.set_unavailable(place, true);
        }
        assert_eq!(population.busy(&mut random), None);
    }
}
