//! Tells the causes of troubles from what only follows from them, for the status, the dashboard and the log. Pure.

use std::cmp::Reverse;

use serde::Serialize;

use super::{
    Diagnosis, ReadinessCondition, ShardPhase, StatusView, Trouble, TroubleKind,
    consumer_wait::ConsumerWait, notes::warnings, readiness,
};
use apolo_base::model::HealthStatus::{self, Critical, Degraded, Healthy};

/// A trouble that follows from no other.
#[derive(Clone, Debug, Eq, PartialEq, Serialize)]
pub struct Cause {
    /// The kind of its trouble, or the name of its condition.
    pub kind: String,
    /// The nodes that have this trouble.
    #[serde(skip)]
    pub nodes: Vec<String>,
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
    let warnings = warnings(view);
    let all = all_troubles(view);
    let mut roots: Vec<_> =
        all.iter().filter(|trouble| !trouble.follows_from(&all, &view.paths)).collect();
    roots.sort_by_key(|trouble| (Reverse(trouble.level as u8), trouble.kind().urgency()));
    let copies = view.gateway.as_ref().and_then(|gateway| gateway.copies.as_ref());
    let mut error = copies.and_then(|copies| copies.last_error.clone());
    let mut causes = Vec::new();
    while let Some(&first) = roots.first() {
        let shared = first.shared_by("", &view.paths);
        let alike = roots.extract_if(.., |other| {
            *other == first || shared.is_some() && other.shared_by("", &view.paths) == shared
        });
        let mut nodes: Vec<_> = alike.filter_map(|trouble| trouble.node.clone()).collect();
        nodes.sort();
        let names = list_names(nodes.iter().map(String::as_str));
        let of_all = if nodes.len() > 1 { first.shared_by(&names, &view.paths) } else { None };
        let mut cause = Cause {
            kind: first.kind.clone(),
            level: first.level,
            text: of_all.as_ref().unwrap_or(first).text.clone(),
            nodes,
            error: if first.kind().rules().shows_error { error.take() } else { None },
            step: first.step(copies.and_then(|copies| copies.crash_loop.as_ref())),
            is_warning: warnings.contains(first),
        };
        if first.kind() == TroubleKind::BotCrashes {
            cause.count_crashes(view);
        }
        causes.push(cause);
    }
    let worst = all.iter().map(|trouble| trouble.level).max_by_key(|level| *level as u8);
    if let Some((first, worst)) = causes.first_mut().zip(worst) {
        first.level = worst;
    }
    causes
}

/// The warnings that follow from a cause, and are not shown beside it.
#[must_use]
pub fn effects(view: &StatusView) -> Vec<Trouble> {
    let all = all_troubles(view);
    warnings(view).into_iter().filter(|warning| warning.follows_from(&all, &view.paths)).collect()
}

/// The warnings, the failing conditions and the missing shards, whether or not they are causes.
pub(super) fn all_troubles(view: &StatusView) -> Vec<Trouble> {
    let failing = readiness(view).conditions.into_iter().filter(|condition| !condition.holds);
    let failing = failing.map(|condition| of_condition(condition, view));
    warnings(view).into_iter().chain(failing).chain(of_shards(view)).collect()
}

/// `a, b and c`.
pub fn list_names<'a>(names: impl Iterator<Item = &'a str>) -> String {
    let names: Vec<_> = names.collect();
    match names.split_last() {
        Some((last, others @ [_, ..])) => format!("{} and {last}", others.join(", ")),
        _ => names.concat(),
    }
}

impl Cause {
    /// The kind of its trouble.
    #[must_use]
    pub fn kind(&self) -> TroubleKind {
        TroubleKind::named(&self.kind)
    }

    /// Moves the figures of a crash loop from the text to the step, so that the bot's error stands between them.
    fn count_crashes(&mut self, view: &StatusView) -> Option<()> {
        let gateway = view.gateway.as_ref()?;
        let crashes = gateway.copies.as_ref()?.crash_loop.as_ref()?;
        let events = gateway.backlog.events;
        let waiting = if events > 1 { format!(" {events} events wait.") } else { String::new() };
        self.text = crashes.summary();
        self.step = Some(format!("{}.{waiting} {}", crashes.rate(), self.step.as_ref()?));
        Some(())
    }
}

fn of_condition(condition: ReadinessCondition, view: &StatusView) -> Trouble {
    let ReadinessCondition { name, detail, .. } = condition;
    let node = &view.node.name;
    let kind = TroubleKind::named(&name);
    let awaits_own_bot = || matches!(ConsumerWait::of(view), Some(ConsumerWait::OwnBot));
    let (kind, level, text) = match kind {
        TroubleKind::Halt => (kind, Critical, format!("identifies are halted: {detail}")),
        TroubleKind::Lease => (kind, Critical, format!("{node} {detail}")),
        TroubleKind::Draining => (kind, Healthy, format!("{node} {detail}")),
        TroubleKind::Member => (kind, Degraded, format!("{node} is {detail}")),
        TroubleKind::Consumers if awaits_own_bot() => (TroubleKind::BotAwaited, Degraded, detail),
        _ => (kind, Degraded, format!("{node}, {name}: {detail}")),
    };
    let is_own = matches!(kind, TroubleKind::Disk | TroubleKind::Store | TroubleKind::Shards);
    Trouble::new(kind, is_own.then_some(node), level, text)
}

fn of_shards(view: &StatusView) -> Option<Trouble> {
    let health = view.health.filter(|health| health.ready_shards < health.total_shards)?;
    let missing = health.total_shards - health.ready_shards;
    let total = health.total_shards;
    // The shards of a new cluster wait until the bot has named its intents.
    let is_idle = |phase| matches!(phase, ShardPhase::Unassigned | ShardPhase::Elsewhere);
    let is_new = view.shards.iter().all(|shard| is_idle(shard.phase) && shard.session.is_none());
    Some(Diagnosis::ShardsDown { missing, total, is_new, level: health.status }.trouble())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::{
        BotShardStatus, CopiesView, CrashLoop, NodeDiagnosis, PathProblem, PathProblemKind,
        sample_gateway, sample_view,
    };
    use apolo_base::model::{DiskSpace, WrongClock};

    fn trouble(kind: &str, node: &str, level: HealthStatus, text: &str) -> Trouble {
        let node = Some(node.to_owned()).filter(|name| !name.is_empty());
        Trouble { kind: kind.to_owned(), node, level, text: text.to_owned(), why: None }
    }

    fn texts(troubles: &[Trouble]) -> Vec<String> {
        let view = StatusView { troubles: troubles.to_vec(), ..sample_view(1) };
        causes(&view).into_iter().map(|cause| cause.text).collect()
    }

    #[test]
    fn a_crash_at_each_start_is_one_critical_cause_with_the_error_and_a_step() {
        let mut gateway = sample_gateway(1);
        gateway.bot_shards[0].status = BotShardStatus::Missing;
        gateway.backlog.events = 80;
        let hosts = vec!["a".to_owned()];
        let last_error = Some("Error: no module".to_owned());
        let crashes =
            CrashLoop { nodes: hosts.clone(), crashes: 7, seconds: 22, ..CrashLoop::default() };
        let crash_loop = Some(crashes.clone());
        gateway.copies =
            Some(CopiesView { hosts, last_error, crash_loop, ..CopiesView::default() });
        let troubles = vec![
            trouble("noBot", "", Critical, "no bot"),
            trouble("copyFailed", "a", Degraded, "failed on a again"),
            Diagnosis::BotCrashes(&crashes).trouble(),
        ];

        let found = causes(&StatusView { troubles, gateway: Some(gateway), ..sample_view(1) });

        let [only] = &found[..] else { panic!("{found:?}") };
        assert_eq!((only.level, &*only.text), (Critical, "the bot crashes at each start, on a"));
        assert_eq!(only.error.as_deref(), Some("Error: no module"));
        let step = "7 crashes in 22 s. 80 events wait. Fix the code, and run `apolo deploy`.";
        assert_eq!(only.step.as_deref(), Some(step));
    }

    #[test]
    fn a_bot_that_crashes_explains_only_shards_that_have_never_started() {
        let mut view = sample_view(1);
        view.troubles.push(trouble("botCrashes", "", Degraded, "it crashes"));
        view.health.iter_mut().for_each(|health| {
            health.status = Critical;
            health.ready_shards = 0;
        });
        assert_eq!(causes(&view).len(), 2);

        view.shards[0].phase = ShardPhase::Elsewhere;
        view.shards[0].session = None;

        let [only] = &causes(&view)[..] else { panic!("one cause") };
        assert_eq!((only.level, &*only.text), (Critical, "it crashes"));
    }

    #[test]
    fn the_same_trouble_of_several_nodes_is_told_once() {
        let cut_off = |node: &str| PathProblem {
            kind: PathProblemKind::NoGateway,
            node: node.to_owned(),
            peer: None,
            round_trip_ms: None,
            others_reach: false,
        };
        let view = sample_view(1).with_paths(["c", "a", "b"].map(cut_off).to_vec());

        let [only] = &causes(&view)[..] else { panic!("one cause") };
        assert_eq!(only.text, cut_off("a, b and c").to_string());
        for shared in [
            NodeDiagnosis::DiskFull,
            NodeDiagnosis::ShardsFail { why: "503" },
            NodeDiagnosis::CopyFailed { why: "", stops_update: true },
        ] {
            let both = ["a", "b"].map(|node| shared.clone().trouble(node));
            assert_eq!(texts(&both), [shared.trouble("a and b").text]);
        }
    }

    #[test]
    fn a_node_may_be_called_like_a_word_of_the_sentence() {
        let both = ["disk", "of"].map(|node| NodeDiagnosis::DiskFull.trouble(node));

        assert_eq!(texts(&both), [NodeDiagnosis::DiskFull.trouble("disk and of").text]);
    }

    #[test]
    fn different_failures_stay_apart_also_if_an_older_node_has_sent_only_their_texts() {
        let failures = [("a", "503"), ("b", "no route")]
            .map(|(node, why)| NodeDiagnosis::ShardsFail { why }.trouble(node));
        let older = failures.clone().map(|failure| Trouble { why: None, ..failure });

        for troubles in [failures, older] {
            assert_eq!(texts(&troubles), troubles.map(|trouble| trouble.text));
        }
    }

    #[test]
    fn a_lost_node_hides_its_own_links_but_neither_other_links_nor_a_missing_bot() {
        let link = |peer: &str| PathProblem {
            kind: PathProblemKind::LinkDown,
            node: "a".to_owned(),
            peer: Some(peer.to_owned()),
            round_trip_ms: None,
            others_reach: false,
        };
        let troubles = vec![
            trouble("lost", "c", Degraded, "c is lost"),
            trouble("noBot", "", Critical, "no bot"),
        ];
        let view = StatusView { troubles, ..sample_view(1) }.with_paths(vec![link("c"), link("b")]);

        let texts: Vec<_> = causes(&view).into_iter().map(|cause| cause.text).collect();

        assert_eq!(texts, ["no bot", "c is lost", &link("b").to_string()]);
    }

    #[test]
    fn a_clock_that_is_days_off_explains_why_its_node_is_cut_off() {
        let unreached = ["a".to_owned(), "b".to_owned()];
        let seen_by_itself = Diagnosis::NoQuorum { voters: 3, unreached: &unreached }.trouble();
        let seen_by_another = NodeDiagnosis::Lost { silent_for: None }.trouble("c");
        let kinds = |hours: i64, troubles| {
            let clock =
                WrongClock { node: "c".to_owned(), ahead_ms: hours * 3_600_000, than: None };
            let view = StatusView { troubles, wrong_clocks: vec![clock], ..sample_view(1) };
            causes(&view).iter().map(Cause::kind).collect::<Vec<_>>()
        };

        for absence in [seen_by_itself, seen_by_another] {
            assert_eq!(kinds(-48, vec![absence.clone()]), [TroubleKind::ClockRefused]);
            assert_eq!(kinds(1, vec![absence.clone()]), [absence.kind(), TroubleKind::Note]);
        }
        assert_eq!(kinds(48, Vec::new()), [TroubleKind::Note]);
    }

    #[test]
    fn a_nearly_full_disk_explains_why_a_process_waits_for_its_guilds() {
        let loading = Diagnosis::Loading { bot_shards: "bot shard 0".to_owned() }.trouble();
        let mut view = StatusView { troubles: vec![loading], ..sample_view(1) };
        view.shards[0].guilds_suspended = true;

        let [only] = &causes(&view)[..] else { panic!("one cause") };

        assert!(only.text.contains("a bot that starts gets no guilds"), "{}", only.text);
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
    fn a_kind_of_a_later_version_is_shown_with_its_name_and_hides_nothing() {
        let troubles =
            vec![trouble("meteor", "", Critical, "hit"), trouble("lost", "c", Degraded, "")];

        let found = causes(&StatusView { troubles, ..sample_view(1) });

        let [new, _] = &found[..] else { panic!("{found:?}") };
        assert_eq!((&*new.kind, new.level, &*new.text), ("meteor", Critical, "hit"));
    }
}
