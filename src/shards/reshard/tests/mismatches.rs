//! Tests of a comparison in which events are missing, doubled, or in another order.

use std::collections::BTreeMap;

use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

use super::*;
use crate::agent::EventTag;

fn event(name: &str, number: u64) -> u64 {
    EventTag::of_name(name).put_into(number << 16)
}

impl Leader {
    fn is_paused(&self) -> bool {
        self.state.resharding().pause().is_some()
    }

    /// A message for both sets, and every 2 s a typing event for one shard.
    fn chats(&mut self, round: u64, typing: ShardId) {
        if !self.is_paused() {
            self.gets(OLD, event("MESSAGE_CREATE", round));
            self.gets(NEW, event("MESSAGE_CREATE", round));
            if round.is_multiple_of(20) {
                self.gets(typing, event("TYPING_START", round));
            }
        }
    }

    /// Returns the number of rounds.
    fn chats_until_the_pause(&mut self) -> u64 {
        let paused = (0..300).find(|round| {
            self.chats(*round, NEW);
            self.round();
            self.is_paused()
        });
        paused.unwrap()
    }
}

/// Sends 5,000 events a second until the switch. Returns how often each reached the old set, the new set, and the bot.
fn switch_under_load(seed: u64) -> Vec<[usize; 3]> {
    let mut leader = Leader::new(false);
    let mut random = StdRng::seed_from_u64(seed);
    let mut counts = Vec::new();
    let mut side = [const { Vec::new() }; 3];
    let mut coming: BTreeMap<u32, Vec<(ShardId, usize)>> = BTreeMap::new();
    let switch = (0..600).find_map(|round| {
        for _ in 0..500 {
            let guild = random.random_range(0..6);
            let mut copies = [0; 3];
            for (set, shard) in
                [ShardId(guild % 2), ShardId(guild % 3).side()].into_iter().enumerate()
            {
                copies[set] = match random.random_range(0..1_000) {
                    0 => 0,
                    1 => 2,
                    _ => 1,
                };
                for _ in 0..copies[set] {
                    let due = round + u32::from(random.random_bool(0.2));
                    coming.entry(due).or_default().push((shard, counts.len()));
                }
            }
            counts.push(copies);
        }
        for (shard, nth) in coming.remove(&round).unwrap_or_default() {
            if shard.is_side() {
                side[shard.number().0 as usize].push(nth);
            } else if leader.is_paused() {
                continue;
            } else {
                counts[nth][2] += 1;
            }
            leader.gets(shard, event(["MESSAGE_CREATE", "GUILD_MEMBER_ADD"][nth % 2], nth as u64));
        }
        leader.round()
    });
    let switch = switch.unwrap_or_else(|| panic!("seed {seed}: {:?}", leader.comparison.problem));
    for (shard, nth) in coming.into_values().flatten().filter(|(shard, _)| shard.is_side()) {
        side[shard.number().0 as usize].push(nth);
    }
    for (events, skipped) in side.into_iter().zip(switch.skipped) {
        let kept = events.into_iter().zip(2..).filter(|(_, at)| !skipped.contains(Sequence(*at)));
        kept.for_each(|(nth, _)| counts[nth][2] += 1);
    }
    counts
}

fn assert_exact_switches(seeds: std::ops::Range<u64>) {
    for seed in seeds {
        for [old, new, bot] in switch_under_load(seed) {
            assert!(
                (old.min(new)..=old.max(new)).contains(&bot),
                "seed {seed}: {old}, {new}, {bot}"
            );
        }
    }
}

#[test]
fn at_5000_events_a_second_with_some_missing_or_doubled_the_switch_is_exact_within_a_minute() {
    assert_exact_switches(0..2);
}

#[test]
#[ignore = "takes a minute"]
fn the_switch_under_load_is_exact_with_many_seeds() {
    assert_exact_switches(2..50);
}

#[test]
fn a_missing_typing_event_every_two_seconds_does_not_prevent_the_switch() {
    for typing in [OLD, NEW] {
        let switch = Leader::new(false).run(|leader, round| leader.chats(round, typing));

        assert!(switch.is_some());
    }
}

#[test]
fn a_type_that_the_new_shards_get_never_or_too_rarely_is_refused_by_name() {
    for (every, shared) in [(20, 0), (1, 4)] {
        let mut leader = Leader::new(false);
        leader.comparison.learn_names(["INTERACTION_CREATE".to_owned()]);

        let switch = leader.run(|leader, round| {
            leader.chats(round, NEW);
            if round.is_multiple_of(every) {
                let interaction = |nth| event("INTERACTION_CREATE", round * 10 + nth);
                (0..=shared).for_each(|nth| leader.gets(OLD, interaction(nth)));
                (0..shared).for_each(|nth| leader.gets(NEW, interaction(nth)));
            }
        });

        assert_eq!(switch, None);
        let said = leader.comparison.problem.unwrap().to_string();
        assert!(said.starts_with("INTERACTION_CREATE of old shard 1 has no equal"), "{said}");
    }
}

#[test]
fn an_event_in_a_connection_that_dies_just_before_the_pause_is_not_taken_for_missing() {
    let rounds = Leader::new(false).chats_until_the_pause();
    let mut leader = Leader::new(false);

    for round in 0..rounds + 50 {
        if round < rounds - 15 {
            leader.chats(round, NEW);
        } else if leader.silent.replace(OLD).is_none() {
            leader.gets(NEW, event("MESSAGE_CREATE", round));
        }
        assert_eq!(leader.round(), None);
    }

    assert_eq!(leader.comparison.problem, Some(Problem::Unprobed(OLD)));
}

#[test]
fn a_delivered_event_without_a_pair_is_tolerated_only_if_the_new_shards_answer() {
    for silent in [None, Some(NEW)] {
        let mut leader = Leader::new(false);
        leader.chats_until_the_pause();

        leader.silent = silent;
        leader.gets(OLD, event("MESSAGE_CREATE", 999));

        assert_eq!((0..30).find(|_| leader.round().is_some()), silent.is_none().then_some(10));
    }
}

#[test]
fn an_event_that_equals_a_missed_one_is_not_taken_for_late() {
    let switch = Leader::new(false).run(|leader, round| {
        let shards: &[_] = match round % 40 {
            0 => &[NEW],
            20 => &[OLD, NEW],
            _ => &[],
        };
        shards.iter().for_each(|shard| leader.gets(*shard, event("PRESENCE_UPDATE", 1)));
    });

    assert!(switch.is_some());
}

#[test]
fn no_new_shard_has_to_resume_further_back_than_discord_can_repeat() {
    let mut leader = Leader::new(false);
    leader.chats_until_the_pause();

    (1_000..4_500).for_each(|nth| leader.gets(NEW, event("MESSAGE_CREATE", nth)));

    assert_eq!((leader.round(), leader.is_paused()), (None, false));
    assert_eq!(leader.comparison.problem, Some(Problem::TooBusy(NEW)));
}
