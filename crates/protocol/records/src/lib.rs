//! Record batches: parse, validate, build and compress them without copies.
//!
//! A batch of format 2 (KIP-98) has a header of 61 bytes, followed by its records, which may be compressed.
//! This crate works on [`bytes::Bytes`] that callers have read from sockets or files:
//!
//! * [`Batch`] is a view of one batch. [`batches`] iterates over several, and [`Batch::records`] over their
//!   records.
//! * [`validate::check_produce`] decides if a client's batch may be appended, with Kafka's error codes.
//! * [`StampedBatch`] is a batch with its final offset and leader epoch. It copies the header and shares the
//!   payload.
//! * [`BatchBuilder`] writes batches, [`BatchFilter`] removes records from them, and [`compression`] has the
//!   codecs.
//!
//! All input is treated as hostile: every length is checked before it is used, and no allocation is sized by
//! an unchecked number. Compressed batches are read in chunks, so a decompression bomb costs only limited
//! time and no extra memory.

mod batch;
mod builder;
pub mod compression;
mod error;
mod filter;
mod header;
pub mod legacy;
mod record;
mod records;
mod search;
mod skip;
mod source;
mod stamp;
#[cfg(test)]
mod testing;
pub mod validate;
mod varint;

pub use batch::{Batch, Batches, batches, batches_lenient};
pub use builder::{BatchBuilder, Producer};
pub use compression::Codec;
pub use error::{BatchError, RecordError};
pub use filter::{BatchFilter, FilterCounts, kept_bits, write_empty};
pub use header::{BatchHeader, MAGIC, NO_SEQUENCE, NO_TIMESTAMP, TimestampType};
pub use record::{Header, Headers, RecordView};
pub use records::{DEFAULT_RECORD_LIMIT, Entries, Entry, Records, record_limit};
pub use search::ReserveMemory;
pub use stamp::StampedBatch;
pub use validate::{BatchRejection, ProduceRules, ValidatedBatch, check_produce};
