//! Decides whether a node joins a cluster, forms one or waits, given all answers of other nodes. The decision uses no
//! clock, randomness or I/O.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
};

use crate::store::{DirectoryIdentity, Promise, Recovered};
use apolo_base::model::{ClusterId, NodeId};

use super::{PeerAnswer, Waiting, wire::AnsweredAt};

/// The state of a node that is not a member yet.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum FormationStanding {
    /// It belongs to no cluster, and has made no promise.
    Empty,
    /// It has promised to form a cluster.
    Promised(Promise),
    /// It belongs to a cluster, but has no data of it: it has lost the data, or is about to join. Without the cluster's
    /// id, it can never join again.
    Lost(Option<ClusterId>),
}

impl FormationStanding {
    /// Derives the state from the data directory. `None` if the node has a log, and so is a member.
    #[must_use]
    pub fn of(identity: &DirectoryIdentity, recovered: &Recovered) -> Option<Self> {
        if !recovered.is_empty() {
            return None;
        }
        let promised = recovered.promise.clone().map(Self::Promised);
        let joining = identity.cluster.map(|cluster| Self::Lost(Some(cluster)));
        Some(promised.or(joining).unwrap_or(Self::Empty))
    }
}

/// The result of asking one address.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum HeardPeer {
    /// The address is this node's own.
    Myself,
    /// Another node has answered.
    Answer(PeerAnswer),
    /// The answer can't be used, for this reason.
    Unclear(String),
}

/// What a node knows about other nodes at one moment.
#[derive(Clone, Debug)]
pub struct PeersView<'a> {
    /// This node.
    pub me: NodeId,
    /// Its name.
    pub name: &'a str,
    /// The value of `--expect`.
    pub expect: usize,
    /// The latest answer of each address.
    pub heard: &'a BTreeMap<SocketAddr, HeardPeer>,
    /// The addresses that should have answered, but have not.
    pub silent: &'a BTreeSet<SocketAddr>,
    /// The names that could not be resolved, with the reasons.
    pub unresolved: &'a [(String, String)],
    /// The nodes that have recently asked this one, with their names.
    pub callers: &'a BTreeMap<NodeId, String>,
}

/// What a node does next.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Decision {
    /// Join a cluster.
    Join {
        /// The cluster.
        cluster: ClusterId,
        /// Members and their addresses.
        peers: Vec<(NodeId, SocketAddr)>,
    },
    /// Promise to form a cluster with these members, and ask them to promise the same.
    Found {
        /// The members and their names.
        members: BTreeMap<NodeId, String>,
    },
    /// Ask the other members to agree to the promise that this node has made as the founder.
    Collect(Promise),
    /// Wait for the founder to form the cluster, as promised.
    Follow(Promise),
    /// Wait, for this reason.
    Wait(Waiting),
}

/// How to answer a founder that asks for a promise.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum PromiseVerdict {
    /// Make the promise, or confirm that it was made.
    Keep,
    /// Refuse, for this reason.
    Refuse(String),
}

impl PeersView<'_> {
    fn answers(&self) -> impl Iterator<Item = (SocketAddr, &PeerAnswer)> {
        self.heard.iter().filter_map(|(address, heard)| match heard {
            HeardPeer::Answer(answer) => Some((*address, answer)),
            HeardPeer::Myself | HeardPeer::Unclear(_) => None,
        })
    }

    /// All nodes that answer, and this one. A node that answers at two addresses counts once.
    fn answering(&self) -> BTreeMap<NodeId, String> {
        let others = self.answers().filter_map(|(_, answer)| answer.who());
        let named = others.map(|(node, name)| (node, name.to_owned()));
        named.chain([(self.me, self.name.to_owned())]).collect()
    }

    fn known(&self) -> BTreeMap<NodeId, String> {
        let mut known = self.callers.clone();
        known.extend(self.answering());
        known
    }
}

/// The nodes that have answered this one, as it reports them to others.
pub(super) fn answered_at(heard: &BTreeMap<SocketAddr, HeardPeer>) -> AnsweredAt {
    let node_of = |heard: &HeardPeer| match heard {
        HeardPeer::Answer(answer) => answer.who().map(|(node, _)| node),
        HeardPeer::Myself | HeardPeer::Unclear(_) => None,
    };
    heard.iter().filter_map(|(address, heard)| Some((*address, node_of(heard)?))).collect()
}

/// The addresses at which, by another node's report, this node has answered. Many routers do not send a machine's packets
/// for its own public address back, so these may be silent. Any other silent address may be a member that is off.
pub(super) fn own_addresses(me: NodeId, report: &AnsweredAt) -> BTreeSet<SocketAddr> {
    report.iter().filter(|(_, node)| **node == me).map(|(address, _)| *address).collect()
}

/// All nodes that are seen: this one, those that answer, and those that have asked this one.
#[must_use]
pub fn sees(view: &PeersView<'_>) -> BTreeSet<NodeId> {
    view.known().into_keys().collect()
}

/// Decides what the node does next. The rules are those of [the folder's description](super), applied here alone.
#[must_use]
pub fn decide(standing: &FormationStanding, view: &PeersView<'_>) -> Decision {
    match standing {
        FormationStanding::Empty => match joined(view) {
            Some(decision) => decision,
            None => match unanimous(view, None) {
                Ok(members) if lowest(&members) == Some(view.me) => Decision::Found { members },
                Ok(members) => {
                    let name = members.into_values().min().unwrap_or_default();
                    Decision::Wait(Waiting::Founder { name })
                }
                Err(waiting) => Decision::Wait(waiting),
            },
        },
        FormationStanding::Promised(promise) if promise.founder != view.me => {
            Decision::Follow(promise.clone())
        }
        FormationStanding::Promised(promise) => {
            let cluster = promise.cluster;
            let found = clusters(view);
            match found.keys().find(|found| **found != cluster) {
                Some(found) => Decision::Wait(Waiting::OtherCluster { cluster, found: *found }),
                None if found.contains_key(&cluster) => {
                    Decision::Wait(Waiting::Forgotten { cluster })
                }
                None => Decision::Collect(promise.clone()),
            }
        }
        FormationStanding::Lost(Some(cluster)) => match clusters(view) {
            found if found.contains_key(cluster) => join(view, *cluster),
            found => Decision::Wait(match found.keys().next() {
                Some(found) => Waiting::OtherCluster { cluster: *cluster, found: *found },
                None => Waiting::OwnCluster { cluster: *cluster, silent: view.silent.clone() },
            }),
        },
        FormationStanding::Lost(None) => Decision::Wait(Waiting::OwnLoss),
    }
}

/// Decides how to answer a founder that asks for a promise. `founder` is the node in its certificate.
#[must_use]
pub fn consider(
    standing: &FormationStanding,
    view: &PeersView<'_>,
    founder: NodeId,
    promise: &Promise,
) -> PromiseVerdict {
    let refuse = |reason: String| PromiseVerdict::Refuse(reason);
    match standing {
        FormationStanding::Promised(own) if own == promise => return PromiseVerdict::Keep,
        FormationStanding::Promised(own) => {
            return refuse(format!(
                "it has agreed to form cluster {} with node {}",
                own.cluster, own.founder
            ));
        }
        FormationStanding::Lost(Some(cluster)) => {
            return refuse(format!("it belongs to cluster {cluster}"));
        }
        FormationStanding::Lost(None) => return refuse("it has lost its data".to_owned()),
        FormationStanding::Empty => {}
    }
    if promise.founder != founder {
        return refuse("only the founder may ask for this agreement".to_owned());
    }
    if let Some(cluster) = clusters(view).keys().next() {
        return refuse(format!("it sees a member of cluster {cluster}"));
    }
    match unanimous(view, Some((promise.cluster, promise.founder))) {
        Err(waiting) => refuse(waiting.to_string()),
        Ok(members) if members != promise.members => {
            refuse("it does not see the same nodes as the founder".to_owned())
        }
        Ok(members) if lowest(&members) != Some(founder) => {
            refuse("the founder's name is not the lowest".to_owned())
        }
        Ok(_) => PromiseVerdict::Keep,
    }
}

/// What an empty node does if members of a cluster answer. `None` if there are none.
fn joined(view: &PeersView<'_>) -> Option<Decision> {
    let clusters = clusters(view);
    if clusters.len() > 1 {
        return Some(Decision::Wait(Waiting::Clusters { clusters }));
    }
    clusters.into_keys().next().map(|cluster| join(view, cluster))
}

/// The clusters whose members answer, each with one of its members.
fn clusters(view: &PeersView<'_>) -> BTreeMap<ClusterId, String> {
    let of = |answer: &PeerAnswer| match answer {
        PeerAnswer::Member { cluster, name, .. } => Some((*cluster, name.clone())),
        PeerAnswer::Empty { .. }
        | PeerAnswer::Promised { .. }
        | PeerAnswer::Lost { .. }
        | PeerAnswer::Kept
        | PeerAnswer::Refused { .. } => None,
    };
    view.answers().filter_map(|(_, answer)| of(answer)).collect()
}

/// Lists the members that answer before those that they have reported.
fn join(view: &PeersView<'_>, wanted: ClusterId) -> Decision {
    let mut first = BTreeMap::new();
    let mut told = BTreeMap::new();
    for (address, answer) in view.answers() {
        if let PeerAnswer::Member { node, cluster, peers, .. } = answer
            && *cluster == wanted
        {
            first.entry(*node).or_insert(address);
            told.extend(peers.iter().map(|peer| (peer.node, peer.address)));
        }
    }
    told.retain(|node, _| !first.contains_key(node) && *node != view.me);
    Decision::Join { cluster: wanted, peers: first.into_iter().chain(told).collect() }
}

/// The members of the cluster that may be formed, if all nodes agree on them.
///
/// If `promised` is given, nodes that have promised to form this cluster with this founder count as empty.
fn unanimous(
    view: &PeersView<'_>,
    promised: Option<(ClusterId, NodeId)>,
) -> Result<BTreeMap<NodeId, String>, Waiting> {
    nobody_objects(view, promised)?;
    let answering = view.answering();
    let known = view.known();
    let expect = view.expect;
    let names = |of: &BTreeMap<NodeId, String>| of.values().cloned().collect();
    if known.len() > expect {
        return Err(Waiting::Many { seen: names(&known), expect });
    }
    if !view.silent.is_empty() || !view.unresolved.is_empty() {
        let addresses = view.silent.clone();
        let unresolved = view.unresolved.to_vec();
        return Err(Waiting::Silent { addresses, unresolved, seen: answering.len(), expect });
    }
    let callers = view.callers.iter().filter(|(node, _)| !answering.contains_key(node));
    let unreached: Vec<_> = callers.map(|(_, name)| name.clone()).collect();
    if !unreached.is_empty() {
        return Err(Waiting::Unreached { names: unreached });
    }
    if answering.len() < expect {
        return Err(Waiting::Few { seen: names(&answering), expect });
    }
    let mut named: BTreeMap<&str, BTreeSet<NodeId>> = BTreeMap::new();
    for (node, name) in &answering {
        named.entry(name).or_default().insert(*node);
    }
    if let Some((name, nodes)) = named.into_iter().find(|(_, nodes)| nodes.len() > 1) {
        return Err(Waiting::OneName { name: name.to_owned(), nodes });
    }
    all_see(view, &answering)?;
    Ok(answering)
}

/// Checks that every node that answers is empty, or has promised to form the cluster in question.
fn nobody_objects(
    view: &PeersView<'_>,
    promised: Option<(ClusterId, NodeId)>,
) -> Result<(), Waiting> {
    for (address, heard) in view.heard {
        let answer = match heard {
            HeardPeer::Myself => continue,
            HeardPeer::Answer(answer) => answer,
            HeardPeer::Unclear(reason) => {
                return Err(Waiting::Unclear { address: *address, reason: reason.clone() });
            }
        };
        match answer {
            PeerAnswer::Empty { .. } => {}
            PeerAnswer::Promised { cluster, founder, .. }
                if promised == Some((*cluster, *founder)) => {}
            PeerAnswer::Promised { cluster, founder, name, .. } => {
                let cluster = *cluster;
                let founder = *founder;
                let name = name.clone();
                return Err(Waiting::BeingFormed { cluster, name, founder });
            }
            PeerAnswer::Lost { name, cluster, .. } => {
                return Err(Waiting::Marked { name: name.clone(), cluster: *cluster });
            }
            PeerAnswer::Member { name, cluster, .. } => {
                return Err(Waiting::Marked { name: name.clone(), cluster: Some(*cluster) });
            }
            PeerAnswer::Kept | PeerAnswer::Refused { .. } => {
                let reason = "it does not match the request".to_owned();
                return Err(Waiting::Unclear { address: *address, reason });
            }
        }
    }
    Ok(())
}

/// Checks that every node that answers sees the same nodes and has the same `--expect`.
fn all_see(view: &PeersView<'_>, members: &BTreeMap<NodeId, String>) -> Result<(), Waiting> {
    for (_, answer) in view.answers() {
        let (PeerAnswer::Empty { name, sees, .. } | PeerAnswer::Promised { name, sees, .. }) =
            answer
        else {
            continue;
        };
        if let PeerAnswer::Empty { expect, .. } = answer
            && u64::try_from(view.expect) != Ok(*expect)
        {
            let name = name.clone();
            let theirs = *expect;
            let expect = view.expect;
            return Err(Waiting::OtherExpect { name, theirs, expect });
        }
        if !sees.iter().eq(members.keys()) {
            return Err(Waiting::OtherView { name: name.clone() });
        }
    }
    Ok(())
}

/// The founder: the node with the lowest name.
fn lowest(members: &BTreeMap<NodeId, String>) -> Option<NodeId> {
    members.iter().min_by_key(|(_, name)| *name).map(|(node, _)| *node)
}

#[cfg(test)]
mod tests;
#[cfg(test)]
mod world;
