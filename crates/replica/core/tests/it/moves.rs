//! Checks which reassignments make the leader scrub its log before they complete.

use ottla_metadata::{LeaderRecoveryState, Partition};
use ottla_replica_core::{Brokers, LeaderTerm, PartitionSettings};
use ottla_types::NodeId;

/// True if leader 1 scrubs in a reassignment that has added replica 3.
fn scrubs(replicas: [NodeId; 3], isr: &[NodeId], removed: NodeId) -> bool {
    let assigned = Partition {
        replicas: replicas.to_vec(),
        directories: Vec::new(),
        isr: isr.to_vec(),
        removing_replicas: vec![removed],
        adding_replicas: vec![3],
        elr: Vec::new(),
        last_known_elr: Vec::new(),
        leader: 1,
        leader_recovery_state: LeaderRecoveryState::Recovered,
        leader_epoch: 0,
        partition_epoch: 0,
    };
    LeaderTerm::of(&assigned, Brokers::default(), PartitionSettings::default()).awaits_scrub
}

#[test]
fn scrubs_when_a_fresh_copy_replaces_a_replica() {
    assert!(scrubs([1, 3, 2], &[1, 2, 3], 2));
    assert!(!scrubs([1, 3, 2], &[1, 2], 2), "the copy is unfinished");
}

#[test]
fn scrubs_when_a_cancellation_removes_a_whole_copy() {
    assert!(scrubs([3, 1, 2], &[1, 2, 3], 3));
    assert!(!scrubs([3, 1, 2], &[1, 2], 3));
}
