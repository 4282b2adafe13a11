//! Limits the in-flight window of a share partition, that is, how far deliveries run ahead of the first
//! unfinished record (ADR 0063). A fetch checks these limits before it *opens* a log batch, which adds the
//! batch's records to the window.
//!
//! In Kafka, the window spans at most `share.partition.max.record.locks` offsets, so one slow record stalls
//! the partition. That is also the default here. A group can instead count only its open (unfinished)
//! records, which it always does if it uses a retry backoff or per-key ordering. The lock limit then applies
//! to the *active* records: the open ones that wait neither for a backoff nor for an earlier record with
//! their key. Because the window can now be arbitrarily long, it needs further limits:
//!
//! - The share coordinator can persist only a bounded number of *state batches* (offset ranges with one state
//!   and delivery count). It needs one for each range of finished records, and at most one for each open
//!   record that has been delivered. Only a first delivery can increase that sum, so checking it there
//!   guarantees that the state can always be persisted.
//! - Per-key ordering keeps one entry for each *key run*, a range of consecutive records with the same key.
//!   The key runs and the records that wait for their key are limited in number.
//! - When the broker has no more memory for waiting records, they count against the lock limit again.

use ottla_share_state::state::MAX_BATCHES;
use ottla_types::Offset;

use super::{
    MAX_ACTIVE_RECORDS, SharePartition,
    entry::{Entry, State},
    records::length,
};

/// Once there are this many state batches or key runs, no further log batch is opened.
const MAX_STATE_ENTRIES: i64 = 40_000;
/// Number of records by which the last log batch may exceed [`MAX_STATE_ENTRIES`]. Its remainder is opened
/// later.
const LAST_BATCH_ALLOWANCE: i64 = 4_000;
/// Once there are this many state batches, only the record at the start offset may get a first delivery.
const MAX_STORED_BATCHES: i64 = MAX_BATCHES as i64 - 2_000;
/// Once this many records are blocked by their key, no further log batch is opened.
const MAX_BLOCKED: i64 = 1_000_000;
/// Estimated memory in bytes of one range of records, or of one key run.
const ENTRY_BYTES: usize = 136;

/// A limit that prevents new records from being delivered to any member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WindowLimit {
    /// `share.partition.max.record.locks`, as a span of offsets from the start offset.
    Span,
    /// `share.partition.max.record.locks`, as a number of active records.
    Locks,
    /// The limits for records that wait for a retry or for their key.
    Waiting,
    /// The broker's memory for such records.
    Memory,
}

/// The first open record of a key for which other records wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BlockingKey {
    /// The record's offset.
    pub offset: Offset,
    /// Number of records that wait.
    pub waiting: i64,
    /// True if a delivery of the record has failed.
    pub has_failed: bool,
}

/// Diagnostics that explain why a share partition advances slowly.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DeliveryDiagnostics {
    /// Records that members hold.
    pub held: i64,
    /// Records that are waiting for a redelivery or are being redelivered.
    pub retries: i64,
    /// The key for which most records wait.
    pub key: Option<BlockingKey>,
    /// The limit that is reached, unless a fetch or the end of a write would bring progress.
    pub limit: Option<WindowLimit>,
}

impl SharePartition {
    /// Returns the estimated memory in bytes.
    #[must_use]
    pub fn memory(&self) -> usize {
        let stats = self.stats();
        // Keys are not persisted. After a load, fetches must read the keys of all open records even if no
        // memory is free, so count that memory in advance.
        let lacks_keys = self.keys.as_ref().is_some_and(|keys| self.first_open(keys.known_end).is_some());
        let expected_runs = if lacks_keys { stats.open.min(MAX_STATE_ENTRIES) as usize } else { 0 };
        (stats.ranges + self.key_runs().max(expected_runs)) * ENTRY_BYTES
    }

    /// True if more records are open than the lock limit allows, so that the share partition depends on the
    /// memory for waiting records.
    #[must_use]
    pub fn needs_memory(&self) -> bool {
        self.settings.lets_records_wait() && self.stats().open > self.settings.max_locks
    }

    /// Sets whether the state may grow. If not, waiting records count against the lock limit like active
    /// ones.
    pub fn set_has_memory(&mut self, has_memory: bool) {
        self.has_memory = has_memory;
    }

    /// Returns diagnostics for operators. The cost grows with the number of active records and of keys.
    #[must_use]
    pub fn diagnostics(&self) -> DeliveryDiagnostics {
        let count_active = |test: fn(&Entry) -> bool| -> i64 {
            self.records.active().filter(|(_, entry)| test(entry)).map(|(offsets, _)| length(offsets)).sum()
        };
        let busiest =
            self.keys.as_ref().and_then(|keys| keys.blocking_records().max_by_key(|(_, waiting)| *waiting));
        let has_failed = |offset| self.records.entry_at(offset).is_some_and(|(_, entry)| entry.has_failed());
        let (capacity, limit) = self.tightest_limit();
        // A full window is not reported if a finished record is about to be persisted, or if a fetch could
        // still acquire a record.
        let can_progress = count_active(|entry| matches!(entry.state, State::Finished(_))) > 0
            || self
                .records
                .active()
                .any(|(_, entry)| entry.is_deliverable() && !self.lacks_lock(entry.delivery_count));
        DeliveryDiagnostics {
            held: self.records.held(),
            retries: self.stats().waiting
                + count_active(|entry| entry.has_failed() && !matches!(entry.state, State::Archiving(_))),
            key: busiest.map(|(offset, waiting)| BlockingKey {
                offset,
                waiting,
                has_failed: has_failed(offset),
            }),
            limit: (capacity <= 0 && !can_progress).then_some(limit),
        }
    }

    /// Returns the number of further records that all limits allow.
    pub(super) fn remaining_capacity(&self) -> i64 {
        self.tightest_limit().0
    }

    /// Returns the number of records that one batch may open, if there is any
    /// [`remaining_capacity`](Self::remaining_capacity).
    pub(super) fn batch_capacity(&self) -> i64 {
        (MAX_ACTIVE_RECORDS - self.active_records())
            .min(MAX_STATE_ENTRIES + LAST_BATCH_ALLOWANCE - self.state_entries())
    }

    /// Returns how many deliverable records with the delivery count `count` may be acquired at `offset`
    /// without making the state too large to persist.
    pub(super) fn max_storable(&self, offset: Offset, count: i16) -> i64 {
        if count > 0 {
            return MAX_ACTIVE_RECORDS;
        }
        // The record at the start offset is always allowed, because finishing it shrinks the state.
        (MAX_STORED_BATCHES - self.stored_batches())
            .clamp(i64::from(offset == self.records.start()), MAX_ACTIVE_RECORDS)
    }

    /// True if a redelivery must wait because all locks are in use. This needs its own check, because far
    /// more backoffs can have ended than there are locks.
    pub(super) fn lacks_lock(&self, deliveries: i16) -> bool {
        deliveries > 0 && self.settings.lets_records_wait() && self.records.held() >= self.settings.max_locks
    }

    /// Returns the number of further records that may be opened, which can be negative, and the limit that
    /// determines this number.
    fn tightest_limit(&self) -> (i64, WindowLimit) {
        let stats = self.stats();
        let max_locks = self.settings.max_locks.min(MAX_ACTIVE_RECORDS);
        if !self.settings.has_unbounded_span() {
            (max_locks - (stats.end - stats.start), WindowLimit::Span)
        } else if self.state_entries() >= MAX_STATE_ENTRIES || stats.blocked >= MAX_BLOCKED {
            (0, WindowLimit::Waiting)
        } else if !self.has_memory && self.active_records() < max_locks {
            (max_locks - stats.open, WindowLimit::Memory)
        } else {
            (max_locks - self.active_records(), WindowLimit::Locks)
        }
    }

    fn active_records(&self) -> i64 {
        let stats = self.stats();
        stats.open - stats.waiting - stats.blocked
    }

    /// Returns an upper bound for the number of persisted state batches, whatever the outcome of the acquired
    /// records.
    fn stored_batches(&self) -> i64 {
        let stats = self.stats();
        // Adjacent finished ranges merge, so at most every second range is a finished one.
        stats.ranges as i64 / 2 + stats.delivered
    }

    fn state_entries(&self) -> i64 {
        self.stored_batches().max(self.key_runs() as i64)
    }

    fn key_runs(&self) -> usize {
        self.keys.as_ref().map_or(0, |keys| keys.runs())
    }
}
