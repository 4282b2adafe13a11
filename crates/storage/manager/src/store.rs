//! The small RocksDB database of a log directory. It holds data that can be rebuilt from segments, and the
//! Raft log.
//!
//! RocksDB is tuned for low memory use and fast startup: memtables have 2 MiB, and there is one background
//! thread, no statistics and no info log. Writes go through RocksDB's write-ahead log, so they survive a
//! process crash. [`Changes::commit_synced`] makes them survive a power failure, too.
//!
//! Opening the store flushes the contents of the write-ahead log to a synced table. This is needed because
//! RocksDB never syncs the write-ahead log of an earlier run, whose end may exist only in the page cache
//! after a crash or a failed sync.
//!
//! After a write fails on a full disk, RocksDB refuses all writes until it is reopened, so the next commit
//! that finds enough free space reopens it.
//!
//! The submodules handle the life cycle of the store and the encoding of its values:
//!
//! - `format` checks the format version before RocksDB opens the store.
//! - `corruption` replaces a store that cannot be opened.
//! - `clean_shutdown` detects how the last run ended, which decides whether the stored checkpoints are valid.
//! - `codec` encodes the numbers in values. The keys are in [`crate::names`].

use std::{
    io,
    ops::ControlFlow,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
};

use parking_lot::{Mutex, RecursiveRwLock};
use rocksdb::{
    BlockBasedOptions, Cache, ColumnFamily, ColumnFamilyDescriptor, DB, DBCompressionType, DBRecoveryMode,
    IteratorMode, Options, ReadOptions, WriteBatch, WriteOptions,
};

use self::failure::StoreFailure;
use crate::{
    disk::{
        space::{is_low_on_space, space},
        text::{sync_data_if_there, sync_path},
    },
    error::StorageError,
};

pub(crate) mod clean_shutdown;
pub(crate) mod codec;
pub(crate) mod corruption;
mod failure;
pub(crate) mod format;

/// Marker file in the directory of a store with unreadable data. Such a store is replaced at the next
/// startup.
pub(crate) const CORRUPTION_MARKER: &str = "DAMAGED";

/// Size of the block cache that a store's column families share, in bytes.
const BLOCK_CACHE: usize = 512 << 10;
/// Size of a memtable, in bytes.
const MEMTABLE: usize = 2 << 20;

/// Minimum free disk space for opening RocksDB again, in bytes.
const MIN_SPACE_TO_OPEN: u64 = 2 * MEMTABLE as u64;

/// Number of index bytes that [`Store::verify`] reads. Corruption in the remaining indexes is found when they
/// are used.
const VERIFIED_INDEX_BYTES: usize = 32 << 20;

/// Table format of all stores: the newest one that RocksDB 7 can read. Every build must be able to open the
/// stores of other builds, because raft's log is in them.
const TABLE_FORMAT: i32 = 5;

/// Names of all column families. A new one needs a new format number (ADR 0073).
const FAMILIES: [&str; 2] = ["default", "raft"];

/// A separate set of keys, stored as a column family.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Family {
    /// Indexes, checkpoints and producer snapshots of this crate.
    Index,
    /// Entries and hard state of raft.
    Raft,
}

/// A key and its value.
pub type KeyValue = (Vec<u8>, Vec<u8>);

/// An open RocksDB database. Clones share it.
///
/// All methods that can fail return [`StorageError::Store`]. If the error indicates corruption, the store is
/// replaced at the next startup.
#[derive(Clone)]
pub struct Store {
    inner: Arc<Inner>,
}

struct Inner {
    /// `None` if the store could not be opened again after the disk was full.
    db: RecursiveRwLock<Option<DB>>,
    /// True if a write failed because the disk was full.
    refuses_writes: AtomicBool,
    /// The write-ahead logs whose directory entries are synced. `None` after a failed sync. Locked during
    /// [`Store::sync`].
    synced_logs: Mutex<Option<Vec<PathBuf>>>,
    /// True if the store was opened on a full disk. RocksDB's compactions are then disabled, because they
    /// would fail and stop all writes.
    compactions_disabled: AtomicBool,
    path: PathBuf,
    syncs: AtomicUsize,
}

impl std::fmt::Debug for Store {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Store").field("path", &self.inner.path).finish_non_exhaustive()
    }
}

impl Store {
    /// Opens the store in the directory `path`, or creates it.
    pub fn open(path: &Path) -> Result<Self, StorageError> {
        let error = |source| StorageError::Store { path: path.to_path_buf(), source };
        Self::open_with(path, &db_options().map_err(error)?)
    }

    fn open_with(path: &Path, options: &Options) -> Result<Self, StorageError> {
        let is_space_low = is_low_on_space(path);
        let db = open_database(path, options, is_space_low)
            .map_err(|source| StorageError::Store { path: path.to_path_buf(), source })?;
        let inner = Inner {
            db: RecursiveRwLock::new(Some(db)),
            refuses_writes: AtomicBool::new(false),
            synced_logs: Mutex::new(Some(Vec::new())),
            compactions_disabled: AtomicBool::new(is_space_low),
            path: path.to_path_buf(),
            syncs: AtomicUsize::new(0),
        };
        Ok(Self { inner: Arc::new(inner) })
    }

    /// Returns the store's directory.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.inner.path
    }

    /// Returns the value of `key`.
    pub fn get(&self, family: Family, key: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
        self.with_db(|db| db.get_cf(column(db, family), key))
    }

    /// Passes every pair with `from <= key < to` to `visit`, in the order of keys, until it returns `Break`.
    pub fn scan(
        &self,
        family: Family,
        from: &[u8],
        to: &[u8],
        mut visit: impl FnMut(&[u8], &[u8]) -> ControlFlow<()>,
    ) -> Result<(), StorageError> {
        let mut options = ReadOptions::default();
        options.set_iterate_upper_bound(to);
        options.set_auto_readahead_size(false);
        let mode = IteratorMode::From(from, rocksdb::Direction::Forward);
        self.with_db(|db| {
            for pair in db.iterator_cf_opt(column(db, family), options, mode) {
                let (key, value) = pair?;
                if visit(&key, &value).is_break() {
                    break;
                }
            }
            Ok(())
        })
    }

    /// Returns the pair with the greatest key in `from <= key < to`.
    pub fn last(&self, family: Family, from: &[u8], to: &[u8]) -> Result<Option<KeyValue>, StorageError> {
        let mut options = ReadOptions::default();
        options.set_iterate_lower_bound(from);
        options.set_iterate_upper_bound(to);
        let pair = self.with_db(|db| {
            db.iterator_cf_opt(column(db, family), options, IteratorMode::End).next().transpose()
        })?;
        Ok(pair.map(|(key, value)| (key.into_vec(), value.into_vec())))
    }

    /// Syncs all earlier changes, so that they survive a power failure. Other threads can write meanwhile.
    ///
    /// This syncs the write-ahead log files directly. RocksDB has its own call for that, but Debian's build
    /// aborts the process if a concurrent write fails. A synced write is safe but blocks all other writes, so
    /// it is only the fallback.
    pub fn sync(&self) -> Result<(), StorageError> {
        let Inner { path, synced_logs, refuses_writes, syncs, .. } = &*self.inner;
        let mut synced_logs = synced_logs.lock();
        // Linux reports a failed write-back only once, so a second attempt would succeed without the data.
        let already_synced =
            synced_logs.take().ok_or_else(|| StorageError::EarlierWriteFailed { path: path.clone() })?;
        // Fall back to a synced write if RocksDB must be reopened first, or if there are no file descriptors
        // for the direct sync. After any other error, `synced_logs` stays `None`, so that later syncs fail
        // too.
        let synced =
            (!refuses_writes.load(Ordering::Acquire)).then(|| sync_write_ahead_logs(path, &already_synced));
        let Some(logs) =
            synced.filter(|result| !result.as_ref().is_err_and(StorageError::is_out_of_descriptors))
        else {
            *synced_logs = Some(already_synced);
            return self.changes().commit_synced();
        };
        *synced_logs = Some(logs?);
        syncs.fetch_add(1, Ordering::Relaxed);
        // If Linux reported a failed write-back to one of RocksDB's own syncs instead of ours, this empty
        // write fails.
        self.changes().commit()
    }

    /// Begins a set of changes that is written atomically.
    #[must_use]
    pub fn changes(&self) -> Changes<'_> {
        Changes { store: self, batch: WriteBatch::default(), incomplete: false }
    }

    /// Returns a table that belongs to the store but is missing or incomplete.
    pub(crate) fn lost_table(&self) -> Result<Option<PathBuf>, StorageError> {
        let path = |name: &str| self.inner.path.join(name.trim_start_matches('/'));
        let mut lost = self.with_db(DB::live_files)?;
        lost.retain(|table| {
            !std::fs::metadata(path(&table.name)).is_ok_and(|file| file.len() == table.size as u64)
        });
        // A compaction may have deleted a table meanwhile. Such a table is no longer live.
        let mut live = self.with_db(DB::live_files)?.into_iter();
        Ok(live.find(|table| lost.iter().any(|lost| lost.name == table.name)).map(|table| path(&table.name)))
    }

    /// Reads raft's keys and the first indexes, so that RocksDB verifies their checksums.
    pub(crate) fn verify(&self) -> Result<(), StorageError> {
        for (family, mut budget) in [(Family::Raft, usize::MAX), (Family::Index, VERIFIED_INDEX_BYTES)] {
            let end = if family == Family::Index { crate::names::ABORTED } else { &[u8::MAX] };
            self.scan(family, &[], end, |key, value| {
                budget = budget.saturating_sub(key.len() + value.len());
                if budget == 0 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
            })?;
        }
        Ok(())
    }

    /// Re-enables RocksDB's compactions once the disk has free space again.
    pub(crate) fn resume_compactions(&self) -> Result<(), StorageError> {
        if !self.inner.compactions_disabled.swap(false, Ordering::Relaxed) {
            return Ok(());
        }
        let resume =
            |db: &DB, family| db.set_options_cf(column(db, family), &[("disable_auto_compactions", "false")]);
        self.with_db(|db| resume(db, Family::Index).and_then(|()| resume(db, Family::Raft)))
    }

    /// Waits for the end of RocksDB's background work. Call it before the process ends.
    pub fn quiesce(&self) {
        if let Some(db) = &*self.inner.db.read() {
            db.cancel_all_background_work(true);
        }
    }

    /// Returns the number of syncs since the store was opened.
    #[must_use]
    pub fn syncs(&self) -> usize {
        self.inner.syncs.load(Ordering::Relaxed)
    }

    fn with_db<T>(&self, f: impl FnOnce(&DB) -> Result<T, rocksdb::Error>) -> Result<T, StorageError> {
        // The lock is recursive because the visitor of `scan` may read the store, too.
        match &*self.inner.db.read() {
            Some(db) => f(db).map_err(|e| self.handle_error(e)),
            None => Err(self.disk_full()),
        }
    }

    /// Opens the store again if it refuses writes and at least `min_free_bytes` bytes are free.
    pub(crate) fn reopen_if_needed(&self, min_free_bytes: u64) -> Result<(), StorageError> {
        let Inner { db, refuses_writes, path, .. } = &*self.inner;
        if !refuses_writes.load(Ordering::Acquire) {
            return Ok(());
        }
        if crate::disk::space::space(path)?.1 < min_free_bytes {
            return Err(self.disk_full());
        }
        let mut db = db.write();
        if refuses_writes.load(Ordering::Acquire) {
            // The old database must release its lock first.
            *db = None;
            let is_space_low = is_low_on_space(path);
            self.inner.compactions_disabled.store(is_space_low, Ordering::Relaxed);
            let opened = db_options().and_then(|options| open_database(path, &options, is_space_low));
            *db = Some(opened.map_err(|e| self.handle_error(e))?);
            refuses_writes.store(false, Ordering::Release);
        }
        Ok(())
    }

    fn disk_full(&self) -> StorageError {
        StorageError::io("write to", &self.inner.path)(io::ErrorKind::StorageFull.into())
    }

    /// Converts an error of RocksDB. Also records a full disk, so that a later commit reopens the store, and
    /// corruption, so that the next startup replaces it.
    fn handle_error(&self, source: rocksdb::Error) -> StorageError {
        match StoreFailure::of(&source) {
            StoreFailure::DiskFull => {
                self.inner.refuses_writes.store(true, Ordering::Release);
                return self.disk_full();
            }
            StoreFailure::Corrupt => {
                // If even this write fails, the next startup detects the corruption by itself.
                let _ = std::fs::write(self.inner.path.join(CORRUPTION_MARKER), b"");
            }
            StoreFailure::Temporary => {}
        }
        StorageError::Store { path: self.inner.path.clone(), source }
    }
}

/// Returns a column family of the store at `path` that this version does not know. Only reads the manifest,
/// which has checksums. Returns `None` if that fails, because opening the store then finds the reason.
pub(crate) fn unknown_family(path: &Path) -> Option<String> {
    let families = DB::list_cf(&Options::default(), path).ok()?;
    families.into_iter().find(|name| !FAMILIES.contains(&name.as_str()))
}

/// Opens RocksDB, even on a nearly full disk. `is_space_low` disables compactions.
fn open_database(path: &Path, options: &Options, is_space_low: bool) -> Result<DB, rocksdb::Error> {
    let cache = Cache::new_lru_cache(BLOCK_CACHE);
    let open = |options: &Options| {
        let mut family = family_options(&cache);
        family.set_disable_auto_compactions(is_space_low);
        let families = FAMILIES.map(|name| ColumnFamilyDescriptor::new(name, family.clone()));
        DB::open_cf_descriptors(options, path, families)
    };
    let mut options = options.clone();
    if space(path).is_ok_and(|(_, free)| free < MIN_SPACE_TO_OPEN) {
        // RocksDB would allocate over 2 MiB for its write-ahead log. On ext4, even a failed attempt takes
        // all free space.
        options = options.get_options_from_string("allow_fallocate=false")?;
    }
    match open(&options) {
        // There is no space to flush the write-ahead log to tables. The node must start anyway, because only
        // then can it delete records.
        Err(error)
            if StoreFailure::of(&error) == StoreFailure::DiskFull
                && rewrite_write_ahead_logs(path).is_ok() =>
        {
            open(&options.get_options_from_string("avoid_flush_during_recovery=true")?)
        }
        opened => opened,
    }
}

/// Returns the write-ahead logs of the store at `path`.
fn write_ahead_logs(path: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files =
        std::fs::read_dir(path)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    files.retain(|file| file.extension().is_some_and(|kind| kind == "log"));
    Ok(files)
}

/// Syncs the write-ahead logs, and also the directory unless all of them are `already_synced`. Returns their
/// paths.
fn sync_write_ahead_logs(path: &Path, already_synced: &[PathBuf]) -> Result<Vec<PathBuf>, StorageError> {
    let logs = write_ahead_logs(path).map_err(StorageError::io("list", path))?;
    // RocksDB deletes a log only after it has synced the tables with its contents.
    logs.iter().try_for_each(|log| sync_data_if_there(log))?;
    if logs.iter().any(|log| !already_synced.contains(log)) {
        sync_path(path)?;
    }
    Ok(logs)
}

/// Rewrites the write-ahead logs in place and syncs them. A sync alone would skip the pages of an earlier
/// failed sync, which Linux treats as clean.
fn rewrite_write_ahead_logs(path: &Path) -> io::Result<()> {
    for path in write_ahead_logs(path)? {
        let mut file = std::fs::File::options().write(true).open(&path)?;
        io::Write::write_all(&mut file, &std::fs::read(&path)?)?;
        file.sync_data()?;
    }
    Ok(())
}

fn column(db: &DB, family: Family) -> &ColumnFamily {
    let name = match family {
        Family::Index => "default",
        Family::Raft => "raft",
    };
    db.cf_handle(name).expect("the store was opened with both families")
}

/// Changes to a [`Store`] that are written together.
pub struct Changes<'a> {
    store: &'a Store,
    batch: WriteBatch,
    /// True if the store was closed when a change was added.
    incomplete: bool,
}

impl Changes<'_> {
    /// Sets `key` to `value`.
    pub fn put(&mut self, family: Family, key: &[u8], value: &[u8]) {
        self.add(family, |batch, column| batch.put_cf(column, key, value));
    }

    /// Removes `key`.
    pub fn delete(&mut self, family: Family, key: &[u8]) {
        self.add(family, |batch, column| batch.delete_cf(column, key));
    }

    /// Removes every key with `from <= key < to`.
    pub fn delete_range(&mut self, family: Family, from: &[u8], to: &[u8]) {
        self.add(family, |batch, column| batch.delete_range_cf(column, from, to));
    }

    fn add(&mut self, family: Family, change: impl FnOnce(&mut WriteBatch, &ColumnFamily)) {
        match &*self.store.inner.db.read() {
            Some(db) => change(&mut self.batch, column(db, family)),
            None => self.incomplete = true,
        }
    }

    /// Returns the approximate size of the changes in bytes.
    #[must_use]
    pub fn size_in_bytes(&self) -> usize {
        self.batch.size_in_bytes()
    }

    /// True if there are no changes.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.batch.is_empty()
    }

    /// Writes the changes. They survive a process crash.
    pub fn commit(self) -> Result<(), StorageError> {
        self.commit_with(false)
    }

    /// Writes and syncs the changes. They survive a power failure.
    pub fn commit_synced(self) -> Result<(), StorageError> {
        self.commit_with(true)
    }

    fn commit_with(self, sync: bool) -> Result<(), StorageError> {
        let mut options = WriteOptions::default();
        options.set_sync(sync);
        let store = self.store;
        store.inner.syncs.fetch_add(usize::from(sync), Ordering::Relaxed);
        store.reopen_if_needed(MIN_SPACE_TO_OPEN)?;
        if self.incomplete {
            return Err(store.disk_full());
        }
        store.with_db(|db| db.write_opt(self.batch, &options))
    }
}

fn db_options() -> Result<Options, rocksdb::Error> {
    let mut options = Options::default();
    options.create_if_missing(true);
    options.create_missing_column_families(true);
    options.set_wal_recovery_mode(DBRecoveryMode::TolerateCorruptedTailRecords);
    options.set_max_background_jobs(1);
    options.set_max_file_opening_threads(1);
    options.set_max_open_files(32);
    options.set_table_cache_num_shard_bits(0);
    options.set_keep_log_file_num(1);
    options.set_log_level(rocksdb::LogLevel::Fatal);
    options.set_stats_dump_period_sec(0);
    options.set_stats_persist_period_sec(0);
    options.set_skip_stats_update_on_db_open(true);
    options.set_manifest_preallocation_size(64 << 10);
    options.set_max_total_wal_size(8 << 20);
    options.set_db_write_buffer_size(2 * MEMTABLE);
    options.set_enable_write_thread_adaptive_yield(false);
    options.set_allow_concurrent_memtable_write(false);
    // The rocksdb crate has no typed setter for this option. RocksDB 7 does not know it, and writes a file
    // with the store's id.
    Ok(options.get_options_from_string("write_identity_file=false").unwrap_or(options))
}

fn family_options(cache: &Cache) -> Options {
    let mut table = BlockBasedOptions::default();
    table.set_block_cache(cache);
    table.set_cache_index_and_filter_blocks(true);
    table.set_bloom_filter(10.0, false);
    table.set_format_version(TABLE_FORMAT);
    let mut options = Options::default();
    options.set_block_based_table_factory(&table);
    // A RocksDB with compression libraries would compress by default. A RocksDB without these libraries could
    // not read the tables.
    options.set_compression_type(DBCompressionType::None);
    options.set_write_buffer_size(MEMTABLE);
    options.set_arena_block_size(32 << 10);
    options.set_max_write_buffer_number(2);
    options.set_target_file_size_base(4 << 20);
    options.set_max_bytes_for_level_base(16 << 20);
    options
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A test cannot cause a power failure, so it checks RocksDB's sync counter instead.
    #[test]
    fn syncs_only_synced_commits() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let mut options = db_options().expect("good options");
        options.enable_statistics();
        let store = Store::open_with(dir.path(), &options).expect("opens");
        // Find the counter by name, because its number differs between versions of RocksDB.
        let syncs = || {
            let counters = options.get_statistics().expect("statistics are enabled");
            let count = counters.lines().find_map(|line| line.strip_prefix("rocksdb.wal.synced COUNT : "));
            count.expect("counts syncs").parse::<u64>().expect("a number")
        };
        let before = syncs();
        for round in 1..=3_u8 {
            let mut changes = store.changes();
            changes.put(Family::Raft, &[round], b"entry");
            changes.commit().expect("commits");
            assert_eq!(syncs(), before + u64::from(round) - 1, "synced a plain write");
            let mut changes = store.changes();
            changes.put(Family::Raft, &[round], b"hard state");
            changes.delete_range(Family::Raft, b"x", b"y");
            changes.commit_synced().expect("commits");
            assert_eq!(syncs(), before + u64::from(round), "did not sync before the write returned");
        }
    }

    #[test]
    fn keeps_failing_when_a_sync_has_failed() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let store = Store::open(dir.path()).expect("opens");
        store.sync().expect("syncs");
        // A device cannot be synced.
        let broken = dir.path().join("999999.log");
        std::os::unix::fs::symlink("/dev/null", &broken).expect("links");
        assert!(matches!(store.sync(), Err(StorageError::Io { op: crate::Operation::Sync, .. })));
        std::fs::remove_file(broken).expect("removes");
        assert!(matches!(store.sync(), Err(StorageError::EarlierWriteFailed { .. })));
    }

    /// After the store is opened, a write that the last run did not sync must no longer depend on that run's
    /// write-ahead log.
    #[test]
    fn moves_recovered_writes_to_tables_when_opened() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let store = Store::open(dir.path()).expect("opens");
        let mut changes = store.changes();
        changes.put(Family::Raft, b"h", b"vote");
        changes.commit().expect("commits");
        drop(store);
        let files = std::fs::read_dir(dir.path()).expect("lists").map(|entry| entry.expect("lists").path());
        let logs: Vec<_> = files.filter(|path| path.extension().is_some_and(|kind| kind == "log")).collect();
        assert!(!logs.is_empty());
        drop(Store::open(dir.path()).expect("opens again"));
        // Simulate a power failure, which loses the pages that were never synced.
        logs.iter().for_each(|log| std::fs::write(log, b"").expect("writes"));
        let store = Store::open(dir.path()).expect("opens after the cut");
        assert_eq!(store.get(Family::Raft, b"h").expect("reads"), Some(b"vote".to_vec()));
    }

    #[test]
    fn keeps_families_separate_after_reopening() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let store = Store::open(dir.path()).expect("opens");
        let mut changes = store.changes();
        changes.put(Family::Index, b"a1", b"x");
        changes.put(Family::Index, b"a2", b"y");
        changes.put(Family::Raft, b"a1", b"z");
        changes.commit_synced().expect("commits");
        drop(store);

        let store = Store::open(dir.path()).expect("opens again");
        assert_eq!(store.get(Family::Raft, b"a1").expect("reads"), Some(b"z".to_vec()));
        let last = store.last(Family::Index, b"a", b"b").expect("reads");
        assert_eq!(last, Some((b"a2".to_vec(), b"y".to_vec())));
        let mut seen = Vec::new();
        let mut changes = store.changes();
        changes.delete_range(Family::Index, b"a1", b"a2");
        changes.commit().expect("commits");
        store
            .scan(Family::Index, b"a", b"b", |key, _| {
                seen.push(key.to_vec());
                ControlFlow::Continue(())
            })
            .expect("scans");
        assert_eq!(seen, vec![b"a2".to_vec()]);
        assert_eq!(store.get(Family::Raft, b"a2").expect("reads"), None);
    }
}
