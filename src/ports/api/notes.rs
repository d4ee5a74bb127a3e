//! Warnings about a node that is ready nevertheless. They are derived from its [`StatusView`].

use std::{collections::BTreeSet, time::Duration};

use super::{
    BotShardRow, CopiesView, Diagnosis, GatewayView, NodeDiagnosis, NodeRow, RestView, StatusView,
    Trouble, TroubleKind, list_names,
    ready::{list, list_numbers},
};
use apolo_base::model::WrongClock;

/// If a consumer has had an event for this long, it has forgotten the event, or its handler hangs.
pub(super) const UNACKNOWLEDGED_FOR: Duration = Duration::from_secs(60);

/// How long the status shows dropped events. The owner may look only the next morning.
const DROP_SHOWN_FOR: Duration = Duration::from_hours(24);

/// A smaller error of a clock lets no certificate expire, because each is renewed while it has this much time left.
const CLOCK_REFUSED_MIN: Duration = Duration::from_hours(8);

/// All warnings about the node.
pub(super) fn warnings(view: &StatusView) -> Vec<Trouble> {
    let over = view.target.iter().flat_map(|target| {
        target.over.iter().map(|excess| {
            format!(
                "{} runs {} shards, more than SHARDS_PER_POD ({}): start more nodes",
                excess.node, excess.shards, target.shards_per_node
            )
        })
    });
    let groups = || view.consumers.iter().flat_map(|consumers| &consumers.groups);
    let missed = groups().filter(|group| group.missed > 0).map(|group| {
        format!(
            "consumers of group {} missed {} events, because they acknowledge them too slowly; events wait for this \
             group only if --wait-for names it",
            group.name, group.missed
        )
    });
    let old = groups().filter(|group| group.required).filter_map(|group| {
        let age = Duration::from_millis(group.oldest_ms?);
        (age >= UNACKNOWLEDGED_FOR).then(|| {
            format!(
                "a consumer of group {} has had an event for {} s without acknowledging it; this blocks the guild, and later \
                 the shard: restart the consumer",
                group.name,
                age.as_secs()
            )
        })
    });
    let note = |text| Diagnosis::Note(text).trouble();
    view.troubles
        .iter()
        .cloned()
        .chain(view.wrong_clocks.iter().map(|clock| of_clock(clock, view)))
        .chain(view.gateway.iter().flat_map(of_the_gateway))
        .chain(view.rest.iter().flat_map(RestView::warnings))
        .chain(over.chain(old).chain(missed).map(note))
        .chain(flapping(view))
        .chain(suspended_copies(view))
        .chain(without_guilds(view).map(note))
        .chain(format_not_raised(view))
        .collect()
}

/// A wrong clock is only a note, unless it explains why its node is cut off.
fn of_clock(clock: &WrongClock, view: &StatusView) -> Trouble {
    let is_absent = |trouble: &Trouble| {
        matches!(trouble.kind(), TroubleKind::Lost | TroubleKind::Silent)
            && trouble.node.as_ref() == Some(&clock.node)
    };
    let is_cut_off = view.is_alone() || view.troubles.iter().any(is_absent);
    if is_cut_off && Duration::from_millis(clock.ahead_ms.unsigned_abs()) >= CLOCK_REFUSED_MIN {
        return NodeDiagnosis::ClockRefused(clock).trouble(&clock.node);
    }
    Diagnosis::Note(format!("{clock}; set it right, for example with an NTP client")).trouble()
}

/// The reasons why events don't reach the bot's processes on the cluster's gateway.
fn of_the_gateway(gateway: &GatewayView) -> Vec<Trouble> {
    let named = |is_so: &dyn Fn(&BotShardRow) -> bool| {
        let found = || gateway.bot_shards.iter().filter(|row| is_so(row)).map(|row| row.bot_shard);
        let noun = if found().count() == 1 { "bot shard" } else { "bot shards" };
        list_numbers(found()).map(|list| format!("{noun} {list}"))
    };
    let starts_bot = gateway.copies.is_some();
    let unconnected = named(&|row| !row.status.is_connected());
    let is_bypassed = !gateway.bypassed_by.is_empty();
    let behind = named(&|row| row.status.is_connected() && row.backlog.is_behind());
    let loading = named(&|row| gateway.loads_late(row));
    let dropped = named(&|row| row.backlog.dropped > 0).and_then(|list| dropped(gateway, &list));
    // Once the bot is complete, an earlier refusal is of no more interest.
    let is_lacking = gateway.total.is_none() || gateway.unconnected() > 0;
    let refusal = if is_lacking { gateway.refusal.clone() } else { None };
    let copies = gateway.copies.iter().flat_map(CopiesView::troubles);
    let intents = gateway.missing_intents.as_ref().map(|intents| {
        format!("the bot gets no events of {intents} before a resharding has added them; if none runs, the log says why")
    });
    let found = [
        refusal.map(Diagnosis::Note),
        intents.map(Diagnosis::Note),
        unconnected.map(|bot_shards| Diagnosis::Unconnected { bot_shards, starts_bot }),
        is_bypassed.then_some(Diagnosis::Bypassed { nodes: &gateway.bypassed_by }),
        behind.map(|bot_shards| Diagnosis::Behind { bot_shards }),
        loading.map(|bot_shards| Diagnosis::Loading { bot_shards }),
        dropped.map(Diagnosis::Note),
    ];
    found.into_iter().flatten().map(Diagnosis::trouble).chain(copies).collect()
}

/// The events that these bot shards have missed.
fn dropped(gateway: &GatewayView, bot_shards: &str) -> Option<String> {
    let events = gateway.backlog.dropped;
    let last = gateway.last_drop.as_ref()?;
    let ago =
        roughly(Some(Duration::from_millis(last.ago_ms)).filter(|age| *age < DROP_SHOWN_FOR)?);
    let what = match events {
        1 => format!("an event of {bot_shards} was dropped"),
        _ => format!(
            "{events} events of {bot_shards} were dropped since the nodes started, the last one"
        ),
    };
    Some(format!("{what} {ago} ago, because {}", last.reason))
}

/// A time in its largest fitting unit.
pub(super) fn roughly(span: Duration) -> String {
    match span.as_secs() {
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ ..7_200 => format!("{} minutes", seconds / 60),
        seconds => format!("{} hours", seconds / 3_600),
    }
}

/// Some members prevent the cluster from writing the newest data format.
fn format_not_raised(view: &StatusView) -> Option<Trouble> {
    let allows = |node: &NodeRow| node.said.as_ref().and_then(|said| said.format_max);
    let newest =
        view.nodes.iter().filter_map(allows).max().filter(|newest| *newest > view.format)?;
    let names = |lost| {
        let behind =
            view.nodes.iter().filter(|node| allows(node).is_none_or(|format| format < newest));
        behind.filter(move |node| node.lost == lost).map(|node| node.name.as_str())
    };
    let old: Vec<_> = names(false).collect();
    let down: Vec<_> = names(true).chain(view.never_started.iter().map(String::as_str)).collect();
    let update = (!old.is_empty())
        .then(|| format!("update apolo on {}, and unset APOLO_FORMAT_MAX there", old.join(", ")));
    let start = down.first().map(|first| {
        let all = down.join(", ");
        format!("start {all}, or run `apolo remove {first}` if that node is gone for good")
    });
    let advice: Vec<_> = update.into_iter().chain(start).collect();
    // If all members allow it, the leader will raise the format soon.
    (!advice.is_empty()).then(|| {
        Diagnosis::Format { written: view.format, newest, advice: advice.join("; ") }.trouble()
    })
}

/// Shards that reconnect too often. Each of their connections looks healthy, so nothing else reports this.
fn flapping(view: &StatusView) -> Option<Trouble> {
    let found = || view.shards.iter().filter(|row| row.connects_of_late.is_some());
    let why = found().find_map(|row| row.last_disconnect.as_deref());
    let why = why.unwrap_or("unknown");
    Some(Diagnosis::Flapping { shards: list(found())?, why }.trouble())
}

/// Shards whose guilds are not kept up to date. The condition `disk` still holds then, because events are not affected.
fn suspended_copies(view: &StatusView) -> Option<Trouble> {
    let found = || view.shards.iter().filter(|row| row.guilds_suspended);
    let nodes: BTreeSet<_> = found().filter_map(|row| row.node.as_deref()).collect();
    let shards = list(found())?;
    let nodes = list_names(nodes.into_iter());
    Some(Diagnosis::GuildsSuspended { nodes, shards }.trouble())
}

/// Shards without a complete copy of their guilds. Discord does not send the guilds again during the session.
fn without_guilds(view: &StatusView) -> Option<String> {
    let shards = list(view.shards.iter().filter(|row| row.lacks_guilds))?;
    Some(format!(
        "the copy of the guilds is incomplete for shard {shards}; apolo fetches the guilds itself, as soon as the day's \
         identifies allow it"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::{
        BotShardStatus, LastDrop, NodeSaid, RaftRole, ShardRow, sample_gateway, sample_view as view,
    };
    use apolo_base::model::{Format, ShardId};

    #[test]
    fn each_reason_why_events_miss_the_bot_is_noted() {
        let mut gateway = sample_gateway(4);
        assert_eq!(of_the_gateway(&gateway), []);

        gateway.bot_shards[1].status = BotShardStatus::Disconnected;
        gateway.bot_shards[2].backlog.oldest_ms = Some(60_000);
        gateway.bot_shards[3].backlog.dropped = 7;
        gateway.last_drop = Some(LastDrop { ago_ms: 0, reason: "it hung".to_owned() });
        gateway.bypassed_by = vec!["apolo-1".to_owned()];

        let notes = of_the_gateway(&gateway);
        let expected =
            ["for bot shard 1,", "events of apolo-1 don't", "shard 2 have", "shard 3 were"];
        assert_eq!(notes.len(), expected.len());
        assert!(
            notes.iter().zip(expected).all(|(note, text)| note.text.contains(text)),
            "{notes:?}"
        );
    }

    #[test]
    fn a_dropped_event_is_noted_with_its_time_and_reason_for_a_day() {
        let mut gateway = sample_gateway(1);
        gateway.backlog.dropped = 1;
        gateway.bot_shards[0].backlog.dropped = 1;
        let after = |hours: u64| {
            let last_drop =
                Some(LastDrop { ago_ms: hours * 3_600_000, reason: "it hung".to_owned() });
            of_the_gateway(&GatewayView { last_drop, ..gateway.clone() })
                .pop()
                .map(|trouble| trouble.text)
        };

        assert_eq!(
            after(23).unwrap(),
            "an event of bot shard 0 was dropped 23 hours ago, because it hung"
        );
        assert_eq!(after(24), None);
    }

    #[test]
    fn shards_without_a_copy_of_their_guilds_are_named() {
        let mut view = view(1);
        view.shards = (0..3).map(|shard| ShardRow::new(ShardId(shard))).collect();
        assert_eq!(without_guilds(&view), None);

        view.shards[1].lacks_guilds = true;

        let text = without_guilds(&view).unwrap();
        assert!(text.starts_with("the copy of the guilds is incomplete for shard 1;"), "{text}");
    }

    #[test]
    fn the_note_names_nodes_that_hold_a_format_back_and_suggests_removing_only_lost_ones() {
        let said = |format_max| NodeSaid {
            version: String::new(),
            commit: None,
            uptime_ms: 0,
            lag: 0,
            round_trip_us: 0,
            format_max,
        };
        let node = |name: &str, lost, said| NodeRow {
            id: name.to_owned(),
            name: name.to_owned(),
            role: RaftRole::Voter,
            lost,
            drains: false,
            stays_drained: false,
            shards: 0,
            boot: 1,
            said,
        };
        let mut view = StatusView { format: Format(5), ..view(1) };
        view.nodes = vec![node("apolo-0", false, Some(said(Some(Format(6)))))];
        assert_eq!(format_not_raised(&view), None, "it is about to be raised");

        view.nodes.push(node("apolo-1", false, Some(said(Some(Format(5))))));
        let text = format_not_raised(&view).unwrap().text;
        assert_eq!(
            text,
            "the cluster writes data format 5 instead of 6: update apolo on apolo-1, and unset APOLO_FORMAT_MAX there"
        );

        view.nodes.push(node("apolo-2", true, None));
        let text = format_not_raised(&view).unwrap().text;
        assert!(text.contains("apolo on apolo-1, and"), "{text}");
        assert!(
            text.ends_with(
                "start apolo-2, or run `apolo remove apolo-2` if that node is gone for good"
            ),
            "{text}"
        );
        view.format = Format(6);
        assert_eq!(format_not_raised(&view), None);
    }
}
