//! Raft ids of members, derived from node id and directory id.
//!
//! A node with a replaced disk does not know how it voted before, so with the same raft id it could vote
//! twice in one term. The raft id therefore includes the directory id, like KIP-853's replica key. Static
//! voters have a *plain* raft id without a directory id, because a static quorum does not track directories.
//! They are protected only by the rules for rejoining (ADR 0025).

use ottla_types::NodeId;
use uuid::Uuid;

/// Returns the raft id of a member. The nil directory yields the plain id of a static voter.
pub fn raft_id(node: NodeId, directory: Uuid) -> u64 {
    // The upper 32 bits are the directory id, folded with XOR. They are 0 only for the nil directory.
    let (high, low) = directory.as_u64_pair();
    let mixed = high ^ low;
    let folded = (mixed >> 32) ^ (mixed & u64::from(u32::MAX));
    let folded = if directory.is_nil() { 0 } else { folded.max(1) };
    // Kafka's node ids start at 0, which raft-rs reserves for "no member".
    (folded << 32) | (u64::from(node.unsigned_abs()) + 1)
}

/// Returns the node id of a member, or `None` if the number is not a valid raft id.
pub fn node_of(raft_id: u64) -> Option<NodeId> {
    let low = u32::try_from(raft_id & u64::from(u32::MAX)).expect("32 bits");
    low.checked_sub(1).and_then(|id| NodeId::try_from(id).ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn returns_node_id_of_every_raft_id() {
        for node in [0, 1, 77, NodeId::MAX] {
            for directory in [0, 1, 0x1234_5678_9abc_4def_8123_4567_89ab_cdef, u128::MAX] {
                assert_eq!(node_of(raft_id(node, Uuid::from_u128(directory))), Some(node));
            }
        }
        assert_eq!(node_of(0), None);
        assert_eq!(raft_id(1, Uuid::nil()), 2);
        assert_ne!(raft_id(1, Uuid::from_u128(7)), raft_id(1, Uuid::from_u128(8)));
        assert_ne!(
            raft_id(1, Uuid::from_u128(u128::MAX)),
            raft_id(1, Uuid::nil()),
            "the halves of this directory id cancel out"
        );
    }
}
