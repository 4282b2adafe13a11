//! Tests of shards on an in-memory log, where the test controls when appends become durable.

mod consumers;
mod coordinators;
mod share_groups;
mod share_states;
mod stalls;
mod transactions;

use std::{
    collections::HashMap,
    fmt::Debug,
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::{FutureExt, future::BoxFuture};
use ottla_groups::{
    ClassicGroupState, CommitPartition, CommitTopic, EndTransaction, FetchTopic, Groups, GroupsConfig,
    Heartbeat, JoinGroup, ListGroups, OffsetCommit, OffsetCommitResult, OffsetFetch, OffsetFetchResult,
    Protocol, SyncGroup, TxnOffsetCommit,
};
use ottla_metadata::Image;
use ottla_records::Batch;
use ottla_state_machine::{Coordinator, Core, CoreRequest, Ctx, Marker, RequestToken};
use ottla_storage_core::Origin;
use ottla_types::{Clock, ErrorCode, LeaderEpoch, Millis, Offset, TopicId};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::{
    BatchIterator, Durable, Outcome, PendingResponse, TopicLog,
    driver::{Driver, SharedContext},
    load::load,
};

/// Tokio's clock, which is paused in tests.
struct TestClock(tokio::time::Instant);

impl Clock for TestClock {
    fn wall(&self) -> Millis {
        Millis(1_000_000).plus(self.ticks().0)
    }

    fn monotonic(&self) -> Duration {
        self.0.elapsed()
    }
}

#[derive(Default)]
struct Partition {
    batches: Vec<Batch>,
    start: Offset,
    end: Offset,
}

struct MemoryLog {
    partitions: Mutex<HashMap<i32, Partition>>,
    /// True if all in-sync replicas have all records.
    settled: watch::Sender<bool>,
    /// The number of appends until one is refused, and the error of the refused append.
    refuse: Mutex<Option<(u64, ErrorCode)>>,
    /// The error of every read.
    unreadable: Mutex<Option<ErrorCode>>,
    /// The number of durable appends, and the error that all others end with.
    durable: watch::Sender<(u64, Option<ErrorCode>)>,
    appends: AtomicU64,
}

impl MemoryLog {
    fn new() -> Arc<Self> {
        Arc::new(Self {
            partitions: Mutex::default(),
            settled: watch::Sender::new(true),
            refuse: Mutex::default(),
            unreadable: Mutex::default(),
            durable: watch::Sender::new((u64::MAX, None)),
            appends: AtomicU64::new(0),
        })
    }

    /// Keeps later appends from being durable until [`release`](Self::release).
    fn hold(&self) {
        self.durable.send_replace((self.appends.load(Ordering::Acquire), None));
    }

    fn readable(&self) -> Result<(), ErrorCode> {
        self.unreadable.lock().map_or(Ok(()), Err)
    }

    fn refused(&self) -> Result<(), ErrorCode> {
        let mut refuse = self.refuse.lock();
        match &mut *refuse {
            Some((0, error)) => {
                let error = *error;
                *refuse = None;
                Err(error)
            }
            Some((after, _)) => {
                *after -= 1;
                Ok(())
            }
            None => Ok(()),
        }
    }

    fn release(&self) {
        self.durable.send_replace((u64::MAX, None));
    }
}

impl TopicLog for MemoryLog {
    fn append(
        &self,
        partition: i32,
        _: LeaderEpoch,
        _: Origin,
        batch: Bytes,
    ) -> Result<Option<Durable>, ErrorCode> {
        self.refused()?;
        let mut partitions = self.partitions.lock();
        let log = partitions.entry(partition).or_default();
        let mut batch = Batch::parse(&batch, 0).expect("a batch");
        batch.header.base_offset = log.end;
        log.end = batch.header.next_offset();
        log.batches.push(batch);
        let number = self.appends.fetch_add(1, Ordering::AcqRel) + 1;
        let mut watch = self.durable.subscribe();
        if watch.borrow().0 >= number {
            return Ok(None);
        }
        Ok(Some(Box::pin(async move {
            let state = watch.wait_for(|(durable, error)| *durable >= number || error.is_some()).await;
            let state = *state.expect("the log outlives its appends");
            if state.0 >= number { Ok(()) } else { Err(state.1.unwrap_or_default()) }
        })))
    }

    fn fully_replicated(&self, _: i32, _: LeaderEpoch) -> Result<Option<Durable>, ErrorCode> {
        let mut watch = self.settled.subscribe();
        if *watch.borrow() {
            return Ok(None);
        }
        Ok(Some(Box::pin(async move {
            let settled = watch.wait_for(|settled| *settled).await;
            settled.map(drop).map_err(|_| ErrorCode::NOT_LEADER_OR_FOLLOWER)
        })))
    }

    fn commit_timeout(&self) -> Duration {
        Duration::from_secs(5)
    }

    fn bounds(&self, partition: i32) -> Result<Range<Offset>, ErrorCode> {
        self.readable()?;
        Ok(self.partitions.lock().get(&partition).map_or(0..0, |log| log.start..log.end))
    }

    fn delete_before(&self, partition: i32, offset: Offset) -> Result<(), ErrorCode> {
        let mut partitions = self.partitions.lock();
        let log = partitions.entry(partition).or_default();
        log.start = offset;
        log.batches.retain(|batch| batch.header.next_offset() > offset);
        Ok(())
    }

    fn batches(&self, partition: i32, _: Offset) -> Result<BatchIterator, ErrorCode> {
        self.readable()?;
        let partitions = self.partitions.lock();
        let batches = partitions.get(&partition).map(|log| log.batches.clone()).unwrap_or_default();
        Ok(Box::new(batches.into_iter().map(Ok)))
    }
}

fn world(log: &Arc<MemoryLog>) -> Arc<SharedContext<Groups>> {
    let mut drawn = 0;
    Arc::new(SharedContext {
        dependencies: share_groups::parts(),
        image: ottla_metadata::ImageCell::default(),
        log: log.clone(),
        clock: Arc::new(TestClock(tokio::time::Instant::now())),
        rng: Mutex::new(Box::new(move || {
            drawn += 1;
            drawn
        })),
        runtime: tokio::runtime::Handle::current(),
        alarm: Arc::default(),
        load_times: ottla_metrics::RecentTimes::default(),
        metrics: crate::GroupMetrics::default(),
        memory: Default::default(),
    })
}

fn config() -> GroupsConfig {
    GroupsConfig { initial_rebalance_delay_ms: 0, ..GroupsConfig::default() }
}

fn no_groups() -> Groups {
    Groups::new(Arc::new(config()), Arc::new(Image::new()))
}

fn loaded(log: &Arc<MemoryLog>) -> Groups {
    let mut groups = no_groups();
    load(&**log, 0, &mut groups, || false).expect("the log is readable");
    groups
}

/// Returns a shard that leads, with a task that runs its timers.
fn open(log: &Arc<MemoryLog>) -> Arc<Driver<Groups>> {
    let shard = Arc::new(Driver::new(0, 0, world(log)));
    shard.lead(loaded(log));
    let timed = shard.clone();
    tokio::spawn(async move {
        loop {
            tokio::time::sleep(Duration::from_millis(100)).await;
            timed.on_deadline();
        }
    });
    shard
}

fn commit(offset: i64) -> OffsetCommit {
    let partitions = vec![CommitPartition { partition: 0, offset, leader_epoch: -1, metadata: "".into() }];
    OffsetCommit {
        group_id: "g".into(),
        generation_id: -1,
        member_id: "".into(),
        group_instance_id: None,
        retention_time_ms: None,
        knows_member_epochs: true,
        topics: vec![CommitTopic { name: "t".into(), topic_id: TopicId::ZERO, partitions }],
    }
}

fn fetch() -> OffsetFetch {
    let topics = Some(vec![FetchTopic { name: "t".into(), topic_id: TopicId::ZERO, partitions: vec![0] }]);
    OffsetFetch { group_id: "g".into(), member_id: None, member_epoch: -1, topics, require_stable: false }
}

fn join(member_id: &str) -> JoinGroup {
    JoinGroup {
        group_id: "g".into(),
        member_id: member_id.into(),
        group_instance_id: None,
        client_id: "c".into(),
        client_host: "/h".into(),
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 10_000,
        protocol_type: "consumer".into(),
        protocols: vec![Protocol { name: "range".into(), metadata: Bytes::new() }],
        requires_known_member_id: false,
        supports_skipping_assignment: true,
    }
}

fn sync(member_id: &Arc<str>) -> SyncGroup {
    SyncGroup {
        group_id: "g".into(),
        generation_id: 1,
        member_id: member_id.clone(),
        group_instance_id: None,
        protocol_type: None,
        protocol_name: None,
        assignments: vec![(member_id.clone(), Bytes::from_static(b"all"))],
    }
}

fn offset(outcome: Outcome<OffsetFetchResult>) -> i64 {
    outcome.expect("an answer").topics[0].partitions[0].offset
}

fn commit_error(outcome: Outcome<OffsetCommitResult>) -> ErrorCode {
    outcome.expect("an answer").error
}

fn now<A>(pending: PendingResponse<A>) -> Outcome<A> {
    match pending {
        PendingResponse::Now(outcome) => outcome,
        PendingResponse::Later(_) => panic!("not answered yet"),
    }
}

fn later<A: Debug>(pending: PendingResponse<A>) -> BoxFuture<'static, Outcome<A>> {
    match pending {
        PendingResponse::Later(outcome) => outcome,
        PendingResponse::Now(outcome) => panic!("answered too early: {outcome:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn answers_at_once_when_records_are_durable() {
    let shard = open(&MemoryLog::new());
    assert_eq!(commit_error(now(shard.submit(commit(5)))), ErrorCode::NONE);
    assert_eq!(offset(now(shard.submit(fetch()))), 5);
}

#[tokio::test(start_paused = true)]
async fn answers_in_order_when_earlier_records_are_durable() {
    let log = MemoryLog::new();
    let shard = open(&log);
    log.hold();
    let first = later(shard.submit(commit(5)));
    let mut second = later(shard.submit(commit(6)));
    let read = later(shard.submit(fetch()));
    tokio::task::yield_now().await;
    assert!((&mut second).now_or_never().is_none());
    log.release();
    assert_eq!(commit_error(first.await), ErrorCode::NONE);
    assert_eq!(offset(read.await), 6);
    assert!(second.now_or_never().is_some(), "answered before the later request");
    assert_eq!(offset(now(shard.submit(fetch()))), 6);
}

#[tokio::test(start_paused = true)]
async fn writes_transactions_in_batches_of_their_producer() {
    let log = MemoryLog::new();
    let shard = open(&log);
    now(shard.submit(TxnOffsetCommit { producer: (7, 3), commit: commit(5) })).expect("committed");
    assert_eq!(offset(now(shard.submit(fetch()))), -1);
    let marker = Marker { commit: true, coordinator_epoch: 9, transaction_version: 2 };
    now(shard.submit(EndTransaction { producer: (7, 4), marker })).expect("ended");
    let headers: Vec<_> = log.partitions.lock()[&0].batches.iter().map(|batch| batch.header).collect();
    let producers = headers.iter().map(|it| (it.producer_id, it.producer_epoch, it.is_control()));
    assert_eq!(producers.collect::<Vec<_>>(), [(7, 3, false), (7, 4, true)]);
    assert!(headers.iter().all(|header| header.is_transactional()));
    for shard in [shard, open(&log)] {
        assert_eq!(
            offset(now(shard.submit(fetch()))),
            5,
            "also after the next coordinator has loaded the log"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn translates_the_error_when_the_log_refuses_records() {
    let log = MemoryLog::new();
    let shard = open(&log);
    *log.refuse.lock() = Some((0, ErrorCode::NOT_ENOUGH_REPLICAS));
    assert_eq!(commit_error(now(shard.submit(commit(5)))), ErrorCode::COORDINATOR_NOT_AVAILABLE);
    assert_eq!(offset(now(shard.submit(fetch()))), -1);
}

#[tokio::test(start_paused = true)]
async fn lets_a_producer_retry_when_its_offsets_were_not_verified() {
    let log = MemoryLog::new();
    let shard = open(&log);
    *log.refuse.lock() = Some((0, ErrorCode::INVALID_TXN_STATE));
    let refused = now(shard.submit(TxnOffsetCommit { producer: (7, 3), commit: commit(5) }));
    assert_eq!(commit_error(refused), ErrorCode::COORDINATOR_LOAD_IN_PROGRESS);
}

#[tokio::test(start_paused = true)]
async fn fails_waiting_requests_when_leadership_is_lost() {
    let log = MemoryLog::new();
    let shard = open(&log);
    log.hold();
    let waiting = later(shard.submit(commit(5)));
    shard.close(ErrorCode::NOT_COORDINATOR);
    assert_eq!(waiting.await, Err(ErrorCode::NOT_COORDINATOR));
    assert_eq!(now(shard.submit(fetch())), Err(ErrorCode::NOT_COORDINATOR));
}

#[tokio::test(start_paused = true)]
async fn loads_the_records_of_the_previous_leader() {
    let log = MemoryLog::new();
    let shard = open(&log);
    let joined = later(shard.submit(join("")));
    shard.on_deadline();
    let joined = joined.await.expect("joined");
    assert_eq!(now(shard.submit(sync(&joined.member_id))).expect("synced").error, ErrorCode::NONE);
    shard.close(ErrorCode::NOT_COORDINATOR);

    let next = Arc::new(Driver::new(0, 1, world(&log)));
    assert_eq!(now(next.submit(fetch())), Err(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS));
    next.notify(ottla_groups::Command::Reconfigure(Arc::new(config())));
    next.lead(loaded(&log));
    let heartbeat = Heartbeat {
        group_id: "g".into(),
        generation_id: 1,
        member_id: joined.member_id,
        group_instance_id: None,
    };
    assert_eq!(now(next.submit(heartbeat)), Ok(ErrorCode::NONE));
    let groups = now(next.submit(ListGroups::default())).expect("a list");
    assert_eq!(
        groups.iter().map(|group| group.state).collect::<Vec<_>>(),
        [ClassicGroupState::Stable.name()]
    );
}

/// Returns a commit that does not fit into one batch.
fn large_commit() -> OffsetCommit {
    let metadata: Arc<str> = "x".repeat(4096).into();
    let partition =
        |partition| CommitPartition { partition, offset: 1, leader_epoch: -1, metadata: metadata.clone() };
    let mut large = commit(1);
    large.topics[0].partitions = (0..300).map(partition).collect();
    large
}

#[tokio::test(start_paused = true)]
async fn appends_several_batches_when_records_are_many() {
    let log = MemoryLog::new();
    let shard = open(&log);
    assert_eq!(commit_error(now(shard.submit(large_commit()))), ErrorCode::NONE);
    let batches = log.partitions.lock()[&0].batches.clone();
    assert_eq!(batches.iter().map(|batch| batch.header.records_count).sum::<i32>(), 300);
    assert!(batches.len() > 1 && batches.iter().all(|batch| batch.bytes.len() < 1 << 20));
}

#[test]
fn joins_at_once_when_the_initial_delay_is_zero() {
    let mut groups = no_groups();
    let mut rng = || 1;
    let mut ctx = Ctx { now: Millis(0), wall: Millis(0), earliest: Millis(0), rng: &mut rng };
    groups.lead(&mut ctx);
    groups.decide(&mut ctx, RequestToken(0), join("").command());
    assert_eq!(groups.deadline(), Some(Millis(0)));
}
