//! Restores damaged batch headers that no index protects yet (docs/adr/0027).
//!
//! A batch's checksum does not cover its base offset, length, leader epoch and format. The checksum and the
//! batches around it still prove their values.

use std::{fs::File, io, os::unix::fs::FileExt, path::Path};

use ottla_records::{Batch, BatchHeader, Codec};
use ottla_types::{LeaderEpoch, Offset};

use crate::{
    error::Fault,
    segment::scan::{At, Scanner},
};

/// Position of the format in a header. The fields before it are offset, length and leader epoch.
const FORMAT_AT: usize = 16;

/// Number of bytes that one step of a search looks at.
const PIECE: usize = 4096;

/// Greatest length in bytes that a search finds.
const MAX_LENGTH: i32 = 16 << 20;

/// The log before a batch.
#[derive(Clone, Copy)]
pub(crate) struct Before {
    pub(crate) end: Offset,
    pub(crate) epoch: Option<LeaderEpoch>,
}

impl Before {
    /// True for a batch with the next offset and the same leader epoch.
    pub(crate) fn is_continued_by(self, at: At) -> bool {
        matches!(at, At::Batch(next) if (next.base_offset, Some(next.partition_leader_epoch)) == (self.end, self.epoch))
    }
}

/// Writes a restored header to its segment.
pub(crate) fn write(path: &Path, position: u64, header: &BatchHeader) -> Result<(), Fault> {
    tracing::warn!(path = %path.display(), position, "restored a damaged batch header: check the disk");
    let file = File::options().write(true).open(path).map_err(Fault::io("open", path))?;
    file.write_all_at(&header.to_bytes(), position).map_err(Fault::io("repair", path))?;
    file.sync_data().map_err(Fault::io("sync", path))
}

/// Returns the true header of the batch at `position`, if it differs from the stored one.
pub(crate) fn restore(
    scanner: &mut Scanner<'_>,
    position: u64,
    before: Before,
) -> io::Result<Option<BatchHeader>> {
    let Some(&stored) = scanner.bytes(position, BatchHeader::LEN)?.first_chunk() else { return Ok(None) };
    if stored == [0; BatchHeader::LEN] || scanner.may_be_unwritten(position, BatchHeader::CRC_FROM as u64)? {
        return Ok(None);
    }
    let mut lenient = stored;
    lenient[FORMAT_AT] = 2;
    if BatchHeader::parse(&lenient).is_err() {
        lenient[8..12].copy_from_slice(&BatchHeader::MIN_LENGTH.to_be_bytes());
    }
    let Ok(mut header) = BatchHeader::parse(&lenient) else { return Ok(None) };
    let Some(next_offset) = before.end.checked_add(i64::from(header.last_offset_delta) + 1) else {
        return Ok(None);
    };
    if header.last_offset_delta < 0 {
        return Ok(None);
    }
    if !scanner.is_checksum_valid(position, &header)? {
        // With a sound batch at its end, the length is right.
        if scanner.after_rotten(position, &header)?.is_some() {
            return Ok(None);
        }
        let Some(batch_length) = true_length(scanner, position, header, next_offset)? else {
            return Ok(None);
        };
        header.batch_length = batch_length;
    }
    let end = position + header.size_in_bytes() as u64;
    if let At::Batch(next) = scanner.at(end)? {
        // The damage is in the next batch if the one after it disagrees.
        let (agrees_on_offset, agrees_on_epoch) = match scanner.at(end + next.size_in_bytes() as u64)? {
            At::Batch(third) => (
                third.base_offset == next.next_offset(),
                third.partition_leader_epoch == next.partition_leader_epoch,
            ),
            _ => (true, true),
        };
        if next.base_offset == next_offset && agrees_on_offset {
            header.base_offset = before.end;
        }
        // Old versions of Kafka have written batches without an epoch.
        if before.epoch == Some(next.partition_leader_epoch)
            && agrees_on_epoch
            && header.partition_leader_epoch != -1
        {
            header.partition_leader_epoch = next.partition_leader_epoch;
        }
    }
    Ok((header.to_bytes() != stored).then_some(header))
}

/// Returns the length with which the checksum is right, and `next_offset` or the end of the file follows.
fn true_length(
    scanner: &mut Scanner<'_>,
    position: u64,
    header: BatchHeader,
    next_offset: Offset,
) -> io::Result<Option<i32>> {
    let mut at = position + BatchHeader::CRC_FROM as u64;
    let mut crc = 0;
    let wanted = next_offset.to_be_bytes();
    loop {
        let piece = scanner.bytes(at, PIECE)?;
        let found =
            piece.windows(wanted.len()).skip(1).position(|bytes| bytes == wanted).map(|place| place + 1);
        let step = found.unwrap_or(if piece.len() < PIECE { piece.len() } else { PIECE - wanted.len() });
        at += step as u64;
        crc = crc32c::crc32c_append(crc, &piece[..step]);
        let length = i32::try_from(at - position - BatchHeader::LOG_OVERHEAD as u64);
        let (1.., Ok(batch_length @ ..=MAX_LENGTH)) = (step, length) else { return Ok(None) };
        if crc == header.crc && batch_length >= BatchHeader::MIN_LENGTH {
            // A producer can give the first part of a batch the checksum of the whole, and hide a forged
            // batch behind it. That part lacks records, unless they are compressed.
            if batch_length < header.batch_length && !matches!(header.compression(), Ok(Codec::None)) {
                return Ok(None);
            }
            let header = BatchHeader { batch_length, ..header };
            let batch = Batch { header, bytes: scanner.whole(position, &header)? };
            let is_complete = batch.entries().and_then(|entries| entries.for_each(|_, _| ())).is_ok();
            return Ok(is_complete.then_some(batch_length));
        }
    }
}
