//! Encodes and decodes Kafka's messages and persisted records, in every version of Apache Kafka 4.4.
//!
//! - [`messages`] has the request and response types of all APIs.
//! - [`api`] has the table of APIs: keys, names, versions, header versions and listeners.
//! - [`header`] reads request and response headers.
//! - [`guard`] checks a body before it is decoded: no length may exceed the remaining bytes.
//! - [`decode`] and [`encode_response`] are the two functions that a router needs.
//! - [`persisted`] has the records of Kafka's internal topics, of its metadata log and of its snapshots.
//!
//! The crate does no I/O.

pub mod api;
mod codec;
mod error;
#[expect(unused_variables, reason = "many structures are the same in all versions")]
mod generated;
pub mod guard;
pub mod header;
pub mod messages;
pub mod persisted;
mod private;
#[cfg(feature = "samples")]
pub mod samples;
pub mod text;
mod varint;
mod wire;

pub use codec::{decode, decode_response, encode_request, encode_response};
pub use error::{DecodeError, EncodeError};
pub use kafka_protocol::protocol::{
    Decodable, Encodable, HeaderVersion, Message, Request, StrBytes, VersionRange,
};
pub use private::{SAFE_CANCEL_TAG, undelete::Undelete};
pub use varint::{get_varint, put_varint};

/// A response with error codes.
pub trait ErrorCodes {
    /// Calls `each` with every error code that Kafka counts in its metric `ErrorsPerSec`. Most are 0, for
    /// success.
    fn error_codes(&self, version: i16, each: &mut dyn FnMut(i16));
}
