//! Writes journals to memory, damages them, and scans them.

use proptest::prelude::*;

use super::*;

const ID: u64 = 77;
const KEY: LogKey = LogKey { journal: ID, nonce: 5, segment: 100 };

/// A journal that has the appends to one segment.
struct Journal {
    file: Vec<u8>,
    header: Header,
    space: Space,
    builder: FrameBuilder,
    /// The position of each frame.
    frames: Vec<usize>,
    segment: Vec<u8>,
}

impl Journal {
    fn new(max_chunks: usize) -> Self {
        Self {
            file: vec![0; BLOCK],
            header: Header { id: ID, first_live: 0 },
            space: Space::new(max_chunks),
            builder: FrameBuilder::default(),
            frames: Vec::new(),
            segment: Vec::new(),
        }
    }

    /// Appends `data` while `in_flight` earlier frames are unconfirmed. Returns false if the journal is full.
    fn append(&mut self, data: &[u8], in_flight: u64) -> bool {
        if self.space.room().is_none() && self.space.next_chunk().is_some() {
            self.file.resize(self.file.len() + CHUNK, 0);
            self.space.add_chunk();
        }
        let Some(room) = self.space.room() else { return false };
        self.builder.begin(room);
        let position = self.segment.len() as u32;
        let entry = Entry { topic: &"t".repeat(249), partition: 3, key: KEY, position, len: data.len() };
        assert!(self.builder.has_room_for(&entry));
        assert!(!self.builder.push(&entry, |_| false));
        assert!(self.builder.push(&entry, |out| {
            out.copy_from_slice(data);
            true
        }));
        let number = self.frames.len() as u64;
        let at = self.space.take(number, self.builder.padded_len()) as usize;
        let frame = self.builder.finish(ID, number, number - in_flight);
        assert!(frame.as_ptr().addr().is_multiple_of(BLOCK) && at.is_multiple_of(BLOCK));
        self.file[at..at + frame.len()].copy_from_slice(frame);
        self.frames.push(at);
        self.segment.extend_from_slice(data);
        true
    }

    fn release(&mut self) {
        self.header.first_live = self.frames.len() as u64;
        self.space.release(self.header.first_live);
    }

    fn scan(&self) -> JournalScan {
        let mut scan = JournalScan::new(self.header);
        for (number, chunk) in self.file[BLOCK..].chunks(CHUNK).enumerate() {
            scan.add_chunk(chunk_position(number), chunk);
        }
        scan
    }

    /// Returns the segment after a power failure that has left its first `synced` bytes.
    fn replay(&self, synced: usize) -> Vec<u8> {
        let mut segment = self.segment[..synced].to_vec();
        let extents =
            |log: LiveLog| log.extents_for(synced as u64).expect("the segment has its synced bytes");
        for extent in self.scan().into_logs().into_iter().flat_map(extents) {
            assert_eq!(extent.position as usize, segment.len());
            segment.extend_from_slice(&self.file[extent.source as usize..][..extent.len as usize]);
        }
        segment
    }
}

fn three_frames(in_flight: u64) -> Journal {
    let mut journal = Journal::new(1);
    assert!(journal.append(b"a", 0) && journal.append(b"b", 0) && journal.append(b"c", in_flight));
    journal
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    #[test]
    fn restores_the_unsynced_bytes_when_space_is_reused(
        steps in prop::collection::vec((1..=MAX_ENTRY_BYTES, prop::bool::weighted(0.03)), 0..120),
    ) {
        let mut journal = Journal::new(3);
        let mut synced = 0;
        for (step, (len, syncs)) in steps.into_iter().enumerate() {
            if !journal.append(&vec![step as u8; len], 0) || syncs {
                synced = journal.segment.len();
                journal.release();
            }
        }
        prop_assert!(journal.file.len() <= BLOCK + 3 * CHUNK);
        prop_assert!(!journal.scan().is_corrupt());
        prop_assert!(journal.replay(synced) == journal.segment);
    }
}

#[test]
fn ignores_a_torn_last_frame() {
    let mut journal = three_frames(0);
    journal.file[journal.frames[2] + 40] ^= 1;
    assert!(!journal.scan().is_corrupt());
    assert_eq!(journal.replay(0), b"ab");
}

#[test]
fn ignores_a_torn_frame_that_was_written_together_with_the_next() {
    let mut journal = three_frames(1);
    journal.file[journal.frames[1] + 40] ^= 1;
    assert!(!journal.scan().is_corrupt());
    assert_eq!(journal.replay(0), b"a");
    assert_eq!(journal.scan().next_header().first_live, 3);
}

#[test]
fn reports_a_gap_that_no_missing_frame_explains() {
    let mut journal = three_frames(0);
    journal.release();
    assert!(journal.append(b"d", 0));
    let extents = |size| journal.scan().into_logs().remove(0).extents_for(size).map(|extents| extents.len());
    assert_eq!([2, 3].map(extents), [None, Some(1)]);
}

#[test]
fn reports_corruption_when_any_byte_of_a_confirmed_frame_changes() {
    let mut journal = three_frames(0);
    let frame_len = 32 + 29 + 249 + 1;
    for at in (0..frame_len).flat_map(|at| [BLOCK + at, 2 * BLOCK + at]) {
        journal.file[at] ^= 0x10;
        assert!(journal.scan().is_corrupt(), "byte {at}");
        journal.file[at] ^= 0x10;
    }
}

#[test]
fn ignores_released_frames_and_those_of_another_journal() {
    let mut journal = three_frames(0);
    journal.header.id += 1;
    assert!(journal.scan().is_empty());
    journal.header.id = ID;
    journal.release();
    assert!(journal.scan().is_empty() && !journal.scan().is_corrupt());
}

#[test]
fn ignores_a_frame_whose_topic_is_a_path() {
    let mut builder = FrameBuilder::default();
    builder.push(&Entry { topic: "../t", partition: 0, key: KEY, position: 0, len: 1 }, |_| true);
    let mut scan = JournalScan::new(Header { id: ID, first_live: 0 });
    scan.add_chunk(chunk_position(0), builder.finish(ID, 0, 0));
    assert!(scan.is_empty());
}

#[test]
fn stays_small_when_frames_are_released_in_time() {
    let mut journal = Journal::new(64);
    for _ in 0..1_000 {
        assert!(journal.append(b"a", 0) && !journal.space.is_over_half_full());
        journal.release();
    }
    assert_eq!(journal.file.len(), BLOCK + CHUNK);
}

#[test]
fn rejects_headers_and_keys_with_a_flipped_bit() {
    let header = Header { id: ID, first_live: 9 };
    assert_eq!(Header::decode(&header.encode()), Ok(header));
    assert_eq!(LogKey::decode(&KEY.encode()), Some(KEY));
    let flipped = |bytes: Vec<u8>| {
        (0..bytes.len() * 8).map(move |bit| {
            let mut bytes = bytes.clone();
            bytes[bit / 8] ^= 1 << (bit % 8);
            bytes
        })
    };
    assert!(flipped(header.encode()).all(|bytes| Header::decode(&bytes) == Err(HeaderError::Corrupt)));
    assert!(flipped(KEY.encode()).all(|bytes| LogKey::decode(&bytes).is_none()));
}

#[test]
fn tells_another_format_from_corruption() {
    let mut bytes = b"OttlaWAL\0\0\0\x02".to_vec();
    bytes.resize(508, 0xee);
    bytes.extend(crc32c::crc32c(&bytes).to_be_bytes());
    assert_eq!(Header::decode(&bytes), Err(HeaderError::OtherFormat(2)));
}
