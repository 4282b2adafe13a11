//! Wakes the requests and fetch sessions that wait for a change of a replica.
//!
//! Under the replica's lock, [`Wakeup::between`] compares the old and the new view (the published offsets and
//! leader) to find out what has changed for followers and for consumers. The caller delivers the result with
//! [`Replica::wake`] after it has released the lock.

use std::sync::{
    Arc,
    atomic::{Ordering, fence},
};

use ottla_replica_core::PartitionView;

use super::{Replica, fetch_sessions::SessionSubscribers};
use crate::{ChangeCursor, LongPoll, SessionChanges, purgatory::long_poll::LongPollList};

/// Everything that waits on one partition.
#[derive(Debug, Default)]
pub(super) struct Waiters {
    /// Followers wait for appends.
    followers: Readers,
    /// Consumers wait for the high watermark, or for the last stable offset.
    consumers: Readers,
}

impl Waiters {
    fn readers(&self, is_follower: bool) -> &Readers {
        if is_follower { &self.followers } else { &self.consumers }
    }
}

/// The readers of one kind.
#[derive(Debug, Default)]
struct Readers {
    /// Requests without a session.
    polls: LongPollList,
    sessions: SessionSubscribers,
}

impl Readers {
    fn wake(&self, replica: &Replica, change: Change) {
        match change {
            Change::None => {}
            Change::Offsets => self.sessions.notify_change(replica, None),
            Change::Records(bytes) => {
                self.sessions.notify_change(replica, Some(bytes));
                self.polls.notify(bytes);
            }
        }
    }
}

/// A change of a replica, as readers of one kind see it.
#[derive(Clone, Copy, Debug, Default)]
enum Change {
    #[default]
    None,
    /// The next response may differ, but no waiting request needs to be woken.
    Offsets,
    /// This many more bytes are readable.
    Records(usize),
}

impl Change {
    /// Wakes every waiting request, however many bytes it still needs.
    const ANY: Self = Self::Records(usize::MAX);

    /// Returns the change for new records. Records from before startup were never counted, so 0 means that
    /// the size is unknown.
    fn records(bytes: usize) -> Self {
        if bytes == 0 { Self::ANY } else { Self::Records(bytes) }
    }
}

/// The waiting requests that a change can complete.
#[derive(Clone, Copy, Debug, Default)]
#[must_use = "a request may wait for this change"]
pub(crate) struct Wakeup {
    followers: Change,
    consumers: Change,
}

impl Wakeup {
    /// For changes other than new records, such as a failed log directory.
    const ALL: Self = Self { followers: Change::ANY, consumers: Change::ANY };

    /// Returns the wakeup for a new view. `appended` is the number of bytes after the old log end, and
    /// `uncommitted` the number after the old high watermark.
    pub(super) fn between(
        before: &PartitionView,
        view: &PartitionView,
        appended: usize,
        uncommitted: usize,
    ) -> Self {
        // Waiting requests may have the old leader epoch. They must fail at once, not at the next record.
        if (view.leader, view.leader_epoch) != (before.leader, before.leader_epoch) {
            return Self::ALL;
        }
        let followers = if view.log_end > before.log_end {
            Change::records(appended)
        } else if view != before {
            Change::Offsets
        } else {
            Change::None
        };
        // A marker is small, but it makes all records readable that its transaction has held back.
        let ends_transaction = before.last_stable_offset < before.high_watermark
            && view.last_stable_offset > before.last_stable_offset;
        // Consumers cannot see that the log end has grown, so ignore that when comparing the views.
        let without_appends = PartitionView { log_end: view.log_end.min(before.log_end), ..*view };
        let consumers = if ends_transaction {
            Change::ANY
        } else if view.high_watermark > before.high_watermark {
            Change::records(uncommitted)
        } else if without_appends != *before {
            Change::Offsets
        } else {
            Change::None
        };
        Self { followers, consumers }
    }
}

impl Replica {
    pub(crate) fn wake(&self, wakeup: Wakeup) {
        self.waiters.followers.wake(self, wakeup.followers);
        self.waiters.consumers.wake(self, wakeup.consumers);
    }

    /// Wakes all waiting requests, so that they check the replica again.
    pub(crate) fn wake_all(&self) {
        self.wake(Wakeup::ALL);
    }

    /// Lets waiting consumers read again, because a download from remote storage has ended.
    pub fn on_download_finished(&self) {
        let mut view = self.view.lock();
        view.downloads = view.downloads.wrapping_add(1);
        drop(view);
        self.waiters.consumers.wake(self, Change::ANY);
    }

    /// Subscribes a session's `slot` to later changes of this replica. `cursor` is from the session's latest
    /// [`SessionChanges::take`]. Read the replica only after this call, because a change in between would
    /// otherwise be missed.
    pub fn subscribe(self: &Arc<Self>, changes: &Arc<SessionChanges>, slot: usize, cursor: ChangeCursor) {
        self.sessions(changes.is_for_follower()).add(self, changes, slot, cursor);
    }

    /// Returns the fetch sessions of followers, or those of consumers.
    pub(crate) fn sessions(&self, is_follower: bool) -> &SessionSubscribers {
        &self.waiters.readers(is_follower).sessions
    }
}

impl LongPoll {
    /// Registers this poll for the bytes that become readable in `replica` after the view `seen`. Returns
    /// false if the replica has already changed since `seen`: by new records, a download, a new leader, its
    /// removal or a failed log directory. The caller must then read again instead of waiting.
    #[must_use]
    pub fn watch(&self, replica: &Replica, seen: &PartitionView, follower: bool) -> bool {
        replica.waiters.readers(follower).polls.register(self.waiter());
        fence(Ordering::SeqCst);
        // Selects the fields of a view whose change could end this reader's wait.
        let watched_fields = |view: &PartitionView| {
            let end = if follower { view.log_end } else { view.high_watermark };
            let stable = (!follower).then_some(view.last_stable_offset);
            (end, stable, view.leader, view.leader_epoch, view.downloads)
        };
        replica.is_in_service() && watched_fields(&replica.view()) == watched_fields(seen)
    }
}
