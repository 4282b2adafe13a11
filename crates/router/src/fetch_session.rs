//! The broker's table of fetch sessions (KIP-227).
//!
//! A session remembers the partitions that a client fetches, so that requests list only the partitions that
//! have changed, and responses contain only those with new records, new offsets or errors. The handler also
//! skips reading the partitions that cannot have anything new (docs/adr/0055).
//!
//! This module does no I/O. The Fetch handler calls [`FetchSessions::begin`], reads the partitions in the
//! returned [`FetchPlan`], and continues according to the plan's [`Mode`], which follows from the request's
//! session epoch:
//!
//! - Epoch -1 (`Sessionless`) ends the session that the request names, if any. Nothing else is recorded.
//! - Epoch 0 (`Full`) also ends the named session. After reading, the handler calls `create` with the
//!   results, which starts a new session if there is capacity for it.
//! - Any other epoch (`Incremental`) continues a session, and `begin` applies the request's changes to it.
//!   After reading, the handler passes the results to `SessionRef::select`, which returns the partitions to
//!   send.
//!
//! Each session has its own lock, and the table of all sessions changes only when a session is created or
//! removed.

mod admission;
mod entry;
mod request;
mod session;

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use ottla_metadata::Image;
use ottla_metrics::FetchSessionCounts;
use ottla_types::ErrorCode;
use parking_lot::{Mutex, RwLock};

use self::{admission::Admission, entry::SessionEntry};
pub(crate) use self::{
    entry::SessionRef,
    request::{
        AuthorizerIdentity, ChangeWatch, FetchPlan, Mode, PartitionKey, PartitionRequest, ReadConditions,
        ReadSummary, SessionOwner, SessionRequest,
    },
};
use crate::repeats::merge_repeats;

/// Session epoch of a request for a new session.
pub(crate) const INITIAL_EPOCH: i32 = 0;
/// Session epoch of a request that ends its session or uses none.
const FINAL_EPOCH: i32 = -1;
/// Maximum memory in bytes of one session, enough for 100,000 partitions with the longest topic names, or
/// twice as many with topic ids. A client that needs more gets no session, and must list all partitions in
/// each request.
const MAX_SESSION_BYTES: usize = 64 << 20;

/// Limits of [`FetchSessions`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct SessionLimits {
    /// Maximum number of sessions: `max.incremental.fetch.session.cache.slots`.
    pub(crate) slots: usize,
    /// Maximum memory in bytes of all sessions. At this limit, sessions can neither be created nor grow.
    pub(crate) bytes: usize,
    /// Interval in milliseconds at which all partitions of a follower's session are read, even if unchanged,
    /// because the leader treats each read as a sign that the follower is alive.
    pub(crate) full_check_interval_ms: i64,
}

/// All sessions of a broker.
#[derive(Debug)]
pub(crate) struct FetchSessions {
    limits: SessionLimits,
    /// No other lock is taken while this one is held.
    table: RwLock<HashMap<i32, Arc<SessionEntry>>>,
    /// Held while a slot and memory are found for a new session. Requests in existing sessions never take it.
    admission: Mutex<Admission>,
    /// Approximate memory of all sessions.
    bytes: AtomicUsize,
    counts: Arc<FetchSessionCounts>,
}

impl FetchSessions {
    /// `seed` is a random number for generating session ids. `counts` receives the session metrics.
    #[must_use]
    pub(crate) fn new(limits: SessionLimits, seed: u64, counts: Arc<FetchSessionCounts>) -> Self {
        let admission = Mutex::new(Admission::new(seed));
        Self { limits, table: RwLock::default(), admission, bytes: AtomicUsize::new(0), counts }
    }

    /// Returns the approximate memory of all sessions in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Returns the session that a request names, if it exists and belongs to the request's client.
    fn find(&self, request: &SessionRequest) -> Option<Arc<SessionEntry>> {
        if request.id == 0 {
            return None;
        }
        self.table.read().get(&request.id).filter(|entry| entry.owner.is(&request.owner)).cloned()
    }

    /// Estimates how many partitions of its session a request will read or remove.
    pub(crate) fn work(&self, request: &SessionRequest) -> usize {
        let Some(entry) = self.find(request) else { return 0 };
        entry.lock().as_ref().map_or(0, |session| match request.epoch {
            INITIAL_EPOCH | FINAL_EPOCH => session.size(),
            _ => session.estimate_reads(request, self.limits.full_check_interval_ms),
        })
    }

    /// Starts a request. Returns the partitions to read.
    ///
    /// # Errors
    /// `FETCH_SESSION_ID_NOT_FOUND`, `INVALID_FETCH_SESSION_EPOCH` or `FETCH_SESSION_TOPIC_ID_ERROR`. The
    /// response then has this error, session id 0 and no topics. A session that would need too much memory is
    /// removed, and the request gets `FETCH_SESSION_ID_NOT_FOUND`.
    pub(crate) fn begin(
        &self,
        request: &SessionRequest,
        requested: Vec<PartitionRequest>,
        forgotten: &[PartitionKey],
        image: &Image,
    ) -> Result<FetchPlan, ErrorCode> {
        let entry = self.find(request);
        if request.epoch == INITIAL_EPOCH || request.epoch == FINAL_EPOCH {
            if let Some(entry) = entry {
                self.remove(&entry);
            }
            let mode = if request.epoch == FINAL_EPOCH { Mode::Sessionless } else { Mode::Full };
            return Ok(FetchPlan { mode, partitions: last_of_each(requested), watch: None });
        }
        let entry = entry.ok_or(ErrorCode::FETCH_SESSION_ID_NOT_FOUND)?;
        let mut locked = entry.lock();
        let session = locked.as_mut().ok_or(ErrorCode::FETCH_SESSION_ID_NOT_FOUND)?;
        session.check(request)?;
        if !self.reserve(&entry, session.bytes_with(&requested)) {
            drop(locked);
            self.remove(&entry);
            return Err(ErrorCode::FETCH_SESSION_ID_NOT_FOUND);
        }
        session.change(requested, forgotten, image);
        self.record_size(&entry, session.size(), session.bytes());
        if session.size() == 0 {
            drop(locked);
            self.remove(&entry);
            return Ok(FetchPlan { mode: Mode::Sessionless, partitions: Vec::new(), watch: None });
        }
        entry.set_last_used(request.now);
        let epoch = session.advance(request, self.limits.full_check_interval_ms);
        let (requested, watch) = session.partitions_to_read();
        drop(locked);
        Ok(FetchPlan {
            mode: Mode::Incremental(SessionRef { entry, epoch }),
            partitions: requested,
            watch: Some(watch),
        })
    }

    /// Ends the session of a request.
    pub(crate) fn end(&self, session: &SessionRef) {
        self.remove(&session.entry);
    }

    /// Removes a session. Returns false if it was already removed.
    fn remove(&self, entry: &SessionEntry) -> bool {
        let mut locked = entry.lock();
        let Some(session) = locked.take() else { return false };
        self.table.write().remove(&entry.id);
        self.record_size(entry, 0, 0);
        self.counts.sessions.add(-1);
        drop(locked);
        drop(session);
        true
    }

    /// Sets the memory reserved for a session. Returns false if that would exceed a limit. The caller must
    /// hold the session's lock, unless the session is new.
    fn reserve(&self, entry: &SessionEntry, bytes: usize) -> bool {
        let before = entry.bytes();
        if bytes == before {
            return true;
        }
        let change = |all: usize| Some(all - before + bytes).filter(|all| *all <= self.limits.bytes);
        let fits = bytes <= MAX_SESSION_BYTES
            && self.bytes.try_update(Ordering::Relaxed, Ordering::Relaxed, change).is_ok();
        if fits {
            entry.set_bytes(bytes);
        }
        fits
    }

    /// Records the number of partitions in a session, and releases its reserved memory beyond `bytes`.
    fn record_size(&self, entry: &SessionEntry, partitions: usize, bytes: usize) {
        self.reserve(entry, bytes);
        let before = entry.replace_size(partitions);
        if partitions != before {
            self.counts.partitions.add(partitions as i64 - before as i64);
        }
    }
}

/// Removes duplicate partitions, keeping the position of the first occurrence and the values of the last.
fn last_of_each(requested: Vec<PartitionRequest>) -> Vec<PartitionRequest> {
    merge_repeats(requested, |one| one.key.clone(), |first, last| *first = last)
}

#[cfg(test)]
mod attack_tests;
#[cfg(test)]
mod tests;
