//! Records of the metadata log, and their encoding as record batches.

use bytes::Bytes;
use ottla_codec::{DecodeError, persisted::metadata::MetadataRecord};
use ottla_records::{Batch, BatchBuilder};
use ottla_types::{LeaderEpoch, Millis};

/// One element of the metadata log.
#[derive(Clone, Debug, PartialEq)]
#[expect(clippy::large_enum_variant, reason = "nearly all elements are records")]
pub enum MetadataEntry {
    /// The leader epoch and timestamp of the records that follow. This element represents the batch header,
    /// so it is not a record and does not occupy an offset.
    Batch {
        /// Leader epoch of the batch.
        epoch: LeaderEpoch,
        /// Append time of the batch.
        timestamp: Millis,
    },
    /// A Raft or snapshot control record. It occupies an offset but contains no cluster metadata.
    Control,
    /// A metadata record, and the version in which it is encoded.
    Record(MetadataRecord, i16),
}

impl MetadataEntry {
    /// Wraps a record, choosing the record version that this level of `metadata.version` requires.
    pub fn at_level(record: impl Into<MetadataRecord>, level: i16) -> Self {
        let record = record.into();
        let version = record.version_at(level);
        Self::Record(record, version)
    }

    /// Returns the element that precedes the records of a batch.
    pub fn batch(epoch: LeaderEpoch, timestamp: Millis) -> Self {
        Self::Batch { epoch, timestamp }
    }

    /// Returns the metadata record, if this is one.
    pub fn record(&self) -> Option<&MetadataRecord> {
        match self {
            Self::Record(record, _) => Some(record),
            Self::Batch { .. } | Self::Control => None,
        }
    }
}

/// Maximum size of an encoded batch in bytes, beyond which encoding fails. It is half of what the batch's
/// length field could represent.
const MAX_ENCODED_BYTES: usize = 1 << 30;

/// Encodes records as one batch with base offset 0. Every record gets the timestamp `at`.
///
/// # Errors
/// If a record has a string of over 32,767 bytes or a field that its version lacks, or if the records exceed
/// 1 GiB.
pub fn encode(entries: &[MetadataEntry], at: Millis) -> Result<Bytes, String> {
    let mut batch = BatchBuilder::with_capacity(0, entries.len() * 64);
    for entry in entries {
        if let MetadataEntry::Record(record, version) = entry {
            let value = record.encode(*version).map_err(|error| format!("{}: {error}", record.name()))?;
            batch.append(at.0, None, Some(&value), &[]);
            if batch.size_in_bytes() > MAX_ENCODED_BYTES {
                return Err(format!("the records exceed {MAX_ENCODED_BYTES} bytes"));
            }
        }
    }
    Ok(batch.build())
}

/// Decodes a batch of the metadata log or of a snapshot. Returns a [`MetadataEntry::Batch`], then one element
/// per record.
///
/// # Errors
/// If the batch is corrupt, or contains a record from a newer Kafka version.
pub fn decode(batch: &Batch, epoch: LeaderEpoch) -> Result<Vec<MetadataEntry>, String> {
    read(batch, epoch, &mut |error| Err(error.to_string()))
}

/// Like [`decode`], but tolerates records of an unknown type or version. Such a record becomes a
/// [`MetadataEntry::Control`], and `skipped` is called with the reason. Brokers need this to follow a newer
/// controller.
///
/// # Errors
/// If the batch is corrupt.
pub fn decode_known(
    batch: &Batch,
    epoch: LeaderEpoch,
    skipped: &mut dyn FnMut(&DecodeError),
) -> Result<Vec<MetadataEntry>, String> {
    read(batch, epoch, &mut |error| match error {
        DecodeError::UnknownKey(_) | DecodeError::UnsupportedVersion { .. } => {
            skipped(error);
            Ok(())
        }
        error => Err(error.to_string()),
    })
}

/// Decodes a batch. `unreadable` decides whether a record that cannot be decoded is skipped or an error.
fn read(
    batch: &Batch,
    epoch: LeaderEpoch,
    unreadable: &mut dyn FnMut(&DecodeError) -> Result<(), String>,
) -> Result<Vec<MetadataEntry>, String> {
    let header = &batch.header;
    let count = usize::try_from(header.records_count).unwrap_or(0);
    // A record takes at least 7 bytes, which bounds the allocation if the record count is wrong.
    let mut entries = Vec::with_capacity(1 + count.min(batch.payload().len() / 7 + 1));
    entries.push(MetadataEntry::batch(epoch, Millis(header.max_timestamp)));
    let control = header.is_control();
    let mut records = batch.records().map_err(|error| error.to_string())?;
    while let Some(record) = records.try_next().map_err(|error| error.to_string())? {
        if control {
            entries.push(MetadataEntry::Control);
            continue;
        }
        let value = record.value.ok_or("a metadata record without a value")?;
        entries.push(match MetadataRecord::decode(value) {
            Ok(decoded) => MetadataEntry::Record(decoded, version_of(value)),
            Err(error) => {
                unreadable(&error)?;
                MetadataEntry::Control
            }
        });
    }
    Ok(entries)
}

/// Returns the version of an encoded record, which is the third varint of its frame. Versions are below 128,
/// so the varint is a single byte.
fn version_of(frame: &[u8]) -> i16 {
    frame.get(2).copied().map_or(0, i16::from)
}
