//! Stores and rebuilds a replica's producer state, and finds aborted transactions for `read_committed`.
//!
//! Kafka keeps this data in `.snapshot` and `.txnindex` files. Ottla keeps it in memory, and saves it in the
//! log directory's RocksDB store at each periodic checkpoint ([`Replica::checkpoint_producers`]). Two rules
//! keep the cost from growing with the log:
//!
//! - Only the newest aborted transactions stay in memory, and older ones move to the RocksDB store. A query
//!   ([`Replica::aborted`]) combines both parts, which are divided at the offset `aborted_end`.
//! - A large snapshot of the producer state is rewritten only after the log has grown by a multiple of its
//!   size.
//!
//! After a truncation, the state is rebuilt from the last snapshot and the later batches
//! ([`Replica::replay_producers`]). If some of them are corrupt, the result is *incomplete*: it may lack
//! producers or abort markers, so it is never saved. It is rebuilt again once the batches have been repaired
//! from another replica.

mod memory;

use std::{
    ops::Range,
    sync::{Arc, atomic::Ordering},
};

use ottla_storage::{Log, StorageError};
use ottla_storage_core::{AbortedTransaction, ProducerTable};
use ottla_types::Offset;

use super::{LogLocation, ReplicaState};
use crate::{
    Replica,
    producer_state::{self, ABORTED_STEP},
};

/// Number of aborted transactions that stay in memory. Older ones move to the RocksDB store once there are
/// twice as many in total.
const KEPT_ABORTED: usize = 512;

/// A producer snapshot of up to this many bytes is rewritten at every checkpoint.
const CHEAP_SNAPSHOT: usize = 4 << 10;

/// A larger snapshot is rewritten after the log has grown by this multiple of its size. Startup has to replay
/// these bytes.
const GROWTH: usize = 20;

/// Aborted transactions that are only in memory.
struct InMemoryAborted {
    location: Arc<LogLocation>,
    /// The RocksDB store has the transactions whose markers are before this offset.
    end: Offset,
    newest: Vec<AbortedTransaction>,
}

impl ReplicaState {
    /// Hands a snapshot of the producer state to the log, for the next checkpoint.
    pub(crate) fn snapshot_producers(&mut self) {
        if let Some(log) = &mut self.log
            && !self.producer_state_incomplete
        {
            log.set_producer_snapshot(self.partition.log_end(), producer_state::snapshot_of(&self.partition));
            self.bytes_since_snapshot = 0;
        }
    }

    /// Writes the next chunk of older aborted transactions to the RocksDB store, and returns true if there
    /// may be more. Once the store has all of them, removes them from memory.
    fn store_aborted(&mut self) -> Result<bool, StorageError> {
        let (Some(log), Some(producers)) = (&mut self.log, self.partition.producers_mut()) else {
            return Ok(false);
        };
        let all = producers.all_aborted();
        let stored_end = log.reader().aborted_end();
        if all.len() < 2 * KEPT_ABORTED || self.producer_state_incomplete {
            return Ok(false);
        }
        // Of the transactions that are due to leave memory, select those that the RocksDB store lacks.
        let older = &all[..all.len() - KEPT_ABORTED];
        let unstored = &older[older.partition_point(|stored| stored.last_offset < stored_end)..];
        if unstored.is_empty() {
            producers.release_aborted(stored_end);
            return Ok(false);
        }
        log.store_aborted(&unstored[..unstored.len().min(ABORTED_STEP)]).map(|()| true)
    }
}

impl Replica {
    /// Rebuilds the producer state from the log. If some batches cannot be read, sets `is_incomplete` and
    /// requests a repair.
    pub(crate) fn replay_producers(&self, log: &Log, is_incomplete: &mut bool) -> ProducerTable {
        let dir = &self.location().dir;
        let (producers, error) = dir.activity.run_long(|| producer_state::replay(log, &dir.producer_memory));
        *is_incomplete = error.is_some();
        // A skipped batch may have been an abort marker. While this flag is set, `read_committed` fetches
        // fail, because they could expose aborted records.
        self.may_lack_aborts.store(*is_incomplete && producers.has_transactions(), Ordering::Release);
        if let Some(error) = error {
            dir.fail(&error);
            dir.report_failed_read(self.id(), error.unreadable_segment().unwrap_or(Offset::MAX));
        }
        producers
    }

    /// Rebuilds the producer state if corrupt batches were skipped the last time. Returns true if it is now
    /// complete.
    pub(crate) fn complete_producers(&self) -> bool {
        self.change(|state, effects| {
            let (true, Some(log)) = (state.producer_state_incomplete, &state.log) else { return true };
            let producers = self.replay_producers(log, &mut state.producer_state_incomplete);
            state.partition.set_producers(producers);
            effects.view_changed = true;
            !state.producer_state_incomplete
        })
    }

    /// Moves older aborted transactions from memory to the RocksDB store.
    pub(crate) fn store_aborted(&self) {
        loop {
            match self.with(ReplicaState::store_aborted) {
                Ok(true) => {}
                Err(error) if !error.is_disk_full() => return self.handle_storage_error(&error),
                Ok(false) | Err(_) => return,
            }
        }
    }

    /// Prepares the producer state for a checkpoint.
    pub(crate) fn checkpoint_producers(&self) {
        self.store_aborted();
        self.with(|state| {
            let size = state.partition.producers().snapshot_size();
            let lacks_snapshot = state.log.as_ref().is_some_and(|log| log.producer_snapshot().is_none());
            if size <= CHEAP_SNAPSHOT || lacks_snapshot || state.bytes_since_snapshot >= GROWTH * size {
                state.snapshot_producers();
            }
        });
    }

    /// Returns the aborted transactions with records in `offsets`, ordered by the offsets of their markers.
    /// `None` if the RocksDB store fails, or if the log has been moved or removed in the meantime.
    pub(crate) fn aborted(&self, offsets: Range<Offset>) -> Option<Vec<AbortedTransaction>> {
        let newest = self.peek(|state| self.newest_aborted(state, &offsets));
        self.with_stored_aborted(offsets, newest)
    }

    /// Same as [`aborted`](Self::aborted), for the holder of the lock.
    pub(crate) fn aborted_in(
        &self,
        state: &ReplicaState,
        offsets: Range<Offset>,
    ) -> Option<Vec<AbortedTransaction>> {
        let newest = self.newest_aborted(state, &offsets);
        self.with_stored_aborted(offsets, newest)
    }

    /// Collects the aborted transactions in `offsets` that the RocksDB store does not have.
    fn newest_aborted(&self, state: &ReplicaState, offsets: &Range<Offset>) -> InMemoryAborted {
        let location = Arc::clone(&self.location());
        let end = location.reader.aborted_end();
        let newest = state.partition.producers().aborted(offsets.start.max(end), offsets.end).collect();
        InMemoryAborted { location, end, newest }
    }

    /// Prepends the older aborted transactions from the RocksDB store to `newest`.
    fn with_stored_aborted(
        &self,
        offsets: Range<Offset>,
        newest: InMemoryAborted,
    ) -> Option<Vec<AbortedTransaction>> {
        let InMemoryAborted { location, end, newest } = newest;
        if offsets.start >= end {
            return Some(newest);
        }
        let stored = location
            .dir
            .ok_or_fail(location.dir.activity.run_read(|| location.reader.aborted(offsets, end)))?;
        // If the log was moved or removed during the query, the stored part cannot be trusted.
        (!location.reader.is_removed()).then(|| [stored, newest].concat())
    }
}
