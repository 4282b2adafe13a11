//! The state of idempotent and transactional producers, like Kafka's `ProducerStateManager`.
//!
//! Each log has a [`ProducerTable`], which is stored in snapshots and rebuilt by replaying the batches after
//! the newest one. This file converts between the table and the log, and `memory` keeps the tables of all
//! partitions within the memory budget. Both are needed at startup, before any replica exists.

mod memory;

use bytes::Bytes;
use ottla_records::{Batch, BatchHeader};
use ottla_replica_core::Partition;
use ottla_storage::{Log, ReadError, StorageError};
use ottla_storage_core::{BatchInfo, ProducerTable, TransactionEnd};

pub(crate) use self::memory::ProducerMemory;

/// Maximum number of aborted transactions that are written to the RocksDB store at a time, while the
/// partition is locked.
pub(crate) const ABORTED_STEP: usize = 4096;

/// Serializes a snapshot of a partition's producer state. Empty if there are no producers.
pub(crate) fn snapshot_of(partition: &Partition) -> Bytes {
    snapshot(partition.producers())
}

pub(crate) fn snapshot(producers: &ProducerTable) -> Bytes {
    if producers.is_blank() { Bytes::new() } else { producers.snapshot() }
}

/// Parses a snapshot. `None` if it is corrupt, in which case the log must be replayed instead.
pub(crate) fn from_snapshot(bytes: &[u8]) -> Option<ProducerTable> {
    if bytes.is_empty() {
        return Some(ProducerTable::default());
    }
    let table = ProducerTable::from_snapshot(bytes);
    table.inspect_err(|error| tracing::warn!("{error}: the log is read from its start instead")).ok()
}

/// Applies a batch of the log to the producer state. The log does not store the time of an append, so the
/// batch's largest timestamp is used instead, as in Kafka. It is not capped at the node's clock, which may be
/// far behind at startup.
pub(crate) fn replay_batch(producers: &mut ProducerTable, header: &BatchHeader, control: Option<&Batch>) {
    let batch_info = BatchInfo::from(header);
    let appended = batch_info.max_timestamp;
    if !batch_info.control {
        producers.record(&batch_info, appended);
    } else if let Some(end) = control.and_then(TransactionEnd::of) {
        producers.record_end(&batch_info, end, appended);
    }
}

/// Rebuilds the producer state of a log from its newest valid snapshot and the batches after it. Skips
/// batches that cannot be read, and returns the first error along with the state.
pub(crate) fn replay(log: &Log, memory: &ProducerMemory) -> (ProducerTable, Option<StorageError>) {
    let mut reservation = memory.for_loading().new_reservation();
    let reader = log.reader();
    let mut error = None;
    // Begin with the newest snapshot, or else with the producer state that was saved for the log start. If
    // the chosen one is corrupt, replay the whole log into an empty table.
    let mut snapshot_at_log_start =
        || reader.producers_at_start().map_err(|failure| error = Some(failure)).ok()?;
    let snapshot = log.producer_snapshot().or_else(|| Some((reader.log_start(), snapshot_at_log_start()?)));
    let restored = snapshot.and_then(|(offset, bytes)| Some((offset, from_snapshot(&bytes)?)));
    let (from, mut producers) = restored.unwrap_or((reader.log_start(), ProducerTable::default()));
    let mut next_offset = from.max(reader.log_start());
    let mut batches = reader.batches_from(next_offset);
    while let Some(batch) = batches.next() {
        match batch {
            Ok(batch) => {
                next_offset = batch.header.next_offset();
                replay_batch(&mut producers, &batch.header, Some(&batch));
                memory.count(&mut producers, &mut reservation);
            }
            Err(ReadError::StorageError(failure)) => {
                error = error.or(Some(failure));
                // Continue after the corrupt range. If no such range is known, the rest of the log cannot be
                // read.
                let Some(corruption) =
                    reader.corruption().into_iter().find(|corruption| corruption.offsets.end > next_offset)
                else {
                    break;
                };
                next_offset = corruption.offsets.end;
                batches = reader.batches_from(next_offset);
            }
            Err(ReadError::OutOfRange { .. }) => break,
        }
    }
    (producers, error)
}
