//! A view of one batch in shared bytes, and an iterator over several batches.

use bytes::Bytes;

use crate::{
    builder::seal,
    compression::Codec,
    error::BatchError,
    header::{BatchHeader, NO_SEQUENCE, TRANSACTIONAL},
    records::{Entries, Records, record_limit},
    stamp::StampedBatch,
};

/// A complete batch of format 2. Clones share the bytes.
///
/// Use `header`, not the first 61 bytes of `bytes`. [`crate::validate`] may change maximum timestamp,
/// timestamp type and checksum in `header`, while `bytes` stay as received. [`Batch::stamp`] combines
/// `header` with the shared payload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Batch {
    /// The header.
    pub header: BatchHeader,
    /// Header and payload as received: `header.size_in_bytes()` bytes.
    pub bytes: Bytes,
}

impl Batch {
    /// Parses the batch that starts at byte `at` of `bytes`, without a check of the checksum.
    ///
    /// # Errors
    /// The errors of [`BatchHeader::parse`], and [`BatchError::Truncated`] if `bytes` end before the batch.
    pub fn parse(bytes: &Bytes, at: usize) -> Result<Self, BatchError> {
        let rest = bytes.get(at..).unwrap_or_default();
        let header = BatchHeader::parse(rest)?;
        let size = header.size_in_bytes();
        if size > rest.len() {
            return Err(BatchError::Truncated { needed: size, have: rest.len() });
        }
        Ok(Self { header, bytes: bytes.slice(at..at + size) })
    }

    /// Returns the bytes after the header: the records, which may be compressed.
    pub fn payload(&self) -> &[u8] {
        self.bytes.get(BatchHeader::LEN..).unwrap_or_default()
    }

    /// Verifies the checksum, which covers everything from the attributes to the end.
    ///
    /// # Errors
    /// [`BatchError::Crc`].
    pub fn verify_crc(&self) -> Result<(), BatchError> {
        let computed = crc32c::crc32c(self.bytes.get(BatchHeader::CRC_FROM..).unwrap_or_default());
        if computed == self.header.crc {
            Ok(())
        } else {
            Err(BatchError::Crc { stored: self.header.crc, computed })
        }
    }

    /// Returns a reader of the records. Compressed records of more than [`record_limit`] bytes are refused.
    ///
    /// Nothing is allocated per record. A compressed payload is decompressed in chunks while records are
    /// read.
    ///
    /// # Errors
    /// [`BatchError::UnknownCodec`], [`BatchError::Count`], and errors at the start of a compressed payload.
    pub fn records(&self) -> Result<Records<'_>, BatchError> {
        self.records_up_to(record_limit())
    }

    /// Same as [`records`](Self::records), but refuses compressed records of more than `limit` bytes.
    ///
    /// # Errors
    /// As `records`.
    pub fn records_up_to(&self, limit: usize) -> Result<Records<'_>, BatchError> {
        Records::new(self, limit)
    }

    /// Returns a reader of each record's offset, timestamp and size, without key and value. Its memory does
    /// not depend on the size of the records.
    ///
    /// # Errors
    /// As [`Batch::records`].
    pub fn entries(&self) -> Result<Entries<'_>, BatchError> {
        Entries::new(self, u64::MAX, usize::MAX)
    }

    /// Returns the codec of the payload.
    ///
    /// # Errors
    /// [`BatchError::UnknownCodec`].
    pub fn compression(&self) -> Result<Codec, BatchError> {
        self.header.compression()
    }

    /// Returns the batch with its offset in the log and its leader epoch. Writes 61 bytes and shares the
    /// payload.
    pub fn stamp(&self, base_offset: i64, leader_epoch: i32) -> StampedBatch {
        let header = BatchHeader { base_offset, partition_leader_epoch: leader_epoch, ..self.header };
        StampedBatch::new(header, self.bytes.slice(BatchHeader::LEN.min(self.bytes.len())..))
    }

    /// Appends the batch to `out` as if its producer were neither idempotent nor transactional.
    ///
    /// # Errors
    /// [`BatchError::Crc`] if the batch is corrupt, because the new checksum would hide the corruption.
    pub fn write_without_producer(&self, out: &mut Vec<u8>) -> Result<(), BatchError> {
        self.verify_crc()?;
        let mut header =
            BatchHeader { producer_id: -1, producer_epoch: -1, base_sequence: NO_SEQUENCE, ..self.header };
        header.set(TRANSACTIONAL, false);
        let start = out.len();
        out.extend_from_slice(&self.bytes);
        seal(&mut header, &mut out[start..]);
        Ok(())
    }

    /// Returns the batch with its existing offset and leader epoch, as a follower writes it.
    pub fn stamped(&self) -> StampedBatch {
        self.stamp(self.header.base_offset, self.header.partition_leader_epoch)
    }
}

/// Iterates over the batches in `bytes`. An incomplete batch is an error, also at the end.
pub fn batches(bytes: Bytes) -> Batches {
    Batches { bytes, at: 0, lenient: false }
}

/// Iterates over the batches in `bytes` and ignores an incomplete last batch. Fetch responses may end with
/// one, and so may log files after a crash. Bytes that cannot begin a batch are still an error.
pub fn batches_lenient(bytes: Bytes) -> Batches {
    Batches { bytes, at: 0, lenient: true }
}

/// An iterator over batches. Ends after the first error.
#[derive(Clone, Debug)]
pub struct Batches {
    bytes: Bytes,
    at: usize,
    lenient: bool,
}

impl Batches {
    /// Returns the total size of the batches returned so far.
    pub fn position(&self) -> usize {
        self.at
    }
}

impl Iterator for Batches {
    type Item = Result<Batch, BatchError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.at >= self.bytes.len() {
            return None;
        }
        match Batch::parse(&self.bytes, self.at) {
            Ok(batch) => {
                self.at += batch.bytes.len();
                Some(Ok(batch))
            }
            Err(error) => {
                // Ends the iteration. `position()` still returns the start of the bad bytes.
                self.bytes.truncate(self.at);
                let torn = matches!(error, BatchError::Truncated { .. });
                if self.lenient && torn { None } else { Some(Err(error)) }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::*;

    #[test]
    fn iterates_until_last_batch_is_torn() {
        let a = raw(&[record(0)]).build();
        let b = raw(&[record(0), record(1)]).codec(Codec::Lz4).build();
        let both = concat(&[&a, &b]);
        let found: Result<Vec<_>, _> = batches(both.clone()).collect();
        let found = found.expect("two batches");
        assert_eq!(found.iter().map(|batch| &batch.bytes).collect::<Vec<_>>(), [&a, &b]);
        for cut in a.len() + 1..both.len() {
            let torn = both.slice(..cut);
            let results: Vec<_> = batches(torn.clone()).collect();
            assert!(results.len() == 2 && results[1].is_err(), "cut at {cut}");
            let mut lenient = batches_lenient(torn);
            assert!(lenient.by_ref().all(|result| result.is_ok()));
            assert_eq!(lenient.position(), a.len());
        }
        let wrong = concat(&[&a, &raw(&[record(0)]).magic(1)]);
        let results: Vec<_> = batches_lenient(wrong).collect();
        assert_eq!(results.len(), 2);
        assert_eq!(results[1], Err(BatchError::Magic(1)));
    }

    #[test]
    fn shares_payload_and_checksum_when_stamped() {
        let bytes = raw(&[record(0)]).build();
        let batch = Batch::parse(&bytes, 0).expect("a batch");
        let stamped = batch.stamp(1 << 40, 9);
        assert_eq!(stamped.payload.as_ptr(), bytes[61..].as_ptr());
        assert_eq!(stamped.size_in_bytes(), bytes.len());
        let written = stamped.to_batch();
        assert_eq!(written.verify_crc(), Ok(()));
        assert_eq!(written.header.partition_leader_epoch, 9);
        assert_eq!(batch.stamped().to_bytes(), bytes);
    }
}
