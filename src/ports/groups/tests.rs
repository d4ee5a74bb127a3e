//! Tests of which consumer gets an event, and when the event counts as handled.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use proptest::prelude::*;
use tokio::{
    sync::{Notify, oneshot},
    time::Instant,
};
use tokio_util::sync::CancellationToken;

use super::{
    group::Group,
    members::WantedEvents,
    offer::{DeliverableEvent, Offer, OfferOutcome},
    pool::{COPIES_BYTES_MAX, ConsumerId, GROUPS_MAX, Missed, NotJoined, Offered, Pool},
};
use apolo_base::model::{Epoch, Sequence, SessionNumber, ShardId};
use apolo_consensus::lease::Fence;
use apolo_discord::gateway::EventName;
use apolo_discord::guilds::GuildCopy;
use apolo_shards::bot::Event;

fn now() -> Instant {
    Instant::now()
}

fn group(name: &str) -> Group {
    Group::new(name).expect("a name")
}

fn pool(required: &[&str]) -> Pool {
    Pool::new(required.iter().map(|name| group(name)).collect(), 0, now())
}

fn deliverable(shard: u32, name: &str) -> DeliverableEvent {
    DeliverableEvent {
        event: Event::undecoded(EventName::new(name), Arc::new(String::new())),
        shard: ShardId(shard),
        session: SessionNumber(1),
        sequence: Sequence(1),
        epoch: Epoch::default(),
        redelivered: false,
        fence: Fence::default(),
        guilds: GuildCopy::none().reader(),
        stopping: CancellationToken::new(),
        over: CancellationToken::new(),
    }
}

/// An offered event, and the receiver of its outcome.
struct Given {
    offer: Arc<Offer>,
    settled: oneshot::Receiver<OfferOutcome>,
}

impl Given {
    fn number(&self) -> u64 {
        self.offer.number
    }

    fn settled(&mut self) -> Option<OfferOutcome> {
        self.settled.try_recv().ok()
    }
}

fn give(pool: &mut Pool, shard: u32) -> Given {
    give_event(pool, deliverable(shard, "MESSAGE_CREATE"))
}

fn give_event(pool: &mut Pool, deliverable: DeliverableEvent) -> Given {
    let Offered { offer, settled, wants_copies } =
        pool.offer(deliverable).expect("a group wants it");
    if wants_copies {
        let lane = (offer.deliverable.shard, offer.deliverable.event.guild());
        pool.copy(&offer, lane);
    }
    Given { offer, settled }
}

/// The payload of a message in a guild.
fn message(guild: u64) -> Arc<String> {
    Arc::new(format!(r#"{{"d":{{"guild_id":"{guild}"}}}}"#))
}

fn give_raw(pool: &mut Pool, shard: u32, raw: &Arc<String>) -> Given {
    let event = Event::undecoded(EventName::new("MESSAGE_CREATE"), Arc::clone(raw));
    give_event(pool, DeliverableEvent { event, ..deliverable(shard, "MESSAGE_CREATE") })
}

fn join(pool: &mut Pool, id: u64, name: &str) -> ConsumerId {
    join_with(pool, id, name, WantedEvents::All, 100)
}

fn join_with(
    pool: &mut Pool,
    id: u64,
    name: &str,
    wanted: WantedEvents,
    window: usize,
) -> ConsumerId {
    let id = ConsumerId(id);
    pool.join(id, group(name), wanted, window, Arc::new(Notify::new()), now())
        .expect("there is room");
    id
}

/// The numbers of all events that the consumer gets now, and whether each was sent before.
fn taken(pool: &mut Pool, id: ConsumerId) -> Vec<(u64, bool)> {
    std::iter::from_fn(|| pool.take(id, now()))
        .map(|handed| (handed.offer.number, handed.again))
        .collect()
}

#[test]
fn without_a_group_to_wait_for_events_pass() {
    let mut pool = pool(&[]);

    assert!(pool.offer(deliverable(0, "MESSAGE_CREATE")).is_none());
}

#[test]
fn an_event_waits_for_a_required_group_and_is_handled_once_it_is_acknowledged() {
    let mut pool = pool(&["bot"]);
    let mut event = give(&mut pool, 0);

    let bot = join(&mut pool, 1, "bot");

    assert_eq!(taken(&mut pool, bot), [(event.number(), false)]);
    assert_eq!(event.settled(), None);
    assert!(pool.acknowledge(bot, event.number(), None, now()).is_some());
    assert_eq!(event.settled(), Some(OfferOutcome::Handled(Ok(()))));
    assert!(pool.acknowledge(bot, event.number(), None, now()).is_none(), "once is enough");
}

#[test]
fn every_group_gets_an_event_and_one_consumer_of_each() {
    let mut pool = pool(&["bot"]);
    let one = join(&mut pool, 1, "bot");
    let two = join(&mut pool, 2, "bot");
    let audit = join(&mut pool, 3, "audit");

    let mut event = give(&mut pool, 0);

    let bots = [taken(&mut pool, one), taken(&mut pool, two)].concat();
    assert_eq!(bots, [(event.number(), false)]);
    assert_eq!(taken(&mut pool, audit), [(event.number(), false)]);
    let number = event.number();
    let had = |pool: &mut Pool, id| pool.acknowledge(id, number, None, now()).is_some();
    assert!(had(&mut pool, one) ^ had(&mut pool, two));
    assert_eq!(event.settled(), Some(OfferOutcome::Handled(Ok(()))), "nothing waits for the copy");
    assert!(
        pool.acknowledge(audit, number, Some("full"), now()).is_some_and(|handed| handed.is_copy())
    );
}

#[test]
fn shards_are_spread_evenly_and_each_stays_with_its_consumer() {
    let mut pool = pool(&["bot"]);
    let one = join(&mut pool, 1, "bot");
    let two = join(&mut pool, 2, "bot");
    let mut whose = BTreeMap::new();
    for shard in [0, 2, 4, 6, 0, 2, 4, 6] {
        give(&mut pool, shard);
        for id in [one, two] {
            for _ in taken(&mut pool, id) {
                assert_eq!(*whose.entry(shard).or_insert(id), id, "shard {shard}");
            }
        }
    }

    assert_eq!(whose.values().filter(|id| **id == one).count(), 2);

    let three = join(&mut pool, 3, "bot");
    let four = join(&mut pool, 4, "bot");
    let counts = [one, two, three, four].map(|id| {
        let shards = [0, 2, 4, 6].map(ShardId);
        let all = BTreeSet::from([one, two, three, four]);
        shards.iter().filter(|shard| pool.holder(**shard, &all) == Some(id)).count()
    });
    assert_eq!(counts, [1; 4]);
}

#[test]
fn events_of_a_consumer_that_leaves_go_to_others_in_order_and_sent_ones_are_marked() {
    let mut pool = pool(&["bot"]);
    let one = join(&mut pool, 1, "bot");
    let events = [give(&mut pool, 0), give(&mut pool, 0), give(&mut pool, 0)];
    assert_eq!(pool.take(one, now()).map(|handed| handed.offer.number), Some(events[0].number()));

    let two = join(&mut pool, 2, "bot");
    pool.leave(one, now());

    let expected =
        [(events[0].number(), true), (events[1].number(), false), (events[2].number(), false)];
    assert_eq!(taken(&mut pool, two), expected);
}

#[test]
fn an_event_waits_after_the_last_consumer_leaves_only_in_a_required_group() {
    let mut pool = pool(&["bot"]);
    let bot = join(&mut pool, 1, "bot");
    let audit = join(&mut pool, 2, "audit");
    let mut event = give(&mut pool, 0);
    assert_eq!([taken(&mut pool, bot).len(), taken(&mut pool, audit).len()], [1, 1]);

    pool.leave(audit, now());
    pool.leave(bot, now());

    assert_eq!(event.settled(), None);
    let back = join(&mut pool, 3, "bot");
    assert_eq!(taken(&mut pool, back), [(event.number(), true)]);
    assert!(pool.acknowledge(back, event.number(), None, now()).is_some());
    assert_eq!(event.settled(), Some(OfferOutcome::Handled(Ok(()))));
}

#[test]
fn a_shard_that_stops_leaves_unsent_events_to_its_next_owner() {
    let mut pool = pool(&["bot"]);
    let mut waits = give(&mut pool, 0);
    waits.offer.deliverable.stopping.cancel();
    pool.stop(&waits.offer);
    assert_eq!(waits.settled(), Some(OfferOutcome::Unhandled));

    let bot = join(&mut pool, 1, "bot");
    assert!(pool.withdraw(waits.number()).is_empty());
    let mut given = give(&mut pool, 0);
    assert_eq!(taken(&mut pool, bot), [(given.number(), false)]);
    given.offer.deliverable.stopping.cancel();
    pool.stop(&given.offer);
    assert_eq!(given.settled(), None, "its consumer may still finish it");
    pool.leave(bot, now());
    assert_eq!(given.settled(), Some(OfferOutcome::Unhandled));
}

#[test]
fn withdrawing_an_event_forgets_it_and_returns_the_consumer_that_had_it() {
    let mut pool = pool(&["bot"]);
    let bot = join(&mut pool, 1, "bot");
    let sent = give(&mut pool, 0);
    let unsent = give(&mut pool, 0);
    assert!(pool.take(bot, now()).is_some());

    assert_eq!(pool.withdraw(sent.number()), [bot]);
    assert!(pool.withdraw(unsent.number()).is_empty());

    assert!(pool.take(bot, now()).is_none());
    assert!(pool.acknowledge(bot, sent.number(), None, now()).is_none());
    let standing = &pool.standing(now())[&group("bot")];
    assert_eq!((standing.waiting, standing.unacknowledged), (0, 0));
}

#[test]
fn a_consumer_has_no_more_unacknowledged_than_its_window() {
    let mut pool = pool(&["bot"]);
    let bot = join_with(&mut pool, 1, "bot", WantedEvents::All, 2);
    let events: Vec<_> = (0..5).map(|_| give(&mut pool, 0)).collect();

    assert_eq!(taken(&mut pool, bot).len(), 2);
    assert!(pool.acknowledge(bot, events[1].number(), None, now()).is_some());
    assert_eq!(taken(&mut pool, bot), [(events[2].number(), false)]);
}

#[test]
fn nothing_is_sent_for_a_shard_behind_its_fence() {
    let mut pool = pool(&["bot"]);
    let bot = join(&mut pool, 1, "bot");
    let event = give(&mut pool, 0);

    event.offer.deliverable.fence.take_down();

    assert!(pool.take(bot, now()).is_none());
}

#[test]
fn a_type_that_no_consumer_of_a_group_wants_is_handled_without_it() {
    let mut pool = pool(&["bot"]);
    let wanted = WantedEvents::Named(BTreeSet::from(["MESSAGE_CREATE".into()]));
    let mut early =
        pool.offer(deliverable(0, "TYPING_START")).expect("nobody has said yet").settled;
    let bot = join_with(&mut pool, 1, "bot", wanted, 10);

    assert_eq!(early.try_recv(), Ok(OfferOutcome::Handled(Ok(()))));
    assert!(pool.offer(deliverable(0, "TYPING_START")).is_none());
    give(&mut pool, 0);
    assert_eq!(taken(&mut pool, bot).len(), 1);
}

#[test]
fn a_group_speaks_with_one_voice() {
    let mut pool = pool(&["bot"]);
    let one = join(&mut pool, 1, "bot");
    let wanted = WantedEvents::Named(BTreeSet::from(["MESSAGE_CREATE".into()]));

    let joined =
        pool.join(ConsumerId(2), group("bot"), wanted.clone(), 1, Arc::new(Notify::new()), now());
    assert_eq!(joined, Err(NotJoined::OtherEvents));

    pool.leave(one, now());
    pool.join(ConsumerId(2), group("bot"), wanted, 1, Arc::new(Notify::new()), now())
        .expect("nobody else is there");
}

#[test]
fn a_consumer_that_subscribes_again_keeps_its_events() {
    let mut pool = pool(&["audit"]);
    let audit = join(&mut pool, 1, "audit");
    let mut sent = give(&mut pool, 0);
    let mut unsent = give(&mut pool, 0);
    assert!(pool.take(audit, now()).is_some());

    join(&mut pool, 1, "audit");

    assert_eq!((sent.settled(), unsent.settled()), (None, None));
    assert_eq!(taken(&mut pool, audit), [(unsent.number(), false)]);
    assert!(pool.acknowledge(audit, sent.number(), None, now()).is_some());
    assert_eq!(sent.settled(), Some(OfferOutcome::Handled(Ok(()))));
}

#[test]
fn a_consumer_that_unsubscribes_finishes_its_sent_events_and_the_rest_go_to_others() {
    let mut pool = pool(&["bot"]);
    let one = join(&mut pool, 1, "bot");
    let mut sent = give(&mut pool, 0);
    let unsent = give(&mut pool, 0);
    assert!(pool.take(one, now()).is_some());
    let two = join(&mut pool, 2, "bot");

    pool.drain(one, now());

    assert_eq!(taken(&mut pool, two), [(unsent.number(), false)]);
    give(&mut pool, 0);
    assert_eq!((taken(&mut pool, one).len(), taken(&mut pool, two).len()), (0, 1));
    assert!(pool.acknowledge(one, sent.number(), None, now()).is_some());
    assert_eq!(sent.settled(), Some(OfferOutcome::Handled(Ok(()))));
}

#[test]
fn a_group_that_no_event_waits_for_holds_up_nothing_and_is_told_what_it_missed() {
    const EVENT: usize = 1024 * 1024;
    let raw = Arc::new("x".repeat(EVENT));
    let mut pool = pool(&["bot"]);
    let began = now();
    let bot = join(&mut pool, 1, "bot");
    let onlooker = join(&mut pool, 2, "onlooker");
    let count = 2 * COPIES_BYTES_MAX / EVENT;

    for _ in 0..count {
        let mut event = give_raw(&mut pool, 0, &raw);
        assert_eq!(taken(&mut pool, bot), [(event.number(), false)]);
        assert!(pool.acknowledge(bot, event.number(), None, now()).is_some());
        assert_eq!(event.settled(), Some(OfferOutcome::Handled(Ok(()))));
        pool.take(onlooker, began);
    }

    let standing = pool.standing(now()).remove(&group("onlooker")).expect("it is there");
    let kept = standing.waiting + standing.unacknowledged;
    assert!(kept * EVENT <= COPIES_BYTES_MAX && kept > count / 3, "{standing:?}");
    assert_eq!(standing.missed as usize, count - kept);
    let missed = Missed { events: standing.missed, notices: 0 };
    assert_eq!(pool.missed(onlooker, began), Some(missed));
    assert_eq!(pool.missed(onlooker, began), None, "once");
    assert_eq!(pool.missed_to_log(began), Some((group("onlooker"), standing.missed)));
    assert_eq!(pool.missed_to_log(began), None);
}

#[test]
fn unacknowledged_events_are_also_bounded_in_bytes() {
    const EVENT: usize = 1024 * 1024;
    let raw = Arc::new("x".repeat(EVENT));
    let mut pool = pool(&["bot"]);
    let onlooker = join_with(&mut pool, 1, "onlooker", WantedEvents::All, 60_000);

    let mut sent = 0;
    for shard in 0..(COPIES_BYTES_MAX / EVENT) as u32 {
        give_raw(&mut pool, shard, &raw);
        sent += taken(&mut pool, onlooker).len();
    }

    assert!(sent * EVENT <= COPIES_BYTES_MAX / 2 + EVENT, "{sent} were sent");
}

#[test]
fn a_copy_waits_for_the_last_one_of_its_guild_and_for_no_other() {
    let mut pool = pool(&[]);
    let audit = join(&mut pool, 1, "audit");
    let [one, two, three, other] =
        [7, 7, 7, 8].map(|guild| give_raw(&mut pool, 0, &message(guild)).number());

    assert_eq!(taken(&mut pool, audit), [(one, false), (other, false)]);
    assert!(pool.acknowledge(audit, one, None, now()).is_some());
    assert_eq!(taken(&mut pool, audit), [(two, false)]);
    let next = join(&mut pool, 2, "audit");
    pool.leave(audit, now());

    assert_eq!(taken(&mut pool, next), [(two, true), (other, true)]);
    assert!(pool.acknowledge(next, two, None, now()).is_some());
    assert_eq!(taken(&mut pool, next), [(three, false)]);
}

#[test]
fn a_copy_is_missed_only_where_no_other_node_offers_it_again() {
    let mut pool = pool(&["bot"]);
    let bot = join(&mut pool, 1, "bot");
    let audit = join(&mut pool, 2, "audit");
    let handled = give(&mut pool, 0);
    let unhandled = give(&mut pool, 0);
    assert_eq!(taken(&mut pool, bot).len(), 2);
    assert!(pool.acknowledge(bot, handled.number(), None, now()).is_some());

    handled.offer.deliverable.over.cancel();
    unhandled.offer.deliverable.over.cancel();

    assert!(taken(&mut pool, audit).is_empty());
    assert_eq!(pool.standing(now())[&group("audit")].missed, 1);
}

#[test]
fn a_group_that_stops_the_bot_is_known_with_its_time() {
    let mut pool = pool(&["bot"]);
    let began = now();
    let after = |seconds| began + Duration::from_secs(seconds);
    let stands = |pool: &Pool, at| {
        let standing = pool.standing(after(at)).remove(&group("bot")).expect("it is required");
        let seconds = |span: Option<Duration>| span.map(|span| span.as_secs());
        (seconds(standing.absent), seconds(standing.stalled))
    };
    assert_eq!(stands(&pool, 5).0, Some(5));

    let bot = join(&mut pool, 1, "bot");
    let events = [give(&mut pool, 0), give(&mut pool, 0)];
    assert!(pool.take(bot, after(10)).is_some() && pool.take(bot, after(10)).is_some());
    assert_eq!(stands(&pool, 30), (None, Some(20)));
    assert!(pool.acknowledge(bot, events[0].number(), None, after(40)).is_some());
    assert_eq!(stands(&pool, 50), (None, Some(10)));
    pool.leave(bot, after(60));

    assert_eq!(stands(&pool, 70), (Some(10), None));
}

#[test]
fn groups_are_bounded() {
    let mut pool = pool(&[]);
    for nth in 0..GROUPS_MAX as u64 {
        join(&mut pool, nth, &format!("group-{nth}"));
    }

    let joined = pool.join(
        ConsumerId(99),
        group("more"),
        WantedEvents::All,
        1,
        Arc::new(Notify::new()),
        now(),
    );
    assert_eq!(joined, Err(NotJoined::TooMany));

    pool.leave(ConsumerId(0), now());
    join(&mut pool, 99, "more");
}

/// A step of the property test.
#[derive(Clone, Debug)]
enum Step {
    Give(u32),
    Join(u64, bool),
    Leave(u64),
    Take(u64),
    Acknowledge(u64, u64),
    Withdraw(u64),
    Stop(u64),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        4 => (0..4_u32).prop_map(Step::Give),
        2 => (0..4_u64, any::<bool>()).prop_map(|(id, first)| Step::Join(id, first)),
        1 => (0..4_u64).prop_map(Step::Leave),
        4 => (0..4_u64).prop_map(Step::Take),
        4 => (0..4_u64, 1..40_u64).prop_map(|(id, number)| Step::Acknowledge(id, number)),
        1 => (1..40_u64).prop_map(Step::Withdraw),
        1 => (1..40_u64).prop_map(Step::Stop),
    ]
}

proptest! {
    /// For any sequence of steps: an event of the required group is handled only when one of its consumers acknowledges
    /// it, no two consumers have it at the same time, and no event is lost.
    #[test]
    fn an_event_is_handled_by_an_acknowledgement_and_nothing_else(steps in prop::collection::vec(step(), 0..200)) {
        let mut pool = pool(&["bot"]);
        let mut events: BTreeMap<u64, Given> = BTreeMap::new();
        let mut groups: BTreeMap<u64, bool> = BTreeMap::new();
        let mut owed: BTreeMap<u64, BTreeSet<u64>> = BTreeMap::new();
        let mut acknowledged = BTreeSet::new();
        for step in steps {
            match step {
                Step::Give(shard) => {
                    let event = give(&mut pool, shard);
                    events.insert(event.number(), event);
                }
                Step::Join(id, first) => {
                    join(&mut pool, id, if first { "bot" } else { "audit" });
                    if groups.insert(id, first) != Some(first) {
                        owed.remove(&id);
                    }
                }
                Step::Leave(id) => {
                    pool.leave(ConsumerId(id), now());
                    groups.remove(&id);
                    owed.remove(&id);
                }
                Step::Take(id) => {
                    if let Some(handed) = pool.take(ConsumerId(id), now()) {
                        let number = handed.offer.number;
                        let mates = owed.iter().filter(|(other, _)| groups.get(other) == groups.get(&id));
                        for (_, theirs) in mates {
                            prop_assert!(!theirs.contains(&number), "two have {number}");
                        }
                        owed.entry(id).or_default().insert(number);
                    }
                }
                Step::Acknowledge(id, number) => {
                    let had = owed.get_mut(&id).is_some_and(|own| own.remove(&number));
                    prop_assert_eq!(pool.acknowledge(ConsumerId(id), number, None, now()).is_some(), had);
                    if had && groups.get(&id) == Some(&true) {
                        acknowledged.insert(number);
                    }
                }
                Step::Withdraw(number) => {
                    let expected: BTreeSet<u64> =
                        owed.iter().filter(|(_, own)| own.contains(&number)).map(|(id, _)| *id).collect();
                    let named: BTreeSet<u64> = pool.withdraw(number).iter().map(|id| id.0).collect();
                    prop_assert_eq!(named, expected);
                    owed.values_mut().for_each(|own| own.retain(|one| *one != number));
                    events.remove(&number);
                }
                Step::Stop(number) => {
                    if let Some(event) = events.get(&number) {
                        event.offer.deliverable.stopping.cancel();
                        pool.stop(&event.offer);
                    }
                }
            }
            for (number, event) in &mut events {
                match event.settled() {
                    Some(OfferOutcome::Handled(_)) => prop_assert!(acknowledged.contains(number)),
                    Some(OfferOutcome::Unhandled) => {
                        prop_assert!(event.offer.deliverable.stopping.is_cancelled());
                    }
                    None => {}
                }
            }
        }
        // A consumer that joins now gets all events that are left.
        for id in groups.keys() {
            pool.leave(ConsumerId(*id), now());
        }
        let last = join_with(&mut pool, 100, "bot", WantedEvents::All, 1_000);
        let left: BTreeSet<u64> = taken(&mut pool, last).into_iter().map(|(number, _)| number).collect();
        for (number, event) in &mut events {
            let stopped = event.offer.deliverable.stopping.is_cancelled();
            prop_assert!(acknowledged.contains(number) || left.contains(number) || stopped, "{number} is lost");
        }
    }
}
