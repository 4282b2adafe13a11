//! Log segments on disk, their indexes in RocksDB, and recovery after a crash.
//!
//! A [`LogDir`] is one of Kafka's `log.dirs`. It holds partitions in Kafka's own format: Kafka's tools read
//! them, and a Kafka broker can take the directory over. A [`Log`] is one partition's log and has a single
//! owner that writes. Any number of threads read through its [`LogReader`]. All calls are synchronous and may
//! wait for the disk, so callers choose the thread.
//!
//! Segment files are authoritative. RocksDB ([`Store`]) holds data that can be rebuilt from segments:
//! indexes, producer snapshots and recovery points. Checkpoints write to RocksDB, but appends never do. Two
//! kinds of entries cannot be rebuilt, because segments do not contain them: the log start offset, which is
//! synced before the records below it are deleted, and the entry that says that a log has lost records.
//!
//! Each of these modules covers one topic, and imports only from those below it:
//!
//! - `integrity` scrubs, repairs and salvages logs.
//! - `log_dir` opens a log directory, and creates and removes its logs.
//! - `recovery` loads logs at startup, also after a crash.
//! - `compaction` replaces sealed segments with cleaned ones.
//! - `log` appends to, reads and truncates one partition's log.
//! - `journal` lets small appends to many logs share one disk write.
//! - `cache` keeps the newest batches in memory, and limits read-ahead.
//! - `segment` reads, writes and indexes segment files.
//! - `store` wraps RocksDB.
//! - `disk` provides file system operations.
//!
//! They share the settings in `config`, the errors in `error`, and the file names and store keys in `names`.

mod cache;
mod compaction;
mod config;
mod disk;
mod error;
mod integrity;
mod journal;
mod log;
mod log_dir;
mod names;
mod recovery;
mod segment;
mod store;

pub use cache::pin::BufferPin;
pub use cache::read_ahead::{Lease, ReadAheadBudget};
pub use compaction::rewrite::SegmentRewrite;
pub use compaction::sealed::{BatchChunk, SealedSegment};
pub use compaction::transfers::IoThrottle;
pub use config::{DirOptions, LogConfig};
pub use disk::background::{BackgroundThrottle, SyncKind, Transfer};
pub use disk::meta_properties::MetaProperties;
pub use disk::parallel::{MAX_DISK_THREADS, in_parallel};
pub use disk::space::check_free_space;
pub use error::{Operation, ReadError, StorageError};
pub use integrity::repair::RepairSource;
pub use integrity::salvage::{ConfirmSalvage, SalvagePlan};
pub use integrity::scrub::{ScrubPosition, ScrubStep};
pub use journal::replay::{JournalContent, inspect_journal, lacks_journal};
pub use log::Log;
pub use log::delete_segments::{DeletionStats, DetachedSegments};
pub use log::reader::backlog::BacklogRead;
pub use log::reader::batches::Batches;
pub use log::reader::slice::{LogSlice, SliceChunk};
pub use log::reader::{LogReader, SegmentInfo, TimestampHit};
pub use log::state::CorruptRange;
pub use log_dir::stray::OldLog;
pub use log_dir::{JournalWrite, LogDir};
pub use recovery::loader::{CollectingLoader, LoadReport, Loader, PartitionLoader};
pub use recovery::loss::MissingLog;
pub use segment::inspect;
pub use segment::write_behind::WriteBehind;
pub use store::format::check_format;
pub use store::{Changes, Family, KeyValue, Store};
