//! Decides whether a node is ready. The answer is derived from its [`StatusView`].

use serde::{Deserialize, Serialize};

use apolo_base::model::{DiskSpace, ShardStatus};

use super::{
    PathProblemKind, ShardPhase, ShardRow, StatusView, consumer_wait::consumers, notes::warnings,
    view::STALL_TOLD,
};

/// The body of `/ready`. The status is 200 if every condition holds, and 503 otherwise.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Readiness {
    /// Whether every condition holds.
    pub ready: bool,
    /// All conditions.
    pub conditions: Vec<ReadinessCondition>,
    /// Warnings that don't make the node unready.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
}

/// A condition for being ready.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
pub struct ReadinessCondition {
    /// The name, for alerts.
    pub name: String,
    /// Whether it holds.
    pub holds: bool,
    /// Why it holds or does not hold.
    pub detail: String,
}

/// How many shards are listed in a text. The list of shards has them all.
const SHARDS_NAMED_MAX: usize = 20;

/// Decides whether a node is ready.
///
/// A shard that has lost its connection and is reconnecting does not make its node unready, because Discord asks every
/// shard to reconnect now and then. A shard that was never connected does, and so does one that is parked, halted or
/// dead: a process that runs without its shards must not look healthy.
///
/// There is one exception. If most shards of the other nodes are not connected either, the cause is Discord or the
/// network to it. Then a dead shard, or one that was taken over and still has to resume, does not count. Taking all
/// nodes out of service would only hide their status.
#[must_use]
pub fn readiness(view: &StatusView) -> Readiness {
    let mut conditions = of_the_node(view);
    conditions.push(condition("halt", view.halted.is_none(), || match &view.halted {
        Some(halt) => {
            format!("shard {} was closed with {}. {}", halt.shard, halt.code, halt.advice)
        }
        None => "shards may identify".to_owned(),
    }));
    conditions.push(shards(view));
    conditions.extend(view.disk.map(disk));
    conditions.extend(consumers(view));
    let ready = conditions.iter().all(|condition| condition.holds);
    Readiness {
        ready,
        conditions,
        notes: warnings(view).into_iter().map(|warning| warning.text).collect(),
    }
}

/// Decides whether a load balancer should send the bot's processes to this node.
///
/// An entry node serves the shards of all nodes, so its own shards and consumers don't count. Neither does the data
/// format: a rolling upgrade waits for each node to be ready, and the format rises only after the last one.
pub fn gateway_readiness(view: &StatusView) -> Readiness {
    let mut conditions = of_the_node(view);
    conditions.extend(view.disk.map(disk));
    // If no node reaches the API, another entry node would do no better.
    let own =
        view.paths.iter().filter(|problem| problem.node == view.node.name && problem.others_reach);
    let no_api = own.filter(|problem| problem.kind == PathProblemKind::NoApi);
    conditions.extend(no_api.map(|problem| condition("discord", false, || problem.to_string())));
    // The bot's REST requests take the same route, and need no disk.
    for condition in &mut conditions {
        condition.holds |= match condition.name.as_str() {
            "disk" => view.lease,
            "store" | "leader" => view.delivers_without_disk(),
            _ => false,
        };
    }
    let ready = conditions.iter().all(|condition| condition.holds);
    Readiness { ready, conditions, notes: Vec::new() }
}

/// The conditions for being a working member of the cluster.
pub(super) fn of_the_node(view: &StatusView) -> Vec<ReadinessCondition> {
    let lacks = view.lacks.as_deref().unwrap_or("`apolo status` shows the state of each node");
    vec![
        condition("member", view.waiting.is_none(), || match &view.waiting {
            Some(waiting) => format!("not a member yet: {waiting}"),
            None => "is a member of its cluster".to_owned(),
        }),
        condition("lease", view.lease, || {
            match (view.lease, &view.leader) {
                (true, _) => "may run shards".to_owned(),
                // The node has not asked for a lease yet.
                (false, Some(_)) if view.waiting.is_some() => {
                    "has no lease yet, so it may not run shards".to_owned()
                }
                (false, None) => "has no lease, so it may not run shards".to_owned(),
                (false, Some(_)) => format!("has no lease, so it may not run shards: {lacks}"),
            }
        }),
        condition("leader", view.leader.is_some(), || match &view.leader {
            // A former leader is named until another one is known.
            Some(name) if view.doubts_leader() => format!("{name} is the last known leader"),
            Some(name) => format!("{name} leads"),
            // The condition `member` already says what the node waits for.
            None if view.waiting.is_some() => "no leader is known".to_owned(),
            None => format!("no leader is known: {lacks}"),
        }),
        condition(
            "store",
            view.store_failure.is_none() && view.stall(STALL_TOLD).is_none(),
            || {
                let fault = view.store_failure.clone().or_else(|| view.stall(STALL_TOLD));
                fault.unwrap_or_else(|| "accepts writes".to_owned())
            },
        ),
        condition("draining", !view.draining, || {
            let words =
                if view.draining { "hands its shards off and will stop" } else { "does not drain" };
            words.to_owned()
        }),
    ]
}

/// Whether the disk has free space. Without any, writes wait.
fn disk(space: DiskSpace) -> ReadinessCondition {
    condition("disk", !space.is_full(), || {
        let mib = space.free_bytes >> 20;
        if space.reserve_in_use {
            return format!(
                "the disk is full: the node uses its reserved space, and {mib} MiB are left; make room, or it can store nothing more"
            );
        }
        if space.is_full() {
            return format!(
                "the disk is full: {mib} MiB are left; make room, or the node can store nothing more"
            );
        }
        format!("{mib} MiB are free")
    })
}

/// Whether most shards of the other nodes are not connected either. Then the cause is not this node, but Discord or the
/// network to it.
fn is_out_for_all(view: &StatusView) -> bool {
    let others = || view.shards.iter().filter(|row| !row.here && row.node.is_some());
    let ready = others().filter(|row| row.status == ShardStatus::Ready).count();
    let owned = others().count();
    owned > 0 && ready * 2 < owned
}

fn shards(view: &StatusView) -> ReadinessCondition {
    let own = || view.shards.iter().filter(|row| row.here);
    let out = is_out_for_all(view);
    let failing: Vec<String> = ShardTrouble::ALL
        .into_iter()
        .filter_map(|trouble| {
            let counts = |row: &&ShardRow| {
                ShardTrouble::of(row) == Some(trouble) && !(out && trouble.may_be_discords(row))
            };
            let list = list(own().filter(counts))?;
            Some(format!("{}: {list}", trouble.as_str()))
        })
        .collect();
    condition("shards", view.health.is_some() && failing.is_empty(), || {
        if view.health.is_none() {
            return "the number of shards is not known yet".to_owned();
        }
        if !failing.is_empty() {
            return failing.join("; ");
        }
        let mut words = format!("{} here", own().count());
        let excused = |row: &&ShardRow| {
            ShardTrouble::of(row).is_some_and(|trouble| trouble.may_be_discords(row))
        };
        if out && let Some(list) = list(own().filter(excused)) {
            words.push_str(&format!(
                "; most shards of the other nodes are not connected either, so Discord or the network to it is down; \
                 not connected: {list}"
            ));
        }
        let back = own().filter(|row| row.status == ShardStatus::Disconnected);
        if let Some(list) = list(back) {
            words.push_str(&format!("; reconnecting: {list}"));
        }
        words
    })
}

/// Why a shard makes its node unready.
#[derive(Clone, Copy, Eq, PartialEq)]
enum ShardTrouble {
    Halted,
    Parked,
    Dead,
    NotYet,
}

impl ShardTrouble {
    const ALL: [Self; 4] = [Self::Halted, Self::Parked, Self::Dead, Self::NotYet];

    fn of(row: &ShardRow) -> Option<Self> {
        match row.status {
            _ if row.phase == ShardPhase::Halted => Some(Self::Halted),
            _ if row.phase == ShardPhase::Parked => Some(Self::Parked),
            ShardStatus::Dead => Some(Self::Dead),
            ShardStatus::Spawning => Some(Self::NotYet),
            ShardStatus::Ready | ShardStatus::Disconnected => None,
        }
    }

    /// Whether an outage of Discord can be the cause. It can't be if the shard has no session, because then it was
    /// never connected anywhere.
    const fn may_be_discords(self, row: &ShardRow) -> bool {
        match self {
            Self::Dead => true,
            Self::NotYet => row.session.is_some(),
            Self::Halted | Self::Parked => false,
        }
    }

    const fn as_str(self) -> &'static str {
        match self {
            Self::Halted => "halted",
            Self::Parked => "parked",
            Self::Dead => "dead",
            Self::NotYet => "not connected yet",
        }
    }
}

pub(super) fn list<'a>(rows: impl Iterator<Item = &'a ShardRow>) -> Option<String> {
    list_numbers(rows.map(|row| row.shard.0))
}

/// The first of these numbers, and how many more there are. `None` if there are none.
pub(super) fn list_numbers(numbers: impl Iterator<Item = u32>) -> Option<String> {
    let rows: Vec<_> = numbers.map(|number| number.to_string()).collect();
    let named = rows.get(..SHARDS_NAMED_MAX.min(rows.len()))?.join(", ");
    match rows.len() {
        0 => None,
        1..=SHARDS_NAMED_MAX => Some(named),
        all => Some(format!("{named} and {} more", all - SHARDS_NAMED_MAX)),
    }
}

pub(super) fn condition(
    name: &str,
    holds: bool,
    detail: impl FnOnce() -> String,
) -> ReadinessCondition {
    ReadinessCondition { name: name.to_owned(), holds, detail: detail() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::{
        ConsumerGroup, ConsumersView, ExcessShards, HaltView, ShardTarget, sample_view as view,
        view::STALL_MAX,
    };
    use apolo_base::model::{SessionNumber, ShardId};

    fn failing(view: &StatusView) -> Vec<String> {
        let readiness = readiness(view);
        let failing: Vec<_> =
            readiness.conditions.into_iter().filter(|condition| !condition.holds).collect();
        assert_eq!(readiness.ready, failing.is_empty());
        failing
            .into_iter()
            .map(|condition| format!("{}: {}", condition.name, condition.detail))
            .collect()
    }

    #[test]
    fn a_node_whose_shards_are_connected_is_ready() {
        assert_eq!(failing(&view(3)), Vec::<String>::new());
    }

    #[test]
    fn a_full_disk_is_told_also_while_the_reserved_space_is_used() {
        let with = |mib: u64, reserve_in_use| {
            let disk = Some(DiskSpace { free_bytes: mib << 20, reserve_in_use });
            failing(&StatusView { disk, ..view(1) })
        };

        assert_eq!(with(900, false), Vec::<String>::new());
        assert!(with(3, false)[0].starts_with("disk: the disk is full: 3 MiB are left"));
        let said = &with(7, true)[0];
        assert!(said.contains("uses its reserved space, and 7 MiB are left"), "{said}");
    }

    #[test]
    fn without_discord_a_node_is_alive_and_says_what_its_shards_do() {
        let mut view = view(3);
        for row in &mut view.shards {
            row.status = ShardStatus::Disconnected;
            row.phase = ShardPhase::BackingOff;
        }
        assert_eq!(failing(&view), Vec::<String>::new(), "they are getting it back");

        // This is the state after SHARD_TIMEOUT.
        view.shards.iter_mut().for_each(|row| row.status = ShardStatus::Dead);
        assert_eq!(failing(&view), ["shards: dead: 0, 1, 2"]);
        assert_eq!(view.stall(STALL_MAX), None, "and is not started again for it");
    }

    #[test]
    fn where_the_other_nodes_have_lost_discord_as_well_none_is_taken_out_of_service_for_it() {
        let mut view = view(6);
        for (nth, row) in view.shards.iter_mut().enumerate() {
            let node = if nth < 2 { "apolo-0" } else { "apolo-1" };
            row.status = ShardStatus::Dead;
            row.here = nth < 2;
            row.node = Some(node.to_owned());
        }
        assert_eq!(failing(&view), Vec::<String>::new());
        let said = &readiness(&view).conditions.pop().unwrap().detail;
        assert!(said.contains("network to it is down; not connected: 0, 1"), "{said}");

        // A shard that was taken over during the outage still has to resume. A shard without a session was never
        // connected anywhere.
        view.shards[1].status = ShardStatus::Spawning;
        assert_eq!(failing(&view), Vec::<String>::new());
        view.shards[1].session = None;
        assert_eq!(failing(&view), ["shards: not connected yet: 1"]);
        view.shards[1].status = ShardStatus::Dead;
        view.shards[1].session = Some(SessionNumber(1));

        // A single shard that has reconnected does not prove that the outage is over.
        view.shards[2].status = ShardStatus::Ready;
        assert_eq!(failing(&view), Vec::<String>::new());
        view.shards[3].status = ShardStatus::Ready;
        assert_eq!(failing(&view), ["shards: dead: 0, 1"], "it is this node's way to Discord");

        // Nodes without shards, or with shards that were never connected, prove nothing.
        view.shards.truncate(2);
        assert_eq!(failing(&view), ["shards: dead: 0, 1"]);
        view.shards[0].status = ShardStatus::Spawning;
        assert_eq!(failing(&view), ["shards: dead: 1; not connected yet: 0"]);
    }

    #[test]
    fn a_node_with_more_shards_than_its_target_gets_a_note_and_stays_ready() {
        let mut view = view(3);
        let over = vec![ExcessShards { node: "apolo-0".to_owned(), shards: 3 }];
        view.target = Some(ShardTarget { shards_per_node: 2, over });

        let readiness = readiness(&view);

        assert!(readiness.ready);
        let [note] = &readiness.notes[..] else { panic!("{readiness:?}") };
        assert!(note.starts_with("apolo-0 runs 3 shards, more than SHARDS_PER_POD (2)"), "{note}");
    }

    #[test]
    fn a_node_whose_events_wait_for_a_missing_consumer_is_not_ready() {
        let group = |name: &str, consumers, oldest_ms| ConsumerGroup {
            name: name.to_owned(),
            required: name == "bot",
            consumers,
            waiting: 7,
            unacknowledged: 0,
            oldest_ms,
            stalled_ms: oldest_ms,
            absent_ms: (consumers == 0).then_some(75_000),
            missed: 0,
        };
        let mut view = view(3);
        let url = "ws://127.0.0.1:3001/bot/v1".to_owned();
        view.consumers = Some(ConsumersView { url, groups: vec![group("bot", 0, None)] });
        let [why] = &failing(&view)[..] else { panic!("one condition fails") };
        assert!(
            why.starts_with("consumers: no consumer of group bot is connected to ws://"),
            "{why}"
        );
        assert!(why.contains("/bot/v1 for 75 s, so events wait (7 here): start one"), "{why}");

        let groups = vec![group("bot", 1, Some(61_000)), group("audit", 0, None)];
        view.consumers.as_mut().expect("it is there").groups = groups;
        view.shards.iter_mut().for_each(|row| row.checkpoint = row.sequence);
        view.shards[0].checkpoint.0 -= 1;

        assert_eq!(failing(&view), Vec::<String>::new(), "nothing waits for the one event");
        let notes = readiness(&view).notes;
        assert!(notes.iter().any(|note| note.contains("has had an event for 61 s")), "{notes:?}");

        view.shards[0].checkpoint.0 -= 4;
        let [why] = &failing(&view)[..] else { panic!("one condition fails") };
        let expected = "a consumer of group bot has acknowledged nothing for 61 s, so events wait (5 here): restart";
        assert!(why.contains(expected), "{why}");
    }

    #[test]
    fn a_group_that_no_event_waits_for_is_noted_and_makes_no_node_unready() {
        let audit = ConsumerGroup {
            name: "audit".to_owned(),
            required: false,
            consumers: 1,
            waiting: 9_000,
            unacknowledged: 1_024,
            oldest_ms: Some(600_000),
            stalled_ms: Some(600_000),
            absent_ms: None,
            missed: 12,
        };
        let mut view = view(3);
        view.consumers = Some(ConsumersView { url: String::new(), groups: vec![audit] });

        let readiness = readiness(&view);

        assert!(readiness.ready);
        let [note] = &readiness.notes[..] else { panic!("{readiness:?}") };
        assert!(note.starts_with("consumers of group audit missed 12 events"), "{note}");
    }

    #[test]
    fn a_member_without_a_leader_says_whom_it_misses() {
        let mut empty = view(0);
        empty.waiting = Some("looking for peers".to_owned());
        empty.leader = None;
        let mut member = view(1);
        member.leader = None;
        let mut alone = view(1);
        alone.lease = false;
        for view in [&mut empty, &mut member, &mut alone] {
            view.lacks = Some("not connected: apolo-1".to_owned());
        }
        let hints = |view| failing(view).iter().filter(|detail| detail.contains("apolo-1")).count();

        assert_eq!([hints(&empty), hints(&member), hints(&alone)], [0, 1, 1]);
    }

    #[test]
    fn a_node_without_shards_is_ready_once_the_total_is_known() {
        let mut view = view(2);
        view.shards.iter_mut().for_each(|row| row.here = false);
        view.shards[0].status = ShardStatus::Dead;

        assert_eq!(failing(&view), Vec::<String>::new());
    }

    #[test]
    fn each_condition_fails_by_itself_and_says_why() {
        let mut leaderless = view(1);
        leaderless.leader = None;
        let mut broken = view(1);
        broken.store_failure = Some("no space left on device".to_owned());
        let mut hung = view(1);
        hung.write_under_way_ms = Some(2_400);
        let mut still = view(1);
        still.silent_ms = 3_000;
        let mut draining = view(1);
        draining.draining = true;
        let mut halted = view(1);
        let advice = "Put the token right.".to_owned();
        halted.halted = Some(HaltView { code: 4004, shard: ShardId(0), advice });
        let mut early = view(0);
        early.health = None;

        assert_eq!(failing(&leaderless).len(), 1);
        assert_eq!(failing(&broken), ["store: no space left on device"]);
        assert_eq!(failing(&hung), ["store: the disk has not answered a write for 2 s"]);
        assert_eq!(failing(&still), ["store: the node's own loops have not run for 3 s"]);
        assert_eq!(still.stall(STALL_MAX), None, "/health is told later");
        assert_eq!(failing(&draining), ["draining: hands its shards off and will stop"]);
        assert_eq!(failing(&halted), ["halt: shard 0 was closed with 4004. Put the token right."]);
        assert_eq!(failing(&early), ["shards: the number of shards is not known yet"]);
    }

    #[test]
    fn shards_that_need_help_are_named_once_each() {
        let mut view = view(4);
        view.shards[0].phase = ShardPhase::Halted;
        view.shards[0].status = ShardStatus::Dead;
        view.shards[1].phase = ShardPhase::Parked;
        view.shards[2].status = ShardStatus::Dead;
        view.shards[3].status = ShardStatus::Spawning;

        assert_eq!(failing(&view), ["shards: halted: 0; parked: 1; dead: 2; not connected yet: 3"]);
    }

    #[test]
    fn a_shard_that_gets_its_connection_back_is_named_but_no_fault() {
        let mut view = view(2);
        view.shards[1].status = ShardStatus::Disconnected;

        let readiness = readiness(&view);

        assert!(readiness.ready);
        assert_eq!(readiness.conditions.last().unwrap().detail, "2 here; reconnecting: 1");
    }

    #[test]
    fn only_the_node_itself_decides_whether_it_is_ready_for_the_gateway() {
        let mut view = view(1);
        view.shards[0].status = ShardStatus::Dead;
        view.halted = Some(HaltView { code: 4004, shard: ShardId(0), advice: String::new() });
        let is_ready = |view: StatusView| gateway_readiness(&view).ready;
        let disk = Some(DiskSpace { free_bytes: 0, reserve_in_use: true });

        assert!(is_ready(view.clone()));
        assert!(!is_ready(StatusView { lease: false, ..view.clone() }));
        assert!(!is_ready(StatusView { leader: None, ..view.clone() }));
        assert!(!is_ready(StatusView { draining: true, ..view.clone() }));
        assert!(is_ready(StatusView { disk, ..view.clone() }));
        let stalled = StatusView { write_under_way_ms: Some(200_000), leader: None, ..view };
        assert!(is_ready(stalled.clone()));
        assert!(!is_ready(StatusView { lease: false, ..stalled }));
    }

    #[test]
    fn a_long_list_is_cut() {
        let mut view = view(448);
        view.shards.iter_mut().for_each(|row| row.phase = ShardPhase::Parked);

        assert!(failing(&view)[0].ends_with("18, 19 and 428 more"), "{:?}", failing(&view));
    }
}
