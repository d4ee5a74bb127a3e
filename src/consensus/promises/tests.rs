//! Tests of the rules, without a network.

use std::{collections::BTreeMap, time::Duration};

use super::{
    book::PromiseBook,
    renewal::promised_by_quorum,
    suspicion::{Suspicion, Verdict},
    wire::{Hearing, Renewal, VoterAnswer, VoterRequest},
};
use crate::lease::{Moment, Timing};
use crate::raft::{Electorate, MembershipId};
use crate::state::{Command, NodeLoss, Outcome, State};
use apolo_base::codec::recorded;
use apolo_base::model::{BootEpoch, ClusterId, Format, LogIndex, NodeId};

const LIFE: NodeLoss = NodeLoss { node: NodeId(3), boot: BootEpoch(1), losses: 0 };
const MEMBERSHIP: MembershipId = MembershipId { term: 1, index: LogIndex(1) };
const RENEWAL: Renewal = Renewal { life: LIFE, membership: MEMBERSHIP, applied: LogIndex(5) };

const fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

fn at(count: u64) -> Moment {
    Moment::NEVER + ms(100_000 + count)
}

fn electorate(sets: &[[u64; 3]]) -> Electorate {
    let sets = sets.iter().map(|set| set.map(NodeId).into()).collect();
    Electorate { id: MEMBERSHIP, sets, committed: MEMBERSHIP.index, is_alone: false }
}

/// The first of three voters.
struct Rig {
    book: PromiseBook,
    state: State,
    electorate: Electorate,
}

impl Rig {
    fn new(boot: u64) -> Self {
        let book = PromiseBook::new(NodeId(1), BootEpoch(boot), Timing::LAN, at(0));
        let mut rig = Self { book, state: State::default(), electorate: electorate(&[[1, 2, 3]]) };
        rig.apply(Command::Form { cluster: ClusterId::mint() });
        rig.apply(Command::RaiseFormat(Format::MAX));
        for node in (1..=3).map(NodeId) {
            rig.apply(Command::StartNode { node, name: node.to_string(), boot: BootEpoch(1) });
        }
        rig
    }

    fn apply(&mut self, command: Command) {
        assert_eq!(
            self.state.apply(LogIndex(self.state.applied().0 + 1), command),
            Outcome::Applied
        );
    }

    fn renew(&mut self, now: u64, renewal: Renewal) -> VoterAnswer {
        self.book.renew(at(now), renewal, &self.state, Some(&self.electorate))
    }

    fn hearing(&self, now: u64) -> Hearing {
        self.book.hearing(at(now), LIFE, &self.state)
    }
}

#[test]
fn once_a_loss_has_begun_a_voter_refuses_and_says_when_its_last_promise_ends() {
    let mut rig = Rig::new(1);
    assert_eq!(rig.renew(1_000, RENEWAL), VoterAnswer::Promised);
    assert_eq!(rig.hearing(9_000).last_promise_left, None);

    rig.apply(Command::BeginLoss(LIFE));

    assert_eq!(rig.renew(1_250, RENEWAL), VoterAnswer::Refused);
    assert_eq!(rig.hearing(1_500).last_promise_left, Some(ms(1_600)));
}

#[test]
fn a_node_that_is_back_gets_promises_only_when_it_knows_of_its_loss() {
    let mut rig = Rig::new(1);
    let life = NodeLoss { losses: 1, ..LIFE };
    rig.apply(Command::BeginLoss(LIFE));
    rig.apply(Command::LoseNode { loss: LIFE, reports: Vec::new(), moves: Vec::new() });
    rig.apply(Command::ReturnNode(life));

    assert_eq!(rig.renew(0, RENEWAL), VoterAnswer::Ended);
    assert_eq!(rig.renew(0, Renewal { life, ..RENEWAL }), VoterAnswer::Promised);
}

#[test]
fn a_restarted_voter_waits_for_its_own_start_and_counts_as_having_just_promised() {
    let mut rig = Rig::new(2);
    assert_eq!(rig.renew(50, RENEWAL), VoterAnswer::Refused);

    rig.apply(Command::BeginLoss(LIFE));

    assert_eq!(rig.hearing(100).last_promise_left, Some(ms(2_000)));
}

#[test]
fn a_voter_refuses_another_membership_and_while_it_has_not_applied_its_own() {
    let mut rig = Rig::new(1);
    let membership = MembershipId { term: 1, index: LogIndex(9) };
    assert_eq!(rig.renew(0, Renewal { membership, ..RENEWAL }), VoterAnswer::Refused);

    rig.electorate.id = membership;
    rig.electorate.committed = membership.index;

    assert_eq!(rig.renew(0, Renewal { membership, ..RENEWAL }), VoterAnswer::Refused);
}

#[test]
fn a_node_lags_until_it_has_applied_what_the_voter_had() {
    let mut rig = Rig::new(1);
    rig.apply(Command::Unhalt);

    for now in [0, 1_500, 3_000] {
        assert_eq!(rig.renew(now, RENEWAL), VoterAnswer::Promised);
    }
    assert_eq!(rig.hearing(3_000).lag, ms(3_000));

    rig.renew(3_250, Renewal { applied: LogIndex(6), ..RENEWAL });
    assert_eq!(rig.hearing(3_250).lag, ms(0));
}

#[test]
fn a_lease_counts_from_the_oldest_promise_that_a_majority_of_each_set_needs() {
    let promises = BTreeMap::from(
        [(1, 900), (2, 500), (4, 100)].map(|(voter, sent)| (NodeId(voter), at(sent))),
    );
    let since = |sets| promised_by_quorum(&promises, &electorate(sets));

    assert_eq!(since(&[[1, 2, 3]]), Some(at(500)));
    assert_eq!(since(&[[1, 2, 3], [1, 3, 4]]), Some(at(100)));
    assert_eq!(since(&[[1, 3, 5]]), None);
}

const fn silent(count: u64) -> Hearing {
    Hearing { life: LIFE, silence: ms(count), lag: ms(0), last_promise_left: None }
}

/// The verdict after the first voters have said this. The first of them leads, and older leases end at 1,000.
fn verdict(suspicion: &mut Suspicion, now: u64, said: &[Hearing]) -> Option<Verdict> {
    for (voter, hearing) in (1..).zip(said) {
        suspicion.note(NodeId(voter), at(now), at(now), hearing);
    }
    suspicion.judge(at(now), &Timing::LAN, &said[0], &electorate(&[[1, 2, 3]]), at(1_000))
}

#[test]
fn the_leader_looks_often_before_a_node_can_become_suspicious() {
    assert!(silent(749).stays_sound(&Timing::LAN));
    assert!(!silent(750).stays_sound(&Timing::LAN));
    assert!(!Hearing { lag: ms(1_750), ..silent(0) }.stays_sound(&Timing::LAN));
    assert!(!Hearing { silence: Duration::MAX, ..silent(0) }.stays_sound(&Timing::LAN));
}

#[test]
fn a_loss_begins_after_a_lease_of_silence_unless_another_voter_hears_the_node() {
    let it = &mut Suspicion::default();

    assert_eq!(verdict(it, 1_000, &[silent(1_000); 2]), None);
    assert_eq!(verdict(it, 1_999, &[silent(1_999); 2]), None);
    assert_eq!(verdict(it, 2_000, &[silent(2_000); 2]), Some(Verdict::Silent));
    assert_eq!(
        verdict(it, 2_000, &[silent(2_000), silent(100)]),
        Some(Verdict::HeardBy(NodeId(2)))
    );
}

#[test]
fn silence_counts_anew_when_a_quorum_returns() {
    let it = &mut Suspicion::default();
    verdict(it, 1_000, &[silent(1_000); 2]);

    assert_eq!(verdict(it, 9_000, &[silent(9_000)]), None);
    assert_eq!(verdict(it, 10_000, &[silent(10_000); 2]), None);
    assert_eq!(verdict(it, 11_999, &[silent(11_999); 2]), None);
    assert_eq!(verdict(it, 12_000, &[silent(12_000); 2]), Some(Verdict::Silent));
}

#[test]
fn the_previous_leader_is_lost_sooner_than_others_only_if_the_election_has_followed_its_silence() {
    for (silence, grace) in [(2_000, 600), (9_999, 600), (10_000, 2_000), (70_000, 2_000)] {
        let it = &mut Suspicion::default();
        it.is_predecessor = true;
        let after = |span: u64| verdict(it, 100_000 + span, &[silent(silence + span); 2]);

        assert_eq!([0, grace - 1, grace].map(after), [None, None, Some(Verdict::Silent)]);
    }
}

#[test]
fn the_loss_of_a_node_that_renews_but_lags_begins_after_two_leases() {
    let lagging =
        |lag| verdict(&mut Suspicion::default(), 0, &[Hearing { lag: ms(lag), ..silent(0) }; 2]);

    assert_eq!([3_999, 4_000].map(lagging), [None, Some(Verdict::Lagging)]);
}

#[test]
fn a_node_is_lost_only_when_the_promises_of_a_quorum_and_all_older_leases_have_ended() {
    let left = |count| Hearing { last_promise_left: Some(ms(count)), ..silent(5_000) };
    assert_eq!(verdict(&mut Suspicion::default(), 999, &[left(0); 2]), None);
    let it = &mut Suspicion::default();

    assert_eq!(verdict(it, 1_000, &[left(0), silent(5_000)]), None);
    assert_eq!(verdict(it, 1_000, &[left(0), left(700)]), None);
    assert_eq!(verdict(it, 1_699, &[left(0)]), None);
    assert_eq!(verdict(it, 1_700, &[left(0)]), Some(Verdict::Lost));
}

#[test]
fn every_message_of_version_1_is_still_read_and_written_the_same() {
    let heard = Hearing { lag: ms(2), last_promise_left: Some(ms(3)), ..silent(1_001) };

    let lines = [
        recorded(1, "renew", &VoterRequest::Renew(RENEWAL)),
        recorded(1, "inquire", &VoterRequest::Inquire(vec![LIFE])),
        recorded(1, "promised", &VoterAnswer::Promised),
        recorded(1, "refused", &VoterAnswer::Refused),
        recorded(1, "ended", &VoterAnswer::Ended),
        recorded(1, "heard", &VoterAnswer::Heard(vec![heard])),
    ];

    assert_eq!(lines.concat(), include_str!("../../../tests/data/lease/promises-v1.txt"));
}
