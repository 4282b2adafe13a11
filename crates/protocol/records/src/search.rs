//! Searches a stored batch for timestamps, within a memory limit that the caller controls (ADR 0071).
//!
//! A compressed batch can need much more memory than its size. The search therefore asks the caller for
//! memory before each attempt, and retries with a larger limit if a compressed block does not fit. If the
//! caller refuses, the search returns an approximate result from the batch header.

use crate::{
    Batch, BatchError, BatchHeader, Codec, Entries, Entry, NO_TIMESTAMP, compression, source::BLOCK_MIN,
};

/// Factor by which the limit for compressed blocks grows from one attempt to the next. Several attempts may
/// be needed, because a frame does not have to declare its decompressed size.
const GROWTH: usize = 8;

/// A callback that receives the total bytes that a search is about to use, and returns true to allow it. If
/// it returns false, the search takes its result from the batch header.
pub type ReserveMemory<'a> = dyn FnMut(usize) -> bool + 'a;

impl BatchHeader {
    /// Approximates the result of [`Batch::first_at`] from the header alone. The offset may be too low, but
    /// is never too high.
    pub fn approximate_first_at(&self, from: i64) -> (i64, i64) {
        (self.base_offset.max(from), self.max_timestamp)
    }
}

impl Batch {
    /// Returns the offset and timestamp of the first record whose offset is at least `from`, and whose
    /// timestamp is at least `timestamp`, in milliseconds.
    ///
    /// # Errors
    /// As [`Batch::records`], and if a record before it is malformed.
    pub fn first_at(
        &self,
        timestamp: i64,
        from: i64,
        reserve_memory: &mut ReserveMemory<'_>,
    ) -> Result<Option<(i64, i64)>, BatchError> {
        let mut found = None;
        let had_memory = self.search(reserve_memory, |entry| {
            found = (entry.timestamp >= timestamp && entry.offset >= from)
                .then_some((entry.offset, entry.timestamp));
            found.is_none()
        })?;
        Ok(if had_memory { found } else { Some(self.header.approximate_first_at(from)) })
    }

    /// Returns the largest timestamp among the records whose offset is at least `from`.
    ///
    /// # Errors
    /// As [`Batch::records`], and if a record is malformed.
    pub fn max_timestamp_from(
        &self,
        from: i64,
        reserve_memory: &mut ReserveMemory<'_>,
    ) -> Result<i64, BatchError> {
        let mut max = NO_TIMESTAMP;
        let had_memory = self.search(reserve_memory, |entry| {
            if entry.offset >= from {
                max = max.max(entry.timestamp);
            }
            true
        })?;
        Ok(if had_memory { max } else { self.header.max_timestamp })
    }

    /// Passes entries to `visit` until it returns false. A retry with more memory passes the same entries
    /// again. Returns false if `reserve_memory` refused the memory.
    fn search(
        &self,
        reserve_memory: &mut ReserveMemory<'_>,
        mut visit: impl FnMut(Entry) -> bool,
    ) -> Result<bool, BatchError> {
        let codec = self.compression()?;
        let window = compression::window_bytes(codec, self.payload());
        let mut attempt = |block: usize| {
            let mut entries = Entries::new(self, u64::MAX, block)?;
            if block > BLOCK_MIN || (codec == Codec::Lz4 && window > BLOCK_MIN) {
                entries.use_own_mapping();
            }
            while entries.try_next()?.is_some_and(&mut visit) {}
            Ok(true)
        };
        let mut block = BLOCK_MIN;
        while codec == Codec::None || reserve_memory(block.saturating_add(self.bytes.len() + window)) {
            match attempt(block) {
                Err(BatchError::TooLarge { .. }) if block < usize::MAX => {
                    block = block.saturating_mul(GROWTH)
                }
                done => return done,
            }
        }
        Ok(false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::BatchBuilder;

    const MIB: usize = 1 << 20;

    /// Returns a batch with the timestamps 10 and 20, after a value of 3 MiB.
    fn batch(codec: Codec, compress: impl Fn(&[u8]) -> Vec<u8>) -> Batch {
        let mut builder = BatchBuilder::new(0);
        builder.append(10, None, Some(&vec![0; 3 * MIB]), &[]);
        builder.append(20, None, None, &[]);
        let mut batch = Batch::parse(&builder.build(), 0).expect("parses");
        batch.header.attributes = codec.code().into();
        batch.bytes = [&batch.bytes[..BatchHeader::LEN], &compress(batch.payload())].concat().into();
        batch
    }

    #[test]
    fn uses_the_header_when_a_block_or_window_has_no_room() {
        let block = batch(Codec::Snappy, |it| snap::raw::Encoder::new().compress_vec(it).expect("fits"));
        let second_window = batch(Codec::Zstd, |it| {
            let first = zstd::bulk::compress(&it[..9], 1).expect("fits");
            [first, compression::compress(Codec::Zstd, None, &it[9..])].concat()
        });
        for batch in [block, second_window] {
            assert_eq!(batch.first_at(15, 0, &mut |bytes| bytes < 9 * MIB), Ok(Some((1, 20))));
            assert_eq!(batch.first_at(15, 0, &mut |bytes| bytes < 2 * MIB), Ok(Some((0, 20))));
        }
    }

    #[test]
    fn needs_little_room_when_the_codec_streams() {
        for codec in [Codec::Gzip, Codec::Snappy, Codec::Lz4] {
            let batch = batch(codec, |it| compression::compress(codec, None, it));
            assert_eq!(batch.first_at(15, 0, &mut |bytes| bytes < 2 * MIB), Ok(Some((1, 20))));
        }
    }
}
