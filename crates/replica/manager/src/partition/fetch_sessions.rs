//! Lists the changed replicas of each fetch session, so that a Fetch reads only those (docs/adr/0055).
//!
//! A fetch session (KIP-227) may hold thousands of partitions, few of which change between two requests. Each
//! session therefore owns a [`SessionChanges`], in which each of its partitions has a numbered slot, and each
//! replica has [`SessionSubscribers`], the sessions that it reports to. A request uses them as follows:
//!
//! 1. [`SessionChanges::take`] returns the slots that have changed, and a [`ChangeCursor`] for this moment.
//! 2. The request subscribes to each of these replicas ([`Replica::subscribe`]), and then reads it.
//! 3. If there are too few records, [`SessionChanges::watch`] registers a long poll. The cursor reveals an
//!    append that happened since step 1, in which case the request starts over instead of waiting.
//! 4. Whenever a replica has published a new view (its offsets and leader), it marks its slot as changed in
//!    each subscribed session, and reports new records to the long polls.
//!
//! Once a replica has reported new records and no request is waiting anymore, it drops the subscription. The
//! slot is already marked, so further appends cost nothing until the session has read the replica again.
//!
//! Changes to ISRs, brokers and log directories do not show in a view. They increase
//! [`ReplicaManager::generation`] instead, which makes each session read all its partitions once.
//!
//! [`ReplicaManager::generation`]: crate::ReplicaManager::generation

use std::sync::{
    Arc, Weak,
    atomic::{AtomicU64, AtomicUsize, Ordering, fence},
};

use parking_lot::Mutex;

use crate::{LongPoll, Replica, purgatory::long_poll::LongPollList};

/// The partitions of one session that changed since its last read. The session gives each partition a slot,
/// and must [`close`](Self::close) this value at its end.
#[derive(Debug, Default)]
pub struct SessionChanges {
    /// True if every append counts as a change. For consumers, only changes to the visible records do.
    for_follower: bool,
    state: Mutex<State>,
    /// Counts the changes that can complete a long poll.
    appends: AtomicU64,
    waiting: LongPollList,
}

#[derive(Debug, Default)]
struct State {
    slots: Vec<Slot>,
    /// Indexes of the slots whose `is_changed` is set.
    changed: Vec<usize>,
    /// Counts the reads. Replicas ignore subscriptions from an earlier read, because its slots may have been
    /// reused for other partitions.
    read_count: u64,
}

#[derive(Debug, Default)]
struct Slot {
    /// The replica that is subscribed for this slot; empty if there is none.
    replica: Weak<Replica>,
    is_changed: bool,
}

impl State {
    fn slot(&mut self, number: usize) -> &mut Slot {
        if number >= self.slots.len() {
            self.slots.resize_with(number + 1, Slot::default);
        }
        &mut self.slots[number]
    }
}

/// The counters of a [`SessionChanges`] at the time of one [`SessionChanges::take`], for detecting later
/// changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChangeCursor {
    appends: u64,
    read_count: u64,
}

impl SessionChanges {
    /// Creates the list for the session of a follower, or of a consumer.
    #[must_use]
    pub fn new(for_follower: bool) -> Arc<Self> {
        Arc::new(Self { for_follower, ..Self::default() })
    }

    /// True if the list was created for a follower.
    #[must_use]
    pub fn is_for_follower(&self) -> bool {
        self.for_follower
    }

    /// Returns the number of changed slots.
    #[must_use]
    pub fn count(&self) -> usize {
        self.state.lock().changed.len()
    }

    /// Returns the slots that have changed since the last call. Their replicas may have dropped the
    /// subscription, so call [`Replica::subscribe`] for each before reading it.
    #[must_use]
    pub fn take(&self) -> (Vec<usize>, ChangeCursor) {
        let appends = self.appends.load(Ordering::Acquire);
        let mut state = self.state.lock();
        let changed = std::mem::take(&mut state.changed);
        changed.iter().for_each(|slot| state.slots[*slot].is_changed = false);
        state.read_count += 1;
        (changed, ChangeCursor { appends, read_count: state.read_count })
    }

    /// Registers `poll` for later appends to any of the replicas. Returns false if there was an append since
    /// `cursor`, in which case the caller must check the replicas again instead of waiting.
    #[must_use]
    pub fn watch(&self, poll: &LongPoll, cursor: ChangeCursor) -> bool {
        self.waiting.register(poll.waiter());
        fence(Ordering::SeqCst);
        self.appends.load(Ordering::Acquire) == cursor.appends
    }

    /// Marks a slot as changed, without waking a request.
    pub fn mark_changed(&self, slot: usize) {
        let mut state = self.state.lock();
        if !std::mem::replace(&mut state.slot(slot).is_changed, true) {
            state.changed.push(slot);
        }
    }

    /// Reports new records to the waiting requests. Returns true if one of them still waits for more.
    fn wake(&self, bytes: usize) -> bool {
        self.appends.fetch_add(1, Ordering::AcqRel);
        self.waiting.notify(bytes)
    }

    /// Unsubscribes a slot, so that another partition can use it.
    pub fn unsubscribe(&self, slot: usize) {
        let reporter = {
            let mut state = self.state.lock();
            state.read_count += 1;
            std::mem::take(&mut state.slot(slot).replica)
        };
        if let Some(replica) = reporter.upgrade() {
            replica.sessions(self.for_follower).remove(self, slot);
        }
    }

    /// Unsubscribes all slots and wakes all waiting requests.
    pub fn close(&self) {
        let slots = {
            let mut state = self.state.lock();
            state.read_count += 1;
            state.slots.len()
        };
        (0..slots).for_each(|slot| self.unsubscribe(slot));
        // This byte count exceeds what any long poll waits for.
        self.wake(usize::MAX);
    }
}

/// The sessions that a replica reports to, each with the replica's slot.
#[derive(Debug, Default)]
pub(crate) struct SessionSubscribers {
    /// Taken before the lock of a [`SessionChanges`].
    list: Mutex<Vec<(Arc<SessionChanges>, usize)>>,
    /// Length of the list, readable without the lock.
    count: AtomicUsize,
}

impl SessionSubscribers {
    /// Reports a change to all sessions. `bytes` is the size of the new records that they can read; `None`
    /// for changes that no poll waits for. The caller has published the new view before.
    pub(crate) fn notify_change(&self, replica: &Replica, bytes: Option<usize>) {
        // Pairs with the fence in `add`: either this thread sees the session, or the session sees the view.
        fence(Ordering::SeqCst);
        if self.count.load(Ordering::Relaxed) == 0 {
            return;
        }
        let mut list = self.list.lock();
        list.retain(|(changes, slot)| {
            changes.mark_changed(*slot);
            // The subscription is dropped if there are new records and no request waits for more. That is
            // safe, because after `wake`, the session's next request reads this replica again before it
            // waits.
            let stays = bytes.is_none_or(|bytes| changes.wake(bytes));
            if !stays {
                let mut state = changes.state.lock();
                let reporter = &mut state.slot(*slot).replica;
                if std::ptr::eq(reporter.as_ptr(), replica) {
                    *reporter = Weak::new();
                }
            }
            stays
        });
        self.count.store(list.len(), Ordering::Relaxed);
    }

    /// Subscribes a session's `slot` to `replica`, unless it is already subscribed or `cursor` is from an
    /// earlier read of the session.
    pub(crate) fn add(
        &self,
        replica: &Arc<Replica>,
        changes: &Arc<SessionChanges>,
        slot: usize,
        cursor: ChangeCursor,
    ) {
        let mut list = self.list.lock();
        let mut state = changes.state.lock();
        if state.read_count == cursor.read_count
            && !std::ptr::eq(state.slot(slot).replica.as_ptr(), &**replica)
        {
            state.slot(slot).replica = Arc::downgrade(replica);
            if list.len() == list.capacity() {
                // Most replicas have one or two sessions, and `push` would make room for four.
                let more = list.len() / 2 + 1;
                list.reserve_exact(more);
            }
            list.push((Arc::clone(changes), slot));
            self.count.store(list.len(), Ordering::Relaxed);
        }
        fence(Ordering::SeqCst);
    }

    fn remove(&self, changes: &SessionChanges, slot: usize) {
        let mut list = self.list.lock();
        list.retain(|(subscriber, number)| *number != slot || !std::ptr::eq(&**subscriber, changes));
        if list.is_empty() {
            list.shrink_to_fit();
        }
        self.count.store(list.len(), Ordering::Relaxed);
    }
}
