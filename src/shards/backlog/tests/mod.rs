//! Tests of one shard's backlog, with a clock of their own.

mod crashes;
mod held;
mod kept;
mod missed;
mod repeats;
mod totals;

use std::sync::mpsc;

use super::*;
use apolo_base::model::{GuildId, LogIndex, Sequence, SessionNumber};
use apolo_discord::gateway::{EventName, Intents, InteractionStage};

/// A guild of the first of two bot shards, and one of the second.
const GUILDS: [GuildId; 2] = [GuildId(2 << 22), GuildId(3 << 22)];

/// The only shard of a bot with two bot shards.
struct Rig {
    backlog: ShardBacklog,
    /// The number of bot shards of the next process.
    total: u64,
    taken: u64,
    now: Instant,
}

/// A subscription, and what it was sent.
struct Process {
    bot_shard: BotShard,
    id: queue::ReaderId,
    opening: Opening,
    deliveries: mpsc::Receiver<Delivery>,
}

const fn at(sequence: u64) -> Checkpoint {
    Checkpoint { session: SessionNumber(1), sequence: Sequence(sequence) }
}

const fn epoch(index: u64) -> Epoch {
    Epoch { generation: 1, index: LogIndex(index) }
}

fn bot_shard(index: u64) -> BotShard {
    BotShard::new(index, 2).unwrap()
}

impl Rig {
    fn new() -> Self {
        Self::after(0, None)
    }

    fn after(taken: u64, note: Option<&BacklogNote>) -> Self {
        let total = bot_shard(0).total;
        let now = Instant::now();
        let mut backlog =
            ShardBacklog::new(ShardId(0), ShardTotal::ONE, epoch(1), at(taken), total, note, now);
        backlog.is_serving = true;
        Self { backlog, total: 2, taken, now }
    }

    fn push(&mut self, name: &str, guild: GuildId, count: usize) {
        for _ in 0..count {
            self.push_data(name, &format!(r#"{{"id":"{guild}","guild_id":"{guild}"}}"#));
        }
    }

    fn push_data(&mut self, name: &str, data: &str) {
        self.taken += 1;
        let raw = format!(r#"{{"t":"{name}","d":{data}}}"#);
        let position = at(self.taken);
        let name = EventName::new(name);
        let raw = Arc::new(raw);
        let arrival = Arrival { position, name, raw, is_repeated: false, at: self.now };
        self.backlog.push(arrival, self.now);
    }

    /// Subscribes and starts a process that has got the events up to `written`.
    fn subscribe(
        &mut self,
        claim: (u64, u64),
        needs: Needs,
        written: u64,
    ) -> Result<Process, SubscribeRefusal> {
        let process = self.open(claim, needs, written)?;
        self.backlog.queue(process.bot_shard).unwrap().start(process.id, self.now);
        Ok(process)
    }

    /// Subscribes a process, which gets no events yet.
    fn open(
        &mut self,
        (index, claim): (u64, u64),
        needs: Needs,
        written: u64,
    ) -> Result<Process, SubscribeRefusal> {
        let bot_shard = BotShard::new(index, self.total).unwrap();
        let claim = epoch(claim);
        let window = u32::MAX;
        // A new session knows no position yet.
        let written = if written == 0 { Checkpoint::default() } else { at(written) };
        let handled = written.min(at(0));
        let subscribe = Subscribe { bot_shard, claim, needs, written, handled, window };
        let (sender, deliveries) = mpsc::channel();
        let sink = Box::new(move |delivery| drop(sender.send(delivery)));
        let (id, opening) = self.backlog.subscribe(subscribe, sink, self.now)?;

        Ok(Process { bot_shard, id, opening, deliveries })
    }

    fn start(&mut self, index: u64, claim: u64) -> Process {
        self.subscribe((index, claim), Needs::Guilds, 0).unwrap()
    }

    fn acknowledge(&mut self, process: &Process, written: u64, handled: u64) {
        let written = at(written);
        let handled = at(handled);
        let acknowledgement = Acknowledgement { written, handled, ..Acknowledgement::default() };
        let queue = self.backlog.queue(process.bot_shard).unwrap();
        queue.progress(process.id, &acknowledgement, self.now);
    }

    /// Starts a process, and lets it hand over.
    fn predecessor(&mut self, index: u64) -> Process {
        let old = self.start(index, 5);
        let queue = self.backlog.queue(old.bot_shard).unwrap();
        let reader = queue.release(old.id, ShardId(0), false).unwrap();
        queue.assist(reader, Intents::GUILDS | Intents::GUILD_MESSAGES, self.now);
        old
    }

    fn acknowledge_lent(&mut self, process: &Process, events: &[u64]) {
        let singles = events.iter().copied().map(at).collect();
        let acknowledgement = Acknowledgement { singles, ..Acknowledgement::default() };
        self.backlog.acknowledge((process.bot_shard, process.id), &acknowledgement, self.now);
    }

    fn wait(&mut self, seconds: u64) {
        self.now += Duration::from_secs(seconds);
        self.backlog.follow(State::default().claims(), Epoch::default(), self.now);
    }

    /// Lets this many seconds pass, and returns whether there is room within `limit`.
    fn has_room_after(&mut self, seconds: u64, limit: usize) -> bool {
        self.now += Duration::from_secs(seconds);
        self.backlog.make_room(|_| limit, self.now)
    }

    fn dropped(&self) -> Vec<(DropReason, u64)> {
        let queues = || self.backlog.queues.values();
        let interactions = queues()
            .flat_map(|queue| &queue.dropped().maybe_answered)
            .map(|(reason, _)| (*reason, 1));
        queues().flat_map(|queue| queue.dropped().counts.clone()).chain(interactions).collect()
    }
}

impl Process {
    /// The sequences of the events since the last call.
    fn got(&self) -> Vec<u64> {
        let sequence = |delivery| match delivery {
            Delivery::Event(event) => Some(event.position.sequence.0),
            _ => None,
        };
        self.deliveries.try_iter().filter_map(sequence).collect()
    }
}

#[test]
fn a_guild_that_has_been_unavailable_since_ready_is_read_from_the_copy() {
    let mut rig = Rig::new();
    let guild = GUILDS[0];
    let outage = format!(r#"{{"id":"{guild}","unavailable":true}}"#);
    let first = rig.start(0, 5);
    rig.push_data("READY", &format!(r#"{{"guilds":[{outage}]}}"#));
    rig.push_data("GUILD_DELETE", &outage);
    rig.acknowledge(&first, 2, 2);

    let listed = rig.start(0, 6).opening.list(vec![guild], [guild].into_iter());

    assert_eq!(listed[0].before, Some(Sequence(3)));
}

#[test]
fn a_later_claim_gets_the_unhandled_events_of_its_own_guilds_and_an_earlier_one_nothing() {
    let mut rig = Rig::new();
    let old = rig.start(0, 5);
    rig.push("MESSAGE_CREATE", GUILDS[0], 3);
    rig.push("MESSAGE_CREATE", GUILDS[1], 1);
    assert_eq!(old.got(), [1, 2, 3]);
    rig.acknowledge(&old, 3, 1);

    let new = rig.start(0, 6);
    rig.push("MESSAGE_CREATE", GUILDS[0], 1);

    assert_eq!((old.got(), new.got()), (vec![], vec![2, 3, 5]));
    assert_eq!(rig.subscribe((0, 5), Needs::Nothing, 3).err(), Some(SubscribeRefusal::NotNow));
}

#[test]
fn the_next_owner_learns_of_a_message_that_was_handled_before_an_earlier_change() {
    let mut rig = Rig::new();
    let process = rig.start(0, 5);
    rig.push("GUILD_ROLE_CREATE", GUILDS[0], 1);
    rig.push("MESSAGE_CREATE", GUILDS[0], 2);

    let acknowledgement = Acknowledgement { singles: vec![at(2)], ..Acknowledgement::default() };
    rig.backlog.queue(process.bot_shard).unwrap().acknowledge(&acknowledgement);

    assert_eq!(rig.backlog.handled_early(Sequence(0)), [Sequence(2)]);
}

#[test]
fn the_next_owner_learns_of_a_message_that_was_handled_out_of_order_while_another_bot_shard_waits()
{
    let mut rig = Rig::new();
    let process = rig.start(0, 5);
    rig.push("MESSAGE_CREATE", GUILDS[1], 1);
    rig.push("MESSAGE_CREATE", GUILDS[0], 1);

    let acknowledgement = Acknowledgement { singles: vec![at(2)], ..Acknowledgement::default() };
    rig.backlog.queue(process.bot_shard).unwrap().acknowledge(&acknowledgement);

    assert_eq!(rig.backlog.checkpoint(), Sequence(0));
    assert_eq!(rig.backlog.handled_early(Sequence(0)), [Sequence(2)]);
    assert_eq!(rig.backlog.handled_early(Sequence(2)), []);
}

#[test]
fn the_next_owner_learns_of_events_that_were_handled_in_order_while_another_bot_shard_waits() {
    let mut rig = Rig::new();
    let process = rig.start(0, 5);
    rig.push("MESSAGE_CREATE", GUILDS[1], 1);
    rig.push("GUILD_ROLE_CREATE", GUILDS[0], 1);
    rig.push("MESSAGE_CREATE", GUILDS[0], 2);

    rig.acknowledge(&process, 4, 3);

    assert_eq!(rig.backlog.checkpoint(), Sequence(0));
    assert_eq!(rig.backlog.handled_early(Sequence(0)), [Sequence(2), Sequence(3)]);
}

#[test]
fn the_next_owner_skips_no_event_that_was_dropped_or_freed() {
    let mut rig = Rig::new();
    rig.push("MESSAGE_CREATE", GUILDS[0], 2);
    rig.has_room_after(600, usize::MAX);
    assert_eq!(rig.dropped(), [(DropReason::Age, 2)]);
    assert_eq!(rig.backlog.handled_early(Sequence(0)), []);

    rig.push("MESSAGE_CREATE", GUILDS[0], 1);
    rig.backlog.free(rig.now);

    assert_eq!(rig.backlog.handled_early(Sequence(0)), []);
}

#[test]
fn a_process_that_gets_its_guilds_after_a_stopping_shard_has_settled_gets_no_events() {
    let mut rig = Rig::new();
    let process = rig.open((0, 5), Needs::Guilds, 0).unwrap();
    rig.push("MESSAGE_CREATE", GUILDS[0], 1);
    rig.push("INTERACTION_CREATE", GUILDS[0], 1);
    rig.backlog.stop();
    assert!(rig.backlog.settle(rig.now));

    rig.backlog.queue(process.bot_shard).unwrap().start(process.id, rig.now);

    assert_eq!((process.got(), rig.backlog.checkpoint()), (vec![], Sequence(0)));
}

#[test]
fn an_acknowledgement_after_a_stopping_shard_has_settled_lets_no_event_go() {
    for is_predecessor in [false, true] {
        let mut rig = Rig::new();
        let process = if is_predecessor { rig.predecessor(0) } else { rig.start(0, 5) };
        rig.push("MESSAGE_CREATE", GUILDS[0], 1);
        rig.backlog.stop();
        assert!(rig.backlog.settle(rig.now + Duration::from_secs(3)));
        rig.push("MESSAGE_CREATE", GUILDS[0], 1);

        let late = Acknowledgement { credit: 1_000, ..Acknowledgement::default() };
        rig.backlog.acknowledge((process.bot_shard, process.id), &late, rig.now);

        assert_eq!(process.got(), [1]);
    }
}

#[test]
fn an_interaction_that_was_lent_to_an_old_process_goes_to_no_new_one_of_any_total() {
    for (total, index) in [(2, 0), (3, 2)] {
        let mut rig = Rig::new();
        let old = rig.predecessor(0);
        rig.push("INTERACTION_CREATE", GUILDS[0], 1);
        rig.push("MESSAGE_CREATE", GUILDS[0], 1);
        rig.total = total;
        let new = rig.start(index, 6);

        rig.backlog.queue(new.bot_shard).unwrap().leave(old.id, rig.now);
        rig.backlog.end_former(|_| true, rig.now);

        assert_eq!((old.got(), new.got()), (vec![1, 2], vec![2]));
        assert_eq!(rig.dropped(), [(DropReason::Interaction, 1)]);
    }
}

#[test]
fn an_interaction_goes_to_one_process_at_most() {
    let mut rig = Rig::new();
    let old = rig.start(0, 5);
    rig.push("INTERACTION_CREATE", GUILDS[0], 1);

    let new = rig.start(0, 6);

    assert_eq!((old.got(), new.got()), (vec![1], vec![]));
    assert_eq!(rig.dropped(), [(DropReason::Interaction, 1)]);
}

#[test]
fn a_new_process_gets_each_guild_as_it_was_before_its_first_waiting_change() {
    let mut rig = Rig::new();
    let joined = GuildId(4 << 22);
    let left = GuildId(6 << 22);
    rig.push("MESSAGE_CREATE", GUILDS[0], 1);
    rig.push("GUILD_ROLE_CREATE", GUILDS[0], 2);
    rig.push("GUILD_CREATE", joined, 1);
    rig.push("GUILD_DELETE", left, 1);

    let listed = rig.start(0, 5).opening.list(vec![GUILDS[0], GUILDS[1], joined], [].into_iter());

    let before = |guild, sequence| ListedGuild { guild, before: Some(Sequence(sequence)) };
    assert_eq!(listed, [before(GUILDS[0], 2), before(left, 5)]);
}

#[test]
fn after_a_failover_guilds_are_shown_only_once_they_have_the_changes_that_a_process_has_handled() {
    let mut rig = Rig::after(10, None);
    let old = rig.subscribe((0, 5), Needs::Nothing, 11).unwrap();
    assert_eq!(rig.open((0, 5), Needs::Guilds, 11).err(), Some(SubscribeRefusal::NotNow));
    rig.acknowledge(&old, 11, 11);
    assert_eq!(rig.open((0, 6), Needs::Guilds, 0).err(), Some(SubscribeRefusal::NotNow));

    rig.push("GUILD_ROLE_CREATE", GUILDS[0], 1);

    let listed = rig.start(0, 6).opening.list(vec![GUILDS[0]], [].into_iter());
    assert_eq!(listed, [ListedGuild { guild: GUILDS[0], before: Some(Sequence(12)) }]);
}

#[test]
fn a_late_acknowledgement_takes_no_change_from_a_process_that_is_getting_its_guilds() {
    let mut rig = Rig::new();
    let old = rig.start(0, 5);
    rig.push("GUILD_ROLE_CREATE", GUILDS[0], 1);
    rig.push("MESSAGE_CREATE", GUILDS[0], 1);
    let new = rig.open((0, 6), Needs::Guilds, 0).unwrap();

    rig.acknowledge(&old, 2, 2);

    rig.backlog.queue(new.bot_shard).unwrap().start(new.id, rig.now);
    assert_eq!(new.got(), [1]);
}

#[test]
fn after_a_move_a_process_gets_its_guilds_anew_if_a_replaced_one_has_handled_later_events() {
    let mut rig = Rig::after(1, None);
    let old = rig.subscribe((0, 5), Needs::Nothing, 3).unwrap();
    rig.acknowledge(&old, 3, 2);

    assert_eq!(rig.subscribe((0, 6), Needs::Nothing, 1).err(), Some(SubscribeRefusal::Gap));
    assert!(rig.subscribe((0, 6), Needs::Nothing, 2).is_ok());
}

#[test]
fn after_a_move_a_late_acknowledgement_takes_no_change_from_the_next_process() {
    let mut rig = Rig::after(1, None);
    let old = rig.subscribe((0, 5), Needs::Nothing, 2).unwrap();
    let new = rig.subscribe((0, 6), Needs::Nothing, 1).unwrap();

    rig.acknowledge(&old, 2, 2);
    rig.push("GUILD_ROLE_CREATE", GUILDS[0], 1);

    assert_eq!(new.got(), [2]);
}

#[test]
fn a_full_backlog_waits_for_its_process_until_that_one_has_read_nothing_for_ten_seconds() {
    let mut rig = Rig::new();
    let process = rig.start(0, 5);
    rig.push("MESSAGE_CREATE", GUILDS[0], 10);
    let limit = rig.backlog.bytes() * 8 / 10;
    assert!(!rig.has_room_after(9, limit));
    rig.acknowledge(&process, 1, 0);
    assert!(!rig.has_room_after(9, limit));
    assert_eq!(rig.dropped(), []);

    assert!(rig.has_room_after(1, limit));

    assert!(matches!(process.deliveries.try_iter().last(), Some(Delivery::Overrun)));
    assert_eq!(rig.subscribe((0, 5), Needs::Nothing, 1).err(), Some(SubscribeRefusal::Gap));
    assert_eq!(rig.start(0, 6).got(), [7, 8, 9, 10]);
    assert_eq!(rig.dropped(), [(DropReason::Size, 6)]);
}

#[test]
fn events_without_a_process_are_dropped_after_ten_minutes() {
    let mut rig = Rig::new();
    rig.push("MESSAGE_CREATE", GUILDS[0], 2);
    rig.has_room_after(599, usize::MAX);
    rig.push("MESSAGE_CREATE", GUILDS[0], 1);
    assert_eq!(rig.dropped(), []);

    rig.has_room_after(1, usize::MAX);

    assert_eq!((rig.start(0, 5).got(), rig.dropped()), (vec![3], vec![(DropReason::Age, 2)]));
}

#[test]
fn the_next_owner_tells_a_process_which_of_its_unhandled_events_it_does_not_have() {
    let mut next = Rig::after(100, None);

    let hung = next.subscribe((0, 5), Needs::Nothing, 300).unwrap();
    let new = next.start(1, 6);

    let told = hung.deliveries.try_recv();
    assert!(matches!(told, Ok(Delivery::BeginsAfter(start)) if start == at(100)), "{told:?}");
    assert!(new.deliveries.try_recv().is_err());
}

#[test]
fn a_shard_that_starts_again_with_its_epoch_keeps_its_backlog_and_repeats_nothing() {
    let mut rig = Rig::new();
    let process = rig.start(0, 5);
    rig.push("MESSAGE_CREATE", GUILDS[0], 5);
    rig.acknowledge(&process, 3, 2);
    rig.backlog.end(rig.now);
    assert_eq!(rig.subscribe((0, 6), Needs::Guilds, 0).err(), Some(SubscribeRefusal::NotNow));

    assert!(!rig.backlog.go_on(epoch(2), rig.now));
    assert!(rig.backlog.go_on(epoch(1), rig.now));
    rig.taken = 1;
    rig.push("MESSAGE_CREATE", GUILDS[0], 5);

    assert_eq!(rig.backlog.shown_from(at(4)), Sequence(2));
    assert_eq!(rig.start(0, 6).got(), [3, 4, 5, 6]);
}

#[test]
fn a_paused_backlog_sends_nothing_and_keeps_its_subscriptions() {
    let mut rig = Rig::new();
    let process = rig.start(0, 5);

    rig.backlog.pause();
    rig.push("MESSAGE_CREATE", GUILDS[0], 1);
    rig.push("INTERACTION_CREATE", GUILDS[0], 1);
    assert!(process.got().is_empty());
    assert_eq!(rig.open((1, 6), Needs::Guilds, 0).err(), Some(SubscribeRefusal::NotNow));
    rig.backlog.resume(rig.now);

    assert_eq!(process.got(), [1, 2]);
}

#[test]
fn a_claim_that_returns_gets_exactly_the_interactions_that_it_has_not_written() {
    let mut rig = Rig::new();
    let lost = rig.start(0, 5);
    rig.push("INTERACTION_CREATE", GUILDS[0], 3);
    rig.backlog.queue(lost.bot_shard).unwrap().lose_reader(Delivery::Ended);

    let back = rig.subscribe((0, 5), Needs::Nothing, 1).unwrap();

    assert_eq!((lost.got(), back.got(), rig.dropped()), (vec![1, 2, 3], vec![2, 3], vec![]));
}

#[test]
fn a_predecessor_that_is_relieved_early_leaves_later_events_to_its_successor() {
    let mut rig = Rig::new();
    let old = rig.predecessor(0);
    rig.push("MESSAGE_CREATE", GUILDS[0], 1);

    rig.backlog.queue(old.bot_shard).unwrap().relieve(old.id);
    rig.push("MESSAGE_CREATE", GUILDS[0], 1);
    rig.acknowledge(&old, 1, 1);

    assert_eq!((old.got(), rig.start(0, 6).got()), (vec![1], vec![2]));
}

#[test]
fn a_stopping_shard_waits_for_a_predecessor_that_still_acknowledges() {
    let mut rig = Rig::new();
    let old = rig.predecessor(0);
    rig.push("MESSAGE_CREATE", GUILDS[0], 2);
    rig.wait(10);
    rig.acknowledge_lent(&old, &[1]);

    rig.backlog.stop();

    assert!(!rig.backlog.settle(rig.now));
    assert!(rig.backlog.settle(rig.now + Duration::from_secs(3)));
}

#[tokio::test(start_paused = true)]
async fn an_interaction_that_a_crashed_process_has_answered_does_not_count_as_dropped() {
    let mut rig = Rig::new();
    let interactions = Interactions::default();
    let backlogs = Backlogs::new(1 << 20, watch::Sender::default().subscribe());
    backlogs.follow_answers(interactions.clone());
    rig.start(0, 5);
    (1..=3).for_each(|id| rig.push_data("INTERACTION_CREATE", &format!(r#"{{"id":"{id}"}}"#)));
    interactions.note(1, InteractionStage::Accepted);

    rig.start(0, 6);
    backlogs.collect_dropped(&mut rig.backlog);
    backlogs.tidy();
    // Another node tells of this answer.
    interactions.note(2, InteractionStage::Answered);
    tokio::time::advance(ANSWER_KNOWN_WITHIN).await;
    backlogs.tidy();

    assert_eq!(backlogs.status()[&bot_shard(0)].dropped, 1);
}

#[test]
fn a_new_process_gets_no_event_older_than_the_backlog_time_except_for_interactions() {
    for (seconds, expected) in [(0, vec![2]), (5, vec![2, 3]), (20, vec![2, 1, 3])] {
        let mut rig = Rig::new();
        rig.backlog.time = Duration::from_secs(seconds);
        rig.push("MESSAGE_CREATE", GUILDS[0], 1);
        rig.push("INTERACTION_CREATE", GUILDS[0], 1);
        rig.now += Duration::from_secs(10);
        rig.push("MESSAGE_CREATE", GUILDS[0], 1);

        let got = rig.start(0, 5).got();

        assert_eq!(got, expected, "{seconds} s");
        let dropped: u64 = rig.dropped().iter().map(|(_, events)| events).sum();
        assert_eq!(dropped, 3 - expected.len() as u64);
    }
}

#[test]
fn without_a_backlog_a_deploy_and_a_process_that_goes_on_still_lose_no_change() {
    for has_predecessor in [true, false] {
        let mut rig = Rig::new();
        rig.backlog.time = Duration::ZERO;
        rig.push("MESSAGE_CREATE", GUILDS[1], 1);
        let _old = has_predecessor.then(|| rig.predecessor(0));
        rig.push("GUILD_ROLE_CREATE", GUILDS[0], 1);

        let process = rig.subscribe((0, 6), Needs::Guilds, u64::from(!has_predecessor)).unwrap();

        assert_eq!((process.got(), rig.dropped()), (vec![2], vec![]));
    }
}
