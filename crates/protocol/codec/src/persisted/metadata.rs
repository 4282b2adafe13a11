//! The records of the metadata log `__cluster_metadata` and of its snapshots.
//!
//! The value of such a log record is a frame. It has the frame's version (1), the record's key and the
//! record's version as unsigned varints. Then comes the body, which is flexible in every version. The log
//! record itself has no key.

use bytes::{Bytes, BytesMut};

pub use crate::generated::metadata::*;
use crate::wire::{self, Sink, Wire};
use crate::{DecodeError, EncodeError};

/// The version of the frame of every record.
const FRAME_VERSION: u32 = 1;

/// The first level of `metadata.version` (3.4-IV0) at which a broker registers as migrating.
const MIGRATION: i16 = 8;
/// The first level (3.7-IV2) with replicas that are assigned to log directories.
const DIRECTORIES: i16 = 17;
/// The first level (4.0-IV1) with eligible leader replicas.
const ELR: i16 = 23;
/// The first level (4.3-IV0) with cordoned log directories.
const CORDONED: i16 = 30;

impl MetadataRecord {
    /// Writes the record in `version`, in its frame.
    ///
    /// # Errors
    /// Returns an error if a field is set that the version does not have.
    pub fn encode(&self, version: i16) -> Result<Bytes, EncodeError> {
        let key = self.key();
        let fail = |source| EncodeError::Body { key, version, source };
        let mut size = wire::SizeCounter::default();
        self.put(&mut size, version).map_err(fail)?;
        let mut out = BytesMut::with_capacity(size.0);
        self.put(&mut wire::BufSink(&mut out), version).map_err(fail)?;
        Ok(out.freeze())
    }

    fn put<S: Sink>(&self, out: &mut S, version: i16) -> anyhow::Result<()> {
        out.uvarint(FRAME_VERSION);
        out.uvarint(self.key() as u32);
        out.uvarint(version as u32);
        self.write_body(out, version)
    }

    /// Returns the version in which Kafka 4.4 writes the record at `level` of `metadata.version`.
    pub fn version_at(&self, level: i16) -> i16 {
        match self {
            Self::RegisterBroker(_) if level >= CORDONED => 4,
            Self::RegisterBroker(_) if level >= DIRECTORIES => 3,
            Self::RegisterBroker(_) if level >= MIGRATION => 2,
            Self::RegisterBroker(_) => 1,
            Self::Partition(_) | Self::PartitionChange(_) if level >= ELR => 2,
            Self::Partition(_) | Self::PartitionChange(_) if level >= DIRECTORIES => 1,
            // Here the version depends on the changed field, not on the level, because each field was
            // introduced with its own record version.
            Self::BrokerRegistrationChange(change) if change.cordoned_log_dirs.is_some() => 3,
            Self::BrokerRegistrationChange(change) if !change.log_dirs.is_empty() => 2,
            Self::BrokerRegistrationChange(change) if change.in_controlled_shutdown != 0 => 1,
            _ => 0,
        }
    }

    /// Reads a record in its frame. The bytes are copied once, and the result's strings share that copy.
    ///
    /// # Errors
    /// Returns [`DecodeError::UnknownKey`] or [`DecodeError::UnsupportedVersion`] for records of a newer
    /// Kafka. Other errors mean that the frame is truncated, malformed or has extra bytes.
    pub fn decode(frame: &[u8]) -> Result<Self, DecodeError> {
        let mut buf = Bytes::copy_from_slice(frame);
        let (key, version) = Self::read_header(&mut buf)?;
        let record = Self::read_body(key, version, &mut buf)?;
        if !buf.is_empty() {
            return Err(DecodeError::Trailing(buf.len()));
        }
        Ok(record)
    }

    /// Reads the start of a frame. Returns the record's key and version.
    pub(crate) fn read_header(buf: &mut Bytes) -> Result<(i16, i16), DecodeError> {
        let mut number = |what| {
            let value = wire::get_uvarint(buf).map_err(|_| DecodeError::Head(what))?;
            i16::try_from(value).map_err(|_| DecodeError::Head(what))
        };
        if number("the frame version is missing")? != FRAME_VERSION as i16 {
            return Err(DecodeError::Head("the frame version is not 1"));
        }
        Ok((number("the record key is missing")?, number("the record version is missing")?))
    }
}

/// Defines the enum of all metadata records.
macro_rules! record_enum {
    ($($key:literal => $variant:ident($record:ident),)*) => {
        /// A record of the metadata log.
        #[derive(Debug, Clone, PartialEq)]
        #[allow(clippy::large_enum_variant)]
        pub enum MetadataRecord {
            $(
                #[doc = concat!("[`", stringify!($record), "`], key ", stringify!($key), ".")]
                $variant($record),
            )*
        }

        $(
            impl From<$record> for MetadataRecord {
                fn from(record: $record) -> Self {
                    Self::$variant(record)
                }
            }
        )*

        impl MetadataRecord {
            /// Returns the record's key in the frame.
            pub const fn key(&self) -> i16 {
                match self {
                    $(Self::$variant(_) => $key,)*
                }
            }

            /// Returns the record's name, such as `TopicRecord`.
            pub const fn name(&self) -> &'static str {
                match self {
                    $(Self::$variant(_) => stringify!($record),)*
                }
            }

            /// Returns the name of the record with this key, or `None` if there is none.
            pub const fn name_of(key: i16) -> Option<&'static str> {
                match key {
                    $($key => Some(stringify!($record)),)*
                    _ => None,
                }
            }

            pub(crate) fn write_body<S: crate::wire::Sink>(&self, out: &mut S, version: i16) -> anyhow::Result<()> {
                match self {
                    $(Self::$variant(record) => crate::wire::write(record, out, version),)*
                }
            }

            pub(crate) fn read_body(
                key: i16,
                version: i16,
                buf: &mut bytes::Bytes,
            ) -> Result<Self, crate::DecodeError> {
                match key {
                    $($key => crate::persisted::metadata::read(key, version, buf).map(Self::$variant),)*
                    _ => Err(crate::DecodeError::UnknownKey(key)),
                }
            }
        }
    };
}

pub(crate) use record_enum;

/// Reads the body of a record of a known type.
pub(crate) fn read<T: Wire>(key: i16, version: i16, buf: &mut Bytes) -> Result<T, DecodeError> {
    if version < T::MIN || version > T::MAX {
        return Err(DecodeError::UnsupportedVersion { key, version });
    }
    T::read(buf, version).map_err(DecodeError::Body)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn topic() -> MetadataRecord {
        TopicRecord::default().with_name("t".into()).into()
    }

    #[test]
    fn writes_the_versions_and_the_key_before_the_body() {
        let frame = topic().encode(0).expect("version 0 has all fields");
        assert_eq!(frame[..5], [1, 2, 0, 2, b't']);
        assert_eq!(MetadataRecord::decode(&frame).expect("our own frame"), topic());
    }

    #[test]
    fn distinguishes_newer_records_from_corruption() {
        assert!(matches!(MetadataRecord::decode(&[1, 99, 0]), Err(DecodeError::UnknownKey(99))));
        assert!(matches!(MetadataRecord::decode(&[1, 6, 0]), Err(DecodeError::UnknownKey(6))));
        let newer = MetadataRecord::decode(&[1, 2, 1]);
        assert!(matches!(newer, Err(DecodeError::UnsupportedVersion { key: 2, version: 1 })), "{newer:?}");
        for corrupt in [&[][..], &[0, 2, 0], &[2, 2, 0], &[1], &[1, 2], &[0x81, 0x80, 0x80, 0x80, 0x80, 1]] {
            assert!(matches!(MetadataRecord::decode(corrupt), Err(DecodeError::Head(_))), "{corrupt:?}");
        }
        let mut long = topic().encode(0).expect("version 0 has all fields").to_vec();
        long.pop();
        assert!(matches!(MetadataRecord::decode(&long), Err(DecodeError::Body(_))));
        long.extend([0, 0]);
        assert!(matches!(MetadataRecord::decode(&long), Err(DecodeError::Trailing(1))));
    }

    #[test]
    fn chooses_the_version_by_the_level() {
        let register: MetadataRecord = RegisterBrokerRecord::default().into();
        let partition: MetadataRecord = PartitionRecord::default().into();
        let at = |record: &MetadataRecord, levels: [i16; 6]| levels.map(|level| record.version_at(level));
        assert_eq!(at(&register, [7, 8, 16, 17, 29, 30]), [1, 2, 2, 3, 3, 4]);
        assert_eq!(at(&partition, [7, 16, 17, 22, 23, 33]), [0, 0, 1, 1, 2, 2]);
        let change = BrokerRegistrationChangeRecord::default();
        for (record, version) in [
            (change.clone().with_fenced(1), 0),
            (change.clone().with_in_controlled_shutdown(1), 1),
            (change.clone().with_log_dirs(vec![uuid::Uuid::from_u128(7)]), 2),
            (change.with_cordoned_log_dirs(Some(Vec::new())), 3),
        ] {
            let record = MetadataRecord::from(record);
            assert_eq!(record.version_at(33), version, "{record:?}");
            record.encode(record.version_at(33)).expect("the version has all set fields");
        }
    }
}
