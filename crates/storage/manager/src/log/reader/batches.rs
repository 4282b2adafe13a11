//! Iterates over the batches of a log.

use std::sync::Arc;

use ottla_records::Batch;
use ottla_types::Offset;

use crate::{
    error::{ReadError, StorageError},
    log::reader::{LogReader, slice::SliceChunk},
};

impl LogReader {
    /// Returns the batches from the one that contains `from` up to the log end, including batches that are
    /// appended meanwhile. About a megabyte is in memory at a time, or one larger batch.
    #[must_use]
    pub fn batches_from(self: &Arc<Self>, from: Offset) -> Batches {
        Batches { reader: Arc::clone(self), next: from, ready: ottla_records::batches(bytes::Bytes::new()) }
    }
}

/// Iterator over the batches of a log.
#[derive(Debug)]
pub struct Batches {
    reader: Arc<LogReader>,
    next: Offset,
    ready: ottla_records::Batches,
}

/// Maximum number of bytes per read, unless one batch is larger.
const STEP: usize = 1 << 20;

impl Batches {
    /// Reads the next batches into `ready`. Returns false at the log end.
    fn refill(&mut self) -> Result<bool, ReadError> {
        // No upper bound, and at least one batch whatever its size.
        let slice = self.reader.read(self.next, STEP, Offset::MAX, true)?;
        if slice.is_empty() {
            return Ok(false);
        }
        let mut bytes = bytes::BytesMut::with_capacity(slice.bytes);
        for part in &slice.parts {
            match part {
                SliceChunk::Memory(memory) => bytes.extend_from_slice(memory),
                SliceChunk::File { file, offset, len } => {
                    bytes.extend_from_slice(&self.reader.bytes(file, *offset, *len)?);
                }
            }
        }
        self.ready = ottla_records::batches(bytes.freeze());
        Ok(true)
    }
}

impl Iterator for Batches {
    type Item = Result<Batch, ReadError>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            match self.ready.next() {
                Some(Ok(batch)) => {
                    self.next = batch.header.next_offset();
                    return Some(Ok(batch));
                }
                Some(Err(_)) => {
                    let state = self.reader.state.read();
                    let path = self.reader.segment_path(state.segments[state.segment_of(self.next)].base);
                    let what = "a batch cannot be parsed: check the disk for errors";
                    self.ready = ottla_records::batches(bytes::Bytes::new());
                    return Some(Err(StorageError::Segment { path, position: 0, what }.into()));
                }
                None => match self.refill() {
                    Ok(true) => {}
                    Ok(false) => return None,
                    Err(error) => return Some(Err(error)),
                },
            }
        }
    }
}
