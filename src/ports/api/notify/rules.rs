//! When a trouble, a crash or the end of an incident is due, and which node tells it.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use tokio::time::Instant;

use super::Notification;
use crate::api::{Cause, StatusView, TroubleKind, causes, troubles::TopicRule};
use apolo_base::model::HealthStatus;

/// A crash waits this long for further ones, so that a loop is one message.
const CRASH_DUE_AFTER: Duration = Duration::from_secs(20);

/// Crashes are told once in this time, and a node sends at most so many messages in it. More would be ignored.
const HOUR: Duration = Duration::from_hours(1);
const MESSAGES_AN_HOUR_MAX: usize = 10;

/// The last of these are sent only while something is critical. Otherwise a flapping link would hide a dead bot.
const KEPT_FOR_CRITICAL: usize = 2;

/// The most time that counts between two looks. In a longer gap, the node was frozen.
const GAP_MAX: Duration = Duration::from_secs(3);

/// What the owner is told once in an incident: a kind of cause, and its node.
type Topic = (TroubleKind, Option<String>);

/// The topic of all causes for which the bot does not run.
const BOT: Topic = (TroubleKind::NoBot, None);

/// What one node remembers.
#[derive(Debug)]
pub struct Notifier {
    wait: Duration,
    looked_at: Instant,
    incident: Option<Incident>,
    /// The crashes that have not been told: how many, and when the first was.
    crashes: Option<(u32, Instant)>,
    crashes_told_at: Option<Instant>,
    /// When this node has spoken in the last hour.
    spoken: VecDeque<Instant>,
    /// The most shards that have been ready at once.
    most_ready: u32,
}

/// Begins with a topic or a crash, and ends after one wait without either.
#[derive(Debug)]
struct Incident {
    began: Instant,
    last_trouble: Instant,
    topics: BTreeMap<Topic, TopicHistory>,
    /// Whether this node itself has told a topic.
    has_spoken: bool,
}

/// One trouble can keep an incident open for days. Another that ends and returns meanwhile is new, so each topic is
/// forgotten after one wait without it.
#[derive(Debug)]
struct TopicHistory {
    lasted: Duration,
    last_seen: Instant,
    is_told: bool,
}

impl TopicHistory {
    const fn new(now: Instant) -> Self {
        Self { lasted: Duration::ZERO, last_seen: now, is_told: false }
    }
}

impl Notifier {
    /// A topic is due once it has lasted for `wait` in total.
    #[must_use]
    pub const fn new(wait: Duration, now: Instant) -> Self {
        Self {
            wait,
            looked_at: now,
            incident: None,
            crashes: None,
            crashes_told_at: None,
            spoken: VecDeque::new(),
            most_ready: 0,
        }
    }

    /// Takes the next status, and the number of crashes since the last one. Returns what this node has to send. A node
    /// that does not speak counts that as told.
    pub fn observe(
        &mut self,
        view: &StatusView,
        crashes: u32,
        speaks: bool,
        now: Instant,
    ) -> Option<Notification> {
        let mut causes = causes(view);
        causes.retain(|cause| !topics_of(cause).is_empty());
        let topics = causes.iter().flat_map(topics_of).collect();
        self.note_start(view);
        self.count(&topics, crashes, now);
        self.spoken.retain(|at| now - *at < HOUR);
        let is_critical = causes.iter().any(|cause| cause.level == HealthStatus::Critical);
        let kept = if is_critical { 0 } else { KEPT_FOR_CRITICAL };
        if self.spoken.len() + kept >= MESSAGES_AN_HOUR_MAX {
            return None;
        }
        let due = match self.end(now) {
            Some(end) => end,
            None => {
                let due = self.due(causes, topics, speaks, now)?;
                if !speaks {
                    return None;
                }
                due
            }
        };
        self.spoken.push_back(now);
        Some(due)
    }

    /// A large bot needs minutes for its first identifies. While ever more shards get ready, no topic has lasted.
    fn note_start(&mut self, view: &StatusView) {
        let ready = view.health.map_or(0, |health| health.ready_shards);
        if ready > self.most_ready {
            self.most_ready = ready;
            for history in
                self.incident.iter_mut().flat_map(|incident| incident.topics.values_mut())
            {
                history.lasted = Duration::ZERO;
            }
        }
    }

    fn count(&mut self, topics: &BTreeSet<Topic>, crashes: u32, now: Instant) {
        let gap = (now - std::mem::replace(&mut self.looked_at, now)).min(GAP_MAX);
        if topics.is_empty() && crashes == 0 {
            return;
        }
        let incident = self.incident.get_or_insert_with(|| Incident {
            began: now,
            last_trouble: now,
            topics: BTreeMap::new(),
            has_spoken: false,
        });
        incident.last_trouble = now;
        for topic in topics {
            let known =
                incident.topics.entry(topic.clone()).and_modify(|history| history.lasted += gap);
            known.or_insert_with(|| TopicHistory::new(now)).last_seen = now;
        }
        if crashes > 0 {
            // A crash loop goes on, although the bot runs between its crashes.
            let bot = incident.topics.entry(BOT).or_insert_with(|| TopicHistory::new(now));
            bot.last_seen = now;
            if !bot.is_told {
                self.crashes.get_or_insert((0, now)).0 += crashes;
            }
        }
        incident.topics.retain(|_, history| now - history.last_seen < self.wait);
    }

    fn end(&mut self, now: Instant) -> Option<Notification> {
        let over = self.incident.take_if(|incident| now - incident.last_trouble >= self.wait)?;
        over.has_spoken.then(|| Notification::End { lasted: over.last_trouble - over.began })
    }

    fn due(
        &mut self,
        causes: Vec<Cause>,
        topics: BTreeSet<Topic>,
        speaks: bool,
        now: Instant,
    ) -> Option<Notification> {
        let crashes = self.take_due_crashes(now);
        let Some(incident) = &mut self.incident else {
            return crashes.map(|count| Notification::Crashes { count });
        };
        let is_due = |topic: &Topic| {
            incident.topics.get(topic).is_some_and(|history| {
                !history.is_told
                    && (history.lasted >= self.wait || crashes.is_some() && *topic == BOT)
            })
        };
        let (due, told) = match crashes {
            // A message about other topics would not name the crash.
            Some(count) if !topics.contains(&BOT) => {
                // Several crashes in a row are a loop, although the bot runs at this moment.
                let told = if count > 1 { BTreeSet::from([BOT]) } else { BTreeSet::new() };
                (Notification::Crashes { count }, told)
            }
            _ if topics.iter().any(is_due) => {
                let has_crashed = crashes.is_some() || self.crashes.is_some();
                let tells_crash = has_crashed && topics.contains(&BOT);
                (Notification::Troubles { causes, tells_crash }, topics)
            }
            _ => return None,
        };
        if told.contains(&BOT) {
            self.crashes = None;
        }
        incident.has_spoken |= speaks && !told.is_empty();
        for topic in told {
            incident.topics.entry(topic).or_insert_with(|| TopicHistory::new(now)).is_told = true;
        }
        Some(due)
    }

    fn take_due_crashes(&mut self, now: Instant) -> Option<u32> {
        let may_tell = self.crashes_told_at.is_none_or(|at| now - at >= HOUR);
        let after = CRASH_DUE_AFTER.min(self.wait);
        let (count, _) = self.crashes.take_if(|(_, first)| may_tell && now - *first >= after)?;
        self.crashes_told_at = Some(now);
        Some(count)
    }
}

/// Whether this node sends the messages. `others` are the names of the other nodes that have a webhook.
///
/// The speaker is the first node by name that is present, and if possible reaches Discord. A node without a quorum
/// can't know what the others do, so it speaks too.
#[must_use]
pub fn is_speaker(view: &StatusView, others: &[String]) -> bool {
    use TroubleKind::{Lost, NoApi, NoGateway, Silent};
    let has = |name: &String, kinds: [TroubleKind; 2]| {
        view.troubles
            .iter()
            .any(|trouble| trouble.node.as_ref() == Some(name) && kinds.contains(&trouble.kind()))
    };
    let present = others.iter().chain([&view.node.name]).filter(|name| !has(name, [Lost, Silent]));
    let first = present.min_by_key(|name| (has(name, [NoGateway, NoApi]), *name));
    view.is_alone() || first == Some(&view.node.name)
}

fn topics_of(cause: &Cause) -> Vec<Topic> {
    let of_each_node = |kind| match &cause.nodes[..] {
        [] => vec![(kind, None)],
        nodes => nodes.iter().map(|node| (kind, Some(node.clone()))).collect(),
    };
    match cause.kind().rules().topic {
        _ if cause.level == HealthStatus::Healthy => Vec::new(),
        TopicRule::Never => Vec::new(),
        TopicRule::Own => of_each_node(cause.kind()),
        TopicRule::Absence => of_each_node(TroubleKind::Lost),
        TopicRule::Bot => vec![BOT],
        TopicRule::Shards => vec![(TroubleKind::ShardsDown, None)],
    }
}
