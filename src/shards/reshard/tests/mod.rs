//! Tests of the comparison, with two old shards and three new ones.

mod mismatches;

use std::time::Duration;

use tokio::time::Instant;

use super::{
    comparison::{Comparison, Step},
    guilds::GuildDifference,
    problem::Problem,
    wire::{NodeRequest, NodeSample, SampleRequest, SampledEvent, ShardSample, encode},
};
use crate::agent::ShardActivity;
use apolo_base::model::{
    Checkpoint, LogIndex, Sequence, SessionNumber, ShardHealth, ShardId, ShardSet,
};
use apolo_consensus::state::{
    Command, ShardReport, State,
    fixtures::with_side_set,
    resharding::{ReshardCommand, ReshardOptions, Switch},
};

const OLD: ShardId = ShardId(1);
const NEW: ShardId = ShardId(2).side();

const ROUND: Duration = Duration::from_millis(100);

/// Plays the leader's loop and the shards.
struct Leader {
    state: State,
    comparison: Comparison,
    now: Instant,
    shards: Vec<ShardSample>,
    /// A shard whose heartbeats Discord does not answer.
    silent: Option<ShardId>,
    /// Whether the bot finishes its events in a pause.
    settles: bool,
}

impl Leader {
    fn new(allows_repeats: bool) -> Self {
        let mut state = with_side_set();
        let now = Instant::now();
        // So many guilds have Discord's largest buffer.
        let counted = |(shard, record): (_, &apolo_consensus::state::Shard)| ShardReport {
            health: Some(ShardHealth { guild_count: 1_000, ..record.health() }),
            ..ShardReport::new(shard, record.epoch().unwrap())
        };
        let reports = state.all_shards().map(counted).collect();
        state.apply(LogIndex(state.applied().0 + 1), Command::Report(reports));
        let sample = |(shard, record): (_, &apolo_consensus::state::Shard)| ShardSample {
            shard,
            epoch: record.epoch().unwrap(),
            run: 1,
            before: 0,
            events: Vec::new(),
            taken: Checkpoint { session: SessionNumber(1), sequence: Sequence(1) },
            activity: ShardActivity::Flowing,
            probed: None,
        };
        let options = ReshardOptions { pause_ms_max: 2_000, timeout_ms: 60_000, allows_repeats };
        let shards = state.all_shards().map(sample).collect();
        let comparison = Comparison::new(options, now);
        let mut leader = Self { state, comparison, now, shards, silent: None, settles: true };
        leader.round();
        leader
    }

    fn gets(&mut self, shard: ShardId, fingerprint: u64) {
        let sample = self.shards.iter_mut().find(|sample| sample.shard == shard).unwrap();
        sample.taken.sequence = sample.taken.sequence.next();
        sample.events.push(SampledEvent {
            fingerprint,
            sequence: sample.taken.sequence,
            age_ms: 0,
        });
    }

    fn commit(&mut self, command: ReshardCommand) -> LogIndex {
        let index = LogIndex(self.state.applied().0 + 1);
        self.state.apply(index, Command::Resharding(command));
        index
    }

    fn round(&mut self) -> Option<Switch> {
        self.now += ROUND;
        let probe = self.comparison.request().probe;
        let pause = self.state.resharding().pause();
        for sample in &mut self.shards {
            let has_answered = self.silent != Some(sample.shard) || sample.probed == probe;
            sample.probed = if has_answered { probe } else { None };
            sample.activity = match pause {
                Some(pause) if self.settles => ShardActivity::Settled(pause),
                _ => ShardActivity::Flowing,
            };
        }
        let answer = NodeSample { shards: self.shards.clone(), available: None };
        self.shards
            .iter_mut()
            .for_each(|sample| sample.before += sample.events.drain(..).count() as u64);
        self.comparison.take(&self.state, self.now, vec![(self.now, answer)]);
        match self.comparison.decide(&self.state, self.now)? {
            Step::Probe => self.comparison.probe(7, GuildDifference::default()),
            Step::Pause => {
                let pause = self.commit(ReshardCommand::Pause(ShardSet(1)));
                self.comparison.pause(pause, self.now);
            }
            Step::Cancel(pause) => drop(self.commit(ReshardCommand::CancelPause(pause))),
            Step::Switch(switch) => return Some(switch),
        }
        None
    }

    /// Runs for a minute, or until the switch. `events` is called with the number of each round.
    fn run(&mut self, events: impl Fn(&mut Self, u64)) -> Option<Switch> {
        (100..700).find_map(|round| {
            events(self, round);
            self.round()
        })
    }

    fn until_the_pause(&mut self) {
        let paused =
            (0..200).any(|_| self.round().is_none() && self.state.resharding().pause().is_some());
        assert!(paused, "{:?}", self.comparison.problem);
    }
}

#[test]
fn a_new_shard_skips_exactly_the_events_that_an_old_one_has_delivered() {
    let mut leader = Leader::new(false);
    leader.until_the_pause();

    // Two equal events pair one to one.
    for fingerprint in [5, 6, 7, 5, 8] {
        leader.gets(NEW, fingerprint);
    }
    leader.gets(OLD, 5);
    leader.gets(ShardId(0), 7);
    let switch = leader.round().unwrap();

    let kept = (1..=6).filter(|sequence| !switch.skipped[2].contains(Sequence(*sequence)));
    assert_eq!(kept.collect::<Vec<_>>(), [3, 5, 6]);
}

#[test]
fn the_switch_waits_until_the_new_shards_have_got_each_delivered_event() {
    let mut leader = Leader::new(false);
    leader.until_the_pause();

    leader.gets(OLD, 5);
    assert_eq!(leader.round(), None);
    leader.gets(NEW, 5);

    assert!(leader.round().unwrap().skipped[2].contains(Sequence(2)));
}

#[test]
fn the_checkpoint_of_a_new_shard_stays_before_an_event_without_a_pair() {
    let mut leader = Leader::new(false);
    for (shard, fingerprint) in [(NEW, 5), (NEW, 6), (NEW, 7), (OLD, 5), (OLD, 7)] {
        leader.gets(shard, fingerprint);
    }
    leader.round();

    assert_eq!(leader.comparison.request().passed[2].1.sequence, Sequence(2));
}

#[test]
fn late_events_prevent_the_switch_and_only_late_new_shards_may_be_allowed() {
    for (early, late, allows_repeats, switches) in [
        (OLD, NEW, false, false),
        (NEW, OLD, false, false),
        (OLD, NEW, true, true),
        (NEW, OLD, true, false),
    ] {
        let mut leader = Leader::new(allows_repeats);

        let switch = leader.run(|leader, round| {
            leader.gets(early, round);
            leader.gets(late, round - 70);
        });

        assert_eq!(switch.is_some(), switches, "{late:?}, {allows_repeats}");
        let problem = Some(Problem::Late(late, ROUND * 70));
        assert!(
            switches || leader.comparison.problem == problem,
            "{:?}",
            leader.comparison.problem
        );
    }
}

#[test]
fn a_shard_whose_heartbeats_are_not_answered_prevents_the_switch() {
    let mut leader = Leader { silent: Some(OLD), ..Leader::new(false) };

    assert_eq!(leader.run(|_, _| {}), None);
    assert_eq!(leader.comparison.problem, Some(Problem::Unprobed(OLD)));
}

#[test]
fn a_pause_is_cancelled_if_the_bot_does_not_finish_its_events_in_time() {
    let mut leader = Leader { settles: false, ..Leader::new(false) };
    leader.until_the_pause();

    assert!((0..20).all(|_| leader.round().is_none()));

    assert_eq!(leader.state.resharding().pause(), None);
    assert_eq!(leader.comparison.problem, Some(Problem::Unsettled(ShardId(0))));
}

#[test]
fn a_lost_sample_ends_the_pause() {
    let mut leader = Leader::new(false);
    leader.until_the_pause();

    leader.shards[1].before += 1;

    assert_eq!((leader.round(), leader.state.resharding().pause()), (None, None));
}

#[test]
fn a_sample_keeps_its_bytes_so_that_nodes_of_two_versions_understand_each_other() {
    let mut leader = Leader::new(false);
    leader.gets(NEW, 300);
    let sample = NodeSample { shards: leader.shards.split_off(4), available: None };

    assert_eq!(encode(&sample), [1, 1, 130, 128, 4, 1, 9, 1, 0, 1, 172, 2, 2, 0, 1, 2, 3, 0, 0]);
    let named: super::wire::NamedSample = (NodeSample::default(), ["X".to_owned()].into());
    assert_eq!(encode(&named), [1, 0, 0, 1, 1, b'X']);
    assert_eq!(encode(&NodeRequest::NamedSample(SampleRequest::default())), [1, 2, 0, 0, 0]);
    assert_eq!(encode(&NodeRequest::Objection), [1, 3]);
}
