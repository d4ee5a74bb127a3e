//! Reminds the owner of the nodes that `apolo ship` has drained. Such a node looks healthy when it returns.

use apolo_consensus::state::{Drain, State, kv::KeyPath};

/// The key-value namespace with a key for each of them.
pub(crate) const SHIP_NAMESPACE: &str = "apolo-ship";

/// `None` if there is no such node.
pub(super) fn note(state: &State) -> Option<String> {
    let drained = state.nodes().values().filter(|node| {
        matches!(node.drain, Drain::Wanted | Drain::Stopping { wanted: true })
            && state.kv().get(&KeyPath::new(SHIP_NAMESPACE, node.name.as_str())).is_some()
    });
    let mut names: Vec<_> = drained.map(|node| node.name.as_str()).collect();
    if names.is_empty() {
        return None;
    }
    names.sort_unstable();
    Some(format!(
        "the last shipped commit is missing on {}, so the bot runs there only as a last resort: run `apolo ship` again",
        names.join(", ")
    ))
}
