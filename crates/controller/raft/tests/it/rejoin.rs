//! Voters that have lost their state rejoin automatically, and do not count toward a majority until that is
//! safe (ADR 0025).

use ottla_raft::{
    InitialVoters, KeyChange, KeyValueStore, MemoryDisk, Message, MessageType, MetadataLog, VoterChange,
    raft_id,
};
use ottla_types::NodeId;
use uuid::Uuid;

use crate::support;
use crate::world::{World, directory, next, voter};

#[derive(Clone, Copy, Debug)]
enum Quorum {
    Static,
    Dynamic,
    /// Static voters after the upgrade of `kraft.version`. The configuration still names them.
    Upgraded,
}

#[derive(Clone, Copy, Debug)]
enum Loss {
    /// All files except `meta.properties`.
    Files,
    /// The whole disk: the new one has another directory id.
    Disk,
    Store,
    /// The last entry in the store.
    EndOfStore,
    /// The tail of the metadata log, from an offset that the raft log no longer has.
    Log,
}

const QUORUMS: [Quorum; 3] = [Quorum::Static, Quorum::Dynamic, Quorum::Upgraded];
const LOSSES: [Loss; 5] = [Loss::Files, Loss::Disk, Loss::Store, Loss::EndOfStore, Loss::Log];
/// Number of topics in a new world, which is enough for the raft log to be compacted.
const TOPICS: usize = 12;

fn world(seed: u64, quorum: Quorum, count: NodeId) -> World {
    let mut world = World::empty(seed);
    world.max_entries = 6;
    world.by_address = true;
    let voters = (1..=count).map(voter).collect();
    let initial = match quorum {
        Quorum::Dynamic => InitialVoters::Dynamic(voters),
        Quorum::Static | Quorum::Upgraded => InitialVoters::Static(voters),
    };
    (1..=count).for_each(|id| world.add(id, initial.clone()));
    world.broker();
    (0..TOPICS).for_each(|number| world.create(&format!("topic-{number}")));
    if matches!(quorum, Quorum::Upgraded) {
        let leader = world.elected();
        let token = world.change(leader, VoterChange::Upgrade { version: 1, validate_only: false });
        world.until(1000, |world| world.changed.get(&token) == Some(&Ok(())));
    }
    world.wait_for_convergence();
    world
}

fn delete_keys(disk: &MemoryDisk, from: &[u8], to: &[u8]) {
    disk.write(vec![KeyChange::DeleteRange(from.to_vec(), to.to_vec())], true).expect("memory");
}

/// Stops a member, destroys the part of its state that `loss` names, and starts it again.
fn lose(world: &mut World, id: NodeId, loss: Loss) {
    world.kill(id, false);
    let member = world.members.get_mut(&id).expect("a member");
    match loss {
        Loss::Files => member.disk = MemoryDisk::default(),
        Loss::Disk => {
            member.disk = MemoryDisk::default();
            member.directory = directory(100 + id);
            if matches!(member.initial_voters, InitialVoters::Dynamic(_)) {
                member.initial_voters = InitialVoters::Join;
            }
        }
        Loss::Store => delete_keys(&member.disk, b"", b"z"),
        Loss::EndOfStore => {
            let (last, _) = member.disk.last(b"e", b"f").expect("memory").expect("an entry");
            delete_keys(&member.disk, &last, b"f");
        }
        Loss::Log => member.disk.truncate(1).expect("memory"),
    }
    world.start(id);
}

fn others(world: &World, id: NodeId) -> Vec<NodeId> {
    world.members.keys().copied().filter(|other| *other != id).collect()
}

/// Waits until a member counts as a voter again, and proves it with a commit whose majority needs that
/// member.
fn assert_votes(world: &mut World, id: NodeId) {
    let own = world.members[&id].directory;
    world.until(10_000, |world| {
        let Some(core) = &world.members[&id].core else { return false };
        let known = core.membership().voter(id).map(|voter| voter.directory_id);
        let is_static = core.membership().kraft_version == 0;
        !core.is_rejoining() && core.leader().is_some() && (is_static || known == Some(own))
    });
    // The leader may have to replace the member's old raft id.
    world.skip(6000);
    world.broker();
    let stopped = others(world, id)[..(world.members.len() - 1) / 2].to_vec();
    stopped.iter().for_each(|other| world.kill(*other, false));
    world.create("with-its-vote");
    stopped.iter().for_each(|other| world.start(*other));
    world.wait_for_convergence();
}

#[test]
fn voter_returns_by_itself_when_it_lost_its_state() {
    let mut seed = 0;
    for (quorum, loss) in QUORUMS.into_iter().flat_map(|quorum| LOSSES.map(|loss| (quorum, loss))) {
        for was_leader in [false, true] {
            println!("{quorum:?}, {loss:?}, leader: {was_leader}");
            seed += 1;
            let mut world = world(seed, quorum, 3);
            let leader = world.elected();
            let id = if was_leader { leader } else { others(&world, leader)[0] };
            lose(&mut world, id, loss);
            assert!(world.rejoins(id));
            assert_votes(&mut world, id);
            assert!((1..=3).all(|id| world.topics(id) == TOPICS + 1));
        }
    }
}

/// The topic was stored only by the voter that lost its state and by a stopped voter. The third voter must
/// not be elected.
#[test]
fn keeps_committed_topic_when_corrupt_voter_meets_lagging() {
    for (quorum, loss) in QUORUMS.into_iter().flat_map(|quorum| LOSSES.map(|loss| (quorum, loss))) {
        println!("{quorum:?}, {loss:?}");
        let mut world = world(1, quorum, 3);
        let leader = world.elected();
        let [corrupted, lagging] = others(&world, leader)[..] else { panic!("three voters") };
        world.kill(lagging, false);
        world.create("acknowledged");
        world.kill(leader, false);
        lose(&mut world, corrupted, loss);
        world.start(lagging);
        for _ in 0..2 {
            world.skip(3000);
            assert_eq!(world.leader(), None);
            // A restart must not end the wait.
            world.kill(corrupted, true);
            world.start(corrupted);
        }
        world.start(leader);
        assert_votes(&mut world, corrupted);
        assert!((1..=3).all(|id| world.topics(id) == TOPICS + 2));
    }
}

/// The voter helped to elect a new leader before it lost its state. The old leader must not be able to commit
/// with its help.
#[test]
fn commits_nothing_with_a_voter_that_has_not_rejoined() {
    let mut world = world(2, Quorum::Static, 3);
    let old = world.elected();
    // The old leader's thread does not run, so it does not notice the election.
    let paused = world.members.get_mut(&old).expect("a member").core.take();
    let before = world.now;
    for id in others(&world, old) {
        world.with(id, |core, ctx| core.node_lost(old, ctx));
    }
    world.create("acknowledged");
    let new = world.elected();
    let wiped = 6 - old - new;
    assert!(world.now - before < 500, "the old leader would resign after this pause");
    world.isolate(new);
    world.members.get_mut(&old).expect("a member").core = paused;
    lose(&mut world, wiped, Loss::Files);
    let token = world.submit(old, support::create("conflicting", 1));
    world.run(3000);
    assert_eq!(world.topics(wiped), TOPICS, "the voter did not follow the old leader");
    assert!(!world.answers.get(&token).is_some_and(Result::is_ok));
    world.dropped_links.clear();
    assert_votes(&mut world, wiped);
    let image = &world.members[&old].core.as_ref().expect("runs").committed().image;
    assert!(image.topic("acknowledged").is_some());
}

#[test]
fn votes_only_in_terms_after_its_loss() {
    let mut world = world(10, Quorum::Static, 3);
    let leader = world.elected();
    let term: u64 = world.with(leader, |core, _| core.status().epoch.unsigned_abs().into()).expect("runs");
    for id in 2..=3 {
        world.kill(id, false);
        world.start(id);
    }
    lose(&mut world, 1, Loss::Files);
    // This is long enough for the other voters to report their state, but too short for them to campaign.
    world.run(200);
    let mut grants = |asked: u64, index: u64| {
        let request = Message {
            msg_type: MessageType::MsgRequestVote.into(),
            from: raft_id(2, Uuid::nil()),
            to: raft_id(1, Uuid::nil()),
            term: asked,
            log_term: term,
            index,
            // The end offset of the candidate's log.
            reject_hint: index,
            ..Message::default()
        };
        world.net.clear();
        world.with(1, |core, ctx| core.step(request, ctx));
        world.process(1);
        world.net.iter().any(|sent| sent.msg_type() == MessageType::MsgRequestVoteResponse && !sent.reject)
    };
    assert!(!grants(term, 1000), "a second vote in one term");
    assert!(!grants(term + 1, 2), "a vote for a candidate that lacks entries");
    assert!(grants(term + 1, 1000));
}

#[test]
fn follows_without_a_vote_while_another_voter_is_away() {
    let mut world = world(3, Quorum::Static, 5);
    let leader = world.elected();
    let [away, wiped, third, _] = others(&world, leader)[..] else { panic!("five voters") };
    world.kill(away, false);
    lose(&mut world, wiped, Loss::Disk);
    world.create("meanwhile");
    world.until(3000, |world| world.topics(wiped) == TOPICS + 1);
    world.kill(third, false);
    let token = world.submit(leader, support::create("uncommitted", 1));
    world.run(1000);
    assert!(world.rejoins(wiped) && !world.answers.contains_key(&token));
    world.start(away);
    world.start(third);
    assert_votes(&mut world, wiped);
}

#[test]
fn elects_the_last_intact_voter_when_a_majority_is_corrupt() {
    for (count, loss) in [(2, Loss::Files), (2, Loss::Store), (3, Loss::Disk), (3, Loss::Store)] {
        let mut world = world(4, Quorum::Static, count);
        world.kill(1, false);
        (2..=count).for_each(|id| lose(&mut world, id, loss));
        world.skip(3000);
        assert_eq!(world.leader(), None, "{count} voters, {loss:?}");
        world.start(1);
        assert_eq!(world.elected(), 1);
        assert_votes(&mut world, 2);
        assert_eq!(world.topics(2), TOPICS + 1);
    }
}

/// The whole disk is rolled back to a consistent older state, so only the leader can detect the loss.
#[test]
fn rejoins_when_the_leader_knows_of_lost_entries() {
    let mut world = world(5, Quorum::Static, 3);
    let leader = world.elected();
    let id = others(&world, leader)[0];
    // A simulated power failure only goes back to the last sync, so rolling back further needs a copy of the
    // keys.
    let mut old_keys = Vec::new();
    let mut disk = world.members[&id].disk.clone();
    let mut keep = |key: &[u8], value: &[u8]| {
        old_keys.push(KeyChange::Put(key.to_vec(), value.to_vec()));
        std::ops::ControlFlow::Continue(())
    };
    disk.scan(b"", b"z", &mut keep).expect("memory");
    let old_end = disk.end();
    world.create("confirmed");
    world.wait_for_convergence();
    world.kill(id, false);
    delete_keys(&disk, b"", b"z");
    disk.write(old_keys, true).expect("memory");
    disk.truncate(old_end).expect("memory");
    world.start(id);
    assert!(!world.rejoins(id));
    world.until(1000, |world| world.rejoins(id));
    assert_votes(&mut world, id);
    assert_eq!((world.topics(id), world.members[&id].errors.len()), (TOPICS + 2, 0));
}

#[test]
fn rejoins_when_quorum_state_has_a_later_epoch() {
    let mut world = world(6, Quorum::Static, 3);
    (1..=3).for_each(|id| world.kill(id, false));
    for member in world.members.values_mut() {
        ottla_raft::Files::record_epoch(&mut member.disk, 9, Some(1)).expect("memory");
    }
    (1..=3).for_each(|id| world.start(id));
    assert!((1..=3).all(|id| world.rejoins(id)));
    assert_votes(&mut world, 1);
    assert_eq!(world.topics(1), TOPICS + 1);
}

#[test]
fn founds_no_second_quorum_when_first_voter_lost_its_logs() {
    let mut world = World::empty(8);
    world.by_address = true;
    world.add(1, InitialVoters::Dynamic(vec![voter(1)]));
    world.broker();
    world.create("before");
    for id in [2, 3] {
        world.add(id, InitialVoters::Join);
        (1..=id).for_each(|known| world.introduce(known));
        world.until(3000, |world| world.topics(id) == 1);
        world.run(300);
        let token = world.change(1, VoterChange::Add { voter: voter(id), wait: true, timeout_ms: 2000 });
        world.until(3000, |world| world.changed.get(&token) == Some(&Ok(())));
    }
    world.wait_for_convergence();
    world.kill(1, false);
    let disk = &mut world.members.get_mut(&1).expect("a member").disk;
    disk.truncate(0).expect("memory");
    lose(&mut world, 1, Loss::Store);
    assert!(world.rejoins(1));
    assert_votes(&mut world, 1);
    assert_eq!(world.topics(1), 2);
}

#[test]
fn starts_a_new_cluster_only_when_all_voters_run() {
    let mut world = World::empty(7);
    let initial = InitialVoters::Static((1..=3).map(voter).collect());
    (1..=2).for_each(|id| world.add(id, initial.clone()));
    world.skip(10_000);
    assert_eq!(world.leader(), None, "the third voter may have the cluster's metadata");
    world.add(3, initial);
    world.elected();
    assert!((1..=3).all(|id| !world.rejoins(id)));
}

#[test]
fn adopts_the_last_metadata_log_when_no_voter_has_a_store() {
    let mut world = world(8, Quorum::Static, 3);
    lose(&mut world, 1, Loss::Store);
    (2..=3).for_each(|id| lose(&mut world, id, Loss::Disk));
    assert_eq!(world.elected(), 1);
    assert_votes(&mut world, 2);
    assert!((1..=3).all(|id| world.topics(id) == TOPICS + 1));
}

/// Only the two voters that have lost their stores had the topic.
#[test]
fn prefers_a_later_metadata_log_to_the_last_store() {
    for quorum in QUORUMS {
        let mut world = world(8, quorum, 3);
        world.kill(1, false);
        world.create("acknowledged");
        (2..=3).for_each(|id| lose(&mut world, id, Loss::Store));
        world.start(1);
        assert_votes(&mut world, 1);
        assert!((1..=3).all(|id| world.topics(id) == TOPICS + 2), "{quorum:?}");
    }
}

#[test]
fn keeps_voter_when_a_second_process_has_its_node_id() {
    let mut world = world(9, Quorum::Dynamic, 3);
    let leader = world.elected();
    let id = others(&world, leader)[0];
    lose(&mut world, id, Loss::Disk);
    world.until(3000, |world| world.topics(id) == TOPICS);
    // The world has only one process per node id, so the test forges the messages of the original voter.
    let alive = Message {
        msg_type: MessageType::MsgHeartbeatResponse.into(),
        from: raft_id(id, directory(id)),
        to: raft_id(leader, directory(leader)),
        term: world.with(leader, |core, _| core.status().epoch.unsigned_abs().into()).expect("runs"),
        ..Message::default()
    };
    for _ in 0..10 {
        world.with(leader, |core, ctx| core.step(alive.clone(), ctx));
        world.skip(1000);
    }
    let voters = world.with(leader, |core, _| core.membership().voters.clone()).expect("runs");
    assert_eq!(voters, (1..=3).map(voter).collect::<Vec<_>>());
}

/// One voter at a time loses its state, while messages get lost and others lose power.
#[test]
fn keeps_acknowledged_topics_under_random_losses() {
    for seed in 0..12 {
        let mut world = world(seed, Quorum::Static, 3);
        let mut rng = seed;
        let mut pick = move |count: u64| usize::try_from(next(&mut rng) % count).expect("small");
        let mut asked = Vec::new();
        for round in 0..60 {
            let id = [1, 2, 3][pick(3)];
            match pick(6) {
                0 if !(1..=3).any(|other| other != id && world.rejoins(other)) => {
                    lose(&mut world, id, [Loss::Files, Loss::Store][pick(2)]);
                }
                1 => {
                    world.kill(id, true);
                    world.start(id);
                }
                2 => world.isolate(id),
                _ => world.dropped_links.clear(),
            }
            if let Some(leader) = world.leader() {
                let name = format!("round-{round}");
                asked.push((world.submit(leader, support::create(&name, 1)), name));
            }
            world.run([1, 3, 100, 700][pick(4)]);
            world.compare();
        }
        world.dropped_links.clear();
        world.skip(3000);
        world.wait_for_convergence();
        let image = &world.members[&1].core.as_ref().expect("runs").committed().image;
        let is_created = |token: &u64| match world.answers.get(token) {
            Some(Ok(ottla_controller_core::CommandResponse::CreateTopics(answer))) => {
                answer.topics[0].error_code == 0
            }
            _ => false,
        };
        asked.retain(|(token, _)| is_created(token));
        assert!(!asked.is_empty(), "seed {seed}");
        assert!(asked.iter().all(|(_, name)| image.topic(name).is_some()), "seed {seed}");
        assert!(world.members.values().all(|member| member.errors.is_empty()), "seed {seed}");
    }
}
