//! Voters change between Kafka and Ottla on the same disks, and no committed batch is lost (ADR 0092).

use std::collections::BTreeMap;

use bytes::Bytes;
use ottla_codec::persisted::metadata::{BeginTransactionRecord, TopicRecord};
use ottla_metadata::{MetadataEntry, records};
use ottla_raft::{
    Files, InitialVoters, KeyChange, KeyValueStore, MemoryDisk, MessageType, MetadataLog, RaftError,
    SnapshotId, VoterChange, node_of, run_kafka,
};
use ottla_records::Batch;
use ottla_types::{LeaderEpoch, Millis, NodeId, Offset};

use crate::logs;
use crate::size::sized;
use crate::support;
use crate::world::{World, directory, next, voter};

fn world(seed: u64, count: NodeId, is_dynamic: bool) -> World {
    let mut world = World::empty(seed);
    world.by_address = true;
    world.max_entries = 20;
    let voters = (1..=count).map(voter).collect();
    let initial = if is_dynamic { InitialVoters::Dynamic(voters) } else { InitialVoters::Static(voters) };
    (1..=count).for_each(|id| world.add(id, initial.clone()));
    world.broker();
    world.create("first");
    world
}

/// Kills a member and deletes raft's state, as if only Kafka had ever used its disk.
fn leave_to_kafka(world: &mut World, id: NodeId) {
    world.kill(id, true);
    let everything = vec![KeyChange::DeleteRange(Vec::new(), b"z".to_vec())];
    KeyValueStore::write(&world.members[&id].disk, everything, true).expect("memory");
}

/// Appends a batch with `count` topics, as a leader of Kafka would in `epoch`.
fn append_topics(disk: &mut MemoryDisk, count: usize, epoch: LeaderEpoch) {
    let topic = || MetadataEntry::at_level(TopicRecord::default().with_name("appended".into()), i16::MAX);
    let entries: Vec<_> = std::iter::repeat_with(topic).take(count).collect();
    let bytes = records::encode(&entries, Millis(0)).expect("valid records");
    let batch = Batch::parse(&bytes, 0).expect("just built").stamp(disk.end(), epoch);
    disk.append(&[batch]).and_then(|()| disk.sync()).expect("memory");
}

fn last_epoch(disk: &MemoryDisk) -> LeaderEpoch {
    disk.epoch_at(disk.end() - 1).expect("memory").expect("a batch")
}

/// Lets a member write a snapshot, and returns it.
fn take_snapshot(world: &mut World, id: NodeId) -> (SnapshotId, Bytes) {
    world.with(id, |core, _| core.request_snapshot());
    world.process(id);
    let disk = &world.members[&id].disk;
    let snapshot = disk.snapshots().expect("memory").pop().expect("just written");
    (snapshot, Files::read(disk, snapshot).expect("memory"))
}

/// The batches that Kafka or a member has found to be committed, by offset.
#[derive(Default)]
struct History {
    batches: BTreeMap<Offset, Batch>,
    /// How often the batches that Kafka committed were followed by those of a member.
    takeovers: usize,
    is_last_from_kafka: bool,
}

impl History {
    fn add(&mut self, batch: &Batch, is_from_kafka: bool, seed: u64) {
        let offset = batch.header.base_offset;
        if offset >= self.end() {
            self.takeovers += usize::from(self.is_last_from_kafka && !is_from_kafka);
            self.is_last_from_kafka = is_from_kafka;
        }
        let known = self.batches.entry(offset).or_insert_with(|| batch.clone());
        assert_eq!(known.header, batch.header, "seed {seed}: two batches were committed at {offset}");
    }

    fn observe(&mut self, world: &World, seed: u64) {
        for member in world.members.values() {
            let end = member.core.as_ref().map_or(0, |core| core.status().high_watermark);
            let log = member.disk.log();
            let committed = log.batches().iter().filter(|batch| batch.header.base_offset < end);
            committed.for_each(|batch| self.add(batch, false, seed));
        }
    }

    fn end(&self) -> Offset {
        self.batches.values().next_back().map_or(0, |batch| batch.header.next_offset())
    }
}

#[test]
fn adopts_the_latest_log_once_all_voters_run() {
    for (is_dynamic, lagging) in [false, true].into_iter().flat_map(|it| [1, 2, 3].map(|id| (it, id))) {
        let mut world = world(1, 3, is_dynamic);
        world.wait_for_convergence();
        leave_to_kafka(&mut world, lagging);
        world.create("missed");
        let ahead: Vec<_> = (1..=3).filter(|id| *id != lagging).collect();
        ahead.iter().for_each(|id| leave_to_kafka(&mut world, *id));
        world.start(lagging);
        world.start(ahead[0]);
        world.skip(5000);
        assert_eq!(world.leader(), None, "the third voter may have a later log");
        assert_eq!(world.topics(ahead[0]), 0, "the log is not known to be committed");
        world.start(ahead[1]);
        assert_ne!(world.elected(), lagging);
        world.create("later");
        world.wait_for_convergence();
        assert!((1..=3).all(|id| world.topics(id) == 3 && world.members[&id].disk.start() == 0));
    }
}

/// The first records name only the founder as a voter, and no snapshot names the others.
#[test]
fn adopts_a_quorum_that_has_grown() {
    let mut world = world(2, 1, true);
    for id in [2, 3] {
        world.add(id, InitialVoters::Join);
        (1..=id).for_each(|known| world.introduce(known));
        world.until(3000, |world| world.topics(id) == 1);
        world.run(300);
        let token = world.change(1, VoterChange::Add { voter: voter(id), wait: true, timeout_ms: 2000 });
        world.until(3000, |world| world.changed.get(&token) == Some(&Ok(())));
    }
    leave_to_kafka(&mut world, 3);
    world.create("second");
    leave_to_kafka(&mut world, 2);
    // Only the founder gets this batch, so it has the latest log.
    world.submit(1, support::create("uncommitted", 1));
    world.process(1);
    leave_to_kafka(&mut world, 1);
    (1..=3).for_each(|id| world.start(id));
    assert_eq!(world.elected(), 1);
    world.wait_for_convergence();
    world.kill(1, false);
    world.create("without-the-founder");
    assert_eq!(world.topics(world.leader().expect("elected")), 4);
}

#[test]
fn replaces_the_raft_log_of_a_learner_when_the_single_voter_returns_from_kafka() {
    let mut world = world(3, 1, true);
    world.add(2, InitialVoters::Join);
    (1..=2).for_each(|id| world.introduce(id));
    (0..30).for_each(|number| world.create(&format!("before-{number}")));
    world.until(5000, |world| world.topics(2) == 31);
    leave_to_kafka(&mut world, 1);
    world.start(1);
    world.create("later");
    world.until(10_000, |world| world.topics(2) == 32);
    world.compare();
}

/// Such a snapshot would lack the transaction's records, and Kafka refuses an abort without a beginning.
#[test]
fn takes_no_snapshot_within_a_transaction_that_kafka_left_open() {
    let mut world = world(4, 3, false);
    world.wait_for_convergence();
    (1..=3).for_each(|id| leave_to_kafka(&mut world, id));
    let mut disk = world.members[&1].disk.clone();
    let begin = disk.end();
    let epoch = last_epoch(&disk);
    let entries = [
        MetadataEntry::at_level(BeginTransactionRecord::default(), i16::MAX),
        MetadataEntry::at_level(TopicRecord::default().with_name("aborted".into()), i16::MAX),
    ];
    let bytes = records::encode(&entries, Millis(world.now)).expect("valid records");
    disk.append(&[Batch::parse(&bytes, 0).expect("just built").stamp(begin, epoch)]).expect("memory");
    (1..=3).for_each(|id| world.start(id));
    // The abort follows the two records and the leader change.
    let abort = begin + 3;
    world.until(10_000, |world| {
        (1..=3).for_each(|id| world.with(id, |core, _| core.request_snapshot()).expect("runs"));
        world.members.values().all(|member| {
            let snapshots = member.disk.snapshots().expect("memory");
            assert!(snapshots.iter().all(|id| id.end_offset <= begin || id.end_offset > abort));
            snapshots.iter().any(|id| id.end_offset > abort)
        })
    });
    assert!((1..=3).all(|id| world.topics(id) == 1));
}

/// Kafka reads only the metadata logs, so a majority of them must have a change before anyone learns of it.
#[test]
fn leaves_each_answered_change_on_a_majority_when_all_lose_power() {
    for (seed, count) in (0..10).zip([3, 5].into_iter().cycle()) {
        let mut world = world(seed, count, false);
        let leader = world.elected();
        let token = world.submit(leader, support::create("last", 1));
        world.until(100, |world| world.answers.contains_key(&token));
        let end = world.with(leader, |core, _| core.status().high_watermark).expect("runs");
        (1..=count).for_each(|id| world.kill(id, true));
        let complete = world.members.values().filter(|member| member.disk.end() >= end);
        assert!(2 * complete.count() > world.members.len(), "seed {seed}");
    }
}

/// Otherwise Kafka could vote again in that epoch, and elect a second leader.
#[test]
fn records_the_epoch_before_it_asks_for_votes_or_grants_one() {
    let mut world = world(6, 3, false);
    let old = world.elected();
    world.kill(old, false);
    for kind in [MessageType::MsgRequestVote, MessageType::MsgRequestVoteResponse] {
        world.until(10_000, |world| world.net.iter().any(|it| it.msg_type() == kind));
        let sent = world.net.iter().find(|it| it.msg_type() == kind).expect("just seen");
        let disk = &world.members[&node_of(sent.from).expect("a node")].disk;
        assert_eq!(disk.recorded_epoch().expect("memory"), i32::try_from(sent.term).ok());
    }
}

#[test]
fn elects_nobody_with_a_voter_that_cannot_record_the_epoch() {
    let mut world = world(8, 3, false);
    world.wait_for_convergence();
    let old = world.elected();
    let disk = world.members[&(old % 3 + 1)].disk.clone();
    disk.refuse_epochs(true);
    world.kill(old, false);
    logs::take();
    for _ in 0..5000 {
        world.tick();
        assert_eq!(world.leader(), None);
    }
    assert!(logs::take().iter().any(|line| line.starts_with("Cannot write quorum-state")));
    disk.refuse_epochs(false);
    world.create("later");
}

/// Kafka was killed after it had fetched a snapshot, but before it removed its own longer log.
#[test]
fn discards_a_divergent_log_that_a_snapshot_supersedes() {
    let mut world = world(9, 3, false);
    world.wait_for_convergence();
    let old = world.elected();
    leave_to_kafka(&mut world, old);
    world.create("second");
    let leader = world.elected();
    let (snapshot, bytes) = take_snapshot(&mut world, leader);
    let mut disk = world.members[&old].disk.clone();
    let epoch = last_epoch(&disk);
    while disk.end() < snapshot.end_offset + 5 {
        append_topics(&mut disk, 1, epoch);
    }
    Files::write(&mut disk, snapshot, &[bytes]).expect("memory");
    (1..=3).for_each(|id| leave_to_kafka(&mut world, id));
    (1..=3).for_each(|id| world.start(id));
    assert_eq!((disk.start(), disk.end()), (snapshot.end_offset, snapshot.end_offset));
    world.create("third");
    world.wait_for_convergence();
    assert!((1..=3).all(|id| world.topics(id) == 3));
}

#[test]
fn refuses_a_snapshot_that_ends_within_a_batch_until_there_is_a_newer_one() {
    for count in [1, 3] {
        let mut world = world(10, count, false);
        world.wait_for_convergence();
        let (snapshot, bytes) = take_snapshot(&mut world, 1);
        (1..=count).for_each(|id| leave_to_kafka(&mut world, id));
        let mut disk = world.members[&1].disk.clone();
        append_topics(&mut disk, 2, snapshot.epoch);
        let end = disk.end();
        let mut write_snapshot = |end_offset| {
            let id = SnapshotId { end_offset, ..snapshot };
            Files::write(&mut disk, id, std::slice::from_ref(&bytes)).expect("memory");
        };
        write_snapshot(end - 1);
        // The error would be another one if the member tried to write.
        world.members[&1].disk.fail_after(0);
        let error = world.try_start(1).expect_err("refused");
        assert!(matches!(error, RaftError::SnapshotWithinBatch { offset } if offset == end - 1), "{error}");
        world.kill(1, false);
        write_snapshot(end);
        (1..=count).for_each(|id| world.start(id));
        world.create("later");
        world.wait_for_convergence();
    }
}

/// Switches the members `running` to Ottla, which must elect nobody and advise a return to Kafka. Then
/// follows that advice, with `kafka` as the voters that get a majority there.
fn assert_kafka_must_finish(world: &mut World, running: &[NodeId], kafka: &[NodeId]) {
    let all: Vec<_> = world.members.keys().copied().collect();
    all.iter().for_each(|id| leave_to_kafka(world, *id));
    world.net.clear();
    running.iter().for_each(|id| world.start(*id));
    logs::take();
    world.skip(10_000);
    assert_eq!(world.leader(), None);
    let lines = logs::take();
    let advice = lines.iter().filter(|line| line.contains("start Kafka on all of them again"));
    assert_eq!(advice.count(), running.len(), "{lines:?}");

    running.iter().for_each(|id| world.kill(*id, false));
    let disks: Vec<_> = kafka.iter().map(|id| (*id, world.members[id].disk.clone())).collect();
    let mut rng = 1;
    let has_caught_up = (0..100).any(|_| {
        let committed = run_kafka(&disks, 3, Millis(world.now), &mut || next(&mut rng));
        let end = committed.last().map(|batch| batch.header.next_offset());
        disks.iter().all(|(_, disk)| Some(disk.end()) == end)
    });
    assert!(has_caught_up);
    running.iter().for_each(|id| world.start(*id));
    world.create("later");
    world.wait_for_convergence();
    assert!(running.iter().all(|id| world.topics(*id) == 2));
}

#[test]
fn advises_kafka_when_only_the_leader_has_its_own_removal() {
    let mut world = world(11, 3, true);
    world.wait_for_convergence();
    let leader = world.elected();
    world.change(leader, VoterChange::Remove { id: leader, directory_id: directory(leader) });
    let others: Vec<_> = (1..=3).filter(|id| *id != leader).collect();
    assert_kafka_must_finish(&mut world, &[1, 2, 3], &others);
}

#[test]
fn advises_kafka_when_a_lagging_voter_names_one_that_is_gone() {
    let mut world = world(12, 4, true);
    world.wait_for_convergence();
    let leader = world.elected();
    let lagging = leader % 4 + 1;
    let gone = (leader + 1) % 4 + 1;
    world.kill(lagging, false);
    let token = world.change(leader, VoterChange::Remove { id: gone, directory_id: directory(gone) });
    world.until(3000, |world| world.changed.get(&token) == Some(&Ok(())));
    let voters: Vec<_> = (1..=4).filter(|id| *id != gone).collect();
    assert_kafka_must_finish(&mut world, &voters, &voters);
}

#[test]
fn keeps_a_static_quorum_static_without_its_configuration() {
    let mut world = world(7, 1, false);
    leave_to_kafka(&mut world, 1);
    world.members.get_mut(&1).expect("a member").initial_voters = InitialVoters::Dynamic(vec![voter(1)]);
    for round in 0..2 {
        world.start(1);
        world.create(&format!("round-{round}"));
        world.with(1, |core, _| core.request_snapshot());
        world.run(10);
        assert_eq!(world.with(1, |core, _| core.status().kraft_version), Some(0));
        world.kill(1, false);
    }
}

/// Performs one random step of an operator or a failure. Members that do not run are Kafka's.
fn disturb(world: &mut World, history: &mut History, rng: &mut u64, seed: u64) {
    let ids: Vec<_> = world.members.keys().copied().collect();
    let id = ids[usize::try_from(next(rng)).expect("64 bits") % ids.len()];
    let stopped: Vec<_> = ids.iter().copied().filter(|id| world.members[id].core.is_none()).collect();
    let start_all = |world: &mut World| {
        for id in &stopped {
            world.kill(*id, false);
            world.start(*id);
        }
    };
    match next(rng) % 12 {
        0 | 1 => world.kill(id, next(rng).is_multiple_of(2)),
        2 => ids.iter().filter(|other| **other != id).for_each(|other| world.kill(*other, true)),
        3 => ids.iter().for_each(|id| world.kill(*id, false)),
        4..=6 => start_all(world),
        7 => world.members[&id].disk.fail_after(next(rng) % 12),
        8 => drop(world.with(id, |core, _| core.request_snapshot())),
        9 => world.isolate(id),
        _ => world.dropped_links.clear(),
    }
    let mut kafka: Vec<(NodeId, MemoryDisk)> = Vec::new();
    for (id, member) in world.members.iter().filter(|(_, member)| member.core.is_none()) {
        member.disk.restart_without_data_loss();
        kafka.push((*id, member.disk.clone()));
    }
    for _ in 0..if kafka.is_empty() { 0 } else { next(rng) % 4 } {
        let committed = run_kafka(&kafka, ids.len(), Millis(world.now), &mut || next(rng));
        committed.iter().for_each(|batch| history.add(batch, true, seed));
    }
}

/// An operator switches random voters back and forth, while members crash at random writes, lose power and
/// are isolated.
#[test]
fn loses_no_committed_batch_when_voters_switch_at_random() {
    let mut takeovers = 0;
    for seed in 0..sized(24, 2000) {
        let count = [3, 5, 3, 2][usize::try_from(seed % 4).expect("small")];
        let mut world = world(seed, count, seed % 3 == 0);
        world.retention_bytes = if seed % 5 < 2 { 0 } else { -1 };
        let mut history = History::default();
        let mut rng = seed;
        for round in 0..60 {
            disturb(&mut world, &mut history, &mut rng, seed);
            if let Some(leader) = world.leader() {
                world.submit(leader, support::create(&format!("round-{round}"), 1));
            }
            match next(&mut rng) % 4 {
                0 => world.run(i64::try_from(next(&mut rng) % 4).expect("small")),
                _ => world.skip(i64::try_from(next(&mut rng) % 1800).expect("small")),
            }
            history.observe(&world, seed);
        }
        world.dropped_links.clear();
        for id in 1..=count {
            world.members[&id].disk.restart_without_data_loss();
            if world.members[&id].core.is_none() {
                world.start(id);
            }
        }
        println!("seed {seed}");
        let end = history.end();
        world.skip(4000);
        world.wait_for_convergence();
        world.until(5000, |world| (1..=count).all(|id| !world.rejoins(id)));
        history.observe(&world, seed);
        assert!(world.with(1, |core, _| core.status().high_watermark >= end).expect("runs"), "seed {seed}");
        let mut errors = world.members.values().flat_map(|member| &member.errors);
        assert!(errors.all(|error| error.to_string().contains("no more writes")), "seed {seed}");
        takeovers += history.takeovers;
    }
    assert!(takeovers >= 24, "the runs have switched only {takeovers} times");
    println!("{takeovers} takeovers");
}
