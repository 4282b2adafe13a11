//! Finds the live entries of a journal at startup.

use std::collections::{BTreeMap, BTreeSet};

use ottla_types::TopicPartition;

use super::{BLOCK, CHUNK, frame::Frame, header::Header, key::LogKey};

/// Bytes of a segment that the journal has a copy of.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Extent {
    /// The position in the segment file.
    pub position: u32,
    /// The number of bytes.
    pub len: u32,
    /// The position of the copy in the journal.
    pub source: u64,
    /// The number of the frame that has the copy.
    frame: u64,
}

/// The live entries that have the same key.
#[derive(Debug, PartialEq, Eq)]
pub struct LiveLog {
    /// The partition of the log.
    pub partition: TopicPartition,
    /// The entries apply only if the log's key file still has this key.
    pub key: LogKey,
    extents: Vec<Extent>,
    /// The number of the first live frame that the journal lacks.
    first_missing_frame: u64,
}

impl LiveLog {
    /// Returns the extents to write into a segment file of `size` bytes, in order. They end before the first
    /// one that would leave a gap, as happens if a frame was torn but the next one was not.
    ///
    /// Returns `None` if no missing frame explains the gap, because the file has then lost synced bytes.
    #[must_use]
    pub fn extents_for(mut self, size: u64) -> Option<Vec<Extent>> {
        self.extents.sort_unstable();
        let mut end = size;
        for (index, extent) in self.extents.iter().enumerate() {
            if u64::from(extent.position) > end {
                return (extent.frame > self.first_missing_frame).then(|| self.extents[..index].to_vec());
            }
            end = end.max(u64::from(extent.position) + u64::from(extent.len));
        }
        Some(self.extents)
    }
}

/// Collects the live frames of a journal, one chunk at a time.
#[derive(Debug)]
pub struct JournalScan {
    header: Header,
    numbers: BTreeSet<u64>,
    /// The records of the frames before this number may have been acknowledged.
    confirmed: u64,
    /// True if the file ends within a chunk that has live frames.
    is_truncated: bool,
    logs: BTreeMap<LogKey, LiveLog>,
}

impl JournalScan {
    /// Begins the scan of the journal that has this header.
    #[must_use]
    pub fn new(header: Header) -> Self {
        Self {
            header,
            numbers: BTreeSet::new(),
            confirmed: header.first_live,
            is_truncated: false,
            logs: BTreeMap::new(),
        }
    }

    /// Adds the chunk that begins at `position` in the file. It may be incomplete, or have any content.
    pub fn add_chunk(&mut self, position: u64, chunk: &[u8]) {
        let mut at = 0;
        while at < chunk.len() {
            let frame = Frame::parse(&chunk[at..], self.header.id);
            let len = frame.as_ref().map_or(BLOCK, |frame| frame.padded_len);
            if let Some(frame) = frame.filter(|frame| frame.number >= self.header.first_live) {
                // A chunk gets frames only after it has been written in full.
                self.is_truncated |= chunk.len() < CHUNK;
                self.add_frame(position + at as u64, frame);
            }
            at += len;
        }
    }

    fn add_frame(&mut self, position: u64, frame: Frame<'_>) {
        self.numbers.insert(frame.number);
        self.confirmed = self.confirmed.max(frame.confirmed);
        for (entry, distance) in frame.entries {
            let log = self.logs.entry(entry.key).or_insert_with(|| LiveLog {
                partition: TopicPartition::new(entry.topic, entry.partition),
                key: entry.key,
                extents: Vec::new(),
                first_missing_frame: 0,
            });
            let source = position + distance as u64;
            log.extents.push(Extent {
                position: entry.position,
                len: entry.len as u32,
                source,
                frame: frame.number,
            });
        }
    }

    /// True if a frame is missing although a later frame shows that it had been written, or if the file
    /// ends within a chunk that has live frames. A power failure cannot cause that, so acknowledged records
    /// may be lost.
    #[must_use]
    pub fn is_corrupt(&self) -> bool {
        let found = self.numbers.range(..self.confirmed).count() as u64;
        self.is_truncated || found != self.confirmed - self.header.first_live
    }

    /// True if the journal has no live frames.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.numbers.is_empty()
    }

    /// Returns the header that releases all frames, once their entries have been applied and synced.
    #[must_use]
    pub fn next_header(&self) -> Header {
        let first_live = self.numbers.last().map_or(self.header.first_live, |last| last + 1);
        Header { first_live, ..self.header }
    }

    /// Returns the live entries by their keys.
    #[must_use]
    pub fn into_logs(self) -> Vec<LiveLog> {
        let first_live = self.header.first_live;
        let present =
            self.numbers.iter().zip(first_live..).take_while(|(found, expected)| *found == expected);
        let first_missing_frame = first_live + present.count() as u64;
        self.logs.into_values().map(|log| LiveLog { first_missing_frame, ..log }).collect()
    }
}
