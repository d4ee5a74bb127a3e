//! The tables and the summary line of a running cluster.

use super::{child::Child, verdict::connected};
use crate::app::cli::{
    dev::verdict::DeliveryVerdict,
    output::{table, thousands},
};
use apolo_base::model::ShardStatus;
use apolo_ports::api::{NodeRow, RaftRole, ShardRow, StatusView};
use apolo_simulator::Truth;

/// The lines that belong to no node and no shard: headings, blank lines, the summary, the prompt, and a message about a
/// dead node.
const OTHER_LINES: usize = 10;

const NODES: &[&str] = &["node", ">pid", "role", "state", ">shards"];

const SHARDS: &[&str] =
    &[">shard", "node", ">epoch", "state", ">session", ">guilds", ">sequence", ">checkpoint"];

/// The number of lines that are not available for shards.
pub(super) const fn other_lines(nodes: usize) -> usize {
    OTHER_LINES + nodes
}

/// The tables of nodes and shards. At most `rows` shards are shown, preferably those that are not connected.
pub(super) fn tables(children: &[Child], view: Option<&StatusView>, rows: usize) -> String {
    let row = |child: &Child| {
        let known = view.and_then(|view| view.nodes.iter().find(|node| node.name == child.name));
        node(child, known)
    };
    let nodes = table(NODES, children.iter().map(row));
    let all = view.map(|view| view.shards.as_slice()).unwrap_or_default();
    let mut shown: Vec<&ShardRow> = all.iter().collect();
    shown.sort_by_key(|row| (row.status == ShardStatus::Ready, row.shard));
    shown.truncate(rows);
    shown.sort_by_key(|row| row.shard);
    let left_out = all.len() - shown.len();
    let more = if left_out > 0 { format!("\n… and {left_out} more") } else { String::new() };
    let shards = match view {
        Some(_) => table(SHARDS, shown.into_iter().map(shard)).to_string(),
        None => "no node answers".to_owned(),
    };
    format!("{nodes}\n\n{shards}{more}")
}

fn node(child: &Child, known: Option<&NodeRow>) -> Vec<String> {
    let pid = child.pid().map_or_else(|| "-".to_owned(), |pid| pid.to_string());
    let role = match known.map(|node| node.role) {
        Some(RaftRole::Leader) => "leader",
        Some(RaftRole::Voter) => "voter",
        Some(RaftRole::Learner) => "learner",
        Some(RaftRole::None) | None => "-",
    };
    let state = match (child.pid(), known) {
        (None, _) => "dead",
        (_, None) => "joining",
        (_, Some(node)) if node.lost => "lost",
        (_, Some(node)) if node.drains => "draining",
        _ => "present",
    };
    let shards = known.map_or_else(|| "-".to_owned(), |node| node.shards.to_string());
    vec![child.name.clone(), pid, role.to_owned(), state.to_owned(), shards]
}

fn shard(row: &ShardRow) -> Vec<String> {
    let or_none = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
    vec![
        row.shard.to_string(),
        or_none(row.node.clone()),
        or_none(row.epoch.clone()),
        row.phase.as_str().to_owned(),
        or_none(row.session.map(|session| session.to_string())),
        thousands(row.guilds.into()),
        thousands(row.sequence.0),
        thousands(row.checkpoint.0),
    ]
}

/// The summary in one line.
pub(super) fn sum(truth: &Truth, verdict: &DeliveryVerdict, total: usize, rate: f64) -> String {
    format!(
        "{} of {total} shards connected, {rate:.0} events/s, {} sent, {} handled, up {} s",
        connected(truth),
        thousands(verdict.sent),
        thousands(verdict.sent - verdict.missing),
        truth.at_ms / 1_000
    )
}

/// How many shards the node with this name owns.
pub(super) fn owned_shards(view: Option<&StatusView>, name: &str) -> usize {
    let owned = |row: &&ShardRow| row.node.as_deref() == Some(name);
    view.map_or(0, |view| view.shards.iter().filter(owned).count())
}

#[cfg(test)]
mod tests {
    use super::*;
    use apolo_base::model::ShardId;

    fn rows(count: u32) -> Vec<ShardRow> {
        (0..count).map(|shard| ShardRow::new(ShardId(shard))).collect()
    }

    #[test]
    fn sixteen_shards_of_three_nodes_fit_into_eighty_by_forty() {
        let view = StatusView { shards: rows(16), ..StatusView::default() };
        let child = |nth: u8| {
            let address = std::net::SocketAddr::from(([127, 0, 0, 1], 1));
            Child::new(format!("node-{nth}"), (address, address), "x".into(), &[])
        };
        let children: Vec<Child> = (1..=3).map(child).collect();

        let drawn = tables(&children, Some(&view), 40 - other_lines(3));

        assert_eq!(drawn.lines().count(), 4 + 1 + 17, "{drawn}");
        assert!(drawn.lines().all(|line| line.chars().count() < 80), "{drawn}");
        assert!(drawn.contains("node-2") && drawn.contains("dead"), "{drawn}");
    }

    #[test]
    fn the_shards_that_are_not_connected_are_shown_first() {
        let mut view = StatusView { shards: rows(9), ..StatusView::default() };
        view.shards.iter_mut().for_each(|row| row.status = ShardStatus::Ready);
        view.shards[7].status = ShardStatus::Disconnected;

        let drawn = tables(&[], Some(&view), 2);

        let numbers: Vec<&str> =
            drawn.lines().filter_map(|line| line.split_whitespace().next()).collect();
        assert_eq!(numbers, ["node", "shard", "0", "7", "…"], "{drawn}");
    }
}
