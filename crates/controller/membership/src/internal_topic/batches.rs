//! Verifies and decodes the batches of one read, and finds the position for the next read.

use ottla_net::blocking::block_in_place_if;
use ottla_records::{Batch, BatchError, Batches, RecordView};
use ottla_types::{LeaderEpoch, Offset};

/// Size of a read in bytes above which decoding is moved off the runtime's worker threads.
const LONG_DECODING: usize = 4 << 10;

/// A reader's position in a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadPosition {
    /// The first offset that has not been read.
    pub next: Offset,
    /// The leader epoch of the last batch that was read, or -1. The leader uses it to detect a truncation.
    pub epoch: LeaderEpoch,
}

impl Default for ReadPosition {
    fn default() -> Self {
        Self { next: 0, epoch: -1 }
    }
}

/// The result of one read from a partition.
#[derive(Debug)]
pub struct VerifiedBatches {
    /// Batches with valid checksums. The first one may begin before the reader's position.
    pub batches: Vec<Batch>,
    /// The reader's position after it has applied the batches.
    pub end: ReadPosition,
    /// True if offsets before `end` are missing, for example because compaction has removed them.
    pub has_gap: bool,
}

impl VerifiedBatches {
    /// Verifies a read that began at `from` and covers at least the offsets before `next`.
    ///
    /// # Errors
    /// If a batch is corrupt. The reader must not skip it, because a later read may find it repaired.
    pub fn verify(batches: Batches, from: ReadPosition, next: Offset) -> Result<Self, String> {
        let mut read = Self { batches: Vec::new(), end: from, has_gap: false };
        for batch in batches {
            let batch = batch.and_then(|batch| batch.verify_crc().map(|()| batch));
            let batch = batch.map_err(|error| corrupt(read.end.next, &error))?;
            let header = &batch.header;
            if header.next_offset() > read.end.next {
                // Offsets are missing if the batch begins too late, or if it has fewer records than offsets.
                read.has_gap |=
                    header.base_offset > read.end.next || header.records_count <= header.last_offset_delta;
                read.end = ReadPosition { next: header.next_offset(), epoch: header.partition_leader_epoch };
                read.batches.push(batch);
            }
        }
        if next > read.end.next {
            read.has_gap = true;
            read.end = ReadPosition { next, epoch: -1 };
        }
        Ok(read)
    }

    /// Returns the size of the batches in bytes.
    pub fn bytes(&self) -> usize {
        self.batches.iter().map(|batch| batch.bytes.len()).sum()
    }

    /// Calls `each` for every data record at or after offset `from`, together with the base offset of its
    /// batch. If the remainder of a batch cannot be decoded, `each` receives the error instead of a record.
    ///
    /// # Errors
    /// The first error of `each`, which ends the iteration.
    pub fn for_each(
        &self,
        from: Offset,
        mut each: impl FnMut(Offset, Result<RecordView<'_>, String>) -> Result<(), String>,
    ) -> Result<(), String> {
        let mut decode = |batch: &Batch| {
            let base = batch.header.base_offset;
            let mut records = match batch.records() {
                Ok(records) => records,
                Err(error) => return each(base, Err(corrupt(base, &error))),
            };
            loop {
                match records.try_next() {
                    Ok(Some(record)) if record.offset < from => {}
                    Ok(Some(record)) => each(base, Ok(record))?,
                    Ok(None) => return Ok(()),
                    Err(error) => return each(base, Err(corrupt(base, &error))),
                }
            }
        };
        let mut data = self.batches.iter().filter(|batch| !batch.header.is_control());
        block_in_place_if(self.bytes() > LONG_DECODING, || data.try_for_each(&mut decode))
    }
}

fn corrupt(offset: Offset, error: &BatchError) -> String {
    format!("The log is corrupt at offset {offset} ({error}). Check the disk of its leader")
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use ottla_records::{BatchBuilder, batches};

    use super::*;

    /// Returns a batch of the leader epoch 4 that has records at these offsets.
    fn batch(offsets: &[Offset]) -> Bytes {
        let mut batch = BatchBuilder::new(offsets[0]).leader_epoch(4);
        offsets.iter().for_each(|offset| batch.append_at(*offset, 0, Some(b"key"), None, &[]));
        batch.build()
    }

    fn verify(offsets: &[Offset], next: Offset) -> (bool, ReadPosition) {
        let from = ReadPosition { next: 10, epoch: 3 };
        let read = VerifiedBatches::verify(batches(batch(offsets)), from, next).expect("not corrupt");
        (read.has_gap, read.end)
    }

    #[test]
    fn finds_a_gap_when_any_offset_is_missing() {
        assert_eq!(verify(&[10, 11, 12], 13), (false, ReadPosition { next: 13, epoch: 4 }));
        assert_eq!(verify(&[11, 12], 13), (true, ReadPosition { next: 13, epoch: 4 }));
        assert_eq!(verify(&[10, 12], 13), (true, ReadPosition { next: 13, epoch: 4 }));
        assert_eq!(verify(&[10, 11], 13), (true, ReadPosition { next: 13, epoch: -1 }));
    }

    #[test]
    fn skips_records_when_a_batch_begins_before_the_position() {
        assert_eq!(verify(&[7, 8], 10), (false, ReadPosition { next: 10, epoch: 3 }));
        let read =
            VerifiedBatches::verify(batches(batch(&[0, 1])), ReadPosition::default(), 0).expect("valid");
        let mut seen = Vec::new();
        read.for_each(1, |base, record| record.map(|record| seen.push((base, record.offset))))
            .expect("valid");
        assert_eq!(seen, [(0, 1)]);
    }

    #[test]
    fn refuses_a_batch_when_its_checksum_is_wrong() {
        let mut bytes = batch(&[0]).to_vec();
        *bytes.last_mut().expect("not empty") ^= 1;
        assert!(VerifiedBatches::verify(batches(bytes.into()), ReadPosition::default(), 1).is_err());
    }
}
