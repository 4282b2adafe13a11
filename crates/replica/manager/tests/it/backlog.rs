//! Followers with a backlog: the sizes of their requests, and the tasks that append the responses.

use std::{
    pin::pin,
    sync::{Arc, atomic::Ordering},
    task::{Context, Wake, Waker},
    time::Duration,
};

use ottla_records::BatchBuilder;
use ottla_replica_manager::{AppendOptions, LongPoll};
use ottla_storage_core::Origin;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::cluster::Cluster;

const ONE: AppendOptions<'static> =
    AppendOptions { acks: 1, origin: Origin::Client, version: 9, frame: None, leader_epoch: None };
/// A `replica.lag.time.max.ms` that does not end during a test.
const LONG_LAG_MS: i64 = 3_600_000;

/// Returns a cluster in which follower 2 is isolated and lacks `batches` batches of `bytes` bytes in each
/// partition.
fn lagging(partitions: i32, batches: usize, bytes: usize) -> Arc<Cluster> {
    let cluster = Cluster::start(2, partitions, LONG_LAG_MS);
    cluster.cut(2, 1, true);
    let mut batch = BatchBuilder::new(0);
    batch.append(5_000, None, Some(&vec![7; bytes]), &[]);
    let batch = batch.build();
    let leader = cluster.broker(1).expect("runs");
    for partition in 0..partitions {
        for _ in 0..batches {
            leader.append(&cluster.replica(1, partition), &batch, &ONE).expect("appends");
        }
    }
    cluster
}

async fn catch_up(cluster: &Cluster, partitions: i32) {
    cluster.cut(2, 1, false);
    cluster.shorten_polls();
    for partition in 0..partitions {
        cluster.in_step(partition).await;
    }
    assert_eq!(cluster.fetches.early.load(Ordering::Relaxed), 0, "fetch offsets beyond the follower's log");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fetches_the_backlog_of_one_partition_in_few_requests() {
    let cluster = lagging(1, 16, 600_000);
    catch_up(&cluster, 1).await;
    assert_eq!(cluster.fetches.with_records.load(Ordering::Relaxed), 2, "one batch, and then all others");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fetches_ahead_when_many_partitions_lag() {
    let cluster = lagging(24, 6, 60_000);
    cluster.kill(2).await;
    *cluster.fetch_max_bytes.lock() = Some(128 << 10);
    cluster.boot(2);
    // Partition 20 is appended last in the second response. Its append waits for the next request.
    let has_asked = {
        let cluster = Arc::clone(&cluster);
        move || cluster.fetches.ahead.load(Ordering::Relaxed) > 0
    };
    let gate = Gate::new(has_asked);
    during_appends(&cluster, &[20], &gate, catch_up(&cluster, 24)).await;
    assert_eq!(*gate.passed.lock(), [true]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn appends_partitions_of_one_response_side_by_side() {
    let cluster = lagging(2, 1, 600_000);
    let followers = [0, 1].map(|partition| cluster.replica(2, partition));
    let gate = Gate::new(move || followers.iter().all(|replica| replica.view().log_end == 1));
    during_appends(&cluster, &[0, 1], &gate, catch_up(&cluster, 2)).await;
    assert_eq!(*gate.passed.lock(), [true, true]);
}

/// A waker that blocks the thread that wakes it until a condition holds.
struct Gate {
    is_open: Box<dyn Fn() -> bool + Send + Sync>,
    /// For each blocked thread, true if the gate opened and false if the wait timed out.
    passed: Mutex<Vec<bool>>,
}

impl Gate {
    fn new(is_open: impl Fn() -> bool + Send + Sync + 'static) -> Arc<Self> {
        Arc::new(Self { is_open: Box::new(is_open), passed: Mutex::default() })
    }
}

impl Wake for Gate {
    fn wake(self: Arc<Self>) {
        let opens = |_| {
            std::thread::sleep(Duration::from_millis(2));
            (self.is_open)()
        };
        let has_opened = (0..30_000).any(opens);
        self.passed.lock().push(has_opened);
    }
}

/// Runs `work`. The follower's first append to each of these partitions ends only after the gate has opened.
async fn during_appends(
    cluster: &Cluster,
    partitions: &[i32],
    gate: &Arc<Gate>,
    work: impl Future<Output = ()>,
) {
    let waker = Waker::from(Arc::clone(gate));
    let watch = |partition: &i32| {
        let replica = cluster.replica(2, *partition);
        let poll = LongPoll::new(1);
        assert!(poll.watch(&replica, &replica.view(), true));
        let waiting = poll.wait_until(Instant::now() + Duration::from_secs(3600));
        assert!(pin!(waiting).poll(&mut Context::from_waker(&waker)).is_pending());
        poll
    };
    let _polls: Vec<_> = partitions.iter().map(watch).collect();
    work.await;
}
