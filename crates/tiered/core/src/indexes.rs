//! The indexes of a remote segment in Kafka's formats: offsets, times, producers, leader epochs and
//! transactions.
//!
//! The five indexes are concatenated in one object. Ottla appends a sixth part, which Aiven's plug-in never
//! requests. It holds digests of the batch headers, because a batch's checksum does not cover its offset and
//! leader epoch.

mod builder;
mod chunk;
mod formats;
#[cfg(test)]
mod tests;

use bytes::Bytes;
use ottla_storage_core::{AbortedTransaction, ProducerTable};
use ottla_types::{LeaderEpoch, Offset};
use serde::{Deserialize, Serialize};

use crate::{FormatError, RemoteSegment, manifest::Manifest, require};
pub use builder::IndexBuilder;
pub use chunk::{Chunk, Chunks};

/// The object with the indexes of a segment.
#[derive(Clone, Debug)]
pub struct EncodedIndexes {
    /// The object.
    pub bytes: Bytes,
    pub(crate) layout: IndexSizes,
}

/// Sizes of the parts of the object in bytes. The parts follow each other in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct IndexSizes {
    pub(crate) offsets: u32,
    pub(crate) times: u32,
    pub(crate) producers: u32,
    pub(crate) epochs: u32,
    pub(crate) aborted: u32,
    /// `None` if the object was written by Aiven's plug-in.
    pub(crate) checksums: Option<IndexChecksums>,
}

/// The checksums that Ottla adds to the object. These fields are stored in the manifest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct IndexChecksums {
    /// CRC-32C of the whole object.
    pub(crate) indexes_crc32c: u32,
    /// Size in bytes of the last part. For each entry of the offset index, and for the end of the segment,
    /// that part holds a digest of all preceding batch headers.
    pub(crate) digests_size: u32,
}

impl IndexSizes {
    /// Returns the sizes of Kafka's five parts.
    pub(crate) fn sizes(&self) -> [u32; 5] {
        [self.offsets, self.times, self.producers, self.epochs, self.aborted]
    }

    /// Returns the size of the object in bytes.
    pub(crate) fn total(&self) -> u64 {
        self.sizes()
            .into_iter()
            .chain(self.checksums.map(|checksums| checksums.digests_size))
            .map(u64::from)
            .sum()
    }
}

/// The parsed indexes of a remote segment. Only the offsets and times that [`Chunk`]s need are kept.
#[derive(Clone, Debug)]
pub struct Indexes {
    /// Each chunk has about `chunk_bytes`, or one larger batch.
    pub chunks: Chunks,
    /// Aborted transactions whose markers are in the segment, ordered by the offset of the marker.
    pub aborted: Vec<AbortedTransaction>,
    /// Leader epochs from the log start at the time of the upload to the segment's end.
    pub epochs: Vec<(LeaderEpoch, Offset)>,
    /// The producer state at the segment's end. Its open transactions include all those that were aborted
    /// later.
    pub producers: ProducerTable,
    /// True if all these open transactions were aborted. Segments uploaded by Kafka also list some that were
    /// committed.
    pub are_open_aborted: bool,
    /// For each chunk from the second on, a timestamp that no earlier chunk reaches. Ascending. The last
    /// chunks may lack one.
    times: Vec<i64>,
}

impl Indexes {
    /// Parses the object with the indexes. Checks its checksum if the manifest has one.
    ///
    /// # Errors
    /// If it does not match the manifest or the segment, or a part is malformed.
    pub fn decode(
        segment: &RemoteSegment,
        manifest: &Manifest,
        object: &[u8],
        chunk_bytes: u64,
    ) -> Result<Self, FormatError> {
        let layout = manifest.layout;
        require(manifest.describes(segment), "the manifest describes another segment")?;
        require(
            object.len() as u64 == layout.total(),
            "the size of the indexes does not match the manifest",
        )?;
        let is_intact =
            layout.checksums.is_none_or(|checksums| checksums.indexes_crc32c == crc32c::crc32c(object));
        require(is_intact, "the checksum of the indexes is wrong")?;
        let mut rest = object;
        let [offsets, times, producers, epochs, aborted] = layout.sizes().map(|size| {
            let (part, later) = rest.split_at(size as usize);
            rest = later;
            part
        });
        let entries = formats::read_offsets(offsets, segment)?;
        let digests = layout.checksums.map(|_| formats::read_digests(rest, entries.len())).transpose()?;
        let chunks = Chunks::new(segment, &entries, digests.as_deref(), chunk_bytes);
        let times = formats::read_times(times, segment)?;
        // Returns the timestamp of the first time index entry at or after a chunk's indexed offset.
        let time_of = |indexed: Offset| {
            let at = times.partition_point(|(_, offset)| *offset < indexed);
            times.get(at).map(|(timestamp, _)| *timestamp)
        };
        Ok(Self {
            times: chunks.indexed().map_while(time_of).collect(),
            chunks,
            aborted: formats::read_aborted(aborted, segment)?,
            epochs: formats::read_epochs(epochs)?,
            producers: formats::read_producers(producers)?,
            are_open_aborted: layout.checksums.is_some(),
        })
    }

    /// Returns the number of the first chunk that may have a record at or after `offset`. A later one may be
    /// the first that really has one.
    pub fn chunk_of_offset(&self, offset: Offset) -> usize {
        self.chunks.of_offset(offset)
    }

    /// Returns the number of the first chunk that may have a record with this timestamp or a later one.
    pub fn chunk_of_time(&self, timestamp: i64) -> usize {
        self.times.partition_point(|unreached| *unreached <= timestamp)
    }

    /// Returns the approximate memory usage of this value in bytes.
    pub fn memory(&self) -> usize {
        size_of::<Self>()
            + self.chunks.memory()
            + size_of_val(&self.aborted[..])
            + size_of_val(&self.epochs[..])
            + size_of_val(&self.times[..])
            + self.producers.snapshot_size()
    }

    /// Returns the producers before `offset`, for a replica whose local log begins there. `offset` is at most
    /// the segment's end. See `ProducerTable::at_local_start`.
    pub fn producers_before(&self, offset: Offset) -> ProducerTable {
        self.producers.at_local_start(offset, &self.aborted)
    }
}
