//! Delays the response to a group's first offset commit for a topic until the backup has stored it
//! (docs/adr/0044).
//!
//! The *backup* is a task that periodically writes the cluster's state, including committed offsets, to
//! object storage. A cluster that is restored from it has no offsets for a group that began to consume after
//! the last write, and with `auto.offset.reset=latest` that group would skip its input. A first commit
//! therefore triggers an early write:
//!
//! 1. The request handler calls [`Coordinators::wait_for_backup`], which adds the group's partition of
//!    `__consumer_offsets` (its *shard*) to the current [`WaitingCommits`] and wakes the backup task.
//! 2. The backup task takes that set with [`FirstCommits::take`], and stores the offsets of these shards.
//! 3. It drops the set, which releases the responses. If that takes longer than [`BACKUP_TIMEOUT`], they are
//!    sent anyway.
//!
//! Share groups do not commit offsets, so for them it is the assignment of newly initialized partitions that
//! waits. The group does not list these partitions as initialized until the wait is over, so the backup gets
//! them from [`FirstCommits::new_partitions`], where a [`NewPartitionsGuard`] keeps them meanwhile.

use std::{
    collections::{BTreeSet, HashMap},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures::future::BoxFuture;
use ottla_groups::{Groups, OffsetCommitResult};
use ottla_types::TopicPartitionId;
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, watch},
    time::timeout,
};

use crate::{Coordinators, Outcome};

/// Maximum time that a commit waits for the backup. After a timeout the response is sent anyway, and no
/// commit waits until a backup has succeeded again.
const BACKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// The first commits that the backup task has not picked up yet.
#[derive(Default)]
pub struct FirstCommits {
    /// `None` until the backup task runs.
    waiting: Mutex<Option<WaitingCommits>>,
    added: Notify,
    /// See [`set_backup_healthy`](Self::set_backup_healthy).
    is_backup_healthy: AtomicBool,
    /// The partitions of each [`NewPartitionsGuard`], by group.
    new_partitions: Mutex<HashMap<Arc<str>, Arc<[TopicPartitionId]>>>,
}

/// A guard that makes the newly initialized partitions of a share group visible to the backup until it is
/// dropped.
pub(super) struct NewPartitionsGuard<'a> {
    commits: &'a FirstCommits,
    group: Arc<str>,
    partitions: Arc<[TopicPartitionId]>,
}

impl Drop for NewPartitionsGuard<'_> {
    fn drop(&mut self) {
        let mut new_partitions = self.commits.new_partitions.lock();
        // The group may already have registered its next partitions, which must not be removed.
        if new_partitions.get(&self.group).is_some_and(|registered| Arc::ptr_eq(registered, &self.partitions))
        {
            new_partitions.remove(&self.group);
        }
    }
}

/// A set of commits whose responses are delayed until this value is dropped.
#[derive(Default)]
pub struct WaitingCommits {
    /// Their partitions of `__consumer_offsets`.
    pub shards: BTreeSet<i32>,
    /// Dropping this sender releases the responses.
    release: watch::Sender<()>,
}

impl FirstCommits {
    /// Takes the waiting commits. Commits are only tracked after the first call.
    pub fn take(&self) -> WaitingCommits {
        self.waiting.lock().replace(WaitingCommits::default()).unwrap_or_default()
    }

    /// Records whether the backup is currently storing commits promptly. While it is not, commits do not
    /// wait, so that an outage of object storage does not delay consumers.
    pub fn set_backup_healthy(&self, is_healthy: bool) {
        self.is_backup_healthy.store(is_healthy, Ordering::Relaxed);
    }

    /// Waits until there may be commits to take. Only one task may wait.
    pub async fn added(&self) {
        self.added.notified().await;
    }

    /// Returns the partitions of a share group that are initialized, but wait for the backup before they are
    /// assigned. Call this before querying the group for its partitions. A partition moves from this list to
    /// the group, so in the opposite order it could be missing from both results.
    pub fn new_partitions(&self, group: &str) -> Vec<TopicPartitionId> {
        self.new_partitions.lock().get(group).map(|registered| registered.to_vec()).unwrap_or_default()
    }

    /// Makes [`new_partitions`](Self::new_partitions) return these partitions until the guard is dropped.
    pub(super) fn register_new_partitions(
        &self,
        group: Arc<str>,
        partitions: Arc<[TopicPartitionId]>,
    ) -> NewPartitionsGuard<'_> {
        self.new_partitions.lock().insert(group.clone(), partitions.clone());
        NewPartitionsGuard { commits: self, group, partitions }
    }

    /// Waits until a channel from [`add`](Self::add) closes, for at most [`BACKUP_TIMEOUT`].
    pub(super) async fn wait(&self, mut released: watch::Receiver<()>) {
        if timeout(BACKUP_TIMEOUT, released.changed()).await.is_err() {
            self.set_backup_healthy(false);
        }
    }

    /// Requests a backup of a shard, and returns a channel that closes once it has run. Returns `None` if the
    /// caller should not wait, because the backup is not running or not keeping up.
    pub(super) fn add(&self, shard: i32) -> Option<watch::Receiver<()>> {
        let mut waiting = self.waiting.lock();
        let waiting = waiting.as_mut()?;
        waiting.shards.insert(shard);
        self.added.notify_one();
        self.is_backup_healthy.load(Ordering::Relaxed).then(|| waiting.release.subscribe())
    }
}

impl Coordinators<Groups> {
    /// Returns the queue from which the backup takes first commits.
    #[must_use]
    pub fn first_commits(&self) -> &FirstCommits {
        &self.shared.dependencies.first_commits
    }

    /// If this is the outcome of a first commit, returns a future that must complete before the response is
    /// sent.
    pub fn wait_for_backup(&self, outcome: &Outcome<OffsetCommitResult>) -> Option<BoxFuture<'static, ()>> {
        let group = outcome.as_ref().ok()?.first_commit_group.as_ref()?;
        let released = self.first_commits().add(self.partition_of(group))?;
        let shared = self.shared.clone();
        Some(Box::pin(async move { shared.dependencies.first_commits.wait(released).await }))
    }
}
