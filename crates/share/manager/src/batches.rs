//! Reads log batches for one fetch. The size of each read doubles as long as the fetch needs more batches.

use std::{
    hash::{DefaultHasher, Hasher},
    ops::Range,
    vec,
};

use ottla_net::blocking::{ComputationLimiter, block_in_place_if};
use ottla_records::{Batch, Codec};
use ottla_replica_manager::{FetchIsolation, LogBatch, Replica};
use ottla_share_core::{DeliverySettings, delivery::BatchKeys};
use ottla_types::{ErrorCode, Offset};

/// Sizes in bytes of the smallest and the largest read.
const READ_BYTES: Range<usize> = 4 << 10..1 << 20;
/// Estimated record size in bytes, from which the size of the first read is computed.
const RECORD_BYTES: usize = 160;
/// Maximum bytes of one partition that are read without `block_in_place`. A read may have to verify
/// checksums.
const LONG_READ: usize = 4 << 20;
/// Size in bytes of the largest uncompressed batch that is parsed directly on an async worker thread.
const LONG_BATCH: usize = 64 << 10;

/// Runs the decompression of batches, for their keys, for [excerpts](crate::excerpts) or for dead letters.
pub(crate) static DECOMPRESSIONS: ComputationLimiter = ComputationLimiter::new();

/// Returns the isolation level with which a group reads.
pub(crate) fn isolation_of(settings: &DeliverySettings) -> FetchIsolation {
    if settings.reads_committed { FetchIsolation::Committed } else { FetchIsolation::Uncommitted }
}

pub(crate) struct BatchReader<'a> {
    replica: &'a Replica,
    isolation: FetchIsolation,
    buffered: vec::IntoIter<LogBatch>,
    next_read_bytes: usize,
    read_bytes: usize,
    /// The offsets that the last read returned.
    covered: Option<Range<Offset>>,
}

impl<'a> BatchReader<'a> {
    pub(crate) fn new(replica: &'a Replica, isolation: FetchIsolation, records: i64) -> Self {
        let guess = usize::try_from(records).unwrap_or(0).saturating_mul(RECORD_BYTES);
        let next_read_bytes = guess.clamp(READ_BYTES.start, READ_BYTES.end / 8);
        Self {
            replica,
            isolation,
            buffered: Vec::new().into_iter(),
            next_read_bytes,
            read_bytes: 0,
            covered: None,
        }
    }

    /// Returns the first batch that ends after `from`. Each call must request a later batch than the previous
    /// one.
    pub(crate) fn next_from(&mut self, from: Offset) -> Result<Option<LogBatch>, ErrorCode> {
        if let Some(batch) = self.buffered.find(|batch| batch.header.next_offset() > from) {
            return Ok(Some(batch));
        }
        // Records to redeliver can be far apart, and growing reads would load all the batches between them.
        let is_far = self.covered.as_ref().is_some_and(|last| from - last.end > last.end - last.start);
        let bytes = if is_far { READ_BYTES.start } else { self.next_read_bytes };
        let read =
            || self.replica.read_batches(from.max(self.replica.view().log_start), bytes, self.isolation);
        self.buffered = match block_in_place_if(self.read_bytes > LONG_READ, read) {
            // An administrator may set a start offset beyond the log's end.
            Err(ErrorCode::OFFSET_OUT_OF_RANGE) => Vec::new(),
            read => read?,
        }
        .into_iter();
        let buffered = self.buffered.as_slice();
        self.covered = buffered.last().map(|last| buffered[0].header.base_offset..last.header.next_offset());
        self.read_bytes += buffered.first().map_or(0, |first| first.header.size_in_bytes()).max(bytes);
        self.next_read_bytes = (bytes * 2).min(READ_BYTES.end);
        Ok(self.buffered.next())
    }

    /// Reads the keys of the records in `offsets`. Transaction markers have no keys. Malformed records are
    /// treated as keyless too, because consumers cannot read them and nothing must keep them from reaching
    /// the delivery limit.
    pub(crate) fn keys(&self, batch: &LogBatch, offsets: Range<Offset>) -> Result<BatchKeys, ErrorCode> {
        let mut keys = BatchKeys { offsets, hashes: Vec::new() };
        if batch.header.is_control() {
            return Ok(keys);
        }
        with_records(self.replica, batch, |batch| {
            let Ok(mut records) = batch.records() else { return };
            while let Ok(Some(record)) = records.try_next()
                && record.offset < keys.offsets.end
            {
                if let Some(key) = record.key
                    && record.offset >= keys.offsets.start
                {
                    let mut hasher = DefaultHasher::new();
                    hasher.write(key);
                    keys.hashes.push((record.offset, hasher.finish()));
                }
            }
        })?;
        Ok(keys)
    }
}

/// Loads a batch into memory and calls `read`, without blocking the async runtime if that may take long.
pub(crate) fn with_records<T>(
    replica: &Replica,
    batch: &LogBatch,
    read: impl FnOnce(&Batch) -> T,
) -> Result<T, ErrorCode> {
    let is_plain = batch.header.compression().is_ok_and(|codec| codec == Codec::None);
    let is_large = batch.header.size_in_bytes() > LONG_BATCH;
    let batch = block_in_place_if(is_large, || replica.load_batch(batch))?;
    Ok(if is_large || !is_plain { DECOMPRESSIONS.run(|| read(&batch)) } else { read(&batch) })
}
