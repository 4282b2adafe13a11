//! Repairs corrupt batch headers that no index digest covers yet (docs/adr/0027).
//!
//! A batch's checksum does not cover its base offset, length, leader epoch and magic byte, so a flipped bit
//! in these fields could make recovery truncate the log or accept a wrong value. The correct values can still
//! be derived: the length is the one with which the checksum matches, and the offset and epoch follow from
//! the neighboring batches.

use std::{fs::File, io, os::unix::fs::FileExt, path::Path};

use ottla_records::{Batch, BatchHeader, Codec};
use ottla_types::{LeaderEpoch, Offset};

use crate::{
    error::{Operation, StorageError},
    segment::scan::{ScanResult, Scanner},
};

/// Position of the magic byte in a header. The fields before it are offset, length and leader epoch.
const MAGIC_POSITION: usize = 16;

/// Number of bytes per read in the search for a batch's length.
const SEARCH_READ_BYTES: usize = 4096;

/// Greatest batch length in bytes that the search can find.
const MAX_LENGTH: i32 = 16 << 20;

/// The end offset and leader epoch of the log before a batch.
#[derive(Clone, Copy)]
pub(crate) struct PrecedingBatch {
    pub(crate) end: Offset,
    pub(crate) epoch: Option<LeaderEpoch>,
}

impl PrecedingBatch {
    /// True for a batch with the next offset and the same leader epoch.
    pub(crate) fn is_continued_by(self, scanned: ScanResult) -> bool {
        matches!(scanned, ScanResult::Batch(next) if (next.base_offset, Some(next.partition_leader_epoch)) == (self.end, self.epoch))
    }
}

/// Writes a restored header to its segment.
pub(crate) fn write(path: &Path, position: u64, header: &BatchHeader) -> Result<(), StorageError> {
    tracing::warn!(path = %path.display(), position, "repaired a corrupt batch header: check the disk");
    let file = File::options().write(true).open(path).map_err(StorageError::io(Operation::Open, path))?;
    file.write_all_at(&header.to_bytes(), position).map_err(StorageError::io("repair", path))?;
    file.sync_data().map_err(StorageError::io(Operation::Sync, path))
}

/// Returns the correct header of the batch at `position`, if it differs from the stored one.
pub(crate) fn restore(
    scanner: &mut Scanner<'_>,
    position: u64,
    preceding: PrecedingBatch,
) -> io::Result<Option<BatchHeader>> {
    let Some(&stored) = scanner.bytes(position, BatchHeader::LEN)?.first_chunk() else { return Ok(None) };
    // A header that was never completely written is a torn write, which must not be repaired.
    if stored == [0; BatchHeader::LEN] || scanner.may_be_unwritten(position, BatchHeader::CRC_FROM as u64)? {
        return Ok(None);
    }
    // Make the header parsable: set the magic byte, and if that is not enough, the length (bytes 8 to 11).
    let mut lenient = stored;
    lenient[MAGIC_POSITION] = 2;
    if BatchHeader::parse(&lenient).is_err() {
        lenient[8..12].copy_from_slice(&BatchHeader::MIN_LENGTH.to_be_bytes());
    }
    let Ok(mut header) = BatchHeader::parse(&lenient) else { return Ok(None) };
    let Some(next_offset) = preceding.end.checked_add(i64::from(header.last_offset_delta) + 1) else {
        return Ok(None);
    };
    if header.last_offset_delta < 0 {
        return Ok(None);
    }
    if !scanner.is_checksum_valid(position, &header)? {
        // If a valid batch follows, the length is correct and the corruption is elsewhere in this batch.
        if scanner.next_after_bit_rot(position, &header)?.is_some() {
            return Ok(None);
        }
        let Some(batch_length) = true_length(scanner, position, header, next_offset)? else {
            return Ok(None);
        };
        header.batch_length = batch_length;
    }
    let end = position + header.size_in_bytes() as u64;
    if let ScanResult::Batch(next) = scanner.at(end)? {
        // If the batch after the next one disagrees with it, the next batch is the corrupt one.
        let (agrees_on_offset, agrees_on_epoch) = match scanner.at(end + next.size_in_bytes() as u64)? {
            ScanResult::Batch(third) => (
                third.base_offset == next.next_offset(),
                third.partition_leader_epoch == next.partition_leader_epoch,
            ),
            _ => (true, true),
        };
        // The batch fits exactly between its neighbors, so it must begin where the preceding one ends.
        if next.base_offset == next_offset && agrees_on_offset {
            header.base_offset = preceding.end;
        }
        // Old versions of Kafka wrote batches without a leader epoch, so -1 is left unchanged.
        if preceding.epoch == Some(next.partition_leader_epoch)
            && agrees_on_epoch
            && header.partition_leader_epoch != -1
        {
            header.partition_leader_epoch = next.partition_leader_epoch;
        }
    }
    Ok((header.to_bytes() != stored).then_some(header))
}

/// Searches for the batch length with which the checksum matches, and which is followed by `next_offset` or
/// the end of the file.
fn true_length(
    scanner: &mut Scanner<'_>,
    position: u64,
    header: BatchHeader,
    next_offset: Offset,
) -> io::Result<Option<i32>> {
    let mut at = position + BatchHeader::CRC_FROM as u64;
    let mut crc = 0;
    let next_offset_bytes = next_offset.to_be_bytes();
    loop {
        let chunk = scanner.bytes(at, SEARCH_READ_BYTES)?;
        // The next batch begins with its base offset, so each occurrence of `next_offset` is a possible end
        // of this batch. The first position is skipped, so that the search always advances.
        let candidate = chunk
            .windows(next_offset_bytes.len())
            .skip(1)
            .position(|bytes| bytes == next_offset_bytes)
            .map(|index| index + 1);
        // Without a candidate, consecutive reads overlap, because the offset's bytes may span two of them.
        let step = candidate.unwrap_or(if chunk.len() < SEARCH_READ_BYTES {
            chunk.len()
        } else {
            SEARCH_READ_BYTES - next_offset_bytes.len()
        });
        at += step as u64;
        crc = crc32c::crc32c_append(crc, &chunk[..step]);
        let length = i32::try_from(at - position - BatchHeader::LOG_OVERHEAD as u64);
        // Give up at the end of the file, where `step` is 0, or beyond the maximum length.
        let (1.., Ok(batch_length @ ..=MAX_LENGTH)) = (step, length) else { return Ok(None) };
        if crc == header.crc && batch_length >= BatchHeader::MIN_LENGTH {
            // A malicious producer can give a prefix of a batch the same checksum as the whole batch, and
            // hide a forged batch after that prefix. Such a prefix is detected by its missing records, but
            // not if they are compressed, so a compressed batch is never shortened.
            if batch_length < header.batch_length && !matches!(header.compression(), Ok(Codec::None)) {
                return Ok(None);
            }
            let header = BatchHeader { batch_length, ..header };
            let batch = Batch { header, bytes: scanner.read_batch(position, &header)? };
            let is_complete = batch.entries().and_then(|entries| entries.for_each(|_, _| ())).is_ok();
            return Ok(is_complete.then_some(batch_length));
        }
    }
}
