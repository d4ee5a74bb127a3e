//! Which events the bot has got, and what it knows of its guilds.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, LazyLock,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use apolo::GuildId;
use metrics::{Counter, Gauge, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit};
use serde_json::Value;

use super::{Condition, check, kills::Kill};
use crate::simulation::discord::GuildRoles;
use crate::simulation::record;
use crate::simulation::system::now;

/// For how long after a fault events may still be handled twice. Its consequences, such as an election, take time.
const AFTERMATH: Duration = Duration::from_secs(5);

/// The sum of `apolo_backlog_events_dropped_total` over all nodes.
static DROPPED: LazyLock<Arc<AtomicU64>> = LazyLock::new(Arc::default);

/// The sum of `apolo_gateway_omitted_total`.
static OMITTED: LazyLock<Arc<AtomicU64>> = LazyLock::new(Arc::default);

/// Who has a cache of guilds.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) enum Reader {
    /// The bot in the node of this machine.
    Node(usize),
    /// A process on the cluster's gateway.
    Process(usize),
    SecondClient(usize),
}

#[derive(Debug, Default)]
pub(crate) struct EventLedger {
    /// When each event was first delivered.
    delivered: BTreeMap<u64, Duration>,
    handled: BTreeSet<u64>,
    /// Events that were first delivered before this time may come again.
    may_repeat_until: Duration,
    /// Set under `--repeats off`.
    pub(crate) forbids_repeats: bool,
    /// The event on which each process crashes.
    pub(crate) fatal: Option<u64>,
    /// When the last handler has finished.
    pub(crate) worked_at: Duration,
    pub(crate) caches: BTreeMap<Reader, GuildRoles>,
    /// The oldest first.
    pub(crate) kills: Vec<Kill>,
}

impl EventLedger {
    /// Notes a crash, or something like one, that lasts until then.
    pub(crate) fn allow_repeats(&mut self, until: Duration) {
        self.may_repeat_until = self.may_repeat_until.max(until + AFTERMATH);
    }

    /// Notes that an event is delivered. Returns whether it has been before.
    pub(crate) fn deliver(&mut self, event: u64, reader: Reader) -> bool {
        record::trace(&format!("{reader:?} gets event {event}"));
        let Some(first) = self.delivered.get(&event) else {
            self.delivered.insert(event, now());
            return false;
        };
        let may_repeat = *first < self.may_repeat_until && !self.forbids_repeats;
        check(Condition::OnlyCrashesRepeat, may_repeat, || {
            format!("{reader:?} gets event {event}, which was delivered at {first:.3?}")
        });
        true
    }

    /// Whether a process that was ready at that time may get a change that it lacks, although another has had it.
    pub(crate) fn may_be_missed(&self, change: u64, ready_at: Option<Duration>) -> bool {
        !self.forbids_repeats && ready_at.is_some() && ready_at < self.delivered_at(change)
    }

    pub(crate) fn finish(&mut self, event: u64) {
        self.handled.insert(event);
        self.worked_at = now();
    }

    pub(crate) fn was_delivered(&self, event: u64) -> bool {
        self.delivered.contains_key(&event)
    }

    pub(crate) fn delivered_at(&self, event: u64) -> Option<Duration> {
        self.delivered.get(&event).copied()
    }

    pub(crate) fn is_handled(&self, event: u64) -> bool {
        self.handled.contains(&event)
    }

    /// Applies a dispatch to a reader's cache. For a message or a role, returns its guild, its number, and whether the
    /// cache had it.
    pub(crate) fn apply(
        &mut self,
        reader: Reader,
        name: &str,
        data: &Value,
    ) -> Option<(GuildId, u64, bool)> {
        let id = |of: &Value| of.as_str()?.parse::<u64>().ok();
        let cache = self.caches.entry(reader).or_default();
        match name {
            "GUILD_CREATE" => {
                let roles = data["roles"].as_array()?.iter().filter_map(|role| id(&role["id"]));
                let guild = GuildId(id(&data["id"])?);
                let roles = roles.collect();
                record::trace(&format!("{reader:?} gets guild {guild} with the roles {roles:?}"));
                cache.insert(guild, roles);
                None
            }
            "GUILD_ROLE_CREATE" => {
                let guild = GuildId(id(&data["guild_id"])?);
                let role = id(&data["role"]["id"])?;
                Some((guild, role, cache.get_mut(&guild).is_some_and(|roles| !roles.insert(role))))
            }
            "MESSAGE_CREATE" => Some((GuildId(id(&data["guild_id"])?), id(&data["id"])?, false)),
            _ => None,
        }
    }
}

/// How many events the nodes have counted as dropped.
pub(crate) fn dropped() -> u64 {
    DROPPED.load(Relaxed)
}

/// How many events the nodes have counted as left out of a replay.
pub(crate) fn omitted() -> u64 {
    OMITTED.load(Relaxed)
}

/// Records the metrics that are checked.
#[derive(Debug)]
pub(crate) struct DropCounter;

impl Recorder for DropCounter {
    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        match key.name() {
            "apolo_backlog_events_dropped_total" => Counter::from_arc(DROPPED.clone()),
            "apolo_gateway_omitted_total" => Counter::from_arc(OMITTED.clone()),
            _ => Counter::noop(),
        }
    }

    fn register_gauge(&self, _: &Key, _: &Metadata<'_>) -> Gauge {
        Gauge::noop()
    }

    fn register_histogram(&self, _: &Key, _: &Metadata<'_>) -> Histogram {
        Histogram::noop()
    }

    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
}
