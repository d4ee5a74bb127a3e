//! Chooses a shard's standby. Pure.

use apolo_base::model::{NodeId, ShardId};

/// Returns the node with the highest hash (rendezvous hashing). Every owner of a shard therefore chooses the same one.
/// When a node joins or leaves, only its own shards change their standby.
pub(super) fn standby(shard: ShardId, nodes: impl IntoIterator<Item = NodeId>) -> Option<NodeId> {
    nodes.into_iter().max_by_key(|node| (hash(shard, *node), *node))
}

/// The last steps of SplitMix64. This must never change, because nodes of all versions have to choose the same standby.
const fn hash(shard: ShardId, node: NodeId) -> u64 {
    let mut bits = node.0 ^ (shard.0 as u64).wrapping_add(1).wrapping_mul(0x9E37_79B9_7F4A_7C15);
    bits = (bits ^ (bits >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    bits = (bits ^ (bits >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    bits ^ (bits >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shards_spread_over_the_nodes_and_few_move_when_one_goes() {
        let nodes = [1, 2, 3, 4].map(NodeId);
        let chosen = |shard, nodes: &[NodeId]| standby(ShardId(shard), nodes.iter().copied());

        for node in nodes {
            let count = (0..400).filter(|shard| chosen(*shard, &nodes) == Some(node)).count();
            assert!((70..130).contains(&count), "{node} has {count} of 400");
        }
        for shard in 0..400 {
            let before = chosen(shard, &nodes);
            if before != Some(nodes[3]) {
                assert_eq!(chosen(shard, &nodes[..3]), before);
            }
        }
        assert_eq!(chosen(0, &[]), None);
    }

    #[test]
    fn the_hash_stays_as_it_is() {
        assert_eq!(hash(ShardId(0), NodeId(0)), 0xE220_A839_7B1D_CDAF);
    }
}
