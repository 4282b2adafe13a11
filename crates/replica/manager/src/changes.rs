//! Lists the changed replicas of each fetch session, so that a poll looks only at those.
//!
//! A fetch session of a follower holds thousands of partitions, and few of them change between two polls.
//! Each replica knows the [`Changes`] of the sessions that hold it. A replica adds itself to these
//! [`Changes`] after it has published a new view. Some changes do not show in a view: leaders, brokers,
//! failed dirs. Such a change increases [`ReplicaManager::generation`]. Each session then looks at all its
//! partitions once.
//!
//! [`ReplicaManager::generation`]: crate::ReplicaManager::generation

use std::{
    collections::HashSet,
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, AtomicUsize, Ordering, fence},
    },
};

use ottla_types::TopicPartitionId;
use parking_lot::Mutex;

use crate::{LongPoll, poll::Waiting};

/// The replicas of one session that changed since the last poll.
#[derive(Debug, Default)]
pub struct Changes {
    changed: Mutex<HashSet<TopicPartitionId>>,
    /// Counts appends and other changes that followers must hear of.
    appends: AtomicU64,
    waiting: Waiting,
}

/// Number of appends at the time of [`Changes::take`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mark(u64);

impl Changes {
    /// Returns the replicas that changed since the last call. Read the replicas after this call, or a change
    /// in between is missed.
    #[must_use]
    pub fn take(&self) -> (HashSet<TopicPartitionId>, Mark) {
        let mark = Mark(self.appends.load(Ordering::Acquire));
        (std::mem::take(&mut *self.changed.lock()), mark)
    }

    /// Counts later appends to any of the replicas for `poll`. False if there was an append since `mark`.
    /// Then the caller must check the replicas again instead of waiting.
    #[must_use]
    pub fn watch(&self, poll: &LongPoll, mark: Mark) -> bool {
        self.waiting.register(poll.waiter());
        fence(Ordering::SeqCst);
        self.appends.load(Ordering::Acquire) == mark.0
    }

    /// Adds a changed replica. `bytes` is the size of the new records that followers can fetch; `None` for
    /// changes that no poll waits for.
    pub fn add(&self, id: TopicPartitionId, bytes: Option<usize>) {
        self.changed.lock().insert(id);
        if let Some(bytes) = bytes {
            self.appends.fetch_add(1, Ordering::AcqRel);
            self.waiting.notify(bytes);
        }
    }
}

/// The fetch sessions that hold a replica.
#[derive(Debug, Default)]
pub(crate) struct Watchers {
    list: Mutex<Vec<Weak<Changes>>>,
    /// Length of the list, readable without the lock.
    count: AtomicUsize,
}

impl Watchers {
    /// Reports a change to all sessions. The caller has published the new view before.
    pub(crate) fn changed(&self, id: TopicPartitionId, bytes: Option<usize>) {
        // Pairs with the fence in `add`: either this thread sees the session, or the session sees the view.
        fence(Ordering::SeqCst);
        if self.count.load(Ordering::Relaxed) == 0 {
            return;
        }
        let mut list = self.list.lock();
        list.retain(|held| held.upgrade().inspect(|changes| changes.add(id, bytes)).is_some());
        self.count.store(list.len(), Ordering::Relaxed);
    }

    pub(crate) fn add(&self, changes: &Arc<Changes>) {
        let mut list = self.list.lock();
        if !list.iter().any(|held| std::ptr::eq(held.as_ptr(), Arc::as_ptr(changes))) {
            list.retain(|held| held.strong_count() > 0);
            list.reserve_exact(1);
            list.push(Arc::downgrade(changes));
            self.count.store(list.len(), Ordering::Relaxed);
        }
        drop(list);
        fence(Ordering::SeqCst);
    }
}
