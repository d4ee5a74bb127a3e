//! Turns what the hosts have found out about the bot into warnings.

use std::{collections::BTreeMap, time::Duration};

use tokio::time::Instant;

use apolo_base::model::NodeId;
use apolo_consensus::state::State;
use apolo_consensus::state::copies::CodeVersion;
use apolo_ports::api::{GatewayView, NodeDiagnosis, StatusView, Trouble, TroubleKind};

/// For this long, a failed copy stops an update that has no `--bot-release`. Then it is only a note.
const FAILURE_WARNS_FOR: Duration = Duration::from_secs(60);

/// A host also writes this warning to its own log.
pub(in crate::app::node) const LAUNCHER: &str = "under --bot-shards, the bot's command starts a manager or another launcher, which sees only \
                        its own copy, so broadcastEval and guild counts miss the other guilds: remove --bot-shards, or \
                        start the bot's own file and replace broadcastEval with apolo-client's messages";

/// Whether warnings name the bot's files. The names may hold users' ids, and the status needs no token.
#[derive(Clone, Copy, Eq, PartialEq)]
pub(in crate::app::node) enum FileNames {
    Shown,
    Hidden,
}

/// The warnings for the status, except that of [`differing_code`].
pub(super) fn warnings(state: &State) -> Vec<String> {
    let mut nodes: Vec<_> = state.nodes().iter().collect();
    nodes.sort_by_key(|(_, node)| &node.name);
    let mut warnings = super::homes::warnings(state);
    let mut has_launcher = false;
    for (&id, node) in nodes {
        let (Some(findings), name) = (state.findings_of(id), &node.name) else { continue };
        if !state.is_host(id) {
            continue;
        }
        has_launcher |= findings.has_launcher;
        if let Some(port) = state.code_of(id).and_then(|code| code.lost_port) {
            warnings.push(format!(
                "nothing listens on port {port} of {name} since the last deploy, perhaps because the old process \
                 still held it: deploy again, and set --deploy stop-first"
            ));
        }
    }
    if has_launcher {
        warnings.push(LAUNCHER.to_owned());
    }
    warnings
}

/// Whether the hosts have different source files.
pub(in crate::app::node) fn sources_differ(state: &State) -> bool {
    let hosts = state.nodes().keys().filter(|id| state.is_host(**id));
    let mut checksums =
        hosts.filter_map(|id| Some(state.findings_of(*id)?.code.as_ref()?.checksum));
    let first = checksums.next();
    checksums.any(|other| Some(other) != first)
}

/// Replaces the warning about source files by its form with their names.
pub(super) fn name_files(state: &State, gateway: &mut GatewayView) {
    let [hidden, shown] =
        [FileNames::Hidden, FileNames::Shown].map(|names| differing_code(state, names));
    let (Some(copies), Some(hidden), Some(shown)) = (&mut gateway.copies, hidden, shown) else {
        return;
    };
    for warning in copies.warnings.iter_mut().chain(&mut copies.code_differences) {
        if *warning == hidden {
            warning.clone_from(&shown);
        }
    }
}

/// The hosts whose code does not work, or has not shown that it does. `failed_at` keeps when each failure was first seen.
pub(in crate::app::node) fn troubles(
    state: &State,
    failed_at: &mut BTreeMap<NodeId, Instant>,
    now: Instant,
) -> Vec<Trouble> {
    failed_at.retain(|id, _| state.failure_of(*id).is_some());
    let hosts = state.staying_hosts().filter_map(|(id, node)| {
        let name = &node.name;
        let failure = state.failure_of(id);
        let of_release = state.release_of(id).and_then(|release| of_release(state, id, release));
        let is_old =
            failure.is_some() && now - *failed_at.entry(id).or_insert(now) >= FAILURE_WARNS_FOR;
        let diagnosis = match of_release {
            Some(obstacle) => NodeDiagnosis::Release { obstacle, has_failed: failure.is_some() },
            None => NodeDiagnosis::CopyFailed { why: failure?, stops_update: !is_old },
        };
        Some(diagnosis.trouble(name))
    });
    hosts.collect()
}

/// Adds this node's own release to the troubles. These are up to a second old, and the release may not be committed yet.
pub(super) fn with_own_release(mut view: StatusView) -> StatusView {
    let obstacle =
        view.gateway.as_ref().and_then(|gateway| gateway.copies.as_ref()?.update_obstacle.clone());
    let kinds = [TroubleKind::NewRelease, TroubleKind::CopyFailed];
    let is_told = |trouble: &Trouble| {
        trouble.node.as_ref() == Some(&view.node.name) && kinds.contains(&trouble.kind())
    };
    if let Some(obstacle) = obstacle
        && !view.troubles.iter().any(is_told)
    {
        let release = NodeDiagnosis::Release { obstacle, has_failed: false };
        view.troubles.push(release.trouble(&view.node.name));
    }
    view
}

/// Why an update must not go on after a node with this release.
pub(super) fn of_release(state: &State, id: NodeId, release: &str) -> Option<String> {
    if !state.would_await_trial(id, release) && !state.awaits_start_at_home(id, release) {
        return None;
    }
    let name = &state.nodes().get(&id)?.name;
    Some(match state.failure_of(id) {
        Some(why) => format!(
            "the release {release} has failed on {name}, so do not continue the update: {why}; see `apolo logs`, \
             and roll back, or run `apolo deploy` to try again"
        ),
        None => format!(
            "the release {release} on {name} has not passed its trial yet: wait before you update another node"
        ),
    })
}

/// The warning if the hosts have different source files.
pub(super) fn differing_code(state: &State, file_names: FileNames) -> Option<String> {
    let hosts = state.nodes().iter().filter(|(id, _)| state.is_host(**id));
    let versions =
        hosts.filter_map(|(id, node)| Some((&*node.name, state.findings_of(*id)?.code.as_ref()?)));
    let mut groups: BTreeMap<u32, (Vec<&str>, &CodeVersion)> = BTreeMap::new();
    for (name, code) in versions.collect::<BTreeMap<_, _>>() {
        groups.entry(code.checksum).or_insert_with(|| (Vec::new(), code)).0.push(name);
    }
    let described = groups.values().map(|(names, CodeVersion { files, newest, .. })| {
        let newest = match (newest, file_names) {
            (Some(_), FileNames::Hidden) => String::new(),
            (newest, _) => format!(", newest: {}", newest.as_deref().unwrap_or("none")),
        };
        format!("{} (files: {files}{newest})", names.join(", "))
    });
    let mut described: Vec<_> = described.collect();
    described.sort_unstable();
    (described.len() > 1).then(|| {
        format!(
            "the bot's code differs between {}: a copy runs the code that it finds, so put the same on every machine, \
             and deploy",
            described.join(" and ")
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use apolo_base::model::{BootEpoch, BotShard, HealthStatus};
    use apolo_consensus::state::copies::{
        ControlCommand, CopyCommand, HostCode, HostFindings, fixtures::Hosts,
    };
    use apolo_ports::api::CopiesView;

    #[test]
    fn hosts_are_grouped_by_their_code_and_a_lost_one_does_not_count() {
        let mut hosts = Hosts::new(0, false);
        for (node, checksum) in [(1, 7), (2, 3), (3, 7)] {
            let code =
                CodeVersion { checksum, files: node as u32, newest: Some("a.js".to_owned()) };
            hosts.describe(node, HostFindings { code: Some(code), ..HostFindings::default() });
        }

        let expected =
            "between node-1, node-3 (files: 1, newest: a.js) and node-2 (files: 2, newest: a.js):";
        let shown = differing_code(&hosts.0, FileNames::Shown).unwrap();
        assert!(shown.contains(expected), "{shown}");
        assert!(!differing_code(&hosts.0, FileNames::Hidden).unwrap().contains("a.js"));
        hosts.lose(2);

        assert_eq!(differing_code(&hosts.0, FileNames::Shown), None);
    }

    #[test]
    fn a_launcher_is_named_once() {
        let mut hosts = Hosts::new(2, false);

        for node in [1, 2] {
            hosts.describe(node, HostFindings { has_launcher: true, ..HostFindings::default() });
        }

        assert_eq!(warnings(&hosts.0), [LAUNCHER]);
    }

    #[test]
    fn a_node_with_an_untried_release_is_degraded_at_once_and_says_so_once() {
        let update_obstacle = Some("wait".to_owned());
        let copies = Some(CopiesView { update_obstacle, ..Default::default() });
        let gateway = Some(GatewayView { copies, ..GatewayView::default() });

        let view = with_own_release(StatusView { gateway, ..StatusView::default() });

        let [only] = &with_own_release(view).troubles[..] else { panic!("one trouble") };
        assert_eq!((only.level, &*only.text), (HealthStatus::Degraded, "wait"));
    }

    #[test]
    fn an_update_waits_only_on_the_home_until_its_release_has_worked() {
        let mut hosts = Hosts::staying(0, &[1, 2, 3]);
        let copy = hosts.start_on(1)[0];
        hosts.identify(NodeId(1), BotShard::ONLY);
        let waits =
            |hosts: &Hosts| [1, 2].map(|id| of_release(&hosts.0, NodeId(id), "v2").is_some());
        assert_eq!(waits(&hosts), [true, false]);

        let code = HostCode { release: Some("v2".to_owned()), ..HostCode::default() };
        hosts.change(CopyCommand::Control(ControlCommand::Code(NodeId(1), BootEpoch(1), code)));
        hosts.change(CopyCommand::Control(ControlCommand::Judge(copy, BootEpoch(1), None)));

        assert_eq!(waits(&hosts), [false, false]);
    }
}
