//! Tests of several nodes on a simulated network.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use tokio::time::Instant;

use super::*;
use crate::raft::propose::PROPOSE_WITHIN;
use crate::store::StoreWrite;

/// A copy of the store, as if its data directory were copied now.
fn copy(memory: &MemoryStore) -> MemoryStore {
    let copy = MemoryStore::default();
    let stored = memory.recovered();
    let votes = stored.vote.into_iter().map(StoreWrite::Vote);
    for write in votes.chain([StoreWrite::Append(stored.records)]) {
        copy.submit(write, Box::new(|_| ()));
    }
    copy
}

#[tokio::test(start_paused = true)]
async fn a_follower_has_the_leader_propose_and_sees_the_effect() {
    let cluster = Cluster::formed(3, 3).await;
    let leader = cluster.leader().await.id();
    let follower = cluster.running().find(|handle| handle.id() != leader).unwrap();

    assert_eq!(follower.propose(start_named(9, 1)).await, Ok(Outcome::Applied));

    assert!(follower.states().borrow().nodes().contains_key(&NodeId(9)));
    cluster.settled().await;
    let states: Vec<_> =
        cluster.running().map(|handle| handle.states().borrow().as_ref().clone()).collect();
    assert!(states.windows(2).all(|pair| pair[0] == pair[1]));
}

#[tokio::test(start_paused = true)]
async fn the_others_elect_a_leader_that_lacks_nothing() {
    let mut cluster = Cluster::formed(3, 3).await;
    let first = cluster.leader().await;
    first.propose(start_named(9, 1)).await.unwrap();
    let dead = first.id();
    drop(first);

    cluster.kill(dead).await;

    let second = cluster.leader().await;
    assert!(second.states().borrow().nodes().contains_key(&NodeId(9)));
    assert_eq!(second.propose(start_named(9, 2)).await, Ok(Outcome::Applied));
    cluster.start(dead).await;
    let back = cluster.handle(dead.0);
    until("the dead one has caught up", || {
        back.states().borrow().nodes().get(&NodeId(9)).is_some_and(|node| node.boot == BootEpoch(2))
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_proposal_to_an_unreachable_leader_stops_waiting_once_another_node_leads() {
    let cluster = Cluster::formed(3, 3).await;
    cluster.settled().await;
    let gone = cluster.leader().await.id();
    let others: Vec<_> = cluster.running().filter(|handle| handle.id() != gone).cloned().collect();
    for other in &others {
        // The other nodes get no notice. Requests to this node stay unanswered.
        cluster.network.partition(address(gone), address(other.id()));
    }

    let asked = others.iter().map(|other| timeout(PATIENCE, other.propose(start_named(9, 1))));
    let began = Instant::now();
    let answers = join_all(asked).await;

    let soon = PROPOSE_WITHIN - Duration::from_millis(500);
    assert!(began.elapsed() < soon, "{answers:?} after {:?}", began.elapsed());
    let leads = others.iter().any(|other| other.is_leader());
    assert!(leads, "another leads by then");
}

#[tokio::test(start_paused = true)]
async fn without_a_quorum_nothing_is_committed() {
    let mut cluster = Cluster::formed(3, 3).await;
    let leader = cluster.leader().await;
    let others: Vec<_> =
        cluster.running().map(RaftHandle::id).filter(|id| *id != leader.id()).collect();
    for other in others {
        cluster.kill(other).await;
    }

    let outcome = leader.propose(start_named(9, 1)).await;

    let error = outcome.expect_err("nobody acknowledges it");
    assert!(error.is_retryable(), "{error}");
    assert!(!leader.states().borrow().nodes().contains_key(&NodeId(9)));
}

#[tokio::test(start_paused = true)]
async fn a_proposal_of_another_term_is_refused() {
    let cluster = Cluster::formed(3, 3).await;
    let leader = cluster.leader().await;
    let term = until_leading(&leader).await;

    assert!(leader.propose_in(term + 1, start_named(9, 1)).await.is_err());
    assert_eq!(leader.propose_in(term, start_named(9, 1)).await, Ok(Outcome::Applied));
}

#[tokio::test(start_paused = true)]
async fn a_learner_is_sent_a_snapshot_and_can_be_made_a_voter() {
    let cluster = Cluster::formed(4, 3).await;
    let leader = cluster.leader().await;
    // Long enough that a learner needs several requests to catch up, and a snapshot several frames.
    for boot in 1..=40 {
        let command = Command::StartNode {
            node: NodeId(20 + boot),
            name: "x".repeat(100 * 1024),
            boot: BootEpoch(boot),
        };
        leader.propose(command).await.unwrap();
    }
    leader.snapshot().await.unwrap();
    let purged = leader.raft().wait(Some(PATIENCE));
    purged.metrics(|metrics| metrics.snapshot.is_some(), "a snapshot").await.unwrap();
    let last = leader.states().borrow().applied().0;
    leader.raft().trigger().purge_log(last - 1).await.unwrap();

    leader.add_learner(NodeId(4)).await.unwrap();

    let learner = cluster.handle(4);
    until("the learner has caught up", || learner.states().borrow().nodes().len() >= 40).await;
    let seen = leader.members().borrow().clone();
    assert_eq!(seen.learners, BTreeSet::from([NodeId(4)]));
    let voters = (1..=4).map(NodeId).collect::<BTreeSet<_>>();
    leader.set_voters(&seen, voters.clone(), true).await.unwrap();
    until("it votes", || learner.members().borrow().voters == voters).await;
}

#[tokio::test(start_paused = true)]
async fn a_membership_change_based_on_outdated_members_is_refused() {
    let cluster = Cluster::formed(4, 3).await;
    let leader = cluster.leader().await;
    let seen = leader.members().borrow().clone();
    leader.add_learner(NodeId(4)).await.unwrap();

    let voters = (1..=2).map(NodeId).collect();
    let changed = leader.set_voters(&seen, voters, true).await;

    assert!(matches!(changed, Err(ChangeError::Refused(_))), "{changed:?}");
}

#[tokio::test(start_paused = true)]
async fn leadership_goes_where_it_is_sent() {
    let cluster = Cluster::formed(3, 3).await;
    let leader = cluster.leader().await;
    let to = cluster.running().map(RaftHandle::id).find(|id| *id != leader.id()).unwrap();

    leader.transfer_leadership(to).await.unwrap();

    let next = cluster.handle(to.0);
    until("the other leads", || next.is_leader()).await;
    assert_eq!(next.propose(start_named(9, 1)).await, Ok(Outcome::Applied));
}

/// Restarts a follower on its current store, or on a copy that lacks the last 20 entries. Returns the leader's reason
/// if it refuses the follower.
async fn started_on(an_old_copy: bool) -> Option<String> {
    let mut cluster = Cluster::formed(3, 3).await;
    let leader = cluster.leader().await;
    let follower = cluster.running().map(RaftHandle::id).find(|id| *id != leader.id()).unwrap();
    cluster.settled().await;
    let nth = cluster.members.iter().position(|member| member.id == follower).unwrap();
    let old = copy(&cluster.members[nth].memory);
    for boot in 1..=20 {
        leader.propose(start_named(9, boot)).await.unwrap();
    }
    let last = leader.states().borrow().applied().0;
    until("the leader knows that the follower has all", || {
        leader.matched().is_some_and(|all| all.get(&follower) >= Some(&last))
    })
    .await;
    cluster.kill(follower).await;
    if an_old_copy {
        cluster.members[nth].memory = old;
    }

    cluster.start(follower).await;

    let told = cluster.members[nth].standings.as_ref().unwrap().told();
    let back = cluster.handle(follower.0);
    until("it is back, or told why not", || {
        told.borrow().is_some() || back.states().borrow().applied().0 >= last
    })
    .await;
    told.borrow().clone()
}

#[tokio::test(start_paused = true)]
async fn a_member_restored_from_an_old_copy_is_told_so_by_its_leader() {
    let told = started_on(true).await.expect("it was let in");

    assert!(told.contains("old copy"), "{told}");
}

#[tokio::test(start_paused = true)]
async fn a_member_started_on_all_it_had_is_let_in() {
    assert_eq!(started_on(false).await, None);
}

#[tokio::test(start_paused = true)]
async fn a_removed_member_is_told() {
    let cluster = Cluster::formed(3, 3).await;
    let leader = cluster.leader().await;
    let gone = cluster.running().find(|handle| handle.id() != leader.id()).unwrap().clone();
    let seen = leader.members().borrow().clone();
    let rest = seen.voters.iter().copied().filter(|id| *id != gone.id()).collect();

    leader.set_voters(&seen, rest, false).await.unwrap();

    // The node may have applied its own removal. If not, it starts an election and learns of it.
    until("it knows", || {
        gone.removed().borrow().is_some() || !gone.members().borrow().contains(gone.id())
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_learner_that_was_removed_while_it_was_away_is_told_when_it_starts() {
    let mut cluster = Cluster::formed(4, 3).await;
    let leader = cluster.leader().await;
    leader.add_learner(NodeId(4)).await.unwrap();
    let learner = cluster.handle(4);
    until("it learns", || learner.members().borrow().contains(NodeId(4))).await;
    drop(learner);
    cluster.kill(NodeId(4)).await;
    let seen = leader.members().borrow().clone();
    leader.remove_learner(&seen, NodeId(4)).await.unwrap();
    leader.propose(Command::RemoveNode { node: NodeId(4) }).await.unwrap();

    cluster.start(NodeId(4)).await;

    let back = cluster.handle(4);
    assert!(back.members().borrow().contains(NodeId(4)), "by itself it can't know");
    timeout(PATIENCE, back.is_removed()).await.expect("it is told");
}

#[tokio::test(start_paused = true)]
async fn a_node_whose_admission_the_next_leader_lacks_asks_again() {
    let mut cluster = Cluster::formed(4, 3).await;
    let first = cluster.leader().await;
    let joiner = cluster.handle(4);
    let old = first.id();
    let voters = [1, 2, 3].map(NodeId);
    for other in voters.into_iter().filter(|voter| *voter != old) {
        cluster.network.partition(address(old), address(other));
    }
    tokio::spawn(async move { first.add_learner(NodeId(4)).await });
    until("only the joiner has the entry", || joiner.members().borrow().contains(NodeId(4))).await;
    cluster.kill(old).await;
    let second = cluster.leader().await;
    // A later membership without the joiner is no removal.
    second.add_learner(NodeId(5)).await.unwrap();
    until("it hears of that", || *joiner.removed().borrow() > joiner.members().borrow().index())
        .await;
    let connected = || voters.into_iter().filter(|voter| *voter != old).collect();

    tokio::select! {
        biased;
        () = joiner.is_removed() => panic!("it takes itself for removed"),
        asked = timeout(PATIENCE, joiner.seek_admission(connected)) => asked.expect("it is admitted"),
    }

    assert!(second.members().borrow().contains(NodeId(4)));
    assert_eq!(joiner.propose(start_named(4, 1)).await, Ok(Outcome::Applied));
}

#[tokio::test(start_paused = true)]
async fn a_proposal_from_a_removed_node_is_refused() {
    let cluster = Cluster::formed(3, 3).await;
    let leader = cluster.leader().await;
    let gone = cluster.running().find(|handle| handle.id() != leader.id()).unwrap();
    leader.propose(Command::RemoveNode { node: gone.id() }).await.unwrap();

    let outcome = gone.propose(start_named(9, 1)).await;

    assert!(outcome.is_err(), "{outcome:?}");
    assert!(!leader.states().borrow().nodes().contains_key(&NodeId(9)));
}

#[tokio::test(start_paused = true)]
async fn the_last_node_to_stop_does_not_wait_for_a_quorum_that_is_gone() {
    let mut cluster = Cluster::formed(3, 3).await;
    let last = cluster.leader().await;
    let applied = last.propose_at_the_end(start_named(9, 1)).await;
    assert_eq!(applied, Ok(Outcome::Applied), "with a quorum nothing is given up");
    let others: Vec<_> =
        cluster.running().map(RaftHandle::id).filter(|id| *id != last.id()).collect();
    for other in others {
        cluster.kill(other).await;
    }
    until("they are missed", || !last.reaches_quorum()).await;

    let began = Instant::now();
    let outcome = last.propose_at_the_end(start_named(9, 2)).await;

    assert!(outcome.is_err(), "{outcome:?}");
    assert!(began.elapsed() < Duration::from_secs(4), "{:?}", began.elapsed());
}

impl Cluster {
    fn memory(&self, id: NodeId) -> MemoryStore {
        self.members.iter().find(|member| member.id == id).unwrap().memory.clone()
    }

    async fn recover(&self, id: NodeId) -> Result<(), RecoverError> {
        let memory = self.memory(id);
        Recovery::of(id, &memory.recovered())?.carry_out(&memory).await
    }
}

#[tokio::test(start_paused = true)]
async fn a_survivor_goes_on_alone_and_the_others_are_refused_although_they_went_further() {
    let mut cluster = Cluster::formed(3, 3).await;
    let leader = cluster.leader().await;
    leader.propose(start_named(9, 1)).await.unwrap();
    cluster.settled().await;
    drop(leader);
    let [survivor, one, other] = [1, 2, 3].map(NodeId);
    cluster.kill(survivor).await;
    // These entries have terms and indices that the survivor never sees.
    for boot in 2..40 {
        let leader = cluster.leader().await;
        leader.propose(start_named(9, boot)).await.unwrap();
    }
    cluster.kill(one).await;
    cluster.kill(other).await;

    cluster.recover(survivor).await.unwrap();
    cluster.start(survivor).await;

    let alone = cluster.handle(survivor.0);
    until("it leads", || alone.is_leader()).await;
    until("a generation begins", || alone.states().borrow().generation() == 2).await;
    assert!(alone.states().borrow().nodes().is_empty(), "node 9 was another's");
    assert_eq!(alone.members().borrow().voters, BTreeSet::from([survivor]));
    assert_eq!(alone.propose(start_named(1, 7)).await, Ok(Outcome::Applied));

    cluster.start(one).await;
    cluster.start(other).await;
    for old in [one, other] {
        timeout(PATIENCE, cluster.handle(old.0).is_removed()).await.expect("it is told");
    }
    assert_eq!(alone.propose(start_named(1, 8)).await, Ok(Outcome::Applied));
    assert_eq!(alone.states().borrow().generation(), 2);
}

#[tokio::test(start_paused = true)]
async fn the_nodes_that_a_recovery_forgets_are_known_before_it_is_applied() {
    let mut cluster = Cluster::formed(3, 3).await;
    cluster.leader().await.propose(start_named(9, 1)).await.unwrap();
    cluster.settled().await;
    for id in [1, 2, 3].map(NodeId) {
        cluster.kill(id).await;
    }
    cluster.recover(NodeId(1)).await.unwrap();

    let found = crate::raft::recover::forgotten(&cluster.memory(NodeId(1)).recovered()).unwrap();

    assert!(found.is_superset(&[2, 3].map(NodeId).into()), "{found:?}");
}

#[tokio::test(start_paused = true)]
async fn recovery_refuses_a_sole_voter_and_a_node_that_never_was_a_member() {
    let mut cluster = Cluster::formed(2, 1).await;
    for id in [1, 2].map(NodeId) {
        cluster.kill(id).await;
    }

    assert!(matches!(cluster.recover(NodeId(1)).await, Err(RecoverError::Alone)));
    assert!(matches!(cluster.recover(NodeId(2)).await, Err(RecoverError::Nothing)));
}
