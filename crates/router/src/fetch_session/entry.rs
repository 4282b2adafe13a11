//! A fetch session (KIP-227) as the broker's session table stores it, and the handle through which an
//! incremental Fetch request accesses it.
//!
//! A request does not hold the session's lock while it waits for records. In the meantime, the session may be
//! evicted, or the client may send a later request in the same session. A [`SessionRef`] therefore remembers
//! the epoch that its request gave the session, and its methods fail if the session has ended or has another
//! epoch.

use std::sync::{
    Arc,
    atomic::{AtomicI64, AtomicUsize, Ordering},
};

use ottla_net::blocking::lock;
use ottla_types::{ErrorCode, Millis};
use parking_lot::{Mutex, MutexGuard};

use super::{
    ChangeWatch, PartitionKey, PartitionRequest, ReadSummary, SessionOwner, SessionRequest, session::Session,
};

/// A session, together with the fields that eviction reads without taking the session's lock.
#[derive(Debug)]
pub(super) struct SessionEntry {
    pub(super) id: i32,
    pub(super) owner: SessionOwner,
    pub(super) follower: bool,
    pub(super) created: Millis,
    last_used: AtomicI64,
    /// Number of partitions.
    size: AtomicUsize,
    /// Reserved memory.
    bytes: AtomicUsize,
    /// `None` after the session has ended.
    session: Mutex<Option<Session>>,
}

impl SessionEntry {
    /// Returns a session without partitions.
    pub(super) fn new(id: i32, request: &SessionRequest) -> Self {
        Self {
            id,
            owner: request.owner.clone(),
            follower: request.follower,
            created: request.now,
            last_used: AtomicI64::new(request.now.0),
            size: AtomicUsize::new(0),
            bytes: AtomicUsize::new(0),
            session: Mutex::new(Some(Session::new(request))),
        }
    }

    /// Locks the session. A request that reads many partitions may hold the lock for a long time.
    pub(super) fn lock(&self) -> MutexGuard<'_, Option<Session>> {
        lock(&self.session)
    }

    pub(super) fn last_used(&self) -> Millis {
        Millis(self.last_used.load(Ordering::Relaxed))
    }

    pub(super) fn set_last_used(&self, now: Millis) {
        self.last_used.store(now.0, Ordering::Relaxed);
    }

    pub(super) fn size(&self) -> usize {
        self.size.load(Ordering::Relaxed)
    }

    pub(super) fn replace_size(&self, size: usize) -> usize {
        self.size.swap(size, Ordering::Relaxed)
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    pub(super) fn set_bytes(&self, bytes: usize) {
        self.bytes.store(bytes, Ordering::Relaxed);
    }
}

/// The session of one incremental request.
#[derive(Clone, Debug)]
pub(crate) struct SessionRef {
    pub(super) entry: Arc<SessionEntry>,
    /// The session's epoch after this request.
    pub(super) epoch: i32,
}

impl SessionRef {
    /// Returns the session id.
    pub(crate) fn id(&self) -> i32 {
        self.entry.id
    }

    /// Returns the number of partitions in the session.
    pub(crate) fn size(&self) -> usize {
        self.entry.size()
    }

    /// Runs `work` on the locked session, unless the session has ended or a later request has advanced it.
    fn with<T>(&self, work: impl FnOnce(&mut Session) -> T) -> Result<T, ErrorCode> {
        match self.entry.lock().as_mut() {
            None => Err(ErrorCode::FETCH_SESSION_ID_NOT_FOUND),
            Some(session) if session.epoch() != self.epoch => Err(ErrorCode::INVALID_FETCH_SESSION_EPOCH),
            Some(session) => Ok(work(session)),
        }
    }

    /// Checks that this request is still the latest one of its session.
    ///
    /// # Errors
    /// `INVALID_FETCH_SESSION_EPOCH` if a later request of the session overtook this one.
    /// `FETCH_SESSION_ID_NOT_FOUND` if the session was removed.
    pub(crate) fn check(&self) -> Result<(), ErrorCode> {
        self.with(|_| ())
    }

    /// Returns the partitions that a waiting request must read now.
    ///
    /// # Errors
    /// The errors of [`check`](Self::check).
    pub(crate) fn partitions_to_reread(&self) -> Result<(Vec<PartitionRequest>, ChangeWatch), ErrorCode> {
        self.with(Session::partitions_to_read)
    }

    /// Takes the results of reading partitions, and returns for each one whether the response must contain
    /// it. Records those as sent.
    ///
    /// # Errors
    /// The errors of [`check`](Self::check).
    pub(crate) fn select<'a>(
        &self,
        results: impl Iterator<Item = (&'a PartitionKey, ReadSummary)>,
    ) -> Result<Vec<bool>, ErrorCode> {
        self.with(|session| results.map(|(key, summary)| session.record_read(key, &summary)).collect())
    }

    /// Returns the name that a partition's topic had when the session first found the topic's id.
    pub(crate) fn topic_name(&self, key: &PartitionKey) -> Option<Arc<str>> {
        self.entry.lock().as_ref()?.topic_name(key)
    }
}
