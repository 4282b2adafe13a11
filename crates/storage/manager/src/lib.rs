//! Log segments on disk, their indexes in RocksDB, and recovery after a crash.
//!
//! A [`LogDir`] is one of Kafka's `log.dirs`. It holds partitions in Kafka's own format: Kafka's tools read
//! them, and a Kafka broker can take the directory over. A [`Log`] is one partition's log and has a single
//! owner that writes. Any number of threads read through its [`LogReader`]. All calls are synchronous and may
//! wait for the disk, so callers choose the thread.
//!
//! Segment files are authoritative. RocksDB ([`Store`]) holds only data that can be rebuilt from segments:
//! indexes, producer snapshots and recovery points. Checkpoints write to RocksDB, appends never do. The log
//! start offset is an exception, because segments do not contain it. It is synced before the records are
//! deleted. The note that a log has lost records is the other exception.

mod aborted;
mod append;
mod background;
mod backlog;
mod batches;
mod block;
mod blocks;
mod checkpoint;
mod cleanup;
mod codec;
mod config;
mod damaged;
mod delete;
mod demand;
mod dir;
mod epochs;
mod examine;
mod fault;
mod files;
mod format;
mod free;
mod head;
mod headers;
mod high_watermarks;
mod index;
mod insert;
mod leftovers;
mod load;
mod loan;
mod log;
mod log_start;
mod loss;
mod markers;
mod meta;
mod move_start;
mod names;
mod old_segment;
mod parallel;
mod pin;
#[cfg(test)]
mod power_cuts;
mod producers;
mod put_back;
mod read;
mod read_ahead;
mod reader;
mod rebuild;
mod recent;
mod recover;
mod registry;
mod repair;
mod rewrite;
mod salvage;
mod scan;
mod scrub;
mod sealed;
mod seek;
mod shared;
mod shared_sync;
mod space;
mod start;
mod state;
mod store;
mod store_failure;
mod stray;
pub mod survey;
mod sync;
mod tail;
mod text;
mod time;
mod transfers;
mod truncate;
mod unconfirmed;
mod verify;
mod view;
mod witness;
mod write;
mod write_behind;

pub use append::Appended;
pub use background::{Background, Transfer};
pub use backlog::Backlog;
pub use batches::Batches;
pub use config::{DirOptions, LogConfig};
pub use dir::{CheckpointReport, LogDir};
pub use fault::{Fault, ReadError};
pub use format::check_format;
pub use head::{DetachedHead, HeadDeletion};
pub use load::{Collect, LoadReport, Loader, PartitionLoader};
pub use log::Log;
pub use loss::MissingLog;
pub use meta::MetaProperties;
pub use parallel::{MAX_DISK_THREADS, in_parallel};
pub use pin::Pin;
pub use read::{Part, Slice};
pub use read_ahead::{Lease, ReadAhead};
pub use reader::{LogReader, SegmentInfo, TimestampHit};
pub use repair::Source;
pub use rewrite::SegmentRewrite;
pub use salvage::{Consent, Salvage};
pub use scrub::{ScrubPosition, Scrubbed};
pub use sealed::{Piece, SealedSegment};
pub use space::check_room;
pub use state::Damage;
pub use store::{Changes, Family, Pair, Store};
pub use stray::OldLog;
pub use transfers::Transfers;
pub use write_behind::WriteBehind;
