//! The manifest of a remote segment: a JSON object that describes the segment's other two objects, the log
//! and the indexes.

mod blocks;
mod json;
#[cfg(test)]
mod tests;

use std::ops::Range;

use bytes::Bytes;

use crate::{
    FormatError, RemoteSegment,
    indexes::{EncodedIndexes, IndexSizes},
    owner::Generation,
    require,
};
use blocks::Blocks;
use json::{ChunkIndex, Document, Metadata, SegmentIndexes};

/// Maximum size of a manifest in bytes. A larger object is considered corrupt.
pub const MAX_MANIFEST_BYTES: u64 = 4 << 20;
/// Maximum size of the object with the indexes, in bytes. A manifest that states more is refused. A segment
/// of 2 GiB with nothing but aborted transactions stays below it.
pub const MAX_INDEXES_BYTES: u64 = 512 << 20;
/// Bytes that the plug-in downloads at a time from our segments.
const PLUG_IN_CHUNK_BYTES: u32 = 4 << 20;

/// A manifest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Manifest {
    log_bytes: u32,
    /// `None` unless the segment is compressed.
    blocks: Option<Blocks>,
    pub(crate) layout: IndexSizes,
    /// `None` for early versions of the plug-in, which did not write this metadata.
    segment: Option<RemoteSegment>,
    generation: Option<Generation>,
}

impl Manifest {
    /// Returns the manifest of a segment whose batches are stored unchanged, with the index object `indexes`.
    pub fn encode(
        segment: &RemoteSegment,
        indexes: &EncodedIndexes,
        generation: Option<Generation>,
    ) -> Bytes {
        let document = Document {
            version: "1".to_owned(),
            chunk_index: ChunkIndex::fixed(segment.size, PLUG_IN_CHUNK_BYTES),
            segment_indexes: SegmentIndexes::from_sizes(&indexes.layout),
            compression: false,
            encryption: None,
            remote_log_segment_metadata: Some(Metadata::from_segment(
                segment,
                indexes.layout.checksums,
                generation,
            )),
        };
        serde_json::to_vec(&document).expect("all keys are texts or numbers").into()
    }

    /// Checks the format version of the manifest `name`.
    ///
    /// # Errors
    /// A message with the remedy, if the format is newer than this release supports. A corrupt object is not
    /// an error here.
    pub fn check_format(name: &str, json: &[u8]) -> Result<(), String> {
        #[derive(serde::Deserialize)]
        struct Number {
            version: String,
        }
        let found = serde_json::from_slice(json).ok().and_then(|Number { version }| version.parse().ok());
        found.map_or(Ok(()), |found| crate::format::check(name, found, 1))
    }

    /// Parses a manifest.
    ///
    /// # Errors
    /// If it is malformed, or the segment is encrypted.
    pub fn decode(json: &[u8]) -> Result<Self, FormatError> {
        require(json.len() as u64 <= MAX_MANIFEST_BYTES, "the manifest is too large")?;
        let document: Document = serde_json::from_slice(json)
            .map_err(|error| FormatError(format!("the manifest is malformed: {error}")))?;
        require(document.version == "1", "the manifest has an unknown version")?;
        require(
            document.encryption.is_none(),
            "the plug-in has encrypted the segment, and Ottla cannot decrypt it. Read it with Kafka",
        )?;
        let metadata = document.remote_log_segment_metadata;
        let layout =
            document.segment_indexes.layout(metadata.as_ref().and_then(|fields| fields.checksums))?;
        require(layout.total() <= MAX_INDEXES_BYTES, "the manifest states indexes that are too large")?;
        let log_bytes = document.chunk_index.original_file_size;
        Ok(Self {
            log_bytes,
            blocks: document.chunk_index.blocks(document.compression)?,
            layout,
            generation: metadata.as_ref().and_then(|fields| fields.ottla_generation),
            segment: metadata.map(|fields| fields.segment(log_bytes, layout.aborted == 0)).transpose()?,
        })
    }

    /// Returns the segment's metadata, for a restore. `has_no_aborts` is derived from the size of the
    /// transaction index.
    ///
    /// # Errors
    /// If the manifest does not include the metadata.
    pub fn segment(&self) -> Result<RemoteSegment, FormatError> {
        self.segment
            .clone()
            .ok_or_else(|| FormatError("the manifest lacks the segment's metadata".to_owned()))
    }

    /// Returns the generation of the bucket owner that uploaded the segment. `None` if Kafka uploaded it.
    pub fn generation(&self) -> Option<Generation> {
        self.generation
    }

    /// True if the manifest is consistent with `segment`, as far as it has metadata to compare.
    pub(crate) fn describes(&self, segment: &RemoteSegment) -> bool {
        let is_same = |own: &RemoteSegment| {
            own.id == segment.id && own.partition == segment.partition && own.offsets == segment.offsets
        };
        self.log_bytes == segment.size && self.segment.as_ref().is_none_or(is_same)
    }

    /// Returns the size of the batches in bytes, before any compression.
    pub fn log_bytes(&self) -> u64 {
        u64::from(self.log_bytes)
    }

    /// True if the plug-in has compressed the segment.
    pub fn is_compressed(&self) -> bool {
        self.blocks.is_some()
    }

    /// Returns the size of the object with the indexes, in bytes.
    pub fn indexes_bytes(&self) -> u64 {
        self.layout.total()
    }

    /// Returns the range of the log object that holds the bytes `plain` of the segment. It is `plain` itself,
    /// unless the segment is compressed.
    pub fn stored_range(&self, plain: Range<u64>) -> Range<u64> {
        match &self.blocks {
            Some(blocks) => blocks.stored_range(&plain),
            None => plain,
        }
    }

    /// Returns the bytes `plain` of the segment. `stored` has the bytes of
    /// [`stored_range`](Self::stored_range). Copies nothing unless the segment is compressed.
    ///
    /// # Errors
    /// If `stored` has the wrong length, or does not decompress to the expected length.
    pub fn unpack(&self, plain: Range<u64>, stored: Bytes) -> Result<Bytes, FormatError> {
        require(
            plain.start <= plain.end && plain.end <= self.log_bytes(),
            "the range is outside of the segment",
        )?;
        let Range { start, end } = self.stored_range(plain.clone());
        if stored.len() as u64 != end - start {
            return Err(FormatError(format!("the range {start}..{end} returned {} bytes", stored.len())));
        }
        match &self.blocks {
            Some(blocks) => blocks.unpack(&plain, &stored),
            None => Ok(stored),
        }
    }
}
