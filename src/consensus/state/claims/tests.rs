//! Tests of which process gets a bot shard, and when.

use proptest::prelude::*;

use super::{fixtures::*, *};
use crate::state::{Command, NodeLoss, decode_state, encode_state};
use apolo_base::{codec::unhex, model::Format};

#[test]
fn a_new_process_takes_over_only_after_the_entry_node_has_handed_over() {
    let mut cluster = Cluster::new();
    cluster.identify(1, (0, 1), ClaimRequest::Takeover);
    let first = cluster.claim(1).epoch;

    cluster.identify(2, (0, 1), ClaimRequest::Takeover);
    assert_eq!((cluster.holders(), cluster.demand(1)), (vec![1], Some(Demand::Takeover)));
    cluster.change(1, ClaimChange::HandOver);

    assert_eq!((cluster.holders(), cluster.request(1)), (vec![2], Some(ClaimRequest::Fallback)));
    assert!(cluster.claim(2).epoch > first);
}

#[test]
fn a_process_that_has_taken_its_bot_shard_back_is_not_displaced_until_the_pause_ends() {
    let mut cluster = Cluster::new();
    cluster.identify(1, (0, 1), ClaimRequest::Takeover);
    cluster.identify(2, (0, 1), ClaimRequest::Takeover);
    cluster.change(1, ClaimChange::HandOver);

    cluster.end(2);
    assert_eq!(cluster.claim(1).origin, ClaimOrigin::Fallback);
    cluster.identify(3, (0, 1), ClaimRequest::Takeover);
    assert_eq!(cluster.demand(1), Some(Demand::Spares { has_same_address: false }));

    cluster.claims(ClaimCommand::Unpause(TakeoverPause::Fallback(BotShard::ONLY)));
    assert_eq!(cluster.demand(1), Some(Demand::Takeover));
}

#[test]
fn a_displaced_process_that_resumes_waits_again() {
    let mut cluster = Cluster::new();
    cluster.identify(1, (0, 1), ClaimRequest::Takeover);
    cluster.identify(2, (0, 1), ClaimRequest::Takeover);
    cluster.change(1, ClaimChange::HandOver);
    cluster.end(1);

    cluster.resume(3, 1);

    assert_eq!((cluster.holders(), cluster.request(3)), (vec![2], Some(ClaimRequest::Fallback)));
}

#[test]
fn another_total_displaces_all_holders_which_then_cannot_take_over() {
    let mut cluster = Cluster::new();
    cluster.identify(1, (0, 2), ClaimRequest::Takeover);
    cluster.identify(2, (1, 2), ClaimRequest::Takeover);

    cluster.identify(3, (2, 3), ClaimRequest::Takeover);
    cluster.change(1, ClaimChange::HandOver);
    assert_eq!(cluster.holders(), [2], "the free bot shard does not go back to its process");
    cluster.change(2, ClaimChange::HandOver);
    cluster.identify(4, (0, 2), ClaimRequest::Takeover);

    assert_eq!((cluster.holders(), cluster.request(4)), (vec![3], Some(ClaimRequest::Spare)));
}

#[test]
fn a_session_is_resumed_at_another_node_once_its_entry_node_is_lost() {
    let mut cluster = Cluster::new();
    cluster.identify(1, (0, 1), ClaimRequest::Takeover);
    cluster.change(1, ClaimChange::Resumable);

    cluster.resume(2, 1);
    assert_eq!(cluster.demand(1), Some(Demand::Resume(9)));
    cluster.lose_first_node();

    let claim = cluster.claim(2);
    assert_eq!(
        (claim.node, claim.origin, claim.follows_loss),
        (NodeId(2), ClaimOrigin::Resumed, true)
    );
}

#[test]
fn a_process_that_had_not_read_its_guilds_cannot_resume() {
    let mut cluster = Cluster::new();
    cluster.identify(1, (0, 1), ClaimRequest::Takeover);
    cluster.resume(2, 1);

    cluster.lose_first_node();

    assert_eq!((cluster.holders(), cluster.request(2)), (vec![1], None));
}

#[test]
fn a_lost_claim_waits_for_its_own_address_unless_that_is_shared() {
    for is_shared in [false, true] {
        let mut cluster = Cluster::new();
        cluster.identify(1, (0, 1), ClaimRequest::Spare);
        cluster.change(
            1,
            ClaimChange::Calls { joined: vec![apolo_base::model::GuildId(5)], left: Vec::new() },
        );
        if is_shared {
            cluster.change(1, ClaimChange::SharesAddress);
        }
        cluster.identify_from(2, (2, "10.0.0.2"), (0, 1), ClaimRequest::Spare);
        cluster.lose_first_node();

        cluster.identify_from(3, (2, "10.0.0.1"), (0, 1), ClaimRequest::Spare);

        assert_eq!(cluster.holders(), [if is_shared { 1 } else { 3 }]);
        assert_eq!(cluster.0.claims().granted().map(|claim| claim.calls.len()).sum::<usize>(), 1);
    }
}

#[test]
fn a_spare_that_waits_for_a_lower_bot_shard_gets_a_free_one_only_when_admitted() {
    let mut cluster = Cluster::new();
    cluster.identify(1, (0, 2), ClaimRequest::Spare);
    cluster.identify_from(2, (1, "spare"), (0, 2), ClaimRequest::Spare);

    cluster.identify_from(3, (1, "spare"), (1, 2), ClaimRequest::Spare);
    assert_eq!(cluster.holders(), [1]);
    cluster.claims(ClaimCommand::Admit(Ticket(3)));

    assert_eq!(cluster.holders(), [1, 3]);
}

#[test]
fn a_lost_node_can_neither_take_nor_change_a_claim() {
    let mut cluster = Cluster::new();
    cluster.identify(1, (0, 2), ClaimRequest::Takeover);
    cluster.lose_first_node();

    let taken = cluster.identify_from(2, (1, "here"), (1, 2), ClaimRequest::Takeover);

    assert_eq!(taken, Outcome::Refused(CommandRefusal::Unknown));
    assert_eq!(cluster.change(1, ClaimChange::Resumable), Outcome::Stale);
}

#[test]
fn a_state_written_by_version_8_is_still_read() {
    let golden = include_str!("../../../../tests/data/state/state-v8.txt").trim();
    let mut cluster = Cluster::in_format(Format(8));
    for ticket in 1..=3 {
        cluster.identify(ticket, (0, 2), ClaimRequest::Takeover);
        cluster.change(ticket - 1, ClaimChange::HandOver);
    }
    cluster.end(3);
    cluster.end(2);
    cluster.identify(4, (0, 2), ClaimRequest::Spare);
    let note = BacklogNote { counted: Checkpoint::default(), behind: vec![(BotShard::ONLY, 300)] };
    cluster.0.backlog_notes.insert(ShardId(3), note);

    assert_eq!(decode_state(&unhex(golden)), Ok(cluster.0));
}

#[test]
fn the_fields_of_an_identify_keep_their_bytes_and_are_stored_from_format_10_on() {
    let fields = IdentifyFields::new(["o", "b", "d"].map(str::to_owned), Some(100));
    let mut cluster = Cluster::in_format(Format(8));
    let note = ClaimCommand::NoteIdentify(fields.clone());
    assert_eq!(apolo_base::codec::encode(1, &note), b"\x01\x08\x01o\x01b\x01d\x01\x64");
    assert_eq!(cluster.claims(note.clone()), Outcome::Stale);

    cluster.apply(Command::RaiseFormat(Format(10)));
    cluster.claims(note);

    assert_eq!(decode_state(&encode_state(&cluster.0)).unwrap().identify_fields(), Some(&fields));
}

fn open_mailbox(of: u64, node: u64, connection: u64) -> ClaimCommand {
    let mailbox = Mailbox { session: SessionId(of.to_string()), node: NodeId(node), connection };
    ClaimCommand::OpenMailboxes(vec![(0, mailbox)])
}

#[test]
fn a_stopping_node_closes_only_its_own_mailboxes() {
    let mut cluster = Cluster::new();
    let close = |node| ClaimCommand::CloseMailboxes(NodeId(node));
    cluster.identify(1, (0, 1), ClaimRequest::Takeover);
    cluster.claims(open_mailbox(1, 2, 3));

    assert_eq!(cluster.claims(close(1)), Outcome::Stale);
    assert_eq!(cluster.claims(close(2)), Outcome::Applied);

    assert!(!cluster.0.has_mailboxes_at(NodeId(2)));
    assert_eq!(apolo_base::codec::encode(1, &close(2)), b"\x01\x0a\x02");
}

#[test]
fn a_mailbox_keeps_its_bytes_and_is_stored_from_format_10_on() {
    let mut cluster = Cluster::in_format(Format(8));
    let open = open_mailbox(1, 2, 3);
    cluster.identify(1, (0, 1), ClaimRequest::Takeover);
    assert_eq!(apolo_base::codec::encode(1, &open), b"\x01\x09\x01\x00\x011\x02\x03");
    assert_eq!(cluster.claims(open.clone()), Outcome::Stale);

    cluster.apply(Command::RaiseFormat(Format(10)));

    assert_eq!(cluster.claims(open), Outcome::Applied);
    assert_eq!(decode_state(&encode_state(&cluster.0)), Ok(cluster.0));
}

#[test]
fn messages_go_to_the_latest_connection_of_the_process_that_has_the_claim_and_its_guilds() {
    let mut cluster = Cluster::new();
    let node = |cluster: &Cluster| cluster.0.mailbox(0).map(|(mailbox, _)| mailbox.node.0);
    cluster.identify(1, (0, 1), ClaimRequest::Takeover);
    cluster.claims(open_mailbox(1, 2, 5));
    assert_eq!(node(&cluster), None, "it has no guilds yet");

    cluster.change(1, ClaimChange::Resumable);
    cluster.claims(open_mailbox(1, 1, 4));
    assert_eq!(node(&cluster), Some(2), "the command of an earlier connection came late");

    cluster.identify(2, (0, 1), ClaimRequest::Takeover);
    cluster.change(1, ClaimChange::HandOver);
    cluster.change(2, ClaimChange::Resumable);
    assert_eq!(node(&cluster), None, "the former process gets no more");

    cluster.claims(open_mailbox(2, 1, 1));
    cluster.claims(open_mailbox(1, 2, 6));
    assert_eq!(node(&cluster), Some(1), "the former process has only connected again");
}

proptest! {
    #[test]
    fn a_claim_never_moves_while_its_entry_node_may_send_events(
        steps in prop::collection::vec((0..8_u8, 1..12_u64, 0..2_u64, 1..3_u64), 0..80),
    ) {
        let mut cluster = Cluster::new();
        for (kind, ticket, index, total) in steps {
            let before = Arc::clone(cluster.0.claims());
            let request = [ClaimRequest::Takeover, ClaimRequest::Spare][usize::from(kind % 2)];
            match kind {
                0 | 1 => drop(cluster.identify_from(ticket, (2, "one"), (index % total, total), request)),
                2 => cluster.resume(ticket + 20, ticket),
                3 => drop(cluster.claims(ClaimCommand::Admit(Ticket(ticket)))),
                4 => drop(cluster.change(ticket, ClaimChange::Broken)),
                5 => drop(cluster.change(ticket, ClaimChange::Release { is_resumable: true })),
                6 => drop(cluster.change(ticket, ClaimChange::HandOver)),
                _ => cluster.end(ticket),
            }

            let claims = cluster.0.claims();
            for claim in before.granted().filter(|claim| claim.is_at_its_node()) {
                let has_let_go = kind >= 5 && claim.ticket.0 == ticket;
                let now = claims.of(claim.process.bot_shard).map(|now| now.epoch);
                prop_assert!(has_let_go || now == Some(claim.epoch));
            }
            prop_assert!(claims.granted().all(|claim| Some(claim.process.bot_shard.total) == claims.total()));
        }
    }
}

#[test]
fn a_node_that_returns_has_the_claims_that_no_process_has_taken() {
    for (format, status) in [(Format(9), ClaimStatus::Lost), (Format(10), ClaimStatus::Connected)] {
        let mut cluster = Cluster::in_format(Format(8));
        cluster.identify(1, (0, 2), ClaimRequest::Takeover);
        cluster.identify(2, (1, 2), ClaimRequest::Takeover);
        cluster.change(2, ClaimChange::Resumable);
        cluster.lose_first_node();
        cluster.resume(3, 2);
        cluster.apply(Command::RaiseFormat(format));

        cluster.apply(Command::ReturnNode(NodeLoss { node: NodeId(1), boot: BOOT, losses: 1 }));

        assert_eq!((cluster.holders(), cluster.claim(1).status), (vec![1, 3], status));
    }
}
