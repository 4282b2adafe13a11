//! Keeps the segments that a follower with lost records gives up, until its log has their batches again.
//!
//! The leader may lack these batches, too. So they wait in a `-stray` directory, which no start deletes.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    path::{Path, PathBuf},
    sync::Arc,
};

use ottla_replica_core::{BatchInfo, Holes};
use ottla_types::Offset;

use crate::{
    fault::Fault,
    free::remove_if_there,
    log::Log,
    names::{self, Aside},
    reader::LogReader,
    scan::{At, HEADERS, Scanner},
    text::sync_path,
};

/// Former segments of one log.
#[derive(Debug)]
pub struct KeptSegments {
    path: PathBuf,
    /// End offsets of the segments that are not compared yet, by base offset.
    waiting: BTreeMap<Offset, Offset>,
    /// True if a compared segment has stayed.
    has_rest: bool,
    /// True if the bucket may have the hole of an elected log, so that remote offsets prove no copy.
    doubts_bucket: bool,
    /// Batches from this offset on are needed even if the log start has passed them.
    needed_from: Offset,
}

impl KeptSegments {
    /// Chooses a directory next to that of `log`. The first segment creates it.
    #[must_use]
    pub fn new(log: &Log) -> Self {
        let shared = &log.reader.shared;
        let name = names::aside(log.partition(), shared.unique(log.topic_id()), Aside::Stray);
        Self {
            path: shared.path.join(name),
            waiting: BTreeMap::new(),
            has_rest: false,
            doubts_bucket: false,
            needed_from: Offset::MAX,
        }
    }

    /// Lets segments stay if a later log start passes their batches before they are compared.
    pub fn outlast_deletions(&mut self, log: &Log) {
        self.needed_from = self.needed_from.min(log.log_start());
    }

    /// Returns the directory.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// True if a compared segment has stayed. Another [`add`](Self::add) could replace its file.
    #[must_use]
    pub fn has_rest(&self) -> bool {
        self.has_rest
    }

    /// Keeps the segments with batches from the offset `after` on, and syncs them. Those with a higher base
    /// offset share their files with the log, so the caller must remove them from the log as a whole. A
    /// failed call can be repeated.
    ///
    /// # Errors
    /// [`Fault`] if the disk fails or is full.
    pub fn add(&mut self, log: &Log, after: Offset) -> Result<(), Fault> {
        fs::create_dir_all(&self.path).map_err(Fault::io("create", &self.path))?;
        self.doubts_bucket |= log.holes()? != Holes::default();
        let segments = log.reader.segments();
        let ends = segments.iter().skip(1).map(|next| next.base_offset).chain([log.log_end()]);
        for (base, end) in segments.iter().map(|segment| segment.base_offset).zip(ends) {
            let from = log.reader.segment_path(base);
            let is_new =
                !self.waiting.contains_key(&base) && (base > after || may_have_batch(log, after, end));
            if is_new && from.try_exists().map_err(Fault::io("find", &from))? {
                keep(&from, &self.path.join(names::segment(base)), base > after)?;
                self.waiting.insert(base, end);
            }
        }
        sync_path(&self.path)?;
        sync_path(&log.reader.shared.path)
    }

    /// Compares the next segment with the log, if it ends at or before `up_to`. Deletes it if the log has all
    /// its batches from the log start on. Returns false if no segment is due.
    ///
    /// # Errors
    /// [`Fault`] if the disk fails. The segment then stays.
    pub fn release_next(&mut self, log: &Arc<LogReader>, up_to: Offset) -> Result<bool, Fault> {
        let Some(next) = self.waiting.first_entry().filter(|next| *next.get() <= up_to) else {
            return Ok(false);
        };
        let (base, _) = next.remove_entry();
        let path = self.path.join(names::segment(base));
        let remote_start = if self.doubts_bucket { log.state.read().remote_start } else { None };
        let start = remote_start.unwrap_or_else(|| log.log_start()).min(self.needed_from);
        let is_fetched = has_all_batches(log, &path, base, start);
        self.has_rest |= !matches!(is_fetched, Ok(true));
        if is_fetched? {
            log.sync_up_to(log.log_end())?;
            remove_if_there(&path)?;
        }
        Ok(true)
    }

    /// True if a segment still waits for its comparison.
    #[must_use]
    pub fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Removes the directory if it is empty. Returns false if it stays.
    #[must_use]
    pub fn remove_if_empty(&self) -> bool {
        fs::remove_dir(&self.path).is_ok() || !self.path.exists()
    }
}

/// True unless a read shows that the log has no batch between `from` and `end`.
fn may_have_batch(log: &Log, from: Offset, end: Offset) -> bool {
    let first = || log.reader.batches_from(from.max(log.log_start())).next();
    from < end && first().is_some_and(|read| !read.is_ok_and(|batch| batch.header.base_offset >= end))
}

/// Gives a file a second name. Copies the file if the log will change it, or if the file system has no links.
fn keep(from: &Path, to: &Path, may_share: bool) -> Result<(), Fault> {
    // A copy onto the link of an earlier attempt would empty the file.
    remove_if_there(to)?;
    if !may_share || fs::hard_link(from, to).is_err() {
        crate::check_room(from, fs::metadata(from).map_err(Fault::io("read the size of", from))?.len())?;
        fs::copy(from, to).inspect_err(|_| drop(fs::remove_file(to))).map_err(Fault::io("create", to))?;
    }
    sync_path(to)
}

/// True if the log has each batch of a file from `start` on, with the same header. Substitutes for lost
/// markers do not count.
fn has_all_batches(log: &Arc<LogReader>, path: &Path, base: Offset, start: Offset) -> Result<bool, Fault> {
    let file = File::open(path).map_err(Fault::io("open", path))?;
    let size = file.metadata().map_err(Fault::io("read the size of", path))?.len();
    let mut window = Vec::new();
    let mut scanner = Scanner::new(&file, size, HEADERS, &mut window);
    let mut fetched =
        log.batches_from(base.max(log.log_start())).map_while(Result::ok).map(|batch| batch.header);
    let mut position = 0;
    while let At::Batch(kept) = scanner.at(position).map_err(Fault::io("read", path))? {
        let is_needed = kept.next_offset() > start && !BatchInfo::from(&kept).is_substitute();
        if is_needed && fetched.find(|new| new.base_offset >= kept.base_offset) != Some(kept) {
            return Ok(false);
        }
        position += kept.size_in_bytes() as u64;
    }
    Ok(position == size)
}
