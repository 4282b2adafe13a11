//! Quorums of several members on simulated disks and networks. Leaders lose power, are isolated, and restart
//! without their unsynced data. Members install snapshots, join, leave, and receive invalid messages.

use ottla_raft::{InitialVoters, Membership, PeerInfo, Voter, VoterChange};
use ottla_types::{ErrorCode, NodeId};
use uuid::Uuid;

use crate::support;
use crate::world::{World, directory, next, voter};

#[test]
fn keeps_committed_topics_when_leaders_lose_power() {
    for seed in 0..20 {
        let mut world = World::new(seed, if seed % 2 == 0 { 3 } else { 5 });
        world.broker();
        for round in 0..6 {
            world.create(&format!("topic-{round}"));
            let leader = world.elected();
            // The leader may or may not replicate this command before it is killed.
            world.submit(leader, support::create(&format!("unsent-{round}"), 1));
            if round % 2 == 0 {
                world.process(leader);
            }
            world.kill(leader, true);
            let second = world.elected();
            assert_ne!(second, leader);
            world.create(&format!("meanwhile-{round}"));
            world.start(leader);
            world.wait_for_convergence();
        }
        for id in world.members.keys() {
            assert!((12..=18).contains(&world.topics(*id)), "seed {seed}: {}", world.topics(*id));
        }
    }
}

#[test]
fn discards_uncommitted_records_when_leader_is_isolated() {
    for seed in 0..10 {
        let mut world = World::new(seed, 3);
        world.broker();
        world.create("before");
        let old = world.elected();
        world.isolate(old);
        let lost = world.submit(old, support::create("lost", 1));
        world.create("after");
        let new = world.leader().expect("there is one");
        assert_ne!(new, old);
        world.until(3000, |world| world.answers.contains_key(&lost));
        assert!(world.answers[&lost].is_err(), "an uncommitted command was answered");
        world.dropped_links.clear();
        world.wait_for_convergence();
        assert_eq!(world.topics(old), 2);
    }
}

#[test]
fn commits_when_leader_is_deaf_or_a_minority_is_isolated() {
    let mut world = World::new(7, 5);
    world.broker();
    world.create("a");
    let leader = world.elected();
    // The leader can send but not receive.
    let others: Vec<NodeId> = (1..=5).filter(|id| *id != leader).collect();
    world.dropped_links.extend(others.iter().map(|other| (*other, leader)));
    world.create("b");
    world.dropped_links.clear();
    world.wait_for_convergence();
    let one = others[0];
    let two = others[1];
    world.isolate(one);
    world.isolate(two);
    world.create("c");
    world.dropped_links.clear();
    world.wait_for_convergence();
    assert!((1..=5).all(|id| world.topics(id) == 3));
}

#[test]
fn elects_leader_at_once_when_leader_process_ends() {
    for seed in 0..20 {
        let mut world = World::new(seed, 3);
        let leader = world.elected();
        world.run(300);
        world.kill(leader, false);
        for id in (1..=3).filter(|id| *id != leader) {
            world.with(id, |core, ctx| core.node_lost(leader, ctx));
        }
        let before = world.now;
        world.until(1000, |world| world.leader().is_some());
        assert!(world.now - before < 200, "seed {seed}: {} ms", world.now - before);
    }
}

#[test]
fn keeps_leader_when_one_follower_loses_its_connection() {
    let mut world = World::new(3, 3);
    let leader = world.elected();
    world.run(300);
    let epoch = world.members[&leader].core.as_ref().map(|core| core.status().epoch);
    let other = (1..=3).find(|id| *id != leader).expect("three");
    world.with(other, |core, ctx| core.node_lost(leader, ctx));
    world.run(2000);
    assert_eq!(world.leader(), Some(leader));
    assert_eq!(world.members[&leader].core.as_ref().map(|core| core.status().epoch), epoch);
}

/// Under load, all threads of a machine may pause. A member that was paused itself must not take the missing
/// heartbeats as a reason for an election.
#[test]
fn keeps_leader_when_all_threads_pause() {
    for seed in 0..20 {
        let mut world = World::new(seed, 3);
        let leader = world.elected();
        let seed = i64::try_from(seed).expect("small");
        world.run(1000 + 37 * seed);
        let epoch = |world: &World| world.members[&leader].core.as_ref().map(|core| core.status().epoch);
        let before = epoch(&world);
        for round in 0..10 {
            world.stall(1..=3, 400 + 55 * round);
            world.run(150 + 11 * seed);
            assert_eq!(world.leader(), Some(leader), "seed {seed}, round {round}");
        }
        world.run(2000);
        assert_eq!((world.leader(), epoch(&world)), (Some(leader), before), "seed {seed}");
        // A member that keeps running still notices a leader that died.
        world.kill(leader, false);
        world.until(3000, |world| world.leader().is_some_and(|id| id != leader));
    }
}

#[test]
fn transfers_leadership_when_leader_stops() {
    for seed in 0..10 {
        let mut world = World::new(seed, 3);
        world.broker();
        world.create("before");
        let leader = world.elected();
        world.with(leader, |core, _| core.resign());
        let before = world.now;
        world.until(200, |world| {
            let new = world.leader().is_some_and(|id| id != leader);
            new && world.members[&leader].core.as_ref().is_some_and(ottla_raft::Core::has_resigned)
        });
        assert!(world.now - before < 50, "seed {seed}: {} ms without a leader", world.now - before);
        world.kill(leader, false);
        world.create("after");
    }
}

#[test]
fn installs_snapshot_when_killed_at_any_write() {
    for writes in 0..8 {
        let mut world = World::empty(writes);
        world.max_entries = 20;
        let initial_voters = InitialVoters::Dynamic((1..=3).map(voter).collect());
        (1..=3).for_each(|id| world.add(id, initial_voters.clone()));
        world.broker();
        world.create("before");
        let leader = world.elected();
        let away = (1..=3).find(|id| *id != leader).expect("three");
        world.kill(away, false);
        for round in 0..40 {
            world.create(&format!("topic-{round}"));
        }
        world.start(away);
        world.members[&away].disk.fail_after(writes);
        world.run(3000);
        let killed = world.members[&away].core.is_none();
        world.kill(away, writes % 2 == 0);
        world.start(away);
        world.wait_for_convergence();
        assert_eq!(world.topics(away), 41, "after {writes} writes, killed: {killed}");
        world.kill(away, true);
        world.start(away);
        world.wait_for_convergence();
        assert_eq!(world.topics(away), 41);
    }
}

/// The voter set is synced immediately, but the metadata log is not. After a power failure, old voter changes
/// are therefore applied a second time.
#[test]
fn keeps_voters_when_changes_are_applied_twice() {
    let mut world = World::new(5, 2);
    world.broker();
    let leader = world.elected();
    let other = 3 - leader;
    let remove = |id: NodeId| VoterChange::Remove { id, directory_id: directory(id) };
    let add = VoterChange::Add { voter: voter(other), wait: true, timeout_ms: 2000 };
    for change in [remove(other), add, remove(leader)] {
        let token = world.change(leader, change);
        world.until(5000, |world| world.changed.contains_key(&token));
        assert_eq!(world.changed[&token], Ok(()));
        world.run(50);
    }
    world.until(5000, |world| world.leader() == Some(other));
    world.create("before");
    world.kill(other, true);
    world.start(other);
    world.run(1000);
    assert!(world.members[&other].errors.is_empty(), "{:?}", world.members[&other].errors);
    world.create("after");
    world.wait_for_convergence();
}

#[test]
fn sends_snapshot_when_power_fails_after_a_removal() {
    let mut world = World::empty(1);
    world.max_entries = 20;
    let initial_voters = InitialVoters::Dynamic((1..=3).map(voter).collect());
    (1..=3).for_each(|id| world.add(id, initial_voters.clone()));
    world.broker();
    let leader = world.elected();
    let away = leader % 3 + 1;
    let gone = away % 3 + 1;
    world.kill(away, false);
    for round in 0..40 {
        world.create(&format!("topic-{round}"));
    }
    let token = world.change(leader, VoterChange::Remove { id: gone, directory_id: directory(gone) });
    world.until(5000, |world| world.changed.contains_key(&token));
    assert_eq!(world.changed[&token], Ok(()));
    world.kill(leader, true);
    world.kill(gone, true);
    world.start(leader);
    world.start(away);
    world.run(10_000);
    assert_eq!(world.topics(away), 40);
}

/// The leader dies before the removal is committed. Its successor commits it, and may be the removed voter
/// itself.
#[test]
fn resigns_when_leader_commits_its_own_removal() {
    let mut chosen = 0;
    for seed in 0..20 {
        let mut world = World::new(seed, 5);
        world.broker();
        let leader = world.elected();
        let gone = (1..=5).find(|id| *id != leader).expect("five");
        world.change(leader, VoterChange::Remove { id: gone, directory_id: directory(gone) });
        world.tick();
        world.kill(leader, false);
        let led_by = |world: &World, id: NodeId| world.members[&id].core.as_ref()?.leader();
        world.until(5000, |world| led_by(world, gone).is_some_and(|id| id != leader));
        chosen += i32::from(led_by(&world, gone) == Some(gone));
        world.create("after");
        world.run(3000);
        assert!(world.leader().is_some_and(|id| id != gone), "seed {seed}");
        let voters = world.with(gone, |core, _| core.membership().voters.clone()).expect("runs");
        assert!(voters.len() == 4 && voters.iter().all(|voter| voter.id != gone), "seed {seed}");
    }
    assert!(chosen > 0, "the removed voter was never elected");
}

/// The change that left a sole voter is committed, but after the power failure it has to be applied again.
/// The voter must not campaign before that.
#[test]
fn elects_sole_voter_after_power_cut() {
    let mut world = World::new(6, 2);
    world.broker();
    let leader = world.elected();
    let other = 3 - leader;
    let gone = VoterChange::Remove { id: other, directory_id: directory(other) };
    let token = world.change(leader, gone);
    world.until(5000, |world| world.changed.contains_key(&token));
    assert_eq!(world.changed[&token], Ok(()));
    // Wait until the removed member is no longer a learner, so that the voter is alone.
    world.kill(other, false);
    world.skip(310_000);
    world.broker();
    world.create("before");
    world.kill(leader, true);
    world.start(leader);
    world.create("after");
    assert_eq!(world.topics(leader), 2);
}

#[test]
fn adds_and_removes_voters() {
    let mut world = World::new(1, 3);
    world.broker();
    world.create("before");
    world.add(4, InitialVoters::Join);
    let leader = world.elected();
    let add = |id: NodeId| VoterChange::Add { voter: voter(id), wait: true, timeout_ms: 2000 };
    let duplicate = Voter { directory_id: directory(77), ..voter(leader) };
    let token = world.change(leader, VoterChange::Add { voter: duplicate, wait: true, timeout_ms: 100 });
    assert_eq!(world.refused(token), 126);
    let token = world.change(leader, VoterChange::Remove { id: 1, directory_id: directory(77) });
    assert_eq!(world.refused(token), 127);
    let without_endpoints = Voter { endpoints: Vec::new(), ..voter(4) };
    let token =
        world.change(leader, VoterChange::Add { voter: without_endpoints, wait: true, timeout_ms: 100 });
    assert_eq!(world.refused(token), 42);
    let follower = (1..=3).find(|id| *id != leader).expect("three");
    let token = world.change(follower, add(4));
    assert_eq!(world.refused(token), 6);

    // Only one change may run at a time, and an unreachable node is not added.
    world.isolate(4);
    let first = world.change(leader, add(4));
    let second = world.change(leader, add(5));
    assert_eq!(world.refused(second), 7);
    world.until(5000, |world| world.changed.contains_key(&first));
    assert_eq!(world.refused(first), 7);
    world.dropped_links.clear();

    let leader = world.elected();
    let token = world.change(leader, add(4));
    world.until(5000, |world| world.changed.contains_key(&token));
    assert_eq!(world.changed[&token], Ok(()));
    world.wait_for_convergence();
    let members = |world: &World, id: NodeId| -> Vec<NodeId> {
        let core = world.members[&id].core.as_ref().expect("runs");
        core.membership().voters.iter().map(|voter| voter.id).collect()
    };
    assert!((1..=4).all(|id| members(&world, id) == [1, 2, 3, 4]));
    assert_eq!(world.topics(4), 1);

    // After the removal of the leader another voter takes over, and the old leader follows.
    let leader = world.elected();
    let gone = VoterChange::Remove { id: leader, directory_id: directory(leader) };
    let token = world.change(leader, gone);
    world.until(5000, |world| world.changed.contains_key(&token));
    assert_eq!(world.changed[&token], Ok(()));
    world.until(1000, |world| world.leader().is_some_and(|id| id != leader));
    world.create("after");
    world.wait_for_convergence();
    assert!((1..=4).all(|id| !members(&world, id).contains(&leader)));

    // The state survives a power failure of all members.
    for id in 1..=4 {
        world.kill(id, true);
    }
    (1..=4).for_each(|id| world.start(id));
    world.create("again");
    world.wait_for_convergence();
    assert!((1..=4).all(|id| members(&world, id).len() == 3 && world.topics(id) == 3));
}

#[test]
fn refuses_to_add_a_voter_that_has_just_stopped() {
    let mut world = World::new(9, 1);
    world.broker();
    world.add(2, InitialVoters::Join);
    world.introduce(2);
    world.introduce(1);
    world.create("before");
    world.until(3000, |world| world.topics(2) == 1);
    world.run(300);
    world.kill(2, false);
    world.run(20);
    let token = world.change(1, VoterChange::Add { voter: voter(2), wait: true, timeout_ms: 1000 });
    world.until(5000, |world| world.changed.contains_key(&token));
    assert_eq!(world.refused(token), ErrorCode::REQUEST_TIMED_OUT.0);
    world.create("after");
}

#[test]
fn adds_announced_controller_as_observer_then_voter() {
    let mut world = World::new(9, 1);
    world.broker();
    world.create("before");
    world.add(2, InitialVoters::Join);
    world.run(500);
    assert_eq!(world.topics(2), 0, "an unannounced node must not follow");
    world.introduce(2);
    world.introduce(1);
    world.until(3000, |world| world.topics(2) == 1);
    world.run(300);
    let view = world.with(1, |core, ctx| core.quorum(ctx.wall)).expect("runs");
    let ids = |replicas: &[ottla_raft::ReplicaView]| -> Vec<_> {
        replicas.iter().map(|one| (one.id, one.directory_id)).collect()
    };
    assert_eq!(ids(&view.voters), [(1, directory(1))]);
    assert_eq!(ids(&view.observers), [(2, directory(2))]);
    assert!(view.observers[0].last_caught_up.0 > 0 && view.observers[0].log_end == view.voters[0].log_end);
    let token = world.change(1, VoterChange::Add { voter: voter(2), wait: true, timeout_ms: 1000 });
    world.until(2000, |world| world.changed.contains_key(&token));
    assert_eq!(world.changed[&token], Ok(()));
    let moved = Voter { endpoints: voter(8).endpoints, ..voter(2) };
    let token = world.change(1, VoterChange::Update { voter: moved.clone() });
    world.until(2000, |world| world.changed.contains_key(&token));
    let known =
        |world: &World| -> Membership { world.members[&2].core.as_ref().expect("runs").membership().clone() };
    world.until(1000, |world| known(world).voters == [voter(1), moved.clone()]);
    // The voter reports its real endpoints, which the leader writes to the log.
    world.introduce(2);
    world.until(1000, |world| known(world).voters == [voter(1), voter(2)]);
    // A node with the same id but another directory, or none, must not change the voter's endpoints.
    for stranger in [directory(77), Uuid::nil()] {
        let seen = PeerInfo { id: 2, directory_id: stranger, endpoints: voter(8).endpoints };
        world.with(1, |core, _| core.record_peer(seen, None)).expect("runs");
        world.run(300);
        assert_eq!(known(&world).voters, [voter(1), voter(2)]);
    }
    let token = world.change(1, VoterChange::Remove { id: 2, directory_id: directory(2) });
    world.until(2000, |world| world.changed.contains_key(&token));
    world.wait_for_convergence();
    assert_eq!(known(&world).voters, [voter(1)]);
    let token = world.change(1, VoterChange::Remove { id: 1, directory_id: directory(1) });
    assert_eq!(world.refused(token), 127, "the last voter cannot be removed");
}

#[test]
fn omits_observer_that_new_leader_never_heard() {
    let mut world = World::new(10, 1);
    world.broker();
    world.add(2, InitialVoters::Join);
    world.introduce(2);
    let observers = |world: &mut World| {
        let view = world.with(1, |core, ctx| core.quorum(ctx.wall)).expect("runs");
        view.observers.iter().map(|one| one.id).collect::<Vec<_>>()
    };
    world.until(3000, |world| observers(world) == [2]);
    world.kill(2, false);
    world.kill(1, false);
    world.start(1);
    world.until(3000, |world| world.leader() == Some(1));
    world.run(300);
    assert!(observers(&mut world).is_empty());
    world.start(2);
    world.introduce(2);
    world.until(3000, |world| observers(world) == [2]);
}

/// The address of an observer is not stored in any log, so each new leader must learn it from the observer
/// itself.
#[test]
fn observer_follows_when_all_voters_restart() {
    for reported in [true, false] {
        let mut world = World::new(11, 3);
        world.by_address = true;
        world.broker();
        world.create("before");
        world.add(4, InitialVoters::Join);
        world.until(3000, |world| world.topics(4) == 1);
        for id in 1..=3 {
            world.kill(id, false);
            if reported {
                world.with(4, |core, ctx| core.node_lost(id, ctx));
            }
            world.start(id);
            world.run(1000);
            world.elected();
        }
        world.create("after");
        world.wait_for_convergence();
        assert_eq!(world.topics(4), 2, "connection loss reported: {reported}");
    }
}

/// An observer that loses its connection to the leader, or is isolated, must not cause an election.
#[test]
fn keeps_leader_when_observer_loses_its_connection() {
    let mut world = World::new(12, 3);
    let leader = world.elected();
    world.add(4, InitialVoters::Join);
    world.introduce(4);
    let follows = |world: &World| world.members[&4].core.as_ref().expect("runs").leader();
    world.until(3000, |world| follows(world) == Some(leader));
    let epoch = |world: &World| world.members[&leader].core.as_ref().expect("runs").status().epoch;
    let before = epoch(&world);
    world.with(4, |core, ctx| core.node_lost(leader, ctx));
    assert_eq!(follows(&world), None);
    world.until(3000, |world| follows(world) == Some(leader));
    world.isolate(4);
    world.until(3000, |world| follows(world).is_none());
    world.run(3000);
    world.dropped_links.clear();
    world.wait_for_convergence();
    assert_eq!((world.leader(), epoch(&world)), (Some(leader), before));
}

#[test]
fn refuses_to_change_static_voters() {
    let mut world = World::empty(5);
    let initial_voters = InitialVoters::Static((1..=3).map(voter).collect());
    (1..=3).for_each(|id| world.add(id, initial_voters.clone()));
    world.broker();
    world.create("topic");
    world.wait_for_convergence();
    let leader = world.elected();
    let token = world.change(leader, VoterChange::Remove { id: 1, directory_id: directory(1) });
    assert_eq!(world.refused(token), 35);
    (1..=3).for_each(|id| world.kill(id, true));
    (1..=3).for_each(|id| world.start(id));
    world.create("again");
    world.wait_for_convergence();
    assert!((1..=3).all(|id| world.topics(id) == 2));
}

/// KIP-853: `kraft.version` can be raised once the leader knows the directory of every voter.
#[test]
fn upgrades_static_voters_to_kraft_version_1() {
    let mut world = World::empty(6);
    world.max_entries = 20;
    let initial_voters = InitialVoters::Static((1..=3).map(voter).collect());
    (1..=3).for_each(|id| world.add(id, initial_voters.clone()));
    world.broker();
    world.create("topic");
    let leader = world.elected();
    let known = |world: &World, id| world.members[&id].core.as_ref().expect("runs").membership().clone();
    let upgrade = |version, validate_only| VoterChange::Upgrade { version, validate_only };
    let followers: Vec<NodeId> = (1..=3).filter(|id| *id != leader).collect();
    for follower in &followers {
        let token = world.change(leader, upgrade(1, false));
        assert_eq!(world.refused(token), 95, "a voter has not reported yet");
        world.introduce(*follower);
    }
    let token = world.change(leader, upgrade(1, true));
    assert_eq!(world.changed[&token], Ok(()));
    world.run(300);
    assert!((1..=3).all(|id| known(&world, id).kraft_version == 0), "a validation changed the version");
    let token = world.change(followers[0], upgrade(1, false));
    assert_eq!(world.refused(token), 6);
    let token = world.change(leader, upgrade(1, false));
    world.until(1000, |world| world.changed.contains_key(&token));
    assert_eq!(world.changed[&token], Ok(()));
    world.wait_for_convergence();
    let upgraded = Membership::new(1, (1..=3).map(voter).collect());
    assert!((1..=3).all(|id| known(&world, id) == upgraded));
    for (version, code) in [(0, 95), (2, 95)] {
        let token = world.change(leader, upgrade(version, false));
        assert_eq!(world.refused(token), code);
    }
    let token = world.change(leader, upgrade(1, false));
    assert_eq!(world.changed[&token], Ok(()), "the version is current already");
    world.run(100);
    assert!(!world.answers.values().any(Result::is_err));

    // After the upgrade, the voters in the configuration no longer matter.
    (1..=3).for_each(|id| world.kill(id, true));
    for id in 1..=3 {
        world.members.get_mut(&id).expect("a member").initial_voters = InitialVoters::Join;
        world.start(id);
    }
    world.create("again");
    world.wait_for_convergence();
    assert!((1..=3).all(|id| known(&world, id) == upgraded));
}

/// A former static voter keeps its raft id, which is not derived from a directory id. Another process with
/// the same node id must not be mistaken for it.
#[test]
fn upgraded_voter_can_leave_return_and_be_replaced() {
    for seed in 0..8 {
        let mut world = World::empty(seed);
        world.max_entries = 20;
        let initial_voters = InitialVoters::Static((1..=3).map(voter).collect());
        (1..=3).for_each(|id| world.add(id, initial_voters.clone()));
        world.broker();
        world.create("topic");
        (1..=3).for_each(|id| world.introduce(id));
        let leader = world.elected();
        let change = |world: &mut World, change| {
            let leader = world.elected();
            let token = world.change(leader, change);
            world.until(5000, |world| world.changed.contains_key(&token));
            assert_eq!(world.changed[&token], Ok(()), "seed {seed}");
            world.wait_for_convergence();
        };
        let voters =
            |world: &World| world.members[&leader].core.as_ref().expect("runs").membership().voters.clone();
        change(&mut world, VoterChange::Upgrade { version: 1, validate_only: false });
        let gone = (1..=3).find(|id| *id != leader).expect("three");
        let remove = |directory_id| VoterChange::Remove { id: gone, directory_id };
        let add = |voter| VoterChange::Add { voter, wait: true, timeout_ms: 2000 };
        change(&mut world, remove(directory(gone)));
        assert_eq!(voters(&world).len(), 2);
        change(&mut world, add(voter(gone)));
        assert_eq!(voters(&world), (1..=3).map(voter).collect::<Vec<_>>());

        // The quorum forgets the removed voter before it is added again, either because the leader restarts
        // or because the voter is silent for a long time.
        change(&mut world, remove(directory(gone)));
        let others: Vec<NodeId> = (1..=3).filter(|id| *id != gone).collect();
        if seed > 0 {
            others.iter().for_each(|id| world.kill(*id, false));
            others.iter().for_each(|id| world.start(*id));
        } else {
            world.kill(gone, false);
            world.skip(310_000);
            // The broker's session has timed out meanwhile.
            world.broker();
            world.start(gone);
        }
        world.elected();
        world.introduce(gone);
        world.wait_for_convergence();
        change(&mut world, add(voter(gone)));
        let name = world.with(gone, |core, _| core.raft_id()).expect("runs");
        assert_eq!(name, ottla_raft::raft_id(gone, Uuid::nil()), "the raft id on its disk");
        world.kill(others[0], false);
        world.create("with-its-vote");
        world.start(others[0]);
        world.wait_for_convergence();

        // The voter's disk is replaced. The new process replicates immediately, but becomes a voter only
        // after the old voter has been removed.
        let replaced = Voter { directory_id: directory(77), ..voter(gone) };
        world.kill(gone, true);
        world.add_in(gone, directory(77), InitialVoters::Join);
        world.elected();
        world.introduce(gone);
        (1..=3).filter(|id| *id != gone).for_each(|id| world.introduce(id));
        world.until(3000, |world| world.topics(gone) == 2);
        assert_eq!(voters(&world), (1..=3).map(voter).collect::<Vec<_>>());
        change(&mut world, remove(directory(gone)));
        if seed % 2 == 0 {
            // Restart the others, so that the new leader has never heard from the old voter.
            (1..=3).filter(|id| *id != gone).for_each(|id| world.kill(id, false));
            (1..=3).filter(|id| *id != gone).for_each(|id| world.start(id));
            (1..=3).for_each(|id| world.introduce(id));
            world.wait_for_convergence();
        }
        change(&mut world, add(replaced.clone()));
        assert!(voters(&world).contains(&replaced));
        world.kill(gone, true);
        world.create("without");
        world.start(gone);
        world.create("with");
        world.wait_for_convergence();
        assert_eq!(world.topics(gone), 4);
        let counted = world.with(gone, |core, _| core.raft_id()).expect("runs");
        assert_eq!(counted, ottla_raft::raft_id(gone, directory(77)));
    }
}

/// Every lost directory leaves behind a learner that is removed only minutes later. This test creates more
/// learners than the maximum.
#[test]
fn node_follows_after_losing_many_directories() {
    let mut world = World::new(5, 3);
    world.broker();
    for round in 0..20 {
        world.add_in(4, directory(100 + round), InitialVoters::Join);
        (1..=4).for_each(|id| world.introduce(id));
        world.create(&format!("topic-{round}"));
        let topics = usize::try_from(round).expect("few") + 1;
        world.until(3000, |world| {
            world.introduce(4);
            world.topics(4) == topics
        });
        world.kill(4, true);
    }
}

/// Invalid messages must not cause a panic or corrupt a disk, and the quorum must continue to work.
#[test]
fn survives_invalid_messages() {
    for seed in 0..30u64 {
        let mut world = World::new(seed, 3);
        world.max_entries = 20;
        world.broker();
        let mut rng = seed ^ 0x5eed;
        for round in 0..12 {
            world.create(&format!("topic-{round}"));
            for _ in 0..20 {
                world.tick();
                let mut wrong: Vec<_> = world.net.iter().cloned().collect();
                wrong.extend((0..3).map(|_| random_message(&mut rng)));
                for mut message in wrong {
                    corrupt(&mut message, &mut rng);
                    let to = i32::try_from(1 + next(&mut rng) % 3).expect("small");
                    world.with(to, |core, ctx| {
                        if !next(&mut rng).is_multiple_of(8) {
                            message.to = core.raft_id();
                        }
                        core.step(message, ctx);
                    });
                }
            }
            for (id, member) in &world.members {
                assert!(member.errors.is_empty(), "seed {seed}, node {id}: {:?}", member.errors);
            }
        }
    }
}

fn random_message(rng: &mut u64) -> ottla_raft::Message {
    let name =
        |rng: &mut u64| ottla_raft::raft_id(i32::try_from(next(rng) % 5).expect("small"), directory(1));
    ottla_raft::Message {
        msg_type: i32::try_from(next(rng) % 22).expect("small"),
        from: name(rng),
        term: next(rng) % 4,
        index: next(rng) % 100,
        commit: next(rng) % 100,
        log_term: next(rng) % 4,
        ..ottla_raft::Message::default()
    }
}

/// Corrupts one field of a message. It avoids plausible higher terms, which would legitimately depose the
/// leader.
fn corrupt(message: &mut ottla_raft::Message, rng: &mut u64) {
    let numbers = [0, 1, 2, 3, 17, 1 << 31, 1 << 40, 1 << 62, u64::MAX - 1, u64::MAX];
    let number = numbers[usize::try_from(next(rng) % 10).expect("small")];
    match next(rng) % 14 {
        0 => message.index = number,
        1 => message.commit = number,
        2 => message.log_term = number,
        3 => message.reject_hint = number,
        4 => message.request_snapshot = number,
        5 => message.reject = !message.reject,
        6 => message.msg_type = i32::try_from(next(rng) % 22).expect("small"),
        7 => message.from = number,
        8 => message.context = vec![7; 100],
        9 => message.commit_term = number,
        10 => {
            for entry in message.entries.iter_mut() {
                entry.index = number;
            }
        }
        11 => {
            for entry in message.entries.iter_mut() {
                entry.entry_type = i32::try_from(number % 5).expect("small");
                entry.data = vec![9; 70];
            }
        }
        12 => message.term = if number > 3 { number } else { message.term },
        _ => {
            if let Some(snapshot) = message.snapshot.as_mut() {
                snapshot.data = vec![1; 40];
            }
        }
    }
}
