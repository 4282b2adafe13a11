//! Appends, reads, waits and restarts on a real directory.

use std::{sync::Arc, time::Duration};

use ottla_codec::persisted::metadata::{ConfigRecord, PartitionChangeRecord};
use ottla_replica_manager::{
    AppendOptions, FetchIsolation, FetchPosition, FollowerFetch, Isolation, LongPoll, OffsetQuery,
    PendingAck, ReadRequest, Replica,
};
use ottla_storage_core::Origin;
use ottla_types::{ErrorCode, Millis, Offset};
use tokio::time::Instant;

use crate::support::{self, Node, batch, idempotent};

const ALL: AppendOptions<'static> =
    AppendOptions { acks: -1, origin: Origin::Client, version: 9, frame: None, leader_epoch: None };
const ONE: AppendOptions<'static> = AppendOptions { acks: 1, ..ALL };

fn read(replica: &Arc<Replica>, from: Offset) -> ReadRequest {
    assert!(replica.view().is_leader);
    ReadRequest {
        position: FetchPosition { from, current_leader_epoch: -1, last_fetched_epoch: -1, leader_only: true },
        max_bytes: 1 << 20,
        at_least_one_batch: true,
        reader: FetchIsolation::Uncommitted,
    }
}

#[tokio::test]
async fn reads_and_acknowledges_appended_records() {
    let node = Node::new();
    let manager = node.start();
    let replica = node.create(&manager, "a", 1);
    let first = manager.append(&replica, &batch(3), &ONE).expect("appended");
    assert_eq!((first.base_offset, first.last_offset, first.log_append_time, first.log_start), (0, 2, -1, 0));
    assert_eq!(first.pending_ack.ready(), Some(ErrorCode::NONE));
    let second = manager.append(&replica, &batch(2), &ALL).expect("appended");
    assert_eq!(second.base_offset, 3);
    // With one in-sync replica, the acknowledgement waits for the disk, but readers do not.
    assert_eq!(replica.view().high_watermark, 5);
    assert_eq!(PendingAck::wait_all(&[second.pending_ack], Duration::from_secs(30)).await, [ErrorCode::NONE]);
    let fetched = replica.read(&read(&replica, 1));
    assert_eq!(fetched.error, ErrorCode::NONE);
    assert_eq!(fetched.bytes, batch(3).len() + batch(2).len());
    assert_eq!(replica.read(&read(&replica, 5)).bytes, 0);
    for outside in [-1, 6] {
        let fetched = replica.read(&read(&replica, outside));
        assert_eq!(fetched.error, ErrorCode::OFFSET_OUT_OF_RANGE);
        assert_eq!(fetched.view.high_watermark, 5, "also with an error");
    }
    let mut early = read(&replica, 0);
    early.position.current_leader_epoch = 9;
    assert_eq!(replica.read(&early).error, ErrorCode::UNKNOWN_LEADER_EPOCH);
    let mut other = read(&replica, 6);
    other.position.last_fetched_epoch = 0;
    assert_eq!(replica.read(&other).diverging.map(|end| (end.epoch, end.end_offset)), Some((0, 5)));
}

#[tokio::test]
async fn acknowledges_appends_to_many_logs_at_once() {
    let node = Node::new();
    let manager = node.start();
    let replicas: Vec<_> = (0..20).map(|number| node.create(&manager, &format!("t{number}"), 1)).collect();
    // There are more logs than sync threads, and some appends arrive while their log is synced.
    let appends = replicas.iter().cycle().take(200);
    let appends = appends.map(|replica| manager.append(replica, &batch(1), &ALL).expect("appended"));
    let pending_acks: Vec<PendingAck> = appends.map(|appended| appended.pending_ack).collect();
    assert_eq!(PendingAck::wait_all(&pending_acks, Duration::from_secs(30)).await, [ErrorCode::NONE; 200]);
}

#[test]
fn keeps_producers_after_every_kind_of_restart() {
    #[derive(Debug)]
    enum End {
        /// The next startup replays the whole log.
        Killed,
        /// The next startup reads a snapshot and replays two batches.
        KilledAfterCheckpoint,
        Closed,
    }
    let node = Node::new();
    let mut next = 0;
    for end in [End::Killed, End::KilledAfterCheckpoint, End::Closed, End::Killed] {
        let manager = node.start();
        let replica = node.create(&manager, "a", 1);
        assert_eq!(replica.view().log_end, i64::from(next), "{end:?}");
        for again in (next - 5).max(0)..next {
            let duplicate = manager.append(&replica, &idempotent(7, 3, again), &ONE).expect("a duplicate");
            assert_eq!(duplicate.base_offset, i64::from(again));
        }
        if next > 0 {
            let code = |batch| manager.append(&replica, &batch, &ONE).expect_err("refused").code;
            assert_eq!(code(idempotent(7, 3, next + 1)), ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER);
            assert_eq!(code(idempotent(7, 2, next)), ErrorCode::INVALID_PRODUCER_EPOCH);
        }
        for turn in 0..4 {
            if turn == 2 && matches!(end, End::KilledAfterCheckpoint) {
                manager.checkpoint();
            }
            let appended = manager.append(&replica, &idempotent(7, 3, next), &ONE).expect("in order");
            assert_eq!(appended.base_offset, i64::from(next));
            next += 1;
        }
        drop(replica);
        if matches!(end, End::Closed) {
            manager.close(1).expect("closes");
        }
        node.kill(manager);
    }
}

#[tokio::test(start_paused = true)]
async fn long_poll_ends_after_enough_bytes_or_its_deadline() {
    let node = Node::new();
    let manager = node.start();
    let replica = node.create(&manager, "a", 1);
    let size = batch(1).len();
    let poll = LongPoll::new(size * 2);
    let empty = replica.view();
    assert!(poll.watch(&replica, &empty, false));
    let deadline = Instant::now() + Duration::from_secs(5);
    let waiting = tokio::spawn(async move { (poll.wait_until(deadline).await, Instant::now() < deadline) });
    tokio::task::yield_now().await;
    manager.append(&replica, &batch(1), &ONE).expect("appended");
    tokio::task::yield_now().await;
    assert!(!waiting.is_finished(), "one batch is not enough");
    manager.append(&replica, &batch(1), &ONE).expect("appended");
    assert_eq!(waiting.await.expect("no panic"), (true, true));

    let poll = LongPoll::new(1);
    assert!(!poll.watch(&replica, &empty, false), "there were appends since");
    let poll = LongPoll::new(1);
    assert!(poll.watch(&replica, &replica.view(), false));
    assert!(!poll.wait_until(Instant::now() + Duration::from_millis(500)).await, "nothing was appended");

    node.delete(&manager, "a");
    assert_eq!(
        manager.append(&replica, &batch(1), &ONE).expect_err("gone").code,
        ErrorCode::NOT_LEADER_OR_FOLLOWER
    );
}

#[test]
fn starts_empty_when_a_topic_is_recreated() {
    let node = Node::new();
    let manager = node.start();
    node.create(&manager, "a", 2);
    node.create(&manager, "b", 1);
    node.delete(&manager, "a");
    let replica = node.create(&manager, "a", 1);
    assert_eq!(replica.view().log_end, 0);
    drop(replica);
    node.kill(manager);

    // The topic is deleted while the broker is down. Its log is not used for the new topic.
    let manager = node.start();
    let replica = node.create(&manager, "b", 1);
    manager.append(&replica, &batch(4), &ONE).expect("appended");
    drop(replica);
    node.kill(manager);
    node.forget("b");
    let manager = node.start();
    assert_eq!(node.create(&manager, "b", 1).view().log_end, 0);
}

#[test]
fn applies_topic_settings_of_the_image() {
    let node = Node::new();
    let manager = node.start();
    let replica = node.create(&manager, "a", 1);
    let set = |key: &'static str, value: &'static str| {
        node.apply(
            &manager,
            ConfigRecord::default()
                .with_resource_type(2)
                .with_resource_name("a".to_owned().into())
                .with_name(key.to_owned().into())
                .with_value(Some(value.to_owned().into())),
        );
    };
    set("max.message.bytes", "10");
    let refused = manager.append(&replica, &batch(1), &ONE).expect_err("too large");
    assert_eq!((refused.code, refused.log_start), (ErrorCode::MESSAGE_TOO_LARGE, -1));
    set("max.message.bytes", "100000");
    set("internal.segment.bytes", "10");
    let refused = manager.append(&replica, &batch(1), &ONE).expect_err("too large for a segment");
    assert_eq!((refused.code, refused.log_start), (ErrorCode::RECORD_LIST_TOO_LARGE, -1));
    set("internal.segment.bytes", "100000");
    set("cleanup.policy", "compact");
    let refused = manager.append(&replica, &batch(1), &ONE).expect_err("no key");
    assert_eq!((refused.code, refused.record_errors.len()), (ErrorCode::INVALID_RECORD, 1));
    set("cleanup.policy", "delete");
    set("message.timestamp.type", "LogAppendTime");
    set("flush.messages", "1");
    node.clock_to(77_000);
    let stamped = manager.append(&replica, &batch(1), &ALL).expect("appended");
    assert_eq!(stamped.log_append_time, 77_000);
    assert_eq!(stamped.pending_ack.ready(), Some(ErrorCode::NONE), "synced because of flush.messages");
}

#[test]
fn syncs_in_the_background_when_a_log_has_rolled() {
    let node = Node::new();
    let manager = node.start();
    let replica = node.create(&manager, "a", 1);
    let segment_bytes = ConfigRecord::default()
        .with_resource_type(2)
        .with_resource_name("a".to_owned().into())
        .with_name("internal.segment.bytes".to_owned().into())
        .with_value(Some((batch(1).len() * 2).to_string().into()));
    node.apply(&manager, segment_bytes);
    for recovery_point in [0, 0, 3] {
        let appended = manager.append(&replica, &batch(1), &ONE).expect("appended");
        manager.flush_logs();
        manager.checkpoint();
        let text = std::fs::read_to_string(node.path().join("recovery-point-offset-checkpoint"));
        assert_eq!(text.expect("reads"), format!("0\n1\na 0 {recovery_point}\n"), "{}", appended.last_offset);
    }
}

#[test]
fn syncs_batches_when_it_serves_them_for_a_repair() {
    let node = Node::new();
    let manager = node.start();
    let replica = node.create(&manager, "a", 1);
    let recovery_points = || {
        // The file is written only after a high watermark has moved.
        manager.append(&replica, &batch(3), &ONE).expect("appended");
        manager.checkpoint();
        std::fs::read_to_string(node.path().join("recovery-point-offset-checkpoint")).expect("reads")
    };
    assert_eq!(recovery_points(), "0\n1\na 0 0\n");
    let mut fetched = replica.read(&read(&replica, 0));
    replica.serve_repair(0, 1 << 20, &mut fetched);
    assert_eq!(recovery_points(), "0\n1\na 0 3\n");
    assert!(!fetched.view.has_stale_high_watermark);
}

#[test]
fn writes_checkpoints_when_their_intervals_end() {
    let node = Node::new();
    let dir = node.open_dir();
    let manager = node.start_on(dir.clone(), |options| {
        let dirs = &mut Arc::make_mut(&mut options.config).dirs;
        dirs.high_watermark_checkpoint_interval_ms = 100;
        dirs.log_flush_offset_checkpoint_interval_ms = 200;
    });
    let replica = node.create(&manager, "a", 1);
    manager.append(&replica, &batch(1), &ONE).expect("appended");
    // The node's clock stays at 10,000 ms, so its own thread finds no work.
    let written = [99, 100, 199, 200].map(|ms| {
        manager.run_scheduled_jobs(Millis(10_000 + ms));
        let text = std::fs::read_to_string(node.path().join("replication-offset-checkpoint"));
        (text.is_ok_and(|text| text.contains("a 0 1")), dir.dirty().is_empty())
    });
    assert_eq!(written, [(false, false), (true, false), (true, false), (true, true)]);
}

#[test]
fn syncs_when_a_reassignment_removes_the_other_copy() {
    let node = Node::new();
    let manager = node.start();
    let replica = node.create_replicated(&manager, "a", &[1, 2]);
    manager.append(&replica, &batch(1), &ONE).expect("appended");
    let change = PartitionChangeRecord {
        topic_id: replica.id().topic.0,
        partition_id: 0,
        replicas: Some(vec![1]),
        isr: Some(vec![1]),
        leader: 1,
        leader_recovery_state: -1,
        ..Default::default()
    };
    node.apply(&manager, change);
    // The flusher skips such a small log. The checkpoint file is rewritten only after the high watermark has
    // moved.
    let is_synced = |_| {
        std::thread::sleep(std::time::Duration::from_millis(10));
        manager.append(&replica, &batch(1), &ONE).expect("appended");
        manager.checkpoint();
        let text = std::fs::read_to_string(node.path().join("recovery-point-offset-checkpoint"));
        text.expect("reads") != "0\n1\na 0 0\n"
    };
    assert!((0..6_000).any(is_synced));
}

#[test]
fn finds_offsets_by_position_and_timestamp() {
    let node = Node::new();
    let manager = node.start();
    let replica = node.create(&manager, "a", 1);
    let ask = |query| {
        let found = replica.list_offset(query, Isolation::Uncommitted, -1).expect("answered");
        (found.offset, found.timestamp, found.leader_epoch)
    };
    assert_eq!(ask(OffsetQuery::MaxTimestamp), (-1, -1, -1));
    for at in [1_000, 3_000, 2_000] {
        manager.append(&replica, &support::batch_at(&[at, at + 1]), &ONE).expect("appended");
    }
    assert_eq!(ask(OffsetQuery::Latest), (6, -1, 0));
    assert_eq!(ask(OffsetQuery::Earliest), (0, -1, 0));
    assert_eq!(ask(OffsetQuery::MaxTimestamp), (3, 3_001, 0));
    assert_eq!(ask(OffsetQuery::At(1_001)), (1, 1_001, 0));
    assert_eq!(ask(OffsetQuery::At(1_500)), (2, 3_000, 0));
    assert_eq!(ask(OffsetQuery::At(9_000)), (-1, -1, -1));
    assert_eq!(ask(OffsetQuery::LatestTiered), (-1, -1, -1));
    let epoch = |epoch| replica.list_offset(OffsetQuery::Latest, Isolation::Uncommitted, epoch);
    assert_eq!(epoch(5), Err(ErrorCode::UNKNOWN_LEADER_EPOCH));
    assert_eq!(epoch(-5), Err(ErrorCode::FENCED_LEADER_EPOCH));
}

#[test]
fn upkeep_expires_producers() {
    let node = Node::new();
    let manager = node.start();
    let replica = node.create(&manager, "a", 1);
    manager.append(&replica, &idempotent(7, 0, 0), &ONE).expect("appended");
    assert_eq!(replica.producers().len(), 1);
    node.clock_to(700_000);
    manager.run_scheduled_jobs(ottla_types::Millis(700_000));
    assert_eq!(replica.producers().len(), 1);
    node.clock_to(90_000_000);
    manager.run_scheduled_jobs(ottla_types::Millis(90_000_000));
    assert_eq!(replica.producers().len(), 0);
}

#[test]
fn expires_producers_after_the_changed_time() {
    let node = Node::new();
    let manager = node.start();
    let replica = node.create(&manager, "a", 1);
    manager.append(&replica, &idempotent(7, 0, 0), &ONE).expect("appended");
    let later = |at: i64| {
        node.clock_to(at);
        manager.run_scheduled_jobs(ottla_types::Millis(at));
        replica.producers().len()
    };
    assert_eq!(later(700_000), 1);
    let record = ConfigRecord {
        // A broker resource without a name stands for all brokers.
        resource_type: 4,
        name: "producer.id.expiration.ms".to_owned().into(),
        value: Some("60000".to_owned().into()),
        ..Default::default()
    };
    node.apply(&manager, record);
    assert_eq!(later(1_400_000), 0);
}

/// Images still arrive while a broker closes its logs.
#[test]
fn ignores_images_after_the_close() {
    let node = Node::new();
    let manager = node.start();
    let replica = node.create(&manager, "a", 1);
    manager.append(&replica, &batch(1), &ONE).expect("appended");
    let topic_id = replica.id().topic.0;
    drop(replica);
    manager.close(1).expect("closes");
    let new_leader = PartitionChangeRecord { topic_id, partition_id: 0, leader: 1, ..Default::default() };
    node.apply(&manager, new_leader);
    node.declare("b", 1);
    node.publish(&manager);
    assert!(!manager.is_dir_offline(node.path()));
    drop(manager);
    assert!(node.path().join(".kafka_cleanshutdown").exists());
    assert!(!node.path().join("b-0").exists());
    let manager = node.start();
    assert!(manager.topic("a").is_some());
}

#[tokio::test]
async fn acks_all_waits_for_in_sync_followers() {
    let node = Node::new();
    let manager = node.start();
    let replica = node.create_replicated(&manager, "a", &[1, 2]);
    let appended = manager.append(&replica, &batch(2), &ALL).expect("appended");
    assert_eq!(appended.pending_ack.ready(), None);
    assert_eq!(replica.view().high_watermark, 0);
    assert_eq!(replica.check_follower(2, -1, true), Ok(()));
    assert_eq!(replica.check_follower(3, -1, true), Err(ErrorCode::UNKNOWN_LEADER_EPOCH));
    assert_eq!(replica.check_follower(3, -1, false), Err(ErrorCode::NOT_LEADER_OR_FOLLOWER));
    let poll = LongPoll::new(1);
    assert!(poll.watch(&replica, &replica.view(), false));
    let fetched = |offset| FollowerFetch { broker: 2, broker_epoch: -1, offset, log_start: 0 };
    manager.follower_fetched(&replica, 0, fetched(0));
    assert_eq!(appended.pending_ack.ready(), None);
    manager.follower_fetched(&replica, 0, fetched(2));
    assert_eq!(appended.pending_ack.done().await, ErrorCode::NONE);
    assert!(
        poll.wait_until(Instant::now() + Duration::from_secs(5)).await,
        "the high watermark wakes the poll"
    );
    // The follower lags, so the leader proposes an ISR without it.
    let waiting = manager.append(&replica, &batch(1), &ALL).expect("appended");
    node.clock_to(100_000);
    manager.run_scheduled_jobs(ottla_types::Millis(100_000));
    let proposals = manager.take_isr_proposals();
    assert_eq!(proposals.len(), 1);
    assert_eq!(proposals[0].1.isr, [1]);
    let answer =
        ottla_replica_manager::IsrResponse::Decided { leader_epoch: 0, partition_epoch: 1, isr: vec![1] };
    manager.on_isr_response(proposals[0].0, proposals[0].1.clone(), answer);
    // The controller may have decided on the basis of other settings, so the new ISR takes effect only once
    // an image has it.
    assert_eq!(waiting.pending_ack.ready(), None);
    node.apply(&manager, alone(&replica));
    // This broker is the only in-sync replica now, so the record must be synced.
    assert_eq!(waiting.pending_ack.done().await, ErrorCode::NONE);
}

/// The controller gets the current proposal, not the first one.
#[test]
fn sends_the_current_proposal_when_it_has_changed() {
    let node = Node::new();
    let manager = node.start();
    let replica = node.create_replicated(&manager, "a", &[1, 2, 3]);
    manager.append(&replica, &batch(1), &ONE).expect("appended");
    let lag = |broker, until| {
        let fetch = FollowerFetch { broker, broker_epoch: -1, offset: 1, log_start: 0 };
        manager.follower_fetched(&replica, 0, fetch);
        node.clock_to(until);
        manager.append(&replica, &batch(1), &ONE).expect("appended");
        manager.run_scheduled_jobs(ottla_types::Millis(until));
    };
    let in_sync = |isr: &[i32]| {
        let change =
            PartitionChangeRecord::default().with_topic_id(replica.id().topic.0).with_partition_id(0);
        node.apply(&manager, change.with_isr(Some(isr.to_vec())));
    };
    // The controller publishes a different ISR before the proposal is sent, so the proposal is dropped.
    lag(2, 100_000);
    in_sync(&[1, 3]);
    assert_eq!(manager.take_isr_proposals(), []);
    lag(2, 200_000);
    let asked = manager.take_isr_proposals();
    assert_eq!(asked.len(), 1);
    assert_eq!((asked[0].1.partition_epoch, &asked[0].1.isr[..]), (1, &[1][..]));
    assert_eq!(manager.take_isr_proposals(), [], "only once");
    node.delete(&manager, "a");
    assert_eq!(manager.take_isr_proposals(), []);
}

/// Since it answered the fetch, this broker has followed another leader and has then become the leader again.
#[test]
fn ignores_fetches_answered_in_another_leader_epoch() {
    let node = Node::new();
    let manager = node.start();
    let replica = node.create_replicated(&manager, "a", &[1, 2]);
    let appended = manager.append(&replica, &batch(1), &ONE).expect("appended");
    assert_eq!(appended.last_offset, 0);
    let fetch = FollowerFetch { broker: 2, broker_epoch: -1, offset: 1, log_start: 0 };
    for leader in [2, 1] {
        let change =
            PartitionChangeRecord::default().with_topic_id(replica.id().topic.0).with_partition_id(0);
        node.apply(&manager, change.with_leader(leader));
        manager.follower_fetched(&replica, 0, fetch);
        assert_eq!(replica.view().high_watermark, 0);
    }
    assert_eq!(replica.view().leader_epoch, 2);
    manager.follower_fetched(&replica, 2, fetch);
    assert_eq!(replica.view().high_watermark, 1);
}

/// Returns a change after which only broker 1 is in sync.
fn alone(replica: &Replica) -> PartitionChangeRecord {
    PartitionChangeRecord::default()
        .with_topic_id(replica.id().topic.0)
        .with_partition_id(0)
        .with_isr(Some(vec![1]))
}

/// The replica that left stays an eligible leader. Records that it lacks must not be acknowledged (KIP-966).
#[test]
fn commits_nothing_when_min_isr_rises_as_isr_shrinks() {
    let node = Node::new();
    let manager = node.start();
    let replica = node.create_replicated(&manager, "a", &[1, 2]);
    let fetch = FollowerFetch { broker: 2, broker_epoch: -1, offset: 0, log_start: 0 };
    manager.follower_fetched(&replica, 0, fetch);
    let appended = manager.append(&replica, &batch(2), &ALL).expect("appended");
    let set_min_isr = |to: &str| ConfigRecord {
        resource_type: 2,
        resource_name: "a".to_owned().into(),
        name: "min.insync.replicas".to_owned().into(),
        value: Some(to.to_owned().into()),
        ..Default::default()
    };
    node.change(set_min_isr("2"));
    node.apply(&manager, alone(&replica));
    assert_eq!(replica.view().high_watermark, 0);
    assert_eq!(appended.pending_ack.ready(), None);
    let refusal = manager.append(&replica, &batch(1), &ALL).expect_err("too few");
    assert_eq!(refusal.code, ErrorCode::NOT_ENOUGH_REPLICAS);
    node.apply(&manager, set_min_isr("1"));
    assert_eq!(replica.view().high_watermark, 2);
}

#[test]
fn refuses_appends_for_another_leader_epoch() {
    let node = Node::new();
    let manager = node.start();
    let replica = node.create(&manager, "a", 1);
    let append = |epoch| {
        manager.append(&replica, &batch(1), &AppendOptions::coordinator(Origin::Coordinator, Some(epoch)))
    };
    assert_eq!(append(0).expect("the current epoch").base_offset, 0);
    for epoch in [-1, 1] {
        assert_eq!(append(epoch).expect_err("another epoch").code, ErrorCode::NOT_LEADER_OR_FOLLOWER);
        assert_eq!(replica.durable_to_end(epoch).err(), Some(ErrorCode::NOT_LEADER_OR_FOLLOWER));
    }
    assert_eq!(replica.view().log_end, 1);
}

/// KIP-207: before a new leader knows its high watermark, its end offset could be lower than an earlier
/// answer.
#[test]
fn hides_end_offsets_until_high_watermark_is_known() {
    let node = Node::new();
    let manager = node.start();
    let replica = node.create_replicated(&manager, "a", &[1, 2]);
    manager.append(&replica, &support::batch_at(&[1_000, 2_000]), &ONE).expect("appended");
    let ask = |query, isolation| replica.list_offset(query, isolation, -1).map(|found| found.offset);
    assert_eq!(ask(OffsetQuery::Latest, Isolation::Uncommitted), Ok(0), "the follower has no records yet");
    assert_eq!(ask(OffsetQuery::MaxTimestamp, Isolation::Uncommitted), Ok(-1));
    let id = replica.id().topic.0;
    let elected = || {
        PartitionChangeRecord::default()
            .with_topic_id(id)
            .with_partition_id(0)
            .with_leader(1)
            .with_isr(Some(vec![1, 2]))
    };
    node.apply(&manager, elected());
    assert_eq!(replica.view().leader_epoch, 1);
    let unknown = Err(ErrorCode::OFFSET_NOT_AVAILABLE);
    for isolation in [Isolation::Uncommitted, Isolation::Committed] {
        assert_eq!(ask(OffsetQuery::Latest, isolation), unknown);
        assert_eq!(ask(OffsetQuery::At(1_000), isolation), unknown);
        assert_eq!(ask(OffsetQuery::MaxTimestamp, isolation), unknown);
        assert_eq!(ask(OffsetQuery::Earliest, isolation), Ok(0));
    }
    assert_eq!(ask(OffsetQuery::Latest, Isolation::Replica), Ok(2), "followers get the log end");
    let fetch = FollowerFetch { broker: 2, broker_epoch: -1, offset: 2, log_start: 0 };
    manager.follower_fetched(&replica, 1, fetch);
    assert_eq!(ask(OffsetQuery::Latest, Isolation::Uncommitted), Ok(2));
    assert_eq!(ask(OffsetQuery::At(1_000), Isolation::Committed), Ok(0));
    assert_eq!(ask(OffsetQuery::MaxTimestamp, Isolation::Committed), Ok(1));
}

/// KIP-73.
#[test]
fn throttles_lagging_followers_above_the_rate() {
    let node = Node::new();
    let manager = node.start();
    let replica = node.create_replicated(&manager, "a", &[1, 2]);
    let throttle = |value: &'static str| {
        let record = ConfigRecord::default()
            .with_resource_type(2)
            .with_resource_name("a".to_owned().into())
            .with_name("leader.replication.throttled.replicas".to_owned().into())
            .with_value(Some(value.to_owned().into()));
        node.apply(&manager, record);
    };
    let rate = usize::try_from(support::THROTTLED_RATE).expect("small");
    manager.sent_to_follower(&replica, 100 * rate);
    throttle("0:1,5:9");
    assert!(!manager.is_throttled(&replica, 3), "bytes from before the throttle do not count");
    manager.sent_to_follower(&replica, rate);
    assert!(!manager.is_throttled(&replica, 3), "not more than the rate");
    manager.sent_to_follower(&replica, rate);
    assert!(manager.is_throttled(&replica, 3));
    assert!(!manager.is_throttled(&replica, 2), "in sync");
    node.clock_to(12_000);
    assert!(!manager.is_throttled(&replica, 3), "the average is down to the rate");
    node.clock_to(11_000);
    assert!(manager.is_throttled(&replica, 3));
    throttle("0:2");
    assert!(!manager.is_throttled(&replica, 3), "the replica of another broker is throttled");
    throttle("*");
    assert!(manager.is_throttled(&replica, 3));
}
