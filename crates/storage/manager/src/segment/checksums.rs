//! Verifies blocks, the batches between two index entries, and locates corruption in them (docs/adr/0027).
//!
//! A batch's own checksum does not cover its base offset, length and leader epoch. The index therefore keeps
//! a running digest of these fields and of each batch's checksum. A block is intact if all its checksums are
//! valid and its headers lead from the digest at its beginning to the digest at its end.

use std::{io, ops::Range};

use ottla_records::BatchHeader;
use ottla_types::{LeaderEpoch, Offset};

use crate::segment::scan::Scanner;

/// What the index knows about a block, independently of the segment file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Block {
    /// Positions in the segment file.
    pub(crate) bytes: Range<u64>,
    /// From the base offset of the first batch to that of the next block.
    pub(crate) offsets: Range<Offset>,
    /// Digests before and after the block.
    pub(crate) digests: [u32; 2],
    /// True if offsets may be missing between batches.
    pub(crate) has_gaps: bool,
}

/// A byte range relative to the beginning of a block, and the offsets that it contains.
pub(crate) type Span = (Range<usize>, Range<Offset>);

/// Adds a batch's base offset, length, leader epoch and checksum to a digest.
pub(crate) fn digest(before: u32, header: &BatchHeader) -> u32 {
    let mut fields = [0; 20];
    fields[..8].copy_from_slice(&header.base_offset.to_le_bytes());
    fields[8..12].copy_from_slice(&header.batch_length.to_le_bytes());
    fields[12..16].copy_from_slice(&header.partition_leader_epoch.to_le_bytes());
    fields[16..].copy_from_slice(&header.crc.to_le_bytes());
    crc32c::crc32c_append(before, &fields)
}

/// Returns the batches from the start of `bytes` on, as far as their lengths are plausible.
pub(crate) fn batches(mut bytes: &[u8]) -> impl Iterator<Item = (BatchHeader, &[u8])> {
    std::iter::from_fn(move || {
        let header = BatchHeader::parse(bytes).ok()?;
        let (batch, rest) = bytes.split_at_checked(header.size_in_bytes())?;
        bytes = rest;
        Some((header, batch))
    })
}

/// True if the checksum of a batch is valid.
pub(crate) fn has_valid_crc((header, batch): &(BatchHeader, &[u8])) -> bool {
    crc32c::crc32c(&batch[BatchHeader::CRC_FROM..]) == header.crc
}

impl Block {
    pub(crate) fn len(&self) -> usize {
        usize::try_from(self.bytes.end - self.bytes.start).expect("a block fits into memory")
    }

    /// True if all batches are as they were written.
    pub(crate) fn is_intact(&self, bytes: &[u8]) -> bool {
        self.leads_to_digest(batches(bytes).take_while(has_valid_crc))
    }

    /// Same as [`is_intact`](Self::is_intact), but reads the file in pieces.
    pub(crate) fn is_intact_in_file(&self, scanner: &mut Scanner<'_>) -> io::Result<bool> {
        let mut at = self.bytes.start;
        let mut sum = self.digests[0];
        while at < self.bytes.end {
            let Ok(header) = BatchHeader::parse(scanner.bytes(at, BatchHeader::LEN)?) else {
                return Ok(false);
            };
            let end = at + header.size_in_bytes() as u64;
            if end > self.bytes.end || !scanner.is_checksum_valid(at, &header)? {
                return Ok(false);
            }
            sum = digest(sum, &header);
            at = end;
        }
        Ok(sum == self.digests[1])
    }

    /// True if offsets, lengths, leader epochs and checksum fields are as they were written.
    pub(crate) fn has_intact_headers(&self, bytes: &[u8]) -> bool {
        self.leads_to_digest(batches(bytes))
    }

    fn leads_to_digest<'a>(&self, batches: impl Iterator<Item = (BatchHeader, &'a [u8])>) -> bool {
        let add =
            |(sum, len), (header, batch): (BatchHeader, &[u8])| (digest(sum, &header), len + batch.len());
        batches.fold((self.digests[0], 0), add) == (self.digests[1], self.len())
    }

    /// Returns the spans that cannot be proven intact, in order. `epochs` are the log's leader epochs with
    /// their start offsets.
    pub(crate) fn corruption(&self, bytes: &[u8], epochs: &[(LeaderEpoch, Offset)]) -> Vec<Span> {
        if self.has_intact_headers(bytes) {
            return self.wrong_checksums(bytes);
        }
        let whole_block = (0..self.len(), self.offsets.clone());
        // If the offsets have gaps, a corrupt offset can look plausible, so the whole block counts as
        // corrupt.
        vec![if self.has_gaps {
            whole_block
        } else {
            self.between_valid_ends(bytes, epochs).unwrap_or(whole_block)
        }]
    }

    fn wrong_checksums(&self, bytes: &[u8]) -> Vec<Span> {
        let mut spans = Vec::new();
        let mut at = 0;
        let mut batches = batches(bytes).peekable();
        while let Some(batch) = batches.next() {
            let end = batches.peek().map_or(self.offsets.end, |(next, _)| next.base_offset);
            if !has_valid_crc(&batch) {
                spans.push((at..at + batch.1.len(), batch.0.base_offset..end));
            }
            at += batch.1.len();
        }
        spans
    }

    /// Narrows down the corruption to the span between the valid batches at the beginning of the block and
    /// the valid batches that lead up to its end.
    fn between_valid_ends(&self, bytes: &[u8], epochs: &[(LeaderEpoch, Offset)]) -> Option<Span> {
        let (start, first) = skip_valid_batches(bytes, self.offsets.start, epochs);
        if start == bytes.len() {
            return None;
        }
        // Succeeds at a position from which valid batches continue exactly to the end of the block.
        let leads_to_end = |at: usize| {
            let base = BatchHeader::parse(&bytes[at..]).ok()?.base_offset;
            let is_inside = first < base && base < self.offsets.end;
            let rest = (bytes.len() - at, self.offsets.end);
            (is_inside && skip_valid_batches(&bytes[at..], base, epochs) == rest).then_some((at, base))
        };
        let rest = (start + BatchHeader::LEN..bytes.len()).find_map(leads_to_end);
        let (end, next) = rest.unwrap_or((bytes.len(), self.offsets.end));
        Some((start..end, first..next))
    }
}

/// Follows valid batches with consecutive offsets and the expected epochs. Returns the position and the
/// offset after them.
fn skip_valid_batches(bytes: &[u8], mut offset: Offset, epochs: &[(LeaderEpoch, Offset)]) -> (usize, Offset) {
    let mut at = 0;
    for batch @ (header, _) in batches(bytes) {
        let epoch = epochs[..epochs.partition_point(|(_, start)| *start <= offset)].last();
        let is_expected = header.base_offset == offset
            && epoch.is_some_and(|(epoch, _)| *epoch == header.partition_leader_epoch);
        if !is_expected || !has_valid_crc(&batch) {
            break;
        }
        at += header.size_in_bytes();
        offset = header.next_offset();
    }
    (at, offset)
}

#[cfg(test)]
mod tests {
    use ottla_records::BatchBuilder;

    use super::*;

    const EPOCHS: [(LeaderEpoch, Offset); 1] = [(3, 0)];

    /// Returns a block of batches with two records each, at these offsets.
    fn block(bases: [Offset; 3]) -> (Block, Vec<u8>) {
        let mut bytes = Vec::new();
        for base_offset in bases {
            let mut batch = BatchBuilder::new(0);
            for _ in 0..2 {
                batch.append(1, None, Some(b"value"), &[]);
            }
            let batch = batch.build();
            let header = BatchHeader::parse(&batch).expect("a header");
            bytes.extend(BatchHeader { base_offset, partition_leader_epoch: 3, ..header }.to_bytes());
            bytes.extend(&batch[BatchHeader::LEN..]);
        }
        let digests = [7, batches(&bytes).fold(7, |sum, (header, _)| digest(sum, &header))];
        let offsets = bases[0]..bases[2] + 2;
        let has_gaps = bases[2] != bases[0] + 4;
        (Block { bytes: 0..bytes.len() as u64, offsets, digests, has_gaps }, bytes)
    }

    #[test]
    fn finds_each_change_when_it_reads_in_pieces() {
        let (block, bytes) = block([0, 2, 4]);
        let is_whole = |bytes: &[u8]| {
            let mut file = tempfile::tempfile().expect("a file");
            io::Write::write_all(&mut file, bytes).expect("writes");
            block
                .is_intact_in_file(&mut Scanner::new(&file, block.bytes.end, 16, &mut Vec::new()))
                .expect("reads")
        };
        assert!(is_whole(&bytes));
        for at in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[at] ^= 1;
            assert!(!is_whole(&changed) && !is_whole(&bytes[..at]), "byte {at}");
        }
    }

    fn flips(bytes: &[u8]) -> impl Iterator<Item = (usize, Vec<u8>)> {
        (0..bytes.len() * 8).map(|bit| {
            let mut corrupt = bytes.to_vec();
            corrupt[bit / 8] ^= 1 << (bit % 8);
            (bit / 8, corrupt)
        })
    }

    #[test]
    fn blames_only_the_batch_with_a_flipped_bit() {
        let (block, bytes) = block([10, 12, 14]);
        assert!(block.is_intact(&bytes));
        let size = bytes.len() / 3;
        for (at, corrupt) in flips(&bytes) {
            let number = at / size;
            let base = 10 + 2 * (at / size) as Offset;
            assert!(!block.is_intact(&corrupt), "byte {at}");
            let expected = (number * size..(number + 1) * size, base..base + 2);
            assert_eq!(block.corruption(&corrupt, &EPOCHS), [expected], "byte {at}");
        }
    }

    #[test]
    fn finds_every_flipped_bit_when_offsets_have_gaps() {
        let (block, bytes) = block([10, 13, 40]);
        for (at, corrupt) in flips(&bytes) {
            assert!(!block.is_intact(&corrupt), "byte {at}");
            assert!(
                block.corruption(&corrupt, &EPOCHS).iter().any(|(bytes, _)| bytes.contains(&at)),
                "byte {at}"
            );
        }
    }
}
