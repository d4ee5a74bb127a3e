//! The conditions that must hold in every run. Those about keys, jobs, messages and members are checked beside their load.

pub(crate) mod events;
mod homes;
pub(crate) mod kills;
pub(crate) mod owners;
pub(crate) mod service;
pub(crate) mod states;
pub(crate) mod votes;

use crate::simulation::record;

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Condition {
    OneOwner,
    Checkpoints,
    RepeatsAreMarked,
    OnlyCrashesRepeat,
    GuildOrder,
    SessionsAreKept,
    HeartbeatsKeepEvents,
    IdentifyBuckets,
    DurableVotes,
    EqualStates,
    Linearizable,
    DeploysKeepFiles,
    BotStaysAtHome,
    JobsEndOnce,
    MessagesRunOnce,
    BroadcastsReachAll,
    NodesKeepRunning,
    Recovery,
    EventsArrive,
    GuildsAreRight,
    ListsAreRight,
    ReshardingEnds,
    SwitchesCleanly,
    ClusterForms,
    EventsInTime,
    NoIdentify,
    ShardsReturn,
    NoStorm,
    StatusIsTrue,
}

impl Condition {
    pub(crate) const ALL: [(&str, Self); 29] = [
        ("no node acts for a shard after a later owner", Self::OneOwner),
        ("no checkpoint passes an unhandled event", Self::Checkpoints),
        ("a repeated event is marked", Self::RepeatsAreMarked),
        ("only a crash repeats an event", Self::OnlyCrashesRepeat),
        ("a guild's events come in order, and to its shard", Self::GuildOrder),
        ("only Discord ends a session", Self::SessionsAreKept),
        ("no heartbeat passes a checkpoint that keeps up", Self::HeartbeatsKeepEvents),
        ("no IDENTIFY exceeds its bucket", Self::IdentifyBuckets),
        ("a leader's votes are durable", Self::DurableVotes),
        ("nodes have equal states at equal indexes", Self::EqualStates),
        ("key-value data is linearizable", Self::Linearizable),
        ("no process overwrites another's change of a file", Self::DeploysKeepFiles),
        ("a copy with a home never starts elsewhere", Self::BotStaysAtHome),
        ("an accepted job ends, and only once", Self::JobsEndOnce),
        ("a message runs at most once, as its sender is told", Self::MessagesRunOnce),
        ("a broadcast reaches each shard, or says why not", Self::BroadcastsReachAll),
        ("no node ends with an error", Self::NodesKeepRunning),
        ("a healthy quorum works again within ten seconds", Self::Recovery),
        ("each event is delivered, or counted as dropped", Self::EventsArrive),
        ("the bot's guilds equal Discord's in the end", Self::GuildsAreRight),
        ("a list of members is correct, or does not exist", Self::ListsAreRight),
        ("a resharding ends after the faults", Self::ReshardingEnds),
        ("new shards take over when the old ones have finished", Self::SwitchesCleanly),
        ("a new cluster forms", Self::ClusterForms),
        ("events come in time during a trouble", Self::EventsInTime),
        ("a trouble costs no IDENTIFY", Self::NoIdentify),
        ("shards return within five seconds after Discord", Self::ShardsReturn),
        ("a trouble causes no storm of connections", Self::NoStorm),
        ("no node says healthy while the bot is down", Self::StatusIsTrue),
    ];
}

/// Counts a check, and fails the run unless it `holds`.
pub(crate) fn check(condition: Condition, holds: bool, what_happened: impl FnOnce() -> String) {
    let (name, _) =
        Condition::ALL.iter().find(|(_, known)| *known == condition).expect("all are listed");
    record::count(name);
    if !holds {
        record::fail(format!("\"{name}\" is broken: {}", what_happened()));
    }
}
