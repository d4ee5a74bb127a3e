//! Tests of the subscriptions, with one shard whose owner the test plays.

use super::*;
use crate::proxy::session::fixtures::{at, event};
use crate::relay::Inbox;

const SHARD: ShardId = ShardId(0);

struct Rig {
    subscriptions: Subscriptions,
    inbox: Inbox<ToEntry>,
    now: Instant,
}

struct Owner {
    subscribe: Subscribe,
    replies: Outlet<ToEntry>,
    inbox: Inbox<ToOwner>,
}

impl Rig {
    /// A session that has subscribed at node 1.
    fn new(needs: Needs) -> (Self, Owner) {
        let (sender, inbox) = mpsc::unbounded_channel();
        let bot_shard = BotShard::new(0, 1).unwrap();
        let subscriptions =
            Subscriptions::new(bot_shard, Epoch::default(), [SHARD].into_iter(), needs, sender);
        let mut rig = Self { subscriptions, inbox, now: Instant::now() };
        let owner = rig.follow(1).unwrap();
        (rig, owner)
    }

    /// Lets this node own the shard. Returns the new subscription, if there is one.
    fn follow(&mut self, node: u64) -> Option<Owner> {
        let mut owner = None;
        let open = |_, _, subscribe, replies| {
            let (sender, inbox) = mpsc::unbounded_channel();
            owner = Some(Owner { subscribe, replies, inbox });
            Outlet::new(&sender, 0)
        };
        let assignment = Assignment { node: NodeId(node), epoch: Epoch::default() };
        self.subscriptions.follow_owners(|_| Some(assignment), open, self.now);
        owner
    }

    fn take(&mut self, from: &Owner, message: ToEntry) -> Option<OwnerUpdate> {
        from.replies.send(message);
        self.subscriptions.take(self.inbox.try_recv().unwrap(), self.now)
    }

    fn deliver(&mut self, from: &Owner, delivery: Delivery) {
        self.take(from, ToEntry::Delivery(delivery));
    }

    fn write_two_and_handle_one(&mut self) {
        self.subscriptions.write(SHARD, &message(1), self.now);
        self.subscriptions.write(SHARD, &message(2), self.now);
        self.subscriptions.handle(vec![WrittenEvent {
            shard: SHARD,
            position: at(1),
            is_early: false,
        }]);
    }

    fn release(&mut self, last: LastMessage) -> bool {
        self.subscriptions.release(last, |_| false, self.now)
    }
}

impl Owner {
    fn received(&mut self) -> Vec<ToOwner> {
        std::iter::from_fn(|| self.inbox.try_recv().ok().and_then(|(_, message)| message)).collect()
    }
}

fn message(sequence: u64) -> WaitingEvent {
    event("MESSAGE_CREATE", sequence)
}

#[test]
fn a_new_owner_learns_how_far_the_process_has_come_and_the_old_one_is_ignored() {
    let (mut rig, old) = Rig::new(Needs::Nothing);
    rig.write_two_and_handle_one();
    rig.deliver(&old, Delivery::Event(message(3)));
    assert!(rig.follow(1).is_none());

    let new = rig.follow(2).unwrap();
    rig.deliver(&old, Delivery::Event(message(4)));

    assert_eq!((new.subscribe.written, new.subscribe.handled), (at(2), at(1)));
    assert!(rig.subscriptions.next_event().is_none());
}

#[test]
fn events_start_only_after_the_guilds_and_leave_out_what_those_contain() {
    let (mut rig, mut owner) = Rig::new(Needs::Guilds);
    let listing =
        Listing { ready: String::new(), guilds: Vec::new(), after: at(7), is_whole: true };
    assert_eq!(rig.subscriptions.listed(SHARD, listing), None);
    let (shard, listing) = rig.subscriptions.next_listing().unwrap();
    rig.subscriptions.start_loaded();
    assert!(owner.received().is_empty() && rig.subscriptions.lacks_guilds());

    rig.subscriptions.loaded(shard, listing.after, Needs::Nothing);
    rig.subscriptions.start_loaded();

    assert!(matches!(owner.received()[..], [ToOwner::Start]));
    assert_eq!(
        [7, 8].map(|sequence| rig.subscriptions.write(SHARD, &message(sequence), rig.now)),
        [false, true]
    );
}

#[test]
fn half_a_window_of_written_events_is_acknowledged_at_once() {
    let (mut rig, mut owner) = Rig::new(Needs::Nothing);
    let quarter = owner.subscribe.window / 4;
    let large =
        |sequence| WaitingEvent { raw: " ".repeat(quarter as usize).into(), ..message(sequence) };

    for sequence in 1..=3 {
        rig.subscriptions.write(SHARD, &large(sequence), rig.now);
    }

    assert!(
        matches!(&owner.received()[..], [ToOwner::Acknowledge(it)] if it.credit == 2 * quarter)
    );
}

#[test]
fn missed_events_bring_the_guilds_anew_even_after_a_resharding() {
    let (mut rig, owner) = Rig::new(Needs::Nothing);

    assert!(matches!(rig.take(&owner, ToEntry::Outdated), Some(OwnerUpdate::Outdated(SHARD))));
    rig.subscriptions.switch_to([ShardId(1)].into_iter());

    assert_eq!(rig.follow(1).unwrap().subscribe.needs, Needs::Guilds);
}

#[test]
fn missed_events_end_a_session_that_has_just_resumed() {
    let (mut rig, owner) = Rig::new(Needs::List);

    assert!(matches!(rig.take(&owner, ToEntry::Outdated), Some(OwnerUpdate::Unresumable)));
}

#[test]
fn a_release_follows_the_shard_until_an_owner_confirms_it() {
    let (mut rig, _old) = Rig::new(Needs::Nothing);
    rig.write_two_and_handle_one();
    assert!(!rig.release(LastMessage::Crashed));

    let mut new = rig.follow(2).unwrap();
    assert!(!rig.release(LastMessage::Crashed));
    rig.deliver(&new, Delivery::Event(message(3)));
    rig.take(&new, ToEntry::Done);

    assert!(rig.release(LastMessage::Crashed));
    assert!(matches!(
        &new.received()[..],
        [ToOwner::Acknowledge(it), ToOwner::Release { has_crashed: true }] if it.handled == at(1)
    ));
    assert!(rig.subscriptions.next_event().is_none() && rig.follow(3).is_none());
}

#[test]
fn a_relieved_predecessor_has_a_limited_time_for_its_last_events() {
    let (mut rig, owner) = Rig::new(Needs::Nothing);
    rig.release(LastMessage::Assist);
    rig.take(&owner, ToEntry::Done);
    assert_eq!(rig.subscriptions.relieved(|_| false, rig.now), []);

    rig.deliver(&owner, Delivery::Relieved);

    assert_eq!(rig.subscriptions.relieved(|_| true, rig.now), []);
    assert_eq!(rig.subscriptions.relieved(|_| false, rig.now), [SHARD]);
    assert_eq!(rig.subscriptions.relieved(|_| true, rig.now + RELIEVED_WITHIN), [SHARD]);
}

#[test]
fn an_interaction_overtakes_only_a_long_queue_of_unwritten_events() {
    for (waiting, overtakes) in [(3, false), (300, true)] {
        let (mut rig, owner) = Rig::new(Needs::Nothing);
        (1..=waiting).for_each(|nth| rig.deliver(&owner, Delivery::Event(message(nth))));

        rig.deliver(&owner, Delivery::Event(event("INTERACTION_CREATE", waiting + 1)));

        assert_eq!(rig.subscriptions.next_early_event().is_some(), overtakes);
    }
}

#[test]
fn an_owner_whose_backlog_overruns_before_it_has_listed_the_guilds_is_asked_again() {
    let (mut rig, slow) = Rig::new(Needs::Guilds);

    let update = rig.take(&slow, ToEntry::Delivery(Delivery::Overrun));

    assert!(matches!(update, Some(OwnerUpdate::Detached(SHARD))));
    assert_eq!(rig.follow(1).unwrap().subscribe.needs, Needs::Guilds);
}

#[test]
fn a_backlog_that_overruns_while_events_flow_ends_the_session() {
    let (mut rig, owner) = Rig::new(Needs::Nothing);

    let update = rig.take(&owner, ToEntry::Delivery(Delivery::Overrun));

    assert!(matches!(update, Some(OwnerUpdate::Overrun(SHARD))));
}

#[test]
fn a_channel_that_ends_while_an_old_process_answers_returns_only_with_the_start() {
    let (mut rig, owner) = Rig::new(Needs::Guilds);
    rig.subscriptions.loaded(SHARD, at(1), Needs::Nothing);
    rig.subscriptions.starts_later = true;

    rig.deliver(&owner, Delivery::Ended);

    assert!(rig.follow(1).is_none());
    rig.subscriptions.starts_later = false;
    assert_eq!(rig.follow(1).unwrap().subscribe.needs, Needs::Nothing);
}

#[test]
fn after_lending_a_new_owner_is_asked_for_guilds_until_an_event_has_come_without_waiting() {
    let needs = [1, 0].map(|waited_ms| {
        let (mut rig, _owner) = Rig::new(Needs::Nothing);
        rig.subscriptions.guard_lent_events();

        rig.subscriptions.write(SHARD, &WaitingEvent { waited_ms, ..message(1) }, rig.now);

        rig.follow(2).unwrap().subscribe.needs
    });

    assert_eq!(needs, [Needs::Guilds, Needs::Nothing]);
}

#[test]
fn after_lending_a_release_does_not_tell_a_new_owner_how_far_events_were_written() {
    for moves_first in [true, false] {
        let (mut rig, _owner) = Rig::new(Needs::Nothing);
        rig.write_two_and_handle_one();
        rig.subscriptions.guard_lent_events();
        if !moves_first {
            assert!(!rig.release(LastMessage::Crashed));
        }

        let mut new = rig.follow(2).unwrap();
        let is_confirmed = rig.release(LastMessage::Crashed);

        assert_eq!(new.subscribe.needs, Needs::Guilds);
        assert!(is_confirmed && new.received().is_empty() && rig.follow(2).is_none());
    }
}

#[test]
fn a_process_gets_its_guilds_anew_if_a_move_has_passed_events_that_no_owner_had_to_keep() {
    let is_outdated = [(false, 3), (false, 2), (true, 3)].map(|(are_kept, start)| {
        let (mut rig, _owner) = Rig::new(Needs::Nothing);
        rig.subscriptions.are_kept = are_kept;
        rig.write_two_and_handle_one();

        let new = rig.follow(2).unwrap();
        rig.deliver(&new, Delivery::BeginsAfter(at(start)));

        rig.follow(2).is_some_and(|again| again.subscribe.needs == Needs::Guilds)
    });

    assert_eq!(is_outdated, [true, false, false]);
}

#[test]
fn members_overtake_waiting_messages_but_no_change_of_their_guild() {
    let (mut rig, owner) = Rig::new(Needs::Nothing);
    rig.subscriptions.events_wait = true;
    let mut overtakes_after = |name, sequence| {
        rig.deliver(&owner, Delivery::Event(event(name, sequence)));
        rig.deliver(&owner, Delivery::Event(event("GUILD_MEMBERS_CHUNK", sequence + 1)));
        (rig.subscriptions.next_early_event().is_some(), rig.subscriptions.delays_members())
    };

    assert_eq!(overtakes_after("MESSAGE_CREATE", 1), (true, false));
    assert_eq!(overtakes_after("GUILD_MEMBER_ADD", 3), (false, true));
}

#[test]
fn a_refused_request_and_a_half_full_window_hold_members_back() {
    let large = WaitingEvent { raw: " ".repeat(1 << 20).into(), ..message(1) };
    for waiting in [event("RATE_LIMITED", 1), large] {
        let (mut rig, owner) = Rig::new(Needs::Nothing);
        rig.subscriptions.events_wait = true;

        rig.deliver(&owner, Delivery::Event(waiting));

        assert!(rig.subscriptions.delays_members());
    }
}
