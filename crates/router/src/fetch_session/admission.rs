//! Creates fetch sessions (KIP-227), evicting others if necessary.
//!
//! The Fetch handler calls [`FetchSessions::create`] after it has read the partitions of a request that asks
//! for a new session. Both the total memory of the sessions and their number (the *slots* of Kafka's session
//! cache) are limited, so a new session first needs memory (`free_memory`) and then a slot (`free_slot`). If
//! eviction cannot provide both, the client gets session id 0, and has to list all its partitions in each
//! request.

use std::sync::Arc;

use ottla_metadata::Image;
use ottla_net::blocking::lock;
use ottla_types::Millis;
use tracing::warn;

use super::{FetchSessions, MAX_SESSION_BYTES, PartitionRequest, ReadSummary, SessionEntry, SessionRequest};

/// Age in milliseconds at which a session may be evicted by a larger one. A session that has been idle this
/// long may be evicted by any session.
pub(super) const EVICTION_MS: i64 = 120_000;
/// Minimum time in milliseconds between two warnings, because a client without a session asks for one in
/// every request.
const WARNING_MS: i64 = 60_000;

/// State that only new sessions need.
#[derive(Debug)]
pub(super) struct Admission {
    /// State of the generator for session ids.
    seed: u64,
    last_warning: Option<Millis>,
}

impl Admission {
    pub(super) fn new(seed: u64) -> Self {
        Self { seed, last_warning: None }
    }

    /// Returns a random number that is not negative (splitmix64).
    fn random(&mut self) -> i32 {
        self.seed = self.seed.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut mixed = self.seed;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        ((mixed ^ (mixed >> 31)) >> 33) as i32
    }

    /// True at most once per [`WARNING_MS`]. Records the time when it returns true.
    fn should_warn(&mut self, now: Millis) -> bool {
        let is_due = self.last_warning.is_none_or(|warned| now.since(warned) >= WARNING_MS);
        if is_due {
            self.last_warning = Some(now);
        }
        is_due
    }
}

impl FetchSessions {
    /// Creates a session from a full fetch request and its results. Returns the session id, or 0 if there is
    /// no slot or memory for it.
    pub(crate) fn create(
        &self,
        request: &SessionRequest,
        requested: &[PartitionRequest],
        results: impl Iterator<Item = ReadSummary>,
        image: &Image,
    ) -> i32 {
        let Some(entry) = self.admit(request, requested) else { return 0 };
        let mut locked = entry.lock();
        let Some(session) = locked.as_mut() else { return 0 };
        session.fill(requested, results, image);
        self.record_size(&entry, session.size(), session.bytes());
        entry.id
    }

    /// Adds an empty session, and reserves the memory for these partitions.
    fn admit(&self, request: &SessionRequest, requested: &[PartitionRequest]) -> Option<Arc<SessionEntry>> {
        let bytes = requested.iter().map(|one| one.key.bytes()).sum();
        let mut admission = lock(&self.admission);
        if !self.free_memory(request, bytes) {
            let is_due = admission.should_warn(request.now);
            drop(admission);
            if is_due {
                self.warn(request, requested.len(), bytes);
            }
            return None;
        }
        let is_full = self.table.read().len() >= self.limits.slots;
        if is_full && !self.free_slot(request, requested.len()) {
            return None;
        }
        let mut ids = std::iter::repeat_with(|| admission.random());
        let id = ids.find(|id| *id > 0 && !self.table.read().contains_key(id))?;
        let entry = Arc::new(SessionEntry::new(id, request));
        // Existing sessions grow without taking the admission lock, so the memory that was freed above may be
        // in use again.
        self.reserve(&entry, bytes).then(|| {
            self.counts.sessions.add(1);
            self.table.write().insert(id, Arc::clone(&entry));
            entry
        })
    }

    fn warn(&self, request: &SessionRequest, partitions: usize, bytes: usize) {
        let SessionRequest { client_id, owner, .. } = request;
        let remedy = if bytes > MAX_SESSION_BYTES {
            ""
        } else {
            ", or give the node more memory (ottla.memory.bytes)"
        };
        warn!(
            "Client {client_id:?} of {} at {} gets no fetch session, because its {partitions} partitions need {bytes} \
             bytes. Sessions use {} of {} bytes. The client has to list all partitions in each request. \
             Assign it fewer partitions{remedy}",
            owner.principal,
            owner.host,
            self.bytes(),
            self.limits.bytes,
        );
    }

    /// Frees a slot for a session of `size` partitions, following Kafka's rules. Evicts the least recently
    /// used session if it has been idle long enough, and otherwise a smaller session that is old enough,
    /// preferring those of consumers.
    fn free_slot(&self, request: &SessionRequest, size: usize) -> bool {
        let SessionRequest { follower, now, .. } = *request;
        let table = self.table.read();
        let idle = table.values().min_by_key(|entry| (entry.last_used(), entry.id));
        let victim = match idle {
            Some(entry) if now.since(entry.last_used()) > EVICTION_MS => Some(entry),
            _ => table
                .values()
                .filter(|entry| now.since(entry.created) > EVICTION_MS || (follower && !entry.follower))
                .min_by_key(|entry| (entry.follower, entry.size(), entry.created, entry.id))
                .filter(|entry| (entry.follower, entry.size()) < (follower, size)),
        };
        let victim = victim.cloned();
        drop(table);
        victim.inspect(|victim| self.evict(victim)).is_some()
    }

    /// Evicts idle sessions, largest first, until a new one of this size fits. A follower may also evict
    /// active consumer sessions. Returns false if that is not enough.
    fn free_memory(&self, request: &SessionRequest, bytes: usize) -> bool {
        if bytes > MAX_SESSION_BYTES.min(self.limits.bytes) {
            return false;
        }
        let is_removable = |entry: &&Arc<SessionEntry>| {
            request.now.since(entry.last_used()) > EVICTION_MS || (request.follower && !entry.follower)
        };
        while self.bytes() + bytes > self.limits.bytes {
            let table = self.table.read();
            let victim = table.values().filter(is_removable).max_by_key(|entry| (entry.bytes(), entry.id));
            let Some(victim) = victim.cloned() else { return false };
            drop(table);
            self.evict(&victim);
        }
        true
    }

    fn evict(&self, victim: &SessionEntry) {
        if self.remove(victim) {
            self.counts.evictions.add(1);
        }
    }
}
