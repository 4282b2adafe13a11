//! Snapshots of the producer table, which save startup from reading the whole log.
//!
//! The format is version 2, with big-endian numbers:
//! - `u8` version
//! - `u32` number of producers. They are sorted, and each is [packed] with the previous one as its base.
//! - `u32` number of unused entries of 16 bytes, which only earlier builds wrote.
//! - `u32` number of ended transactions whose marker is not replicated. Each has `i64` first and last offset.
//! - `u32` number of aborted transactions. Each has `i64` producer id, first, last and last stable offset.

use bytes::{Buf, BufMut, Bytes, BytesMut};

use super::{
    AbortedTransaction, ProducerTable,
    entry::ProducerState,
    packed::{self, DeltaBase, Packed},
};

const VERSION: u8 = 2;
// Sizes in bytes of one item of each list. For a packed producer, this is the minimum.
const PACKED_MIN: usize = 4;
const UNUSED: usize = 16;
const UNREPLICATED: usize = 16;
const ABORTED: usize = 32;

/// Error for a snapshot that cannot be used. The log must then be read from its start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SnapshotError {
    /// The snapshot has an unknown version.
    #[error("producer snapshot of unknown version {0}")]
    Version(u8),
    /// The snapshot is malformed. For example, its length does not match the counts in it.
    #[error("producer snapshot is corrupt")]
    Corrupt,
}

impl ProducerTable {
    /// Returns the size of [`snapshot`](Self::snapshot), roughly, in bytes.
    pub fn snapshot_size(&self) -> usize {
        self.producers.size() + self.transactions.aborted.len() * ABORTED
    }

    /// Encodes the whole table. Equal tables produce identical bytes.
    pub fn snapshot(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(64 + self.snapshot_size());
        out.put_u8(VERSION);
        put_count(&mut out, self.len());
        let mut base = DeltaBase::default();
        for (id, producer) in self.iter() {
            out.put_slice(Packed::new(base, id, &producer).as_slice());
            base = DeltaBase::of(id, &producer);
        }
        // The list of unused entries is always empty.
        put_count(&mut out, 0);
        put_count(&mut out, self.transactions.unreplicated.len());
        for (first, last) in &self.transactions.unreplicated {
            out.put_i64(*first);
            out.put_i64(*last);
        }
        put_count(&mut out, self.transactions.aborted.len());
        for ended in &self.transactions.aborted {
            out.put_i64(ended.producer_id);
            out.put_i64(ended.first_offset);
            out.put_i64(ended.last_offset);
            out.put_i64(ended.last_stable_offset);
        }
        out.freeze()
    }

    /// Decodes the result of [`snapshot`](Self::snapshot).
    ///
    /// # Errors
    /// [`SnapshotError`] if the bytes are not a valid snapshot of a known version. A corrupt count cannot
    /// cause a large allocation.
    pub fn from_snapshot(mut bytes: &[u8]) -> Result<Self, SnapshotError> {
        match bytes.try_get_u8() {
            Ok(VERSION) => {}
            Ok(other) => return Err(SnapshotError::Version(other)),
            Err(_) => return Err(SnapshotError::Corrupt),
        }
        let from = &mut bytes;
        let mut table = Self::default();
        let mut base = DeltaBase::default();
        for _ in 0..read_count(from, PACKED_MIN)? {
            let (id, producer) = packed_producer(from, base)?;
            base = DeltaBase::of(id, &producer);
            if let Some(first) = producer.transaction_start {
                table.transactions.begin(id, first);
            }
            table.producers.insert(id, &producer);
        }
        let unused = read_count(from, UNUSED)?;
        from.advance(unused * UNUSED);
        for _ in 0..read_count(from, UNREPLICATED)? {
            let first = from.get_i64();
            table.transactions.unreplicated.insert(first, from.get_i64());
        }
        for _ in 0..read_count(from, ABORTED)? {
            table.transactions.aborted.push(AbortedTransaction {
                producer_id: from.get_i64(),
                first_offset: from.get_i64(),
                last_offset: from.get_i64(),
                last_stable_offset: from.get_i64(),
            });
        }
        if from.is_empty() { Ok(table) } else { Err(SnapshotError::Corrupt) }
    }
}

fn put_count(out: &mut BytesMut, count: usize) {
    out.put_u32(u32::try_from(count).expect("a table of four billion producers does not fit into memory"));
}

/// Reads a count of items that have at least `size` bytes each, and checks that enough bytes follow.
fn read_count(from: &mut &[u8], size: usize) -> Result<usize, SnapshotError> {
    let count = from.try_get_u32().map_err(|_| SnapshotError::Corrupt)? as usize;
    if count.checked_mul(size).is_some_and(|bytes| bytes <= from.len()) {
        Ok(count)
    } else {
        Err(SnapshotError::Corrupt)
    }
}

fn packed_producer(from: &mut &[u8], base: DeltaBase) -> Result<(i64, ProducerState), SnapshotError> {
    let (id, body) = packed::take_entry(from, base).ok_or(SnapshotError::Corrupt)?;
    Ok((id, packed::unpack(body, base).ok_or(SnapshotError::Corrupt)?))
}
