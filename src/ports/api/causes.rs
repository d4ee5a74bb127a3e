//! Tells the causes of troubles from what only follows from them, for the status, the dashboard and the log. Pure.

use std::cmp::Reverse;

use serde::Serialize;

use super::{ReadinessCondition, ShardPhase, StatusView, Trouble, notes::warnings, readiness};
use apolo_base::model::HealthStatus::{self, Critical, Degraded, Healthy};

/// The kind of the trouble of a bot that crashes at each start. Its text ends with `; ` and the number of crashes.
pub const BOT_CRASHES: &str = "botCrashes";

/// The kinds that follow whenever the bot gets no events.
const UNSERVED: &str = "botAwaited shardsUnstarted unconnected behind loading commands";

/// The kinds that follow whenever shards can't connect.
const NO_SHARDS: &str = "shards shardsDown shardsUnstarted flapping";

/// Each kind of cause with the kinds that follow from it, the most urgent first. No kind may follow from itself, not
/// even through others.
const EFFECTS: &[(&str, &[&str])] = &[
    ("member", &["lease leader consumers", NO_SHARDS]),
    (
        "noQuorum",
        &["lease leader lost silent linkDown restAlone format noBot", NO_SHARDS, UNSERVED],
    ),
    ("halt", &[NO_SHARDS, UNSERVED]),
    (BOT_CRASHES, &["noBot copyEnded copyFailed deployFailed", UNSERVED]),
    ("noGateway", &["noApi", NO_SHARDS, UNSERVED]),
    ("diskFull", &["disk store diskStalled guildsSuspended"]),
    ("diskStalled", &["store"]),
    ("noCommits", &["leader restAlone"]),
    ("noLeader", &["lease leader restAlone"]),
    ("lease", &["leader shardsDown"]),
    ("botStopped", &[UNSERVED]),
    ("noBot", &["copyEnded", UNSERVED]),
    ("copyEnded", &[UNSERVED]),
    ("botSilent", &["behind commands"]),
    ("lost", &["linkDown"]),
    ("silent", &["linkDown"]),
    ("shards", &["shardsDown"]),
    ("consumers", &["shardsUnstarted"]),
];

/// The kinds whose sentence can name several nodes.
const SHARED: [&str; 4] = ["noGateway", "noApi", "copyFailed", "diskFull"];

/// A trouble that follows from no other.
#[derive(Clone, Debug, Eq, PartialEq, Serialize)]
pub struct Cause {
    /// The kind of its trouble, or the name of its condition.
    pub kind: String,
    /// `Healthy` for a note. The first cause has the verdict.
    pub level: HealthStatus,
    /// What is wrong, and on which nodes.
    pub text: String,
    /// The bot's last error, if the view has it.
    pub error: Option<String>,
    /// What to do, unless the text says so.
    pub step: Option<String>,
    /// Whether it is a warning, and not a condition of `/ready` or the number of ready shards.
    #[serde(skip)]
    pub is_warning: bool,
}

/// Each cause once, the worst first.
#[must_use]
pub fn causes(view: &StatusView) -> Vec<Cause> {
    let (warnings, failing) = (warnings(view), readiness(view).conditions);
    let failing = failing.into_iter().filter(|it| !it.holds).map(|it| of_condition(it, view));
    let all: Vec<_> = warnings.iter().cloned().chain(failing).chain(of_shards(view)).collect();
    let mut roots: Vec<_> = all.iter().filter(|it| !it.follows_from(&all)).collect();
    let urgency = |it: &Trouble| EFFECTS.iter().take_while(|(kind, _)| *kind != it.kind).count();
    roots.sort_by_key(|it| (Reverse(it.level as u8), urgency(it)));
    let copies = view.gateway.as_ref().and_then(|it| it.copies.as_ref());
    let mut error = copies.and_then(|it| it.last_error.clone());
    let mut causes = Vec::new();
    while let Some(&first) = roots.first() {
        let alike = roots.extract_if(.., |it| *it == first || it.is_like(first));
        let nodes = list_names(alike.filter_map(|it| it.node.as_deref()));
        let mut text = first.text_for(&nodes);
        let mut step = first.step();
        if let Some((what, count)) =
            first.text.rsplit_once("; ").filter(|_| first.kind == BOT_CRASHES)
        {
            let events = view.gateway.as_ref().map_or(0, |it| it.backlog.events);
            let waiting =
                if events > 1 { format!(" {events} events wait.") } else { String::new() };
            (text, step) = (what.to_owned(), step.map(|it| format!("{count}.{waiting} {it}")));
        }
        let is_crash = [BOT_CRASHES, "noBot", "copyEnded", "botShardEnded"].contains(&&*first.kind);
        let (kind, level, error) = (first.kind.clone(), first.level, error.take_if(|_| is_crash));
        causes.push(Cause { kind, level, text, error, step, is_warning: warnings.contains(first) });
    }
    let worst = all.iter().map(|it| it.level).max_by_key(|it| *it as u8);
    if let Some((first, worst)) = causes.first_mut().zip(worst) {
        first.level = worst;
    }
    causes
}

/// `a, b and c`.
pub fn list_names<'a>(names: impl Iterator<Item = &'a str>) -> String {
    let names: Vec<_> = names.collect();
    match names.split_last() {
        Some((last, others @ [_, ..])) => format!("{} and {last}", others.join(", ")),
        _ => names.concat(),
    }
}

impl Trouble {
    /// Whether one of these explains it. The trouble of one node explains none of another.
    #[must_use]
    pub fn follows_from(&self, others: &[Self]) -> bool {
        others.iter().any(|cause| {
            let effects = EFFECTS.iter().filter(|it| it.0 == cause.kind).flat_map(|it| it.1);
            effects.flat_map(|it| it.split(' ')).any(|kind| kind == self.kind)
                && cause.node.as_ref().zip(self.node.as_ref()).is_none_or(|(node, own)| {
                    node == own || self.text.contains(&format!(" and {node} "))
                })
        })
    }

    /// What to do, unless the text says so.
    #[must_use]
    pub fn step(&self) -> Option<String> {
        let step = match &*self.kind {
            BOT_CRASHES => "Fix the code, and run `apolo deploy`.",
            "lost" => {
                "Start it, or repair its network. If it is gone for good, run `apolo remove NODE`."
            }
            "silent" => "Start it, or repair its network.",
            "botSilent" => "See `apolo logs`. To replace the process now, run `apolo deploy`.",
            "diskStalled" => "Check that disk, and what else writes to it.",
            "noLeader" => "Look for a slow disk or link.",
            "commands" => "See `apolo logs`.",
            "shards" | "shardsDown" | "shardsUnstarted" => "See `apolo shards`.",
            _ => return None,
        };
        Some(step.replace("NODE", self.node.as_deref().unwrap_or_default()))
    }

    /// Whether only their nodes differ.
    fn is_like(&self, other: &Self) -> bool {
        SHARED.contains(&&*self.kind) && self.text_for("") == other.text_for("")
    }

    /// The text with these names in place of its node's.
    fn text_for(&self, names: &str) -> String {
        let Some(node) = &self.node else { return self.text.clone() };
        let text = format!(" {}", self.text);
        text.replacen(&format!(" {node} "), &format!(" {names} "), 1).split_off(1)
    }
}

fn of_condition(condition: ReadinessCondition, view: &StatusView) -> Trouble {
    let (ReadinessCondition { name, detail, .. }, node) = (condition, &view.node.name);
    let (kind, level, text) = match &*name {
        "halt" => ("halt", Critical, format!("identifies are halted: {detail}")),
        "lease" => ("lease", Critical, format!("{node} {detail}")),
        "draining" => ("draining", Healthy, format!("{node} {detail}")),
        "member" => ("member", Degraded, format!("{node} is {detail}")),
        "consumers" if detail.starts_with("the bot that") => ("botAwaited", Degraded, detail),
        other => (other, Degraded, format!("{node}, {other}: {detail}")),
    };
    let node = matches!(kind, "disk" | "store" | "shards").then(|| node.clone());
    Trouble { kind: kind.to_owned(), node, level, text }
}

fn of_shards(view: &StatusView) -> Option<Trouble> {
    let health = view.health.filter(|it| it.ready_shards < it.total_shards)?;
    let (missing, total) = (health.total_shards - health.ready_shards, health.total_shards);
    let verb = if missing == 1 { "is" } else { "are" };
    let text = format!("{missing} of {total} shards {verb} not connected");
    // The shards of a new cluster wait until the bot has named its intents.
    let is_idle = |phase| matches!(phase, ShardPhase::Unassigned | ShardPhase::Elsewhere);
    let is_new = view.shards.iter().all(|it| is_idle(it.phase) && it.session.is_none());
    Trouble::of(if is_new { "shardsUnstarted" } else { "shardsDown" }, health.status, Some(text))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::{BotShardStatus, CopiesView, sample_gateway, sample_view};
    use apolo_base::model::DiskSpace;

    fn trouble(kind: &str, node: &str, level: HealthStatus, text: &str) -> Trouble {
        let node = Some(node.to_owned()).filter(|it| !it.is_empty());
        Trouble { kind: kind.to_owned(), node, level, text: text.to_owned() }
    }

    fn texts(troubles: &[Trouble]) -> Vec<String> {
        let view = StatusView { troubles: troubles.to_vec(), ..sample_view(1) };
        causes(&view).into_iter().map(|it| it.text).collect()
    }

    #[test]
    fn a_crash_at_each_start_is_one_critical_cause_with_the_error_and_a_step() {
        let mut gateway = sample_gateway(1);
        (gateway.bot_shards[0].status, gateway.backlog.events) = (BotShardStatus::Missing, 80);
        let (hosts, last_error) = (vec!["a".to_owned()], Some("Error: no module".to_owned()));
        gateway.copies = Some(CopiesView { hosts, last_error, ..CopiesView::default() });
        let troubles = vec![
            trouble("noBot", "", Critical, "no bot"),
            trouble("copyFailed", "a", Degraded, "failed on a again"),
            trouble(BOT_CRASHES, "", Degraded, "it crashes; 7 crashes in 22 s"),
        ];

        let found = causes(&StatusView { troubles, gateway: Some(gateway), ..sample_view(1) });

        let [only] = &found[..] else { panic!("{found:?}") };
        assert_eq!((only.level, &*only.text), (Critical, "it crashes"));
        assert_eq!(only.error.as_deref(), Some("Error: no module"));
        let step = "7 crashes in 22 s. 80 events wait. Fix the code, and run `apolo deploy`.";
        assert_eq!(only.step.as_deref(), Some(step));
    }

    #[test]
    fn a_bot_that_crashes_explains_only_shards_that_have_never_started() {
        let mut view = sample_view(1);
        view.troubles.push(trouble(BOT_CRASHES, "", Degraded, "it crashes; 3 crashes in 1 s"));
        view.health.iter_mut().for_each(|it| (it.status, it.ready_shards) = (Critical, 0));
        assert_eq!(causes(&view).len(), 2);

        (view.shards[0].phase, view.shards[0].session) = (ShardPhase::Elsewhere, None);

        let [only] = &causes(&view)[..] else { panic!("one cause") };
        assert_eq!((only.level, &*only.text), (Critical, "it crashes"));
    }

    #[test]
    fn the_same_trouble_of_several_nodes_is_told_once() {
        let of = |node| trouble("noGateway", node, Degraded, &format!("{node} cannot reach it"));

        assert_eq!(texts(&["a", "b", "c"].map(of)), ["a, b and c cannot reach it"]);
    }

    #[test]
    fn a_lost_node_hides_its_own_links_but_neither_other_links_nor_a_missing_bot() {
        let troubles = [
            trouble("linkDown", "a", Degraded, "between a and c is down"),
            trouble("linkDown", "a", Degraded, "between a and b is down"),
            trouble("lost", "c", Degraded, "c is lost"),
            trouble("noBot", "", Critical, "no bot"),
        ];

        assert_eq!(texts(&troubles), ["no bot", "c is lost", "between a and b is down"]);
    }

    #[test]
    fn only_this_nodes_full_disk_explains_its_conditions() {
        let disk = Some(DiskSpace { free_bytes: 0, reserve_in_use: true });
        let count = |node| {
            let troubles = vec![trouble("diskFull", node, Degraded, "full")];
            causes(&StatusView { disk, troubles, ..sample_view(1) }).len()
        };

        assert_eq!([count("apolo-0"), count("apolo-1")], [1, 2]);
    }

    #[test]
    fn no_kinds_hide_each_other() {
        let mut left: Vec<_> = EFFECTS.iter().map(|it| trouble(it.0, "", Degraded, "")).collect();

        while !left.is_empty() {
            let root = left.iter().position(|it| !it.follows_from(&left));
            left.remove(root.expect("one of them is a cause"));
        }
    }
}
