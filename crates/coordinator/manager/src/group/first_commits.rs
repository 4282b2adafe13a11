//! Lets a group's first commit in a topic wait for the backup (docs/adr/0044).
//!
//! A restore gives positions only to the groups that it knows. With `auto.offset.reset=latest`, any other
//! group would skip its input. A share group has no commits, so its members wait for their partitions
//! instead.

use std::{
    collections::{BTreeSet, HashMap},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures::future::BoxFuture;
use ottla_groups::{Groups, OffsetCommitAnswer};
use ottla_types::TopicPartitionId;
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, watch},
    time::timeout,
};

use crate::{Coordinators, Outcome};

/// Longest wait of a commit for the backup. Then it is answered, and no commit waits until a backup succeeds.
const PATIENCE: Duration = Duration::from_secs(2);

/// The first commits that the backup has not taken yet.
#[derive(Default)]
pub struct FirstCommits {
    /// `None` until the backup runs.
    waiting: Mutex<Option<WaitingCommits>>,
    added: Notify,
    is_prompt: AtomicBool,
    /// The partitions of each [`Starting`], by group.
    starting: Mutex<HashMap<Arc<str>, Arc<[TopicPartitionId]>>>,
}

/// Shows new partitions of a share group to the backup, until this value is dropped.
pub(super) struct Starting<'a> {
    commits: &'a FirstCommits,
    group: Arc<str>,
    partitions: Arc<[TopicPartitionId]>,
}

impl Drop for Starting<'_> {
    fn drop(&mut self) {
        let mut starting = self.commits.starting.lock();
        // The group's next job may have replaced the entry.
        if starting.get(&self.group).is_some_and(|shown| Arc::ptr_eq(shown, &self.partitions)) {
            starting.remove(&self.group);
        }
    }
}

/// Commits that wait until this value is dropped.
#[derive(Default)]
pub struct WaitingCommits {
    /// Their partitions of `__consumer_offsets`.
    pub shards: BTreeSet<i32>,
    release: watch::Sender<()>,
}

impl FirstCommits {
    /// Takes the waiting commits. No commit is noted before the first call.
    pub fn take(&self) -> WaitingCommits {
        self.waiting.lock().replace(WaitingCommits::default()).unwrap_or_default()
    }

    /// Notes whether the backup takes commits at once. Otherwise they do not wait, so that a failing store
    /// delays no consumer.
    pub fn set_prompt(&self, is_prompt: bool) {
        self.is_prompt.store(is_prompt, Ordering::Relaxed);
    }

    /// Waits until there may be commits to take. Only one task may wait.
    pub async fn added(&self) {
        self.added.notified().await;
    }

    /// Returns the partitions that a share group gets after the backup. They have state already. Call it
    /// before asking the group for its partitions, or both answers could lack one.
    pub fn starting(&self, group: &str) -> Vec<TopicPartitionId> {
        self.starting.lock().get(group).map(|shown| shown.to_vec()).unwrap_or_default()
    }

    pub(super) fn start(&self, group: Arc<str>, partitions: Arc<[TopicPartitionId]>) -> Starting<'_> {
        self.starting.lock().insert(group.clone(), partitions.clone());
        Starting { commits: self, group, partitions }
    }

    /// Waits for a channel from [`add`](Self::add), at most for [`PATIENCE`].
    pub(super) async fn wait(&self, mut released: watch::Receiver<()>) {
        if timeout(PATIENCE, released.changed()).await.is_err() {
            self.set_prompt(false);
        }
    }

    /// Asks for a backup of a shard. The returned channel closes afterwards. `None` unless the backup is
    /// prompt.
    pub(super) fn add(&self, shard: i32) -> Option<watch::Receiver<()>> {
        let mut waiting = self.waiting.lock();
        let waiting = waiting.as_mut()?;
        waiting.shards.insert(shard);
        self.added.notify_one();
        self.is_prompt.load(Ordering::Relaxed).then(|| waiting.release.subscribe())
    }
}

impl Coordinators<Groups> {
    /// Returns the queue from which the backup takes first commits.
    #[must_use]
    pub fn first_commits(&self) -> &FirstCommits {
        &self.world.parts.first_commits
    }

    /// Returns the wait for the backup, if this outcome of a commit must not be sent before it.
    pub fn backup_of(&self, outcome: &Outcome<OffsetCommitAnswer>) -> Option<BoxFuture<'static, ()>> {
        let group = outcome.as_ref().ok()?.first_of.as_ref()?;
        let released = self.first_commits().add(self.partition_of(group))?;
        let world = self.world.clone();
        Some(Box::pin(async move { world.parts.first_commits.wait(released).await }))
    }
}
