//! Fuzzes the write-ahead journal as startup reads it. After the first byte, the input consists of parts,
//! each preceded by its length in two bytes: a key file, the journal's header, and its frames. Each frame is
//! placed at the next block, so that a short input can have many of them.
//!
//! Checksums, and the length and journal id of each frame, are fixed up unless bit 7 of the first byte is
//! set. Bit 6 omits the padding of the last frame, and the other bits are the size of the segments.

#![no_main]

use bytes::Buf;
use libfuzzer_sys::fuzz_target;
use ottla_storage_core::journal::{
    BLOCK, CHUNK, Header, JournalScan, LiveLog, LogKey, MAX_ENTRY_BYTES, chunk_position,
};
use ottla_types::is_topic_name;

/// The number of bytes that the checksums of a key file and of the header cover.
const KEY_BYTES: usize = 24;
const HEADER_BYTES: usize = 508;
const FRAME_HEADER_BYTES: usize = 32;
/// Further frames are ignored. This many need more than one chunk.
const MAX_FRAMES: usize = 300;

fuzz_target!(|data: &[u8]| {
    let [choice, rest @ ..] = data else { return };
    let fixes = choice & 0x80 == 0;
    let mut parts = parts(rest);
    let mut next_part = |checked| {
        let part = parts.next().unwrap_or_default();
        if fixes { with_checksum(part, checked) } else { part.to_vec() }
    };
    let key_file = next_part(KEY_BYTES);
    if let Some(key) = LogKey::decode(&key_file) {
        assert_eq!(key.encode(), key_file);
    }
    let mut file = next_part(HEADER_BYTES);
    let Ok(header) = Header::decode(&file) else { return };
    assert_eq!(Header::decode(&header.encode()), Ok(header));
    file.resize(BLOCK, 0);
    for frame in parts.take(MAX_FRAMES) {
        let at = file.len().next_multiple_of(BLOCK);
        file.resize(at, 0);
        file.extend_from_slice(frame);
        if fixes && frame.len() >= FRAME_HEADER_BYTES {
            fix_up_frame(&mut file[at..], header.id);
        }
    }
    if choice & 0x40 == 0 {
        file.resize(file.len().next_multiple_of(BLOCK), 0);
    }
    check_journal(header, &file, u64::from(choice & 0x3f));
});

fn parts(mut rest: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let len = usize::from(rest.try_get_u16().ok()?);
        let (part, after) = rest.split_at(len.min(rest.len()));
        rest = after;
        Some(part)
    })
}

/// Returns `part`, truncated or padded to `checked` bytes, and followed by their checksum.
fn with_checksum(part: &[u8], checked: usize) -> Vec<u8> {
    let mut bytes = part.to_vec();
    bytes.resize(checked, 0);
    let checksum = crc32c::crc32c(&bytes);
    bytes.extend_from_slice(&checksum.to_be_bytes());
    bytes
}

/// Makes a frame intact, so that its entries are parsed.
fn fix_up_frame(frame: &mut [u8], journal: u64) {
    let len = (frame.len() - FRAME_HEADER_BYTES) as u32;
    frame[4..8].copy_from_slice(&len.to_be_bytes());
    frame[8..16].copy_from_slice(&journal.to_be_bytes());
    let checksum = crc32c::crc32c(&frame[4..]);
    frame[..4].copy_from_slice(&checksum.to_be_bytes());
}

fn scan(header: Header, file: &[u8]) -> JournalScan {
    let mut scan = JournalScan::new(header);
    for (number, chunk) in file[BLOCK..].chunks(CHUNK).enumerate() {
        scan.add_chunk(chunk_position(number), chunk);
    }
    scan
}

fn check_journal(header: Header, file: &[u8], segment_size: u64) {
    let found = scan(header, file);
    let is_corrupt = found.is_corrupt();
    let next = found.next_header();
    assert!(next.id == header.id && next.first_live >= header.first_live);
    assert!(!found.is_empty() || (!is_corrupt && next == header));
    // No header can release a frame that has the greatest number.
    assert!(next.first_live == u64::MAX || scan(next, file).is_empty());
    for log in found.into_logs() {
        assert_eq!(log.key.journal, header.id);
        check_log(log, file.len() as u64, segment_size);
    }
}

/// Checks that a replay stays in the log directory, reads only frames, and leaves no gap in the segment.
fn check_log(log: LiveLog, file_size: u64, segment_size: u64) {
    assert!(is_topic_name(&log.partition.topic) && log.partition.partition >= 0);
    let mut end = segment_size;
    for extent in log.extents_for(segment_size).unwrap_or_default() {
        let len = u64::from(extent.len);
        assert!(len <= MAX_ENTRY_BYTES as u64);
        assert!(extent.source >= (BLOCK + FRAME_HEADER_BYTES) as u64 && extent.source + len <= file_size);
        assert!(u64::from(extent.position) <= end);
        end = end.max(u64::from(extent.position) + len);
    }
}
