//! Tests of the side set, the pause and the switch.

use proptest::{collection::btree_set, prelude::*};

use super::*;
use crate::state::resharding::{
    CallChanges, ReshardCommand, ReshardProgress, SkippedEvents, Switch,
};
use apolo_base::codec::unhex;
use apolo_base::model::ShardSet;

const NEW: ShardSet = ShardSet(1);

/// A guild of shard 1 of 2.
const GUILD: GuildId = GuildId(1 << 22);

fn switch(pause: LogIndex) -> ReshardCommand {
    let skipped = vec![SkippedEvents::new(Sequence(12), &[Sequence(10)]); 3];
    let delivered = vec![Sequence(20), Sequence(30)];
    ReshardCommand::Switch(Switch { pause, delivered, skipped, at: UnixMillis(400) })
}

fn call(is_in_call: bool) -> CallChanges {
    CallChanges { user: 42, calls: vec![(GUILD, is_in_call)] }
}

/// One of each kind, for the golden bytes.
pub(super) fn commands(epoch: Epoch) -> impl Iterator<Item = Command> {
    let all = [
        begin(),
        ReshardCommand::NoteProgress(
            NEW,
            ReshardProgress { paired: 300, problem: Some("late".into()) },
        ),
        ReshardCommand::NoteCalls(SHARD.side(), epoch, call(true)),
        ReshardCommand::Pause(NEW),
        ReshardCommand::CancelPause(LogIndex(300)),
        switch(LogIndex(300)),
        ReshardCommand::Close(NEW, "why".into()),
        ReshardCommand::CloseIdle(NEW, vec![SHARD.side()]),
        ReshardCommand::Skip(SHARD, epoch, SessionNumber(2), vec![Sequence(300)]),
    ];
    all.into_iter().map(Command::Resharding)
}

impl Log {
    fn reshard(&mut self, command: ReshardCommand) -> Outcome {
        self.apply(Command::Resharding(command))
    }

    fn pause(&mut self) -> LogIndex {
        self.ok(Command::Resharding(ReshardCommand::Pause(NEW)));
        LogIndex(self.index)
    }

    fn note_call(&mut self, is_in_call: bool) {
        let shard = ShardId(1).side();
        let note = ReshardCommand::NoteCalls(shard, self.any_epoch(shard), call(is_in_call));
        self.ok(Command::Resharding(note));
    }

    fn switched_with_a_call() -> Self {
        let mut log = Self::with_side_set();
        log.note_call(true);
        let pause = log.pause();
        log.ok(Command::Resharding(switch(pause)));
        log
    }
}

#[test]
fn a_switch_gives_the_new_shards_plain_ids_new_epochs_and_higher_session_numbers() {
    let mut log = Log::with_side_set();
    let pause = log.pause();
    assert_eq!(log.state.shards().len(), 2);

    assert_eq!(log.reshard(switch(pause)), Outcome::Applied);

    assert_eq!(log.state.cluster_config(), Some(cluster_config(3)));
    assert_eq!((&log.state.resharding().side, log.state.shards().len()), (&None, 3));
    for (id, shard) in log.state.shards() {
        assert_eq!((log.owner(*id), log.epoch(*id).index), (Some(OTHER), LogIndex(log.index)));
        assert_eq!(shard.checkpoint().session, SessionNumber(2));
        assert_eq!(log.state.skipped_by(*id).unwrap().last(), Sequence(12));
    }
}

#[test]
fn only_shards_that_have_too_many_guilds_are_replaced_and_only_once() {
    let replace = || ReshardCommand::Replace { from: cluster_config(2), to: cluster_config(4) };
    let mut log = Log::with_side_set();
    log.ok(Command::RaiseFormat(Format(10)));
    assert_eq!(encode_command(&Command::Resharding(replace())), [1, 32, 9, 42, 2, 1, 42, 4, 1]);
    assert_eq!(log.reshard(replace()), Outcome::Stale);
    log.ok(Command::Halt { code: 4004, shard: ShardId(1) });
    assert_eq!(log.reshard(replace()), Outcome::Stale);
    log.ok(Command::Unhalt);
    log.ok(Command::Halt { code: 4011, shard: ShardId(1) });

    assert_eq!(log.reshard(replace()), Outcome::Applied);

    assert_eq!((log.state.ledger().halted(), log.state.resharding().live), (None, ShardSet(2)));
    assert!(log.state.all_shards().map(|(_, shard)| shard).eq([&Shard::default(); 4]));
    assert_eq!(log.state.last_session(ShardId(3)), SessionNumber(1));
    log.ok(Command::Halt { code: 4011, shard: ShardId(1) });
    assert_eq!(log.reshard(replace()), Outcome::Stale);
}

#[test]
fn after_4010_more_or_fewer_shards_replace_the_old_ones_once_all_members_agree() {
    for total in [1, 16] {
        let replace =
            || ReshardCommand::Replace { from: cluster_config(2), to: cluster_config(total) };
        let mut log = Log::with_side_set();
        log.ok(Command::RaiseFormat(Format(10)));
        log.ok(Command::Halt { code: 4010, shard: ShardId(1) });
        assert_eq!(log.reshard(replace()), Outcome::Stale);

        log.ok(Command::RaiseFormat(Format(11)));

        assert_eq!((log.reshard(replace()), log.state.ledger().halted()), (Outcome::Applied, None));
    }
}

#[test]
fn narrowing_the_intents_keeps_every_session_and_remembers_what_they_bring() {
    let narrow = || ReshardCommand::Narrow { from: cluster_config(2), removed: 1 };
    let mut log = Log::with_side_set();
    log.ok(Command::RaiseFormat(Format(11)));
    assert_eq!(encode_command(&Command::Resharding(narrow())), [1, 32, 10, 42, 2, 1, 1]);
    let before = log.state.shards().clone();

    assert_eq!([(); 2].map(|()| log.reshard(narrow())), [Outcome::Applied, Outcome::Stale]);

    assert!(log.state.shards().iter().eq(before.iter()) && log.state.resharding().side.is_none());
    assert_eq!(log.state.cluster_config().map(|config| config.intents), Some(0));
    assert_eq!(log.state.session_intents(), 1);
}

#[test]
fn a_switch_is_stale_after_anything_has_ended_its_pause() {
    let ends: [fn(&mut Log); 5] = [
        |log| log.ok(Command::Resharding(ReshardCommand::CancelPause(LogIndex(log.index)))),
        |log| log.ok(Command::Lead { node: NODE, term: 2 }),
        |log| log.start(NODE, 2),
        |log| log.lose(NODE),
        |log| assert_eq!(log.hand_off(ShardId(0), OTHER), Outcome::Applied),
    ];
    for end in ends {
        let mut log = Log::with_side_set();
        let pause = log.pause();

        end(&mut log);
        // A later pause must not revive it.
        log.reshard(ReshardCommand::Pause(NEW));

        assert_eq!(log.reshard(switch(pause)), Outcome::Stale);
        assert_eq!(log.state.cluster_config(), Some(cluster_config(2)));
    }
}

#[test]
fn a_switch_is_stale_if_a_new_shard_would_resume_after_an_event_that_it_must_deliver() {
    let mut log = Log::with_side_set();
    let shard = ShardId(2).side();
    let report = ShardReport::new(shard, log.any_epoch(shard)).at(SessionNumber(1), Sequence(10));
    log.ok(Command::Report(vec![report]));
    let pause = log.pause();

    assert_eq!(log.reshard(switch(pause)), Outcome::Stale);
}

#[test]
fn only_its_owner_adds_to_the_events_that_a_shard_skips() {
    let mut log = Log::switched_with_a_call();
    let shard = ShardId(0);
    let skip = |epoch| ReshardCommand::Skip(shard, epoch, SessionNumber(2), vec![Sequence(15)]);
    let earlier = Epoch { index: LogIndex(1), ..log.epoch(shard) };

    assert_eq!(log.reshard(skip(earlier)), Outcome::Stale);
    assert_eq!(log.reshard(skip(log.epoch(shard))), Outcome::Applied);

    let kept = (1..=16)
        .filter(|sequence| !log.state.skipped_by(shard).unwrap().contains(Sequence(*sequence)));
    assert_eq!(kept.collect::<Vec<_>>(), [10, 13, 14, 16]);
}

#[test]
fn an_old_shard_stays_and_takes_voice_commands_for_as_long_as_its_call_lasts() {
    let mut log = Log::switched_with_a_call();
    let old = ShardId(1).side();
    let close = || ReshardCommand::CloseIdle(ShardSet(0), vec![old]);

    log.reshard(close());
    assert_eq!(log.state.all_shards().count(), 4);
    let keys = [true, false].map(|is_voice| log.state.key_for_command(GUILD, is_voice));
    assert_eq!(keys, [Some(ShardId(1)), Some(NEW.key(ShardId(1)))]);

    log.note_call(false);
    log.reshard(close());
    assert_eq!(log.state.resharding().side, None);
}

#[test]
fn a_state_written_by_version_9_is_still_read() {
    let golden = include_str!("../../../../tests/data/state/state-v9.txt").trim();
    let states = [Log::with_side_set().state, Log::switched_with_a_call().state];

    let read: Vec<_> = golden.lines().map(|line| decode_state(&unhex(line))).collect();

    assert_eq!(read, states.map(Ok));
}

proptest! {
    #[test]
    fn skipped_events_are_all_up_to_the_last_that_are_not_kept(
        last in 0..60_u64,
        kept in btree_set(1..70_u64, 0..30),
    ) {
        let listed: Vec<_> = kept.iter().copied().map(Sequence).collect();
        let skipped = SkippedEvents::new(Sequence(last), &listed);

        let expected: Vec<_> = (0..=last).filter(|sequence| !kept.contains(sequence)).collect();
        let found: Vec<_> = (0..90).filter(|sequence| skipped.contains(Sequence(*sequence))).collect();
        prop_assert_eq!(Some(&skipped.last().0), expected.last());
        prop_assert_eq!(found, expected);
    }
}
