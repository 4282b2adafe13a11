//! The records of control batches: transaction markers, and raft's records in the metadata log.
//!
//! The key of such a record is a 2-byte version, which is 0, and a [`ControlType`]. The value starts with its
//! 2-byte version. Raft's records have that version as a field of their own ([`encode_value`],
//! [`decode_value`]). In transaction markers, the version is a prefix ([`encode_marker`], [`decode_marker`]).

use bytes::Bytes;

pub use crate::generated::control::*;
use crate::{Decodable, DecodeError, Encodable, EncodeError};

/// The type of a control record, in the order of their numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ControlType {
    /// A transaction was aborted: [`EndTxnMarker`].
    Abort,
    /// A transaction was committed: [`EndTxnMarker`].
    Commit,
    /// A raft leader was elected: [`LeaderChangeMessage`].
    LeaderChange,
    /// The first record of a snapshot: [`SnapshotHeaderRecord`].
    SnapshotHeader,
    /// The last record of a snapshot: [`SnapshotFooterRecord`].
    SnapshotFooter,
    /// The version of the raft protocol: [`KRaftVersionRecord`].
    KRaftVersion,
    /// The voters of the quorum: [`VotersRecord`].
    KRaftVoters,
}

impl ControlType {
    /// Returns the number of the type in records.
    pub const fn number(self) -> i16 {
        self as i16
    }

    /// Returns the type with this number, or `None` if it is unknown. Readers skip unknown types.
    pub fn from_number(number: i16) -> Option<Self> {
        use ControlType::*;
        let all = [Abort, Commit, LeaderChange, SnapshotHeader, SnapshotFooter, KRaftVersion, KRaftVoters];
        all.get(usize::try_from(number).ok()?).copied()
    }

    /// Returns the key of a control record: version 0, then the type.
    pub const fn key(self) -> [u8; 4] {
        let [high, low] = self.number().to_be_bytes();
        [0, 0, high, low]
    }

    /// Reads the key of a control record. Returns `Ok(None)` for an unknown type.
    ///
    /// # Errors
    /// Returns an error if the key has fewer than four bytes or its version is negative.
    pub fn from_key(key: &[u8]) -> Result<Option<Self>, DecodeError> {
        let [v0, v1, t0, t1] =
            *key.first_chunk::<4>().ok_or(DecodeError::Head("a control key has fewer than four bytes"))?;
        if i16::from_be_bytes([v0, v1]) < 0 {
            return Err(DecodeError::Head("a control key has a negative version"));
        }
        Ok(Self::from_number(i16::from_be_bytes([t0, t1])))
    }
}

/// Writes the value of a control record in `version`. In raft's records, the field `version` must have the
/// same number, because readers use that field.
///
/// Kafka 4.4 reads and writes version 0 of all control records. The schema of [`LeaderChangeMessage`] also
/// has version 1, but Kafka cannot read such a record back.
///
/// # Errors
/// Returns an error if a field is set that the version does not have.
pub fn encode_value<T: Encodable>(version: i16, record: &T) -> Result<Bytes, EncodeError> {
    let fail = |source| EncodeError::Body { key: -1, version, source };
    let mut out = Vec::with_capacity(record.compute_size(version).map_err(fail)?);
    record.encode(&mut out, version).map_err(fail)?;
    Ok(out.into())
}

/// Reads the value of a control record of raft, whose first two bytes are its version.
///
/// # Errors
/// Returns an error if the version is unknown or the value is malformed.
pub fn decode_value<T: Decodable>(value: &[u8]) -> Result<T, DecodeError> {
    let version = super::versioned::read_version(value)?;
    T::decode(&mut Bytes::copy_from_slice(value), version).map_err(DecodeError::Body)
}

/// Returns the value of a transaction marker: version 0 and the coordinator's epoch.
pub fn encode_marker(marker: &EndTxnMarker) -> [u8; 6] {
    let [a, b, c, d] = marker.coordinator_epoch.to_be_bytes();
    [0, 0, a, b, c, d]
}

/// Reads the value of a transaction marker. Later versions only add fields at the end, which are ignored.
///
/// # Errors
/// Returns an error if the value has fewer than six bytes or its version is negative.
pub fn decode_marker(value: &[u8]) -> Result<EndTxnMarker, DecodeError> {
    let [v0, v1, a, b, c, d] = *value
        .first_chunk::<6>()
        .ok_or(DecodeError::Head("a transaction marker has fewer than six bytes"))?;
    if i16::from_be_bytes([v0, v1]) < 0 {
        return Err(DecodeError::Head("a transaction marker has a negative version"));
    }
    Ok(EndTxnMarker { coordinator_epoch: i32::from_be_bytes([a, b, c, d]) })
}
