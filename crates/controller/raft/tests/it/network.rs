//! Quorums whose members pause, suffer partial network partitions, or are replaced while they are still
//! running.

use ottla_raft::{Core, InitialVoters, PeerInfo};
use ottla_types::{LeaderEpoch, NodeId};
use uuid::Uuid;

use crate::world::{World, voter};

fn epoch(world: &World) -> Option<LeaderEpoch> {
    world.members.values().filter_map(|member| Some(member.core.as_ref()?.status().epoch)).max()
}

/// Returns an idle quorum of three voters, its leader, and a follower.
fn settled(seed: u64) -> (World, NodeId, NodeId) {
    let mut world = World::new(seed, 3);
    world.elected();
    world.run(500);
    let leader = world.elected();
    (world, leader, leader % 3 + 1)
}

#[test]
fn keeps_leader_when_its_pause_is_below_the_fetch_timeout() {
    for seed in 0..10 {
        let (mut world, leader, _) = settled(seed);
        let before = epoch(&world);
        world.stall([leader], 1200);
        world.run(3000);
        assert_eq!((world.leader(), epoch(&world)), (Some(leader), before), "seed {seed}");
    }
}

#[test]
fn resigns_within_the_fetch_timeout_when_isolated() {
    for seed in 0..10 {
        let (mut world, leader, _) = settled(seed);
        world.isolate(leader);
        world.run(2000);
        assert_eq!(world.with(leader, |core, _| core.status().is_active), Some(false), "seed {seed}");
    }
}

#[test]
fn settles_on_one_leader_whichever_links_are_cut() {
    let links = [(1, 2), (2, 1), (1, 3), (3, 1), (2, 3), (3, 2)];
    for pattern in (1..64).filter(|pattern| [0, 2, 4].iter().any(|pair| (pattern >> pair) & 3 == 0)) {
        let (mut world, ..) = settled(pattern);
        world.dropped_links.extend((0..6).filter(|bit| (pattern >> bit) & 1 == 1).map(|bit| links[bit]));
        world.skip(6000);
        let before = (world.leader(), epoch(&world));
        assert!(before.0.is_some(), "{:?}", world.dropped_links);
        world.skip(20_000);
        assert_eq!((world.leader(), epoch(&world)), before, "{:?}", world.dropped_links);
    }
}

#[test]
fn hands_over_when_most_observers_reach_only_a_follower() {
    for stranded in [1, 2] {
        let (mut world, leader, follower) = settled(1);
        for _ in 0..30 {
            for observer in 10..13 {
                let asked = if observer < 10 + stranded { follower } else { leader };
                world.with(asked, |core, _| core.record_observer_request(observer));
            }
            world.run(500);
        }
        assert_eq!(world.leader(), Some(if stranded == 2 { follower } else { leader }));
    }
}

#[test]
fn fences_no_broker_when_a_single_voter_wakes() {
    let is_fenced = |world: &mut World| {
        world.with(1, |core, _| core.committed().image.alive_brokers().count()) == Some(0)
    };
    for pause_ms in [8_900, 9_100, 30_000] {
        let mut world = World::new(1, 1);
        world.broker();
        world.stall([1], pause_ms);
        world.run(1500);
        assert!(!is_fenced(&mut world), "after {pause_ms} ms");
        world.until(9000, is_fenced);
    }
}

#[test]
fn keeps_the_successor_when_the_replaced_voter_returns() {
    let (mut world, leader, id) = settled(2);
    let new = Uuid::from_u128(77);
    let recorded = |world: &mut World| {
        world.with(leader, |core, _| core.membership().voter(id).map(|voter| voter.directory_id)).flatten()
    };
    let old = world.members.remove(&id).expect("a member");
    world.add_in(id, new, InitialVoters::Join);
    world.introduce(id);
    world.until(10_000, |world| recorded(world) == Some(new));
    world.run(1000);

    // The other voters restart from snapshots.
    world.kill(id, false);
    for other in (1..=3).filter(|other| *other != id) {
        world.with(other, |core, _| core.request_snapshot());
        world.run(100);
        world.kill(other, false);
        world.start(other);
    }
    let leader = world.elected();

    // While the replacement is down, the old process reappears at another address.
    let raft_id = old.core.as_ref().map(Core::raft_id);
    let seen = PeerInfo { id, directory_id: old.directory, endpoints: voter(50).endpoints };
    world.members.insert(id, old);
    world.with(leader, |core, _| core.record_peer(seen, raft_id));
    world.skip(20_000);
    assert_eq!(recorded(&mut world), Some(new));

    // The process with the old disk now announces itself at the voter's own address, and becomes the voter
    // again.
    world.introduce(id);
    world.until(10_000, |world| recorded(world) != Some(new));
}
