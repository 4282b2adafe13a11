//! Coordinator records, which have a key and a value with a 2-byte prefix each.
//!
//! The prefix of a key is the record's type, and the rest of the key always has version 0. The prefix of a
//! value is its version. A record without a value is a tombstone.

use bytes::{BufMut, Bytes, BytesMut};

use crate::{Decodable, DecodeError, Encodable, EncodeError};

/// A key or value of a coordinator record.
pub trait Versioned: Encodable + Decodable {
    /// Returns the version of the body after `prefix`, or `None` if this type cannot have that prefix.
    fn body_version(prefix: i16) -> Option<i16>;
}

/// A key of a coordinator record.
pub trait RecordKey: Versioned {
    /// The record's type, which is the prefix of the key.
    const TYPE: i16;
}

/// Writes the prefix and the body. The prefix of a key is its type, that of a value is its version.
///
/// # Errors
/// Returns an error if the type cannot have this prefix, or a field is set that the version does not have.
pub fn encode_versioned<T: Versioned>(prefix: i16, record: &T) -> Result<Bytes, EncodeError> {
    let version = T::body_version(prefix).ok_or(EncodeError::UnknownKey(prefix))?;
    let fail = |source| EncodeError::Body { key: prefix, version, source };
    let mut out = BytesMut::with_capacity(2 + record.compute_size(version).map_err(fail)?);
    out.put_i16(prefix);
    record.encode(&mut out, version).map_err(fail)?;
    Ok(out.freeze())
}

/// Writes a key with its type as prefix.
///
/// # Errors
/// Returns an error if a string is longer than 32,767 bytes.
pub fn encode_key<K: RecordKey>(key: &K) -> Result<Bytes, EncodeError> {
    encode_versioned(K::TYPE, key)
}

/// Returns the prefix: the type of a key, or the version of a value.
///
/// # Errors
/// Returns an error if there are fewer than two bytes.
pub fn read_version(bytes: &[u8]) -> Result<i16, DecodeError> {
    let prefix = bytes.first_chunk::<2>().ok_or(DecodeError::Head("shorter than two bytes"))?;
    Ok(i16::from_be_bytes(*prefix))
}

/// Reads a key or value with its prefix. The bytes are copied once, and the result's strings share that copy.
/// Bytes after the body are ignored, as in Kafka.
///
/// # Errors
/// Returns an error if this type cannot have the prefix, or the body is malformed.
pub fn decode_versioned<T: Versioned>(bytes: &[u8]) -> Result<T, DecodeError> {
    let prefix = read_version(bytes)?;
    let version = T::body_version(prefix).ok_or(DecodeError::UnknownKey(prefix))?;
    let mut body = Bytes::copy_from_slice(&bytes[2..]);
    T::decode(&mut body, version).map_err(DecodeError::Body)
}

/// Reads a key of a known type.
///
/// # Errors
/// Returns an error if the key has another type or is malformed.
pub fn decode_key<K: RecordKey>(bytes: &[u8]) -> Result<K, DecodeError> {
    decode_versioned(bytes)
}

/// Implements the traits for the key of a coordinator record.
macro_rules! key {
    ($name:ident, $type:literal) => {
        impl crate::persisted::versioned::Versioned for $name {
            fn body_version(prefix: i16) -> Option<i16> {
                (prefix == $type).then_some(0)
            }
        }

        impl crate::persisted::versioned::RecordKey for $name {
            const TYPE: i16 = $type;
        }
    };
}

/// Implements the traits for the value of a coordinator record.
macro_rules! value {
    ($name:ident) => {
        impl crate::persisted::versioned::Versioned for $name {
            fn body_version(prefix: i16) -> Option<i16> {
                use crate::wire::Wire;
                (Self::MIN..=Self::MAX).contains(&prefix).then_some(prefix)
            }
        }
    };
}

/// Defines the enum of all records of a coordinator's topic.
macro_rules! record_enum {
    ($topic:literal, $($variant:ident($key:ident, $value:ident),)*) => {
        #[doc = concat!("A record of `", $topic, "`: its key and its value. A tombstone has no value.")]
        #[derive(Debug, Clone, PartialEq)]
        #[allow(clippy::large_enum_variant)]
        pub enum Record {
            $(
                #[doc = concat!("[`", stringify!($key), "`] and [`", stringify!($value), "`].")]
                $variant($key, Option<$value>),
            )*
        }

        impl Record {
            /// Returns the names of the key and the value of a record type, or `None` if the type is unknown.
            pub fn names(record_type: i16) -> Option<(&'static str, &'static str)> {
                use crate::persisted::versioned::RecordKey;
                match record_type {
                    $($key::TYPE => Some((stringify!($key), stringify!($value))),)*
                    _ => None,
                }
            }

            /// Reads a record. `value` is `None` for a tombstone.
            ///
            /// # Errors
            /// Returns an error if the type or version is unknown, or the key or value is malformed.
            pub fn decode(key: &[u8], value: Option<&[u8]>) -> Result<Self, crate::DecodeError> {
                use crate::persisted::versioned::{RecordKey, decode_versioned, read_version};
                match read_version(key)? {
                    $(
                        $key::TYPE => Ok(Self::$variant(
                            decode_versioned(key)?,
                            value.map(decode_versioned::<$value>).transpose()?,
                        )),
                    )*
                    other => Err(crate::DecodeError::UnknownKey(other)),
                }
            }

            /// Returns the key and the value of the record, the value in `version`. Tombstones have no value.
            ///
            /// # Errors
            /// Returns an error if the value does not have this version, or a field is set that the version
            /// does not have.
            pub fn encode(
                &self,
                version: i16,
            ) -> Result<(bytes::Bytes, Option<bytes::Bytes>), crate::EncodeError> {
                use crate::persisted::versioned::{encode_key, encode_versioned};
                match self {
                    $(Self::$variant(key, value) => Ok((
                        encode_key(key)?,
                        value.as_ref().map(|value| encode_versioned(version, value)).transpose()?,
                    )),)*
                }
            }
        }
    };
}

pub(crate) use {key, record_enum, value};
