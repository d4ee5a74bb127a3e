//! Why a node is not ready yet, in sentences for its operator.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::{self, Display},
    net::SocketAddr,
    time::Duration,
};

use apolo_base::model::{ClusterId, Format, NodeId};

/// How many items a list in a sentence contains at most.
const NAMED_MAX: usize = 8;

/// After this time, the forming of a cluster is stuck. A normal one takes a second or two.
const STUCK_AFTER: Duration = Duration::from_secs(30);

/// What a node is waiting for before it can take part in its cluster.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Waiting {
    /// The data directory is not open yet.
    Opening,
    /// The first search has not ended yet.
    Looking,
    /// Some addresses have not answered yet, and a member might be there.
    Silent {
        /// The addresses that have not answered.
        addresses: BTreeSet<SocketAddr>,
        /// The names that could not be resolved, with the reasons.
        unresolved: Vec<(String, String)>,
        /// How many nodes are seen, this one included.
        seen: usize,
        /// How many nodes are expected.
        expect: usize,
    },
    /// All addresses have answered, but there are too few nodes.
    Few {
        /// The nodes that are seen.
        seen: Vec<String>,
        /// How many nodes are expected.
        expect: usize,
    },
    /// There are more nodes than expected.
    Many {
        /// The nodes that are seen.
        seen: Vec<String>,
        /// How many nodes are expected.
        expect: usize,
    },
    /// Some nodes can reach this one, but this node can't reach them.
    Unreached {
        /// Their names.
        names: Vec<String>,
    },
    /// A node sent an answer that can't be used.
    Unclear {
        /// Its address.
        address: SocketAddr,
        /// Why the answer can't be used.
        reason: String,
    },
    /// Two nodes have the same name.
    OneName {
        /// The name.
        name: String,
        /// The nodes with this name.
        nodes: BTreeSet<NodeId>,
    },
    /// Another node has a different `--expect`.
    OtherExpect {
        /// The other node.
        name: String,
        /// Its value.
        theirs: u64,
        /// This node's value.
        expect: usize,
    },
    /// Another node sees different nodes.
    OtherView {
        /// The other node.
        name: String,
    },
    /// All nodes agree. The founder, which is not this node, is about to form the cluster.
    Founder {
        /// Its name.
        name: String,
    },
    /// Other nodes are forming a cluster.
    BeingFormed {
        /// The cluster.
        cluster: ClusterId,
        /// A node that has promised to form it.
        name: String,
        /// The only node that may form it.
        founder: NodeId,
    },
    /// A node belongs to a cluster, but no member of that cluster answers.
    Marked {
        /// The node.
        name: String,
        /// The cluster, if it is known.
        cluster: Option<ClusterId>,
    },
    /// Members of more than one cluster answer.
    Clusters {
        /// Each cluster, with one of its members.
        clusters: BTreeMap<ClusterId, String>,
    },
    /// This node belongs to a cluster, but members of another one answer.
    OtherCluster {
        /// This node's cluster.
        cluster: ClusterId,
        /// The other one.
        found: ClusterId,
    },
    /// This node belongs to a cluster, but no member of it answers.
    OwnCluster {
        /// The cluster.
        cluster: ClusterId,
        /// The addresses that have not answered.
        silent: BTreeSet<SocketAddr>,
    },
    /// This node has lost its data, including the id of its cluster.
    OwnLoss,
    /// This node is the founder, and some nodes have not agreed to form the cluster yet.
    Promises {
        /// The cluster.
        cluster: ClusterId,
        /// The names of these nodes, with their reasons.
        missing: BTreeMap<String, String>,
    },
    /// This node is a member, but no leader commits its entries.
    NoLeader {
        /// How many voters there are.
        voters: usize,
        /// How many of them are connected, including this node if it is a voter.
        reached: usize,
        /// The other voters, with the reasons why they are not connected.
        missing: BTreeMap<String, String>,
    },
    /// This node is a member, but a leader of the release before keeps a data format that is too old for it.
    OldFormat {
        /// The cluster's format.
        format: Format,
    },
    /// This node is a member, and asks Discord for the bot's id and its number of shards.
    Discord {
        /// Why it has no usable answer yet, if something went wrong.
        problem: Option<String>,
    },
    /// This node has a join token, but no member has accepted it yet.
    Invited {
        /// The addresses that were asked, with their reasons.
        reasons: BTreeMap<String, String>,
    },
    /// This node's certificate has expired, and no member has renewed it yet.
    Expired {
        /// The addresses that were asked, with their reasons.
        reasons: BTreeMap<String, String>,
    },
    /// This node has formed a cluster, but its data directory is from before that.
    Forgotten {
        /// The cluster.
        cluster: ClusterId,
    },
}

impl Waiting {
    /// The reason in words. Only a wait that has lasted gets the advice to delete data.
    #[doc(hidden)]
    #[must_use]
    pub fn after(&self, waited: Duration) -> String {
        let advice = match self {
            _ if waited < STUCK_AFTER => return self.to_string(),
            Self::NoLeader { voters, reached, .. } if *reached <= voters / 2 => {
                return format!("{self}. If they are gone for good, see `apolo recover --help`");
            }
            Self::BeingFormed { .. } => {
                "; if that node is gone for good, delete the data directories of all nodes that have agreed"
            }
            Self::Promises { .. } => {
                ". If one of them has lost its data directory, delete those of all nodes"
            }
            _ => return self.to_string(),
        };
        format!("{self}{advice}: no cluster has been formed yet")
    }
}

impl Display for Waiting {
    #[expect(clippy::too_many_lines, reason = "one sentence for each reason")]
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Opening => f.write_str("opening and checking the data directory"),
            Self::Looking => f.write_str("looking for peers"),
            Self::Silent { addresses, unresolved, seen, expect } => {
                write!(f, "{seen} of {expect} nodes are seen; no answer from ")?;
                let names = unresolved.iter().map(|(name, why)| format!("{name} ({why})"));
                let silent = addresses.iter().map(ToString::to_string);
                f.write_str(&list(silent.chain(names)))?;
                f.write_str(
                    ". A node that does not answer may already belong to a cluster, so no new one is formed yet",
                )
            }
            Self::Few { seen, expect } => write!(
                f,
                "{} of {expect} nodes are seen ({}); start the others, or add them to --peers or --discover",
                seen.len(),
                list(seen)
            ),
            Self::Many { seen, expect } => write!(
                f,
                "{} nodes are seen ({}), but --expect is {expect}, so no cluster is formed; stop the extra nodes, or \
                 raise --expect on all of them",
                seen.len(),
                list(seen)
            ),
            Self::Unreached { names } => {
                write!(
                    f,
                    "{} can reach this node, but this node can't reach them; check --peers, --discover and the \
                     firewalls",
                    list(names)
                )
            }
            Self::Unclear { address, reason } => {
                write!(f, "{address} sent an unexpected answer: {reason}")
            }
            Self::OneName { name, nodes } => write!(
                f,
                "{} nodes have the name {name} ({}); give each node its own --name",
                nodes.len(),
                list(nodes)
            ),
            Self::OtherExpect { name, theirs, expect } => write!(
                f,
                "{name} has --expect {theirs}, and this node has --expect {expect}; use the same value on all nodes"
            ),
            Self::OtherView { name } => write!(
                f,
                "{name} sees other nodes than this one; if this lasts, use the same --peers and --discover on all nodes"
            ),
            Self::Founder { name } => write!(f, "all nodes agree; {name} forms the cluster"),
            Self::BeingFormed { cluster, name, founder } => write!(
                f,
                "{name} has agreed to form cluster {cluster} with node {founder}"
            ),
            Self::Marked { name, cluster: Some(cluster) } => write!(
                f,
                "{name} belongs to cluster {cluster}, but no member of it answers; no second cluster is formed"
            ),
            Self::Marked { name, cluster: None } => write!(
                f,
                "{name} has lost its data, and with it the id of its cluster; no second cluster is formed"
            ),
            Self::Clusters { clusters } => {
                let named = clusters.iter().map(|(cluster, name)| format!("{cluster} ({name})"));
                write!(
                    f,
                    "members of {} clusters answer: {}; set --peers and --discover to the nodes of one cluster",
                    clusters.len(),
                    list(named)
                )
            }
            Self::OtherCluster { cluster, found } => write!(
                f,
                "this node belongs to cluster {cluster}, but members of cluster {found} answer; set --peers to the \
                 nodes of its own cluster, or start with a new --data-dir"
            ),
            Self::OwnCluster { cluster, silent } => {
                write!(f, "no member of this node's cluster {cluster} answers")?;
                if silent.is_empty() { Ok(()) } else { write!(f, "; no answer from {}", list(silent)) }
            }
            Self::OwnLoss => f.write_str(
                "this node has lost its data, and with it the id of its cluster, so it neither joins nor forms one; \
                 start with a new --data-dir",
            ),
            Self::Promises { cluster, missing } => {
                let missing = missing.iter().map(|(name, says)| format!("{name} ({says})"));
                write!(
                    f,
                    "this node forms cluster {cluster} and waits until these nodes agree: {}",
                    list(missing)
                )
            }
            Self::OldFormat { format } => write!(
                f,
                "the cluster writes data format {format}, and this node needs {}; update the leader too, or remove \
                 --format-max from the nodes of apolo 0.7.0",
                Format::MIN
            ),
            Self::NoLeader { voters, reached, missing } => {
                let needed = voters / 2 + 1;
                let missing = missing.iter().map(|(name, why)| format!("{name} ({why})"));
                if *reached >= needed {
                    return write!(
                        f,
                        "no leader answers yet, though {reached} of {voters} voters are in reach; if this lasts, look \
                         for a slow disk or link"
                    );
                }
                write!(
                    f,
                    "{reached} of {voters} voters are in reach, but a leader needs {needed}; not connected: {}. Start \
                     them, or repair the network between the nodes; no shard runs here until then",
                    list(missing)
                )
            }
            Self::Discord { problem: None } => f.write_str(
                "joined the cluster; asking Discord for the bot's id and its number of shards",
            ),
            Self::Discord { problem: Some(problem) } => {
                write!(
                    f,
                    "joined the cluster, but no shard starts yet: {problem}; Discord will be asked again"
                )
            }
            Self::Invited { reasons } if reasons.is_empty() => {
                f.write_str("no peer is known yet that could accept the join token")
            }
            Self::Invited { reasons } => {
                let reasons = reasons.iter().map(|(address, says)| format!("{address} ({says})"));
                write!(f, "the join token has not been accepted yet by {}", list(reasons))
            }
            Self::Expired { reasons } => {
                let reasons = reasons.iter().map(|(address, says)| format!("{address} ({says})"));
                write!(
                    f,
                    "by this machine's clock, this node's certificate has expired, and it has not been renewed by {}. \
                     Start the node that has the CA's key, or copy its CA here and set --ca-dir",
                    Some(list(reasons)).filter(|text| !text.is_empty()).as_deref().unwrap_or("any peer")
                )
            }
            Self::Forgotten { cluster } => write!(
                f,
                "this node has formed cluster {cluster}, but its data directory is from before that: it was restored \
                 from an old copy; delete it, and the node joins as a new member"
            ),
        }
    }
}

fn list(items: impl IntoIterator<Item = impl Display>) -> String {
    let items: Vec<_> = items.into_iter().map(|item| item.to_string()).collect();
    let named = items[..items.len().min(NAMED_MAX)].join(", ");
    match items.len().checked_sub(NAMED_MAX) {
        Some(more @ 1..) => format!("{named} and {more} more"),
        _ => named,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wait_for_a_leader_names_missing_voters_and_does_not_suggest_recover() {
        let missing = |names: &[&str]| {
            names.iter().map(|name| ((*name).to_owned(), "timed out".to_owned())).collect()
        };
        let one = Waiting::NoLeader { voters: 3, reached: 1, missing: missing(&["b", "c"]) };
        let two = Waiting::NoLeader { voters: 3, reached: 2, missing: missing(&["c"]) };

        let said = one.to_string();
        assert!(said.contains("not connected: b (timed out), c (timed out). Start them"), "{said}");
        assert!(!said.contains("recover"), "{said}");
        assert!(
            one.after(STUCK_AFTER).contains("recover")
                && !two.after(STUCK_AFTER).contains("recover")
        );
        assert!(two.to_string().starts_with("no leader answers yet"), "{two}");
    }

    #[test]
    fn only_a_wait_that_has_lasted_gets_the_advice_to_delete_data() {
        let missing = BTreeMap::from([("b".to_owned(), "no answer".to_owned())]);
        let waiting = Waiting::Promises { cluster: ClusterId(uuid::Uuid::nil()), missing };

        assert!(waiting.after(STUCK_AFTER / 2).ends_with("agree: b (no answer)"));
        assert!(waiting.after(STUCK_AFTER).contains("delete those of all nodes"));
    }

    #[test]
    fn a_silent_peer_is_named_and_a_long_list_ends() {
        let addresses = (1..=10_u8).map(|a| SocketAddr::from(([10, 0, 0, a], 7400))).collect();
        let unresolved = vec![("node-1:7400".to_owned(), "no such name".to_owned())];

        let said = Waiting::Silent { addresses, unresolved, seen: 1, expect: 12 }.to_string();

        assert!(said.starts_with("1 of 12 nodes are seen; no answer from 10.0.0.1:7400, "));
        assert!(said.contains("10.0.0.8:7400 and 3 more. "), "{said}");
    }
}
