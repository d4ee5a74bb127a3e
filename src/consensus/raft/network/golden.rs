//! The encoded bytes of every request and reply between Raft peers, including openraft's own. They must not change,
//! because nodes of two versions talk to each other during an upgrade.

use std::collections::{BTreeMap, BTreeSet};

use openraft::{
    EmptyNode, EntryPayload,
    impls::leader_id_std::LeaderId,
    raft::{
        AppendEntriesRequest, SnapshotResponse, TransferLeaderError, TransferLeaderRequest,
        VoteRequest, VoteResponse,
    },
};
use serde::{Serialize, de::DeserializeOwned};
use uuid::Uuid;

use super::wire::{AppendReply, Forwarded, RaftReply, RaftRequest, SnapshotHead, VERSION};
use crate::raft::types::{Entry, LogId, Membership, Proposal, SnapshotMeta, Types, Vote, log_id};
use crate::state::{
    ClusterConfig, Command, CommandRefusal, Outcome,
    jobs::{AddedJob, JobOutcome, JobRefusal},
    kv::{KvOutcome, KvRefusal, RestoreId, RestoreRefusal, Restored, ValueKind},
};
use crate::store::LogPosition;
use apolo_base::codec;
use apolo_base::model::{
    ApplicationId, BootEpoch, ClusterId, JobId, LogIndex, NodeId, ShardId, ShardTotal, UnixMillis,
};

const NODE: NodeId = NodeId(300);

/// The encoded messages by name. Each one is also decoded and encoded again.
#[derive(Default)]
struct Recorded(String);

impl Recorded {
    fn note<T: Serialize + DeserializeOwned>(&mut self, name: &str, message: &T) {
        self.0 += &codec::recorded(VERSION, name, message);
    }
}

fn at(index: u64) -> LogId {
    log_id(LogPosition { term: 3, index })
}

fn vote() -> Vote {
    Vote { leader_id: LeaderId { term: 3, voted_for: NODE }, committed: true }
}

fn membership() -> openraft::Membership<NodeId, EmptyNode> {
    let nodes = BTreeMap::from([(NODE, EmptyNode::default())]);
    openraft::Membership::new(vec![BTreeSet::from([NODE])], nodes).unwrap()
}

fn asks(recorded: &mut Recorded) {
    let payloads = [
        EntryPayload::Blank,
        EntryPayload::Normal(Proposal(Command::Unhalt)),
        EntryPayload::Membership(membership()),
    ];
    let entries = payloads.into_iter().map(|payload| Entry { log_id: at(258), payload }).collect();
    let append = AppendEntriesRequest::<Types> {
        vote: vote(),
        prev_log_id: Some(at(257)),
        entries,
        leader_commit: Some(at(256)),
    };
    let heartbeat = AppendEntriesRequest::<Types> {
        vote: vote(),
        prev_log_id: None,
        entries: Vec::new(),
        leader_commit: None,
    };
    let transferred = VoteRequest {
        leadership_transfer_from: Some(vote()),
        ..VoteRequest::new(vote(), Some(at(258)))
    };
    let transfer = TransferLeaderRequest::new(vote(), NodeId(5), Some(at(258)));
    for (name, ask) in [
        ("ask-append", RaftRequest::Append(append)),
        ("ask-heartbeat", RaftRequest::Append(heartbeat)),
        ("ask-vote", RaftRequest::Vote(VoteRequest::new(vote(), None).into())),
        ("ask-vote-transferred", RaftRequest::Vote(transferred.into())),
        ("ask-pre-vote", RaftRequest::PreVote(VoteRequest::new(vote(), Some(at(258))).into())),
        ("ask-transfer", RaftRequest::Transfer(transfer)),
        ("ask-admit", RaftRequest::Admit(NODE)),
        ("ask-standing", RaftRequest::Standing(NODE)),
        ("ask-read-index", RaftRequest::ReadIndex(NODE)),
    ] {
        recorded.note(name, &ask);
    }
    recorded.note("proposal", &Proposal(Command::Unhalt));
    let meta = SnapshotMeta {
        last_log_id: Some(at(258)),
        last_membership: Membership::new(Some(at(1)), membership()),
    };
    recorded.note("snapshot-head", &SnapshotHead { vote: vote(), meta, bytes: 70_000 });
}

fn replies(recorded: &mut Recorded) {
    let changed = TransferLeaderError::VoteChanged { expected: vote(), actual: vote() };
    let unflushed = TransferLeaderError::LogNotFlushed { expected: Some(at(258)), actual: None };
    for (name, reply) in [
        ("appended", RaftReply::Append(AppendReply::Success)),
        ("appended-some", RaftReply::Append(AppendReply::PartialSuccess(Some(at(257))))),
        ("append-conflict", RaftReply::Append(AppendReply::Conflict)),
        ("append-higher-vote", RaftReply::Append(AppendReply::HigherVote(vote()))),
        ("voted", RaftReply::Vote(VoteResponse::new(vote(), Some(at(258)), true))),
        ("transferred", RaftReply::Transfer(Ok(()))),
        ("transfer-vote-changed", RaftReply::Transfer(Err(changed))),
        ("transfer-not-flushed", RaftReply::Transfer(Err(unflushed))),
        ("not-yet", RaftReply::NotYet),
        ("not-member", RaftReply::NotMember(258)),
        ("admitted", RaftReply::Admitted),
        ("ask-elsewhere", RaftReply::AskElsewhere(Some(NODE))),
        ("gone", RaftReply::Gone),
        ("member", RaftReply::Member),
        ("read-at", RaftReply::ReadAt(LogIndex(258))),
    ] {
        recorded.note(name, &reply);
    }
    recorded.note("snapshot-reply", &SnapshotResponse::<Types>::new(vote()));
    recorded.note("forwarded-not-leader", &Forwarded::NotLeader { leader: Some(NODE) });
    recorded.note("forwarded-overloaded", &Forwarded::Overloaded);
    recorded.note("forwarded-unknown", &Forwarded::Unknown);
}

fn refusals() -> Vec<CommandRefusal> {
    let cluster_config = ClusterConfig {
        application: ApplicationId(7),
        total: ShardTotal::new(16).unwrap(),
        intents: 1,
    };
    let restore = [
        RestoreRefusal::NotEmpty { keys: 300 },
        RestoreRefusal::NotUnderWay,
        RestoreRefusal::Missing { expected: 300 },
        RestoreRefusal::Differs,
        RestoreRefusal::Malformed("x".to_owned()),
        RestoreRefusal::Full { limit: 300 },
        RestoreRefusal::Within(300),
    ];
    let own = [
        CommandRefusal::OtherCluster(ClusterId(Uuid::from_u128(7))),
        CommandRefusal::NotFormed,
        CommandRefusal::OlderBoot(BootEpoch(300)),
        CommandRefusal::ClusterConfigDiffers(cluster_config),
        CommandRefusal::Unknown,
        CommandRefusal::Halted(4_004),
        CommandRefusal::BucketTaken(300),
        CommandRefusal::Unproven,
        CommandRefusal::LimitsUnknown,
        CommandRefusal::BudgetSpent { remaining: 300, reserve: 5, resets_at: UnixMillis(7) },
        CommandRefusal::MovedTwice(ShardId(300)),
        CommandRefusal::StillOwns { shards: 300 },
        CommandRefusal::TokenMalformed,
        CommandRefusal::TokenExists,
        CommandRefusal::TokensMany(256),
        CommandRefusal::TokenUnknown,
        CommandRefusal::TokenUsed,
        CommandRefusal::TokenExpired { at: UnixMillis(7) },
        CommandRefusal::TokenBound("a".to_owned()),
        CommandRefusal::NodeTaken("a".to_owned()),
    ];
    own.into_iter().chain(restore.map(CommandRefusal::Restore)).collect()
}

fn user_outcomes() -> Vec<KvOutcome> {
    let refused = [
        KvRefusal::Mismatch { current: Some(300) },
        KvRefusal::WrongKind { is: ValueKind::Value, wanted: ValueKind::Lock },
        KvRefusal::Overflow { value: -1, by: 300 },
        KvRefusal::Full { used: 1, limit: 2, more: 300 },
        KvRefusal::MembersMany(300),
        KvRefusal::Length { what: "key".to_owned(), bytes: 300, least: 1, most: 2 },
        KvRefusal::Ttl(300),
        KvRefusal::Taken { holder: "a".into(), for_ms: 300 },
        KvRefusal::NotHeld { token: 300 },
        KvRefusal::Overtaken,
        KvRefusal::OpsMany(300),
    ];
    let own = [
        KvOutcome::Changed { revision: 300 },
        KvOutcome::Unchanged,
        KvOutcome::Number { revision: 300, value: -1 },
        KvOutcome::Locked { token: 300 },
    ];
    own.into_iter().chain(refused.map(KvOutcome::Refused)).collect()
}

fn job_outcomes() -> Vec<JobOutcome> {
    let refused = [
        JobRefusal::Full { used: 1, limit: 2, more: 300 },
        JobRefusal::Length { what: "job's name".to_owned(), bytes: 300, least: 1, most: 2 },
        JobRefusal::Delay(300),
        JobRefusal::Long { items: 300, bytes: 5 },
        JobRefusal::QueuesMany,
        JobRefusal::EventMoved,
        JobRefusal::Write { nth: 300, refusal: KvRefusal::Ttl(300) },
        JobRefusal::NodeLost,
        JobRefusal::Overtaken,
        JobRefusal::SchedulesMany,
    ];
    let own = [
        JobOutcome::Added(vec![AddedJob { id: JobId(300), is_new: true }]),
        JobOutcome::Ended,
        JobOutcome::Late,
        JobOutcome::Changed(300),
    ];
    own.into_iter().chain(refused.map(JobOutcome::Refused)).collect()
}

fn outcomes(recorded: &mut Recorded) {
    let restored = Restored { id: RestoreId(7), revision: 300, keys: 5, replaced: 6, locks: 1 };
    let refused = refusals().into_iter().map(|refusal| ("refused", Outcome::Refused(refusal)));
    let others = [
        ("applied", Outcome::Applied),
        ("stale", Outcome::Stale),
        ("user", Outcome::User(user_outcomes())),
        ("restored", Outcome::Restored(restored)),
        ("jobs", Outcome::Jobs(job_outcomes())),
    ];
    for (name, outcome) in others.into_iter().chain(refused) {
        recorded.note(name, &Forwarded::Applied { index: LogIndex(258), outcome });
    }
}

#[test]
fn messages_of_version_1_are_still_read_and_written_the_same() {
    let mut recorded = Recorded::default();

    asks(&mut recorded);
    replies(&mut recorded);
    outcomes(&mut recorded);

    assert_eq!(recorded.0, include_str!("../../../../tests/data/raft/messages-v1.txt"));
}
