//! Reads the batches of a log segment or of a metadata snapshot, even if the file is corrupt.

use std::{fs::File, os::unix::fs::FileExt, path::Path};

use anyhow::{Context, Result};
use bytes::Bytes;
use ottla_records::{Batch, legacy::MIN_SIZE};

use super::legacy::Message;
use crate::Exception;

/// Length of an entry up to and including its magic byte, which is at the same position in all formats.
const PREFIX_LEN: u64 = 17;
/// Bytes of an entry that its size field does not count.
const LOG_OVERHEAD: u64 = 12;

/// An open file with batches.
pub(super) struct Segment {
    file: File,
    path: String,
    size: u64,
}

/// A batch, or a message of a format before Kafka 0.11.
pub(super) enum Entry {
    Batch(Batch),
    Legacy(Message),
}

impl Entry {
    /// Returns the size in bytes.
    pub(super) fn size(&self) -> u64 {
        match self {
            Self::Batch(batch) => batch.bytes.len() as u64,
            Self::Legacy(message) => message.size() as u64,
        }
    }

    /// Returns the offset of the last record.
    pub(super) fn last_offset(&self) -> i64 {
        match self {
            Self::Batch(batch) => batch.header.last_offset(),
            Self::Legacy(message) => message.offset,
        }
    }

    /// Returns the largest timestamp of the records, or -1 if there is none.
    pub(super) fn max_record_timestamp(&self) -> Result<i64> {
        let mut largest = -1;
        match self {
            Self::Batch(batch) => {
                batch.entries()?.for_each(|_, entry| largest = largest.max(entry.timestamp))?;
            }
            Self::Legacy(message) => {
                for record in message.records()? {
                    largest = largest.max(record.timestamp);
                }
            }
        }
        Ok(largest)
    }
}

impl Segment {
    pub(super) fn open(path: &str) -> Result<Self> {
        let file = File::open(Path::new(path)).with_context(|| path.to_owned())?;
        let size = file.metadata().with_context(|| path.to_owned())?.len();
        Ok(Self { file, path: path.to_owned(), size })
    }

    /// Returns the size of the file in bytes.
    pub(super) const fn size(&self) -> u64 {
        self.size
    }

    /// Returns the entry at `position`, or `None` if it is not complete before `end`.
    ///
    /// The entry's size field is checked against the file size before memory is allocated.
    pub(super) fn entry(&self, position: u64, end: u64) -> Result<Option<Entry>> {
        let end = end.min(self.size);
        if position.saturating_add(PREFIX_LEN) >= end {
            return Ok(None);
        }
        let mut prefix = [0; PREFIX_LEN as usize];
        self.read(&mut prefix, position)?;
        let size = i32::from_be_bytes([prefix[8], prefix[9], prefix[10], prefix[11]]);
        if size < MIN_SIZE {
            let class = "org.apache.kafka.common.errors.CorruptRecordException";
            let minimum = format!("smaller than minimum record overhead ({MIN_SIZE})");
            let text = format!("Found record size {size} {minimum} in file {}.", self.path);
            return Err(Exception::new(class, text).into());
        }
        let size = LOG_OVERHEAD + u64::from(size.unsigned_abs());
        if size > end - position {
            return Ok(None);
        }
        let mut bytes = vec![0; usize::try_from(size)?];
        self.read(&mut bytes, position)?;
        let bytes = Bytes::from(bytes);
        let location = || format!("{}, position {position}", self.path);
        Ok(Some(match prefix[16] {
            0 | 1 => Entry::Legacy(Message::parse(bytes).with_context(location)?),
            _ => Entry::Batch(Batch::parse(&bytes, 0).with_context(location)?),
        }))
    }

    fn read(&self, buffer: &mut [u8], position: u64) -> Result<()> {
        self.file.read_exact_at(buffer, position).with_context(|| self.path.clone())
    }
}
