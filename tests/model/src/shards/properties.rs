//! The properties that must hold in every state.

use stateright::Property;

use super::{
    Rule,
    log::Entry,
    machine::{Cluster, Protocol, nodes},
    node::Node,
};

pub(super) const ONE_DELIVERS: &str = "no two nodes deliver at once";
pub(super) const NO_STEP_BACK: &str = "no older checkpoint wins";
pub(super) const NOTHING_SKIPPED: &str = "no unhandled event is skipped";
pub(super) const OWNED_AGAIN: &str = "the shard is owned again";

pub(super) fn all() -> Vec<Property<Protocol>> {
    vec![
        Property::<Protocol>::always(ONE_DELIVERS, |protocol, cluster| {
            nodes().filter(|id| cluster.delivers(*id, protocol)).count() <= 1
        }),
        Property::<Protocol>::always(NO_STEP_BACK, |_, cluster| !cluster.committed.went_back),
        Property::<Protocol>::always(NOTHING_SKIPPED, |_, cluster| !cluster.discord.skipped),
        // stateright's `eventually` ignores paths that run into a cycle or a known state, so it would miss violations.
        Property::<Protocol>::always(OWNED_AGAIN, |protocol, cluster| {
            let mut deaths = nodes().map(Some).chain([None]);
            deaths.all(|dead| settles(cluster.clone(), dead, protocol))
        }),
        // Without this one, the others could hold only because nothing happens.
        Property::<Protocol>::sometimes("a next owner takes over", |protocol, cluster| {
            let has_progress = protocol.events == 0 || cluster.committed.checkpoint.sequence > 0;
            has_progress && nodes().skip(1).any(|id| cluster.delivers(id, protocol))
        }),
    ]
}

/// Whether a live node delivers after a run without further faults, in which all earlier proposals are lost.
fn settles(mut cluster: Cluster, dead: Option<u8>, protocol: &Protocol) -> bool {
    let alive = || nodes().filter(|id| Some(*id) != dead);
    let other = |than| alive().find(|id| *id != than).expect("two nodes are alive");
    for node in alive() {
        let Node { boot, stopped, .. } = cluster.nodes[usize::from(node)];
        cluster.commit(Entry::StartNode { node, boot }, protocol);
        if let Some(report) = stopped.filter(|_| protocol.has(Rule::ReleaseIsRepeated)) {
            cluster.commit(Entry::Release { report, to: other(node) }, protocol);
        }
    }
    if let Some(node) = dead {
        let life = cluster.committed.lives[usize::from(node)];
        cluster.commit(Entry::LoseNode { node, life, to: other(node) }, protocol);
    }
    alive().any(|id| {
        while cluster.nodes[usize::from(id)].apply(protocol).is_some() {}
        cluster.delivers(id, protocol)
    })
}
