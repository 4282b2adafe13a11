//! Builds the object with the indexes from the headers of a segment's batches.

use bytes::BufMut;
use ottla_records::{BatchHeader, NO_TIMESTAMP};
use ottla_storage_core::{AbortedTransaction, ProducerTable, checkpoint_files::epochs_text};
use ottla_types::{LeaderEpoch, Offset};

use super::{EncodedIndexes, IndexChecksums, IndexSizes, chunk::digest, formats};

/// Minimum number of bytes of batches between two index entries.
const INTERVAL_BYTES: u64 = 64 << 10;

/// Builds the indexes while a segment is read.
#[derive(Debug, Default)]
pub struct IndexBuilder {
    base: Offset,
    /// Position of the next batch.
    position: u64,
    /// Position in the last offset entry.
    indexed_position: u64,
    /// The greatest timestamp so far.
    max_timestamp: i64,
    /// Relative last offset of the first batch with `max_timestamp`. `None` once the time index has it.
    unindexed_max: Option<i32>,
    /// Digest of all headers so far.
    digest: u32,
    offsets: Vec<u8>,
    times: Vec<u8>,
    digests: Vec<u8>,
}

impl IndexBuilder {
    /// Begins the indexes of the segment with this base offset. The indexes get an entry per 64 KiB.
    pub fn new(base: Offset) -> Self {
        Self { base, max_timestamp: NO_TIMESTAMP, ..Self::default() }
    }

    /// Adds the next batch.
    pub fn add(&mut self, header: &BatchHeader) {
        // An index entry has only 31 bits for each number. Batches beyond that range are not indexed, and
        // readers find them by scanning from the last entry.
        let relative = i32::try_from(header.last_offset().saturating_sub(self.base));
        if let (Ok(offset), Ok(position)) = (relative, i32::try_from(self.position)) {
            if header.max_timestamp > self.max_timestamp {
                self.max_timestamp = header.max_timestamp;
                self.unindexed_max = Some(offset);
            }
            if self.position - self.indexed_position >= INTERVAL_BYTES {
                self.indexed_position = self.position;
                self.offsets.put_i32(offset);
                self.offsets.put_i32(position);
                self.digests.put_u32(self.digest);
                self.index_time();
            }
        }
        self.digest = digest(self.digest, &header.to_bytes());
        self.position += header.size_in_bytes() as u64;
    }

    /// Adds a time entry if the greatest timestamp has grown since the last one.
    fn index_time(&mut self) {
        if let Some(offset) = self.unindexed_max.take() {
            self.times.put_i64(self.max_timestamp);
            self.times.put_i32(offset);
        }
    }

    /// Returns the encoded object. `epochs` cover the range from the log start to the segment's end, and
    /// `producers` is the state at its end. `aborted` lists the transactions whose markers are in the
    /// segment, ordered by the offset of the marker.
    pub fn finish(
        mut self,
        epochs: &[(LeaderEpoch, Offset)],
        producers: &ProducerTable,
        aborted: &[AbortedTransaction],
    ) -> EncodedIndexes {
        // Kafka treats the last entry of the time index as the segment's greatest timestamp.
        self.index_time();
        self.digests.put_u32(self.digest);
        let snapshot = producers.kafka_snapshot();
        let epochs = epochs_text(epochs);
        let aborted = formats::write_aborted(aborted);
        let all: [&[u8]; 6] =
            [&self.offsets, &self.times, &snapshot, epochs.as_bytes(), &aborted, &self.digests];
        let bytes = all.concat();
        let [offsets, times, producers, epochs, aborted, digests_size] =
            all.map(|part| u32::try_from(part.len()).unwrap_or(u32::MAX));
        let checksums = Some(IndexChecksums { indexes_crc32c: crc32c::crc32c(&bytes), digests_size });
        EncodedIndexes {
            bytes: bytes.into(),
            layout: IndexSizes { offsets, times, producers, epochs, aborted, checksums },
        }
    }
}
