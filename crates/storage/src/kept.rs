//! Keeps the segments that a follower with lost records gives up, until its log has their batches again.
//!
//! The leader may lack these batches, too. So they wait in a `-stray` directory, which no start deletes.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    path::{Path, PathBuf},
    sync::Arc,
};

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
}

impl KeptSegments {
    /// Chooses a directory next to that of `log`. The first segment creates it.
    #[must_use]
    pub fn new(log: &Log) -> Self {
        let shared = &log.reader.shared;
        let name = names::aside(log.partition(), shared.unique(log.topic_id()), Aside::Stray);
        Self { path: shared.path.join(name), waiting: BTreeMap::new() }
    }

    /// Returns the directory.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Keeps the segments whose base offsets are above `after`, and syncs them. They share their files with
    /// the log, so the caller must remove them from the log as a whole. A failed call can be repeated.
    ///
    /// # Errors
    /// [`Fault`] if the disk fails or is full.
    pub fn add(&mut self, log: &Log, after: Offset) -> Result<(), Fault> {
        fs::create_dir_all(&self.path).map_err(Fault::io("create", &self.path))?;
        let segments = log.reader.segments();
        let ends = segments.iter().skip(1).map(|next| next.base_offset).chain([log.log_end()]);
        for (base, end) in segments.iter().map(|segment| segment.base_offset).zip(ends) {
            let from = log.reader.segment_path(base);
            let is_new = base > after && !self.waiting.contains_key(&base);
            if is_new && from.try_exists().map_err(Fault::io("find", &from))? {
                link(&from, &self.path.join(names::segment(base)))?;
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
        if has_all_batches(log, &path, base)? {
            log.sync_up_to(log.log_end())?;
            remove_if_there(&path)?;
        }
        Ok(true)
    }

    /// Removes the directory if it is empty. Returns false if it stays.
    #[must_use]
    pub fn remove_if_empty(&self) -> bool {
        fs::remove_dir(&self.path).is_ok() || !self.path.exists()
    }
}

/// Gives a file a second name. Copies the file if the file system cannot do that.
fn link(from: &Path, to: &Path) -> Result<(), Fault> {
    // A copy onto the link of an earlier attempt would empty the file.
    remove_if_there(to)?;
    fs::hard_link(from, to).or_else(|_| fs::copy(from, to).map(drop)).map_err(Fault::io("create", to))?;
    sync_path(to)
}

/// True if the log has each batch of a file, with the same offsets, leader epoch and checksum.
fn has_all_batches(log: &Arc<LogReader>, path: &Path, base: Offset) -> Result<bool, Fault> {
    let file = File::open(path).map_err(Fault::io("open", path))?;
    let size = file.metadata().map_err(Fault::io("read the size of", path))?.len();
    let mut window = Vec::new();
    let mut scanner = Scanner::new(&file, size, HEADERS, &mut window);
    let start = log.log_start();
    let mut fetched = log.batches_from(base.max(start)).map_while(Result::ok).map(|batch| batch.header);
    let mut position = 0;
    while let At::Batch(kept) = scanner.at(position).map_err(Fault::io("read", path))? {
        if kept.next_offset() > start && fetched.find(|new| new.base_offset >= kept.base_offset) != Some(kept)
        {
            return Ok(false);
        }
        position += kept.size_in_bytes() as u64;
    }
    Ok(position == size)
}
