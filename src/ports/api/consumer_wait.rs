//! Decides whether events wait for a group of consumers, and why. This is the condition `consumers` of `/ready`.

use std::time::Duration;

use super::{
    ConsumerGroup, ConsumersView, ReadinessCondition, StatusView, notes::UNACKNOWLEDGED_FOR,
    ready::condition,
};

/// The consumer group whose events the cluster's gateway can get instead.
const BOT_GROUP: &str = "bot";

/// Why events wait for a group.
pub(super) enum ConsumerWait<'a> {
    /// A consumer acknowledges nothing.
    Stalled { group: &'a str, lasted: Duration, events: u64 },
    /// Some processes of a group are missing.
    Incomplete,
    /// The bot that a node starts is not connected.
    OwnBot,
    /// No bot is connected to the gateway with this URL.
    NoBot { url: &'a str },
    /// A group has no consumer.
    NoConsumer,
}

impl<'a> ConsumerWait<'a> {
    /// `None` if every group that events wait for has consumers that acknowledge events. A single slow handler is no
    /// problem as long as no other event waits.
    pub(super) fn of(view: &'a StatusView) -> Option<Self> {
        let consumers = view.consumers.as_ref()?;
        let events = events_behind(view);
        let mut connected =
            consumers.groups.iter().filter(|group| group.required && group.consumers > 0);
        let stalled = connected.find_map(|group| {
            let lasted = Duration::from_millis(group.stalled_ms?);
            let is_stalled = events > 1 && lasted >= UNACKNOWLEDGED_FOR;
            is_stalled.then_some(Self::Stalled { group: &group.name, lasted, events })
        });
        if stalled.is_some() || missing(consumers).next().is_none() {
            return stalled;
        }
        if missing(consumers).all(|group| group.consumers > 0) {
            return Some(Self::Incomplete);
        }
        let lacks_bot = missing(consumers).any(|group| group.name == BOT_GROUP);
        if !lacks_bot {
            return Some(Self::NoConsumer);
        }
        let gateway = view.gateway.as_ref();
        Some(match gateway.and_then(|gateway| Some((gateway.url.as_deref()?, &gateway.copies))) {
            Some((_, Some(_))) => Self::OwnBot,
            Some((url, None)) => Self::NoBot { url },
            None => Self::NoConsumer,
        })
    }

    fn describe(&self, consumers: &ConsumersView) -> String {
        let names: Vec<_> = missing(consumers).map(|group| group.name.as_str()).collect();
        let names = names.join(", ");
        let consumers_url = &consumers.url;
        let waiting: usize = missing(consumers).map(|group| group.waiting).sum();
        let since = missing(consumers).filter_map(|group| group.absent_ms).max();
        let since = since.map(|ms| format!(" for {} s", ms / 1_000)).unwrap_or_default();
        match self {
            Self::Stalled { group, lasted, events } => format!(
                "a consumer of group {group} has acknowledged nothing for {} s, so events wait ({events} here): restart \
                 the group's consumers, or remove the group from --wait-for",
                lasted.as_secs(),
            ),
            Self::Incomplete => format!(
                "some processes of the bot have been missing{since}, so events of their shards wait ({waiting} here): \
                 start all processes of group {names}"
            ),
            Self::OwnBot => {
                format!("the bot that apolo starts is not connected{since}: see `apolo logs`")
            }
            Self::NoBot { url } => format!(
                "no bot is connected to {url}{since}, so events wait ({waiting} here): start yours with `apolo exec -- \
                 node bot.js`, or set that URL in its library; consumers of group {names} connect to {consumers_url}"
            ),
            Self::NoConsumer => format!(
                "no consumer of group {names} is connected to {consumers_url}{since}, so events wait ({waiting} here): \
                 start one, or set --wait-for none to let events pass"
            ),
        }
    }
}

/// The condition. `None` if the node accepts no consumers.
pub(super) fn consumers(view: &StatusView) -> Option<ReadinessCondition> {
    let consumers = view.consumers.as_ref()?;
    let wait = ConsumerWait::of(view);
    Some(condition("consumers", wait.is_none(), || match &wait {
        Some(wait) => wait.describe(consumers),
        None => connected(consumers, view.gateway.as_ref().is_some_and(|gateway| gateway.serving)),
    }))
}

fn connected(consumers: &ConsumersView, is_served: bool) -> String {
    let served = is_served.then(|| format!("{BOT_GROUP}: served by the gateway"));
    let count = |group: &ConsumerGroup| format!("{}: {} connected", group.name, group.consumers);
    let counts: Vec<_> = served.into_iter().chain(consumers.groups.iter().map(count)).collect();
    let none = "no consumer is connected, and events do not wait for one".to_owned();
    if counts.is_empty() { none } else { counts.join(", ") }
}

/// The groups whose events wait for a consumer to connect.
fn missing(consumers: &ConsumersView) -> impl Iterator<Item = &ConsumerGroup> {
    consumers.groups.iter().filter(|group| group.required && group.absent_ms.is_some())
}

/// The number of events that this node's shards have received and not handled.
fn events_behind(view: &StatusView) -> u64 {
    let own = view.shards.iter().filter(|row| row.here);
    own.map(|row| row.sequence.0.saturating_sub(row.checkpoint.0)).sum()
}
