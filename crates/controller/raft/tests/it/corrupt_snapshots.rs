//! Recovery from a corrupt snapshot, using an older snapshot, the logs, or the leader's snapshot.

use bytes::Bytes;
use ottla_raft::{Files, InitialVoters, RaftError, SnapshotId};
use ottla_types::NodeId;

use crate::world::{World, voter};

/// Number of topics in a new world.
const TOPICS: usize = 30;

/// Returns a quorum whose members have written two snapshots. With `keeps_all` false, the older one is
/// deleted, and the metadata log begins at the newer one.
fn world(count: NodeId, max_entries: u64, keeps_all: bool) -> World {
    let mut world = World::empty(1);
    world.max_entries = max_entries;
    world.retention_bytes = if keeps_all { -1 } else { 0 };
    (1..=count).for_each(|id| world.add(id, InitialVoters::Static((1..=count).map(voter).collect())));
    world.broker();
    for number in 0..TOPICS {
        world.create(&format!("topic-{number}"));
        if number == 5 || number == 10 {
            (1..=count).for_each(|id| world.with(id, |core, _| core.request_snapshot()).expect("runs"));
        }
    }
    world.wait_for_convergence();
    world
}

fn flip(bytes: &Bytes) -> Bytes {
    let mut bytes = bytes.to_vec();
    let at = bytes.len() / 2;
    bytes[at] ^= 1;
    bytes.into()
}

/// Truncates a snapshot to its first batch, whose checksum is still valid.
fn cut(bytes: &Bytes) -> Bytes {
    let length = u32::from_be_bytes(bytes[8..12].try_into().expect("four bytes"));
    bytes.slice(..12 + length as usize)
}

/// Stops node 1 and corrupts its `count` newest snapshots. Returns the id of the newest.
fn corrupt(world: &mut World, count: usize, how: fn(&Bytes) -> Bytes) -> SnapshotId {
    world.kill(1, false);
    let mut disk = world.members[&1].disk.clone();
    let snapshots = disk.snapshots().expect("memory");
    for id in &snapshots[snapshots.len() - count..] {
        let corrupted = how(&disk.read(*id).expect("memory"));
        disk.write(*id, &[corrupted]).expect("memory");
    }
    snapshots[snapshots.len() - 1]
}

#[test]
fn single_voter_starts_when_other_files_have_the_records() {
    // In the three cases, the records survive in an older snapshot, in the metadata log, and only in the raft
    // log.
    for (max_entries, keeps_all, corrupted) in [(4, true, 1), (4, true, 2), (1000, false, 1)] {
        for how in [flip, cut] {
            let mut world = world(1, max_entries, keeps_all);
            let newest = corrupt(&mut world, corrupted, how);
            world.start(1);
            world.create("after");
            assert_eq!(world.topics(1), TOPICS + 1);
            assert!(!world.members[&1].disk.snapshots().expect("memory").contains(&newest));
        }
    }
}

#[test]
fn single_voter_names_the_file_when_nothing_has_its_records() {
    let mut world = world(1, 4, false);
    let newest = corrupt(&mut world, 1, flip);
    let error = world.try_start(1).expect_err("records are lost");
    assert!(matches!(error, RaftError::CorruptSnapshot { .. }), "{error}");
    let name = format!("{:020}-{:010}.checkpoint", newest.end_offset, newest.epoch);
    assert!(error.to_string().contains(&name) && error.to_string().contains("Restore this file"), "{error}");
    // Follow the error's advice: flipping the bit again restores the file.
    corrupt(&mut world, 1, flip);
    world.start(1);
    world.create("after");
    assert_eq!(world.topics(1), TOPICS + 1);
}

#[test]
fn voter_gets_the_leaders_snapshot_when_its_own_is_corrupt() {
    for how in [flip, cut] {
        let mut world = world(3, 4, false);
        corrupt(&mut world, 1, how);
        world.start(1);
        assert!(world.rejoins(1));
        world.until(5000, |world| !world.rejoins(1));
        world.wait_for_convergence();
        assert_eq!(world.topics(1), TOPICS);
        world.kill(1, true);
        world.start(1);
        assert!(!world.rejoins(1));
    }
}
