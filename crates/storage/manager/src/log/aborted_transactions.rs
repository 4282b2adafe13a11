//! The index of older aborted transactions, the counterpart of Kafka's `.txnindex` files.
//!
//! Each transaction is written to the index store (RocksDB) once, keyed by the offset of its abort marker,
//! and is deleted together with the segment that contains the marker.

use std::ops::{ControlFlow, Range};

use ottla_storage_core::AbortedTransaction;
use ottla_types::Offset;

use crate::{
    error::StorageError,
    log::{Log, reader::LogReader},
    names,
    store::{Family, codec::Reader},
};

impl Log {
    /// Adds aborted transactions to the store, so that producer snapshots no longer need to contain them.
    /// `aborted` must be ordered by marker offset. Transactions that are already stored are ignored.
    ///
    /// # Errors
    /// [`StorageError`] if the disk is full or the store fails.
    pub fn store_aborted(&mut self, aborted: &[AbortedTransaction]) -> Result<(), StorageError> {
        let reader = &self.reader;
        let end = self.reader.aborted_end();
        let new = &aborted[aborted.partition_point(|known| known.last_offset < end)..];
        let Some(last) = new.last() else { return Ok(()) };
        let key = |offset| names::aborted_key(self.partition(), offset);
        let mut changes = reader.shared.store.changes();
        // Entries at or after `end` describe batches that a truncation or a power failure has removed.
        if reader.shared.store.last(Family::Index, &key(end), &key(Offset::MAX))?.is_some() {
            changes.delete_range(Family::Index, &key(end), &key(Offset::MAX));
        }
        for transaction in new {
            let value = [transaction.producer_id, transaction.first_offset, transaction.last_stable_offset]
                .map(i64::to_le_bytes);
            changes.put(Family::Index, &key(transaction.last_offset), value.as_flattened());
        }
        crate::check_free_space(&reader.shared.path, changes.size_in_bytes() as u64)?;
        changes.commit()?;
        reader.state.write().aborted_end = last.last_offset + 1;
        reader.mark_dirty();
        Ok(())
    }

    /// Deletes stored aborted transactions by their first offsets, which must be sorted.
    ///
    /// # Errors
    /// [`StorageError`] if the store fails.
    pub fn forget_aborted(&mut self, first_offsets: &[Offset]) -> Result<(), StorageError> {
        let Some((first, last)) = first_offsets.first().zip(first_offsets.last()) else { return Ok(()) };
        let mut changes = self.reader.shared.store.changes();
        for transaction in self.reader.aborted(*first..last + 1, self.reader.aborted_end())? {
            if first_offsets.binary_search(&transaction.first_offset).is_ok() {
                changes.delete(Family::Index, &names::aborted_key(self.partition(), transaction.last_offset));
            }
        }
        if changes.is_empty() { Ok(()) } else { changes.commit() }
    }
}

impl LogReader {
    /// Returns the offset below which all aborted transactions are in the store, going by the offsets of
    /// their markers.
    #[must_use]
    pub fn aborted_end(&self) -> Offset {
        self.state.read().aborted_end
    }

    /// Returns the stored aborted transactions with records in `offsets`, ordered by marker offset. `end` is
    /// a result of [`aborted_end`](Self::aborted_end); transactions whose markers are at or after it are left
    /// out.
    ///
    /// # Errors
    /// [`StorageError`] if the store fails.
    pub fn aborted(
        &self,
        offsets: Range<Offset>,
        end: Offset,
    ) -> Result<Vec<AbortedTransaction>, StorageError> {
        let mut found = Vec::new();
        if offsets.start >= end {
            return Ok(found);
        }
        let [from, to] = [offsets.start, end].map(|offset| names::aborted_key(self.partition(), offset));
        self.shared.store.scan(Family::Index, &from, &to, |key, value| {
            let Some(transaction) = decode(key, value) else { return ControlFlow::Continue(()) };
            found.extend((transaction.first_offset < offsets.end).then_some(transaction));
            // Transactions that end later have no records below this last stable offset.
            if transaction.last_stable_offset < offsets.end {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        })?;
        Ok(found)
    }
}

fn decode(key: &[u8], value: &[u8]) -> Option<AbortedTransaction> {
    let last_offset = Offset::from_be_bytes(*key.last_chunk()?);
    let mut value = Reader(value);
    let producer_id = value.i64()?;
    let first_offset = value.i64()?;
    let last_stable_offset = value.i64()?;
    Some(AbortedTransaction { producer_id, first_offset, last_offset, last_stable_offset })
}
