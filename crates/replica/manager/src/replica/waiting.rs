//! Requests and fetch sessions that wait for a change of a replica.

use std::sync::{
    Arc,
    atomic::{Ordering, fence},
};

use ottla_replica_core::View;

use super::Replica;
use crate::{Changes, LongPoll, changes::Watchers, poll::Waiting};

/// Everything that waits on one partition.
#[derive(Debug, Default)]
pub(super) struct Waiters {
    /// Fetches of followers, which wait for appends.
    followers: Waiting,
    /// Fetches of consumers, which wait for the high watermark.
    consumers: Waiting,
    /// Fetch sessions of followers.
    sessions: Watchers,
}

/// The waiting requests that a change can complete.
#[derive(Clone, Copy, Debug, Default)]
#[must_use = "a request may wait for this change"]
pub(crate) struct Wakeup {
    /// Bytes that followers can fetch since this change.
    pub(super) for_followers: Option<usize>,
    /// Bytes that consumers can read since this change.
    pub(super) for_consumers: Option<usize>,
    /// True if every waiting request must look again.
    pub(super) all: bool,
    pub(super) view_changed: bool,
}

impl Wakeup {
    /// For changes other than new records, such as a failed log dir.
    const ALL: Self = Self { for_followers: None, for_consumers: None, all: true, view_changed: true };
}

impl Replica {
    pub(crate) fn wake(&self, wakeup: Wakeup) {
        let Waiters { followers, consumers, sessions } = &self.waiters;
        if wakeup.all {
            sessions.changed(self.id(), Some(usize::MAX));
            followers.notify(usize::MAX);
            consumers.notify(usize::MAX);
            return;
        }
        // Records from before the start were never counted, so the number of bytes may be 0.
        let for_followers = wakeup.for_followers.map(|bytes| bytes.max(1));
        let for_consumers = wakeup.for_consumers.map(|bytes| bytes.max(1));
        if wakeup.view_changed {
            sessions.changed(self.id(), for_followers);
        }
        if let Some(bytes) = for_followers {
            followers.notify(bytes);
        }
        if let Some(bytes) = for_consumers {
            consumers.notify(bytes);
        }
    }

    /// Lets all waiting requests look again.
    pub(crate) fn wake_all(&self) {
        self.wake(Wakeup::ALL);
    }

    /// Lets waiting consumers read again, because a download from remote storage has ended.
    pub fn downloaded(&self) {
        let mut view = self.view.lock();
        view.downloads = view.downloads.wrapping_add(1);
        drop(view);
        self.waiters.consumers.notify(usize::MAX);
    }

    /// Adds this replica to `changes` at every later change. Read the replica after this call, or a change in
    /// between is missed.
    pub fn report_to(&self, changes: &Arc<Changes>) {
        self.waiters.sessions.add(changes);
    }
}

impl LongPoll {
    /// Counts the bytes that become readable in `replica` after the view `seen`. Returns false if the replica
    /// has changed since `seen`: new records, a download, another leader, its removal or a failed log dir.
    /// Then the caller must read again instead of waiting.
    #[must_use]
    pub fn watch(&self, replica: &Replica, seen: &View, follower: bool) -> bool {
        let waiters = &replica.waiters;
        (if follower { &waiters.followers } else { &waiters.consumers }).register(self.waiter());
        fence(Ordering::SeqCst);
        let relevant = |view: &View| {
            let end = if follower { view.log_end } else { view.high_watermark };
            (end, view.leader, view.leader_epoch, view.downloads)
        };
        replica.is_in_service() && relevant(&replica.view()) == relevant(seen)
    }
}
