//! The registry that the threads of a node share.

use std::sync::{PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use crate::{
    Append, Decision, Notes, Request, Response, Rights, State, Stats, api::Call, note, parsed::Cache,
};

/// The facts and limits that a registry gets from its node.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The id that `/v1/metadata/id` shows.
    pub cluster_id: String,
    /// The version that `/v1/metadata/version` shows.
    pub version: String,
    /// Maximum of [`Stats::bytes`]. Requests that would add more are refused. Records are always applied.
    pub max_state_bytes: usize,
    /// Maximum estimated bytes of parsed schemas. Beyond them, the oldest ones are dropped.
    pub max_cache_bytes: usize,
}

/// A copy of the topic, with the API on top.
///
/// A request holds the lock only to copy pointers, and parses and compares without it. Records may be applied
/// between two such looks. The log then ends later than the decision has seen it, and refuses the append.
pub struct Registry {
    pub(crate) settings: Settings,
    pub(crate) cache: Cache,
    state: RwLock<State>,
}

impl Registry {
    /// Returns a registry that answers from a loaded state.
    pub fn new(settings: Settings, state: State) -> Self {
        Self { cache: Cache::new(settings.max_cache_bytes), settings, state: RwLock::new(state) }
    }

    /// Applies a record, as [`State::apply`] does.
    ///
    /// A loaded copy that meets a gap between offsets was overtaken by compaction. It may have missed a
    /// tombstone, so the driver must load anew. Gaps during a load are normal, but a load must take less time
    /// than `delete.retention.ms`.
    pub fn apply(&self, offset: i64, timestamp: i64, key: Option<&[u8]>, value: Option<&[u8]>) {
        self.state_mut().apply(offset, timestamp, key, value);
    }

    /// Notes that no record before `offset` is left to apply, as after a control batch.
    pub fn advance_to(&self, offset: i64) {
        self.state_mut().advance_to(offset);
    }

    /// Returns the offset after the last applied record.
    pub fn end_offset(&self) -> i64 {
        self.state().end_offset()
    }

    /// Returns the counts and the memory of the state.
    pub fn stats(&self) -> Stats {
        self.state().stats()
    }

    /// Returns the estimated bytes of the parsed schemas.
    pub fn cache_bytes(&self) -> usize {
        self.cache.bytes()
    }

    /// Answers a light request within microseconds, without a need to catch up.
    ///
    /// Light requests are successful lookups by id or GUID, and those that do not depend on the state. With
    /// `None`, the driver catches up, and calls [`decide`](Self::decide) on a blocking thread.
    pub fn answer_quickly(&self, request: &Request, rights: &dyn Rights) -> Option<Response> {
        Call::new(self, request, rights).answer_quickly()
    }

    /// Decides any request, and changes nothing. It may parse and compare schemas for seconds.
    ///
    /// The notes may be out of date. The controller then refuses the note for a new id.
    pub fn decide(&self, request: &Request, rights: &dyn Rights, notes: &Notes) -> Decision {
        match Call::new(self, request, rights).decide(notes) {
            Ok(Decision::Append(append)) => match note::check(notes) {
                Ok(()) => Decision::Append(self.state().upkeep(notes).unwrap_or(append)),
                Err(unreadable) => Decision::Respond(unreadable.into()),
            },
            Ok(Decision::Respond(response)) | Err(response) => Decision::Respond(response),
        }
    }

    /// Returns records or notes that keep ids safe after a takeover, a loss of records, or a restore.
    ///
    /// The driver appends them, and asks again. [`decide`](Self::decide) also returns them before any change.
    pub fn upkeep(&self, notes: &Notes) -> Option<Append> {
        note::check(notes).ok()?;
        self.state().upkeep(notes)
    }

    pub(crate) fn state(&self) -> RwLockReadGuard<'_, State> {
        self.state.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn state_mut(&self) -> RwLockWriteGuard<'_, State> {
        self.state.write().unwrap_or_else(PoisonError::into_inner)
    }
}
