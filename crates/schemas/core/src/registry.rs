//! The registry that the threads of a node share.

use std::{ops::Bound, sync::Arc};

use ottla_schema_format::Invalid;
use parking_lot::{RwLock, RwLockReadGuard};

use crate::{
    Append, Decision, IdReservations, Permissions, Request, Response, State, Stats, api::RequestContext,
    parse_limit::ParsePermit, parsed::Cache,
};

/// The node information and the limits that a registry is configured with.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The id that `/v1/metadata/id` shows.
    pub cluster_id: String,
    /// The version that `/v1/metadata/version` shows.
    pub version: String,
    /// The limit for [`Stats::bytes`]. Requests that would exceed it are refused, but records from the log
    /// are always applied.
    pub max_state_bytes: usize,
    /// The limit for the estimated memory of cached parsed schemas. Above it, the oldest ones are evicted.
    pub max_cache_bytes: usize,
}

/// A node's in-memory copy of `_schemas`, and the API that is served from it.
///
/// A request holds the lock only while it copies pointers, not while it parses and compares schemas. Records
/// may therefore be applied between two of its reads. This is safe for writes, because the log then ends
/// after the offset on which the decision was based, and the append is rejected.
pub struct Registry {
    pub(crate) settings: Settings,
    pub(crate) cache: Cache,
    state: RwLock<State>,
}

impl Registry {
    /// Returns a registry that answers from a loaded state.
    pub fn new(settings: Settings, state: State) -> Self {
        Self { cache: Cache::new(&settings), settings, state: RwLock::new(state) }
    }

    /// Applies a record, as [`State::apply`] does.
    ///
    /// If the driver finds a gap in the offsets after the initial load, compaction has overtaken it. It may
    /// have missed a tombstone and must reload the topic. Gaps during a load are normal, but a load must take
    /// less time than `delete.retention.ms`.
    pub fn apply(&self, offset: i64, timestamp: i64, key: Option<&[u8]>, value: Option<&[u8]>) {
        self.state.write().apply(offset, timestamp, key, value);
    }

    /// Advances the end offset past offsets that have no record to apply, such as those of a control batch.
    pub fn advance_to(&self, offset: i64) {
        self.state.write().advance_to(offset);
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

    /// Returns the subject and the number of each version, including the soft-deleted ones.
    pub fn all_versions(&self) -> Vec<(Arc<str>, i32)> {
        let state = self.state();
        let versions = state.versions.subjects(Bound::Unbounded).flat_map(|(_, versions)| versions);
        versions.map(|version| (version.subject.clone(), version.number)).collect()
    }

    /// Parses a version without caching it, and returns the reason if that fails.
    pub fn parse_error(&self, subject: &str, number: i32) -> Option<Invalid> {
        let version = self.state().versions.get(subject, number)?.clone();
        let permit = ParsePermit::default();
        let source = self.source(version.context(), &version.content).0;
        source.and_then(|source| self.cache.limit.parse(&source, &permit)).err()
    }

    /// The fast path: answers a request within microseconds, without catching up with the log.
    ///
    /// It handles successful lookups by id or GUID, and requests that do not depend on the state. If it
    /// returns `None`, the driver catches up and calls [`decide`](Self::decide) on a blocking thread.
    pub fn try_fast_path(&self, request: &Request, permissions: &dyn Permissions) -> Option<Response> {
        RequestContext::new(self, request, permissions).try_fast_path()
    }

    /// Handles any request without changing the state. This may spend seconds parsing and comparing schemas.
    ///
    /// `reservations` may be stale, in which case the controller rejects the reservation of a new id.
    pub fn decide(
        &self,
        request: &Request,
        permissions: &dyn Permissions,
        reservations: &IdReservations,
    ) -> Decision {
        match RequestContext::new(self, request, permissions).decide(reservations) {
            Ok(Decision::Append(append)) => match reservations.check() {
                Ok(()) => Decision::Append(self.state().next_maintenance(reservations).unwrap_or(append)),
                Err(unreadable) => Decision::Respond(unreadable.into()),
            },
            Ok(Decision::Respond(response)) | Err(response) => Decision::Respond(response),
        }
    }

    /// Returns the next maintenance write: the reservations and tombstones that are missing after a takeover
    /// from another registry, or after a restore.
    ///
    /// The driver stores it and calls this again. [`decide`](Self::decide) also returns pending maintenance
    /// writes ahead of any change.
    pub fn next_maintenance(&self, reservations: &IdReservations) -> Option<Append> {
        reservations.check().ok()?;
        self.state().next_maintenance(reservations)
    }

    pub(crate) fn state(&self) -> RwLockReadGuard<'_, State> {
        self.state.read()
    }
}
