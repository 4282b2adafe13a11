//! Writes the journal's entries back into their segments at startup, before any log is recovered.
//!
//! A replay only writes bytes that a segment already had, at the same positions, so it can be interrupted and
//! repeated. The journal is emptied only after all segments have been synced.

use std::{
    fs::{self, File},
    io,
    os::unix::fs::FileExt,
    path::Path,
};

use ottla_storage_core::journal::{
    BLOCK, CHUNK, FORMAT, Header, HeaderError, JournalScan, LiveLog, LogKey, chunk_position,
};

use super::file::JournalFile;
use crate::{
    disk::{parallel::in_parallel, sync_failure::SyncFailureFlag, text},
    error::{Operation, StorageError, unless_gone},
    names,
    store::{Family, Store},
};

/// What a log directory's journal contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JournalContent {
    /// There is no journal, or the segments have all its records.
    Empty,
    /// After a power failure, the segments may lack some of its records until Ottla starts.
    Records,
    /// Acknowledged records may be lost.
    Corrupt,
}

/// Returns what the journal of the log directory `dir` contains, without locking or changing anything.
///
/// # Errors
/// [`StorageError::OtherVersion`], or another [`StorageError`] if the disk fails.
pub fn inspect_journal(dir: &Path) -> Result<JournalContent, StorageError> {
    StoredJournal::read(dir).map(|journal| journal.content())
}

/// True if a log needs a journal that its log directory does not have, so that startup would close it.
/// `active_segment` is the path of its newest segment. Nothing is locked or changed.
///
/// # Errors
/// [`StorageError`] if the log's key file or the journal cannot be read.
pub fn lacks_journal(active_segment: &Path) -> Result<bool, StorageError> {
    let log = active_segment.parent().expect("a segment is in a directory");
    if !log.join(names::JOURNAL_KEY).exists() || has_kafka_index(active_segment) {
        return Ok(false);
    }
    let path = log.with_file_name(names::JOURNAL);
    let mut block = [0; BLOCK];
    let header = match File::open(&path).and_then(|file| file.read_exact_at(&mut block, 0)) {
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::UnexpectedEof) => None,
        read => {
            read.map(|()| Header::decode(&block).ok()).map_err(StorageError::io(Operation::Read, &path))?
        }
    };
    Ok(read_key(log)?.zip(header).is_none_or(|(key, header)| key.journal != header.id))
}

/// A journal as startup finds it.
pub(crate) enum StoredJournal {
    Missing,
    CorruptHeader,
    Scanned(File, JournalScan),
}

impl StoredJournal {
    /// Reads the journal of the log directory `dir`, without changing anything.
    pub(crate) fn read(dir: &Path) -> Result<Self, StorageError> {
        let path = dir.join(names::JOURNAL);
        let opened = unless_gone(File::open(&path)).map_err(StorageError::io(Operation::Open, &path))?;
        let Some(file) = opened else { return Ok(Self::Missing) };
        let size = file.metadata().map_err(StorageError::io("read the size of", &path))?.len();
        // A read error may be transient, so it is not treated as corruption, which would give up the records.
        let read = |position: u64, limit: usize| {
            let mut bytes = vec![0; (size - position).min(limit as u64) as usize];
            let read = file.read_exact_at(&mut bytes, position);
            read.map(|()| bytes).map_err(StorageError::io(Operation::Read, &path))
        };
        let mut scan = match Header::decode(&read(0, BLOCK)?) {
            Ok(header) => JournalScan::new(header),
            Err(HeaderError::Corrupt) => return Ok(Self::CorruptHeader),
            Err(HeaderError::OtherFormat(found)) => {
                return Err(StorageError::other_format(&path, found, FORMAT));
            }
        };
        for position in (0..).map(chunk_position).take_while(|position| *position < size) {
            scan.add_chunk(position, &read(position, CHUNK)?);
        }
        Ok(Self::Scanned(file, scan))
    }

    fn content(&self) -> JournalContent {
        match self {
            Self::CorruptHeader => JournalContent::Corrupt,
            Self::Scanned(_, scan) if scan.is_corrupt() => JournalContent::Corrupt,
            Self::Scanned(_, scan) if !scan.is_empty() => JournalContent::Records,
            Self::Scanned(..) | Self::Missing => JournalContent::Empty,
        }
    }

    /// Replays and empties the journal, and returns its new header.
    ///
    /// Returns `None` if the journal is missing, corrupt or stale. The next one then gets another id, from
    /// which recovery can tell the logs that depended on this one.
    pub(crate) fn replay(self, replay: &Replay<'_>) -> Result<Option<Header>, StorageError> {
        let content = self.content();
        let (file, scan) = match self {
            Self::Missing => return Ok(None),
            Self::CorruptHeader => return move_aside(replay.dir).map(|()| None),
            Self::Scanned(file, scan) => (file, scan),
        };
        let header = scan.next_header();
        replay.restore_logs(&file, scan.into_logs())?;
        if content == JournalContent::Corrupt || is_stale(replay.store, header)? {
            return move_aside(replay.dir).map(|()| None);
        }
        if content == JournalContent::Records {
            JournalFile::open(&replay.dir.join(names::JOURNAL))?.clear(header)?;
            remember(replay.store, header);
        }
        Ok(Some(header))
    }
}

/// Copies a header that the journal has synced to the index store, so that startup notices if the journal is
/// replaced by an older copy. An older header in the store does no harm, so errors are ignored.
pub(crate) fn remember(store: &Store, header: Header) {
    let mut changes = store.changes();
    changes.put(Family::Index, names::JOURNAL_HEADER_KEY, &header.encode());
    let _ = changes.commit();
}

/// True if the journal ends before frames that it has already released.
fn is_stale(store: &Store, found: Header) -> Result<bool, StorageError> {
    let known = store.get(Family::Index, names::JOURNAL_HEADER_KEY)?.and_then(|it| Header::decode(&it).ok());
    Ok(known.is_some_and(|known| known.id == found.id && known.first_live > found.first_live))
}

fn move_aside(dir: &Path) -> Result<(), StorageError> {
    let path = dir.join(names::JOURNAL);
    let aside = path.with_extension("corrupt");
    fs::rename(&path, &aside).map_err(StorageError::io("rename", &path))?;
    tracing::error!(
        "The journal is corrupt or out of date, and was renamed to {}. Check the disk",
        aside.display()
    );
    text::sync_path(dir)
}

/// The log directory whose journal is replayed.
pub(crate) struct Replay<'a> {
    pub(crate) dir: &'a Path,
    pub(crate) store: &'a Store,
    pub(crate) sync_failure: &'a SyncFailureFlag,
    pub(crate) threads: usize,
}

impl Replay<'_> {
    fn restore_logs(&self, journal: &File, logs: Vec<LiveLog>) -> Result<(), StorageError> {
        let restore = |log: LiveLog| (log.key, self.restore_log(journal, log));
        let mut bytes = 0;
        let mut unreplayed = self.store.changes();
        for (key, restored) in in_parallel(logs, self.threads, restore) {
            match restored {
                Ok(Some(written)) => bytes += written,
                Err(error) if !error.is_not_found() => return Err(error),
                // Usually the log or the segment was deleted. If it comes back instead, or was only
                // shortened, it must not pass for complete.
                Ok(None) | Err(_) => {
                    unreplayed.put(Family::Index, &names::unreplayed_key(key.nonce), &[]);
                }
            }
        }
        if bytes > 0 {
            tracing::info!("Replayed {bytes} bytes from the journal of {}", self.dir.display());
        }
        if unreplayed.is_empty() { Ok(()) } else { unreplayed.commit_synced() }
    }

    /// Applies the entries of one log if they are still valid. Returns the number of bytes written, or
    /// `None` if the segment ends before the entries begin.
    fn restore_log(&self, journal: &File, log: LiveLog) -> Result<Option<u64>, StorageError> {
        let dir = self.dir.join(log.partition.to_string());
        let path = dir.join(names::segment(log.key.segment));
        fs::metadata(&dir).map_err(StorageError::io(Operation::Open, &dir))?;
        if read_key(&dir)? != Some(log.key) {
            return Ok(Some(0));
        }
        if has_kafka_index(&path) {
            tracing::warn!(
                "The journal's records of {} are ignored, because Kafka has used the log since",
                log.partition
            );
            return Ok(Some(0));
        }
        let opened = File::options().write(true).open(&path);
        let segment = opened.map_err(StorageError::io(Operation::Open, &path))?;
        if self.sync_failure.is_cache_suspect() {
            // This sync may report a failure of the previous run, whose effects recovery detects.
            let _ = segment.sync_data();
        }
        let size = segment.metadata().map_err(StorageError::io("read the size of", &path))?.len();
        let Some(extents) = log.extents_for(size) else { return Ok(None) };
        let mut bytes = Vec::new();
        let mut written = 0;
        // Bytes that seem to be there are written too, because after a failed sync, the page cache can have
        // bytes that will never reach the disk.
        for extent in extents {
            bytes.resize(extent.len as usize, 0);
            let read = journal.read_exact_at(&mut bytes, extent.source);
            read.map_err(StorageError::io(Operation::Read, self.dir.join(names::JOURNAL)))?;
            let restored = segment.write_all_at(&bytes, extent.position.into());
            restored.map_err(StorageError::io("replay the journal into", &path))?;
            written += u64::from(extent.len);
        }
        let sync = || segment.sync_data().map_err(StorageError::io(Operation::Sync, &path));
        self.sync_failure.run_flagged_sync(sync).map(|()| Some(written))
    }
}

/// True if a replay has dropped the entries with this key, because their segment was missing or too short.
pub(crate) fn was_not_replayed(store: &Store, key: LogKey) -> Result<bool, StorageError> {
    Ok(store.get(Family::Index, &names::unreplayed_key(key.nonce))?.is_some())
}

/// Reads the key file in the directory of a log. Returns `None` if it is missing or corrupt.
pub(crate) fn read_key(log: &Path) -> Result<Option<LogKey>, StorageError> {
    let path = log.join(names::JOURNAL_KEY);
    match fs::read(&path) {
        Ok(bytes) => Ok(LogKey::decode(&bytes)),
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
            Ok(None)
        }
        Err(error) => Err(StorageError::io(Operation::Read, &path)(error)),
    }
}

/// True if Kafka has opened a segment file, and so may have truncated or replaced it without removing the
/// key file. Only Kafka writes indexes, and Ottla removes that of the active segment.
pub(crate) fn has_kafka_index(segment: &Path) -> bool {
    segment.with_extension("index").exists()
}
