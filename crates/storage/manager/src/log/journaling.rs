//! Makes the appends to a log durable through the log directory's [journal](crate::journal).
//!
//! Appends know nothing about the journal. When an acknowledgement needs them to be durable, the new bytes
//! are copied from the segment file, which is in the page cache, into a frame.
//!
//! A log can use the journal only for its active segment, and only after it has *joined*: the segment has
//! been synced once, so that its file survives a power failure, and a key file says which entries belong to
//! it. The log *leaves* the journal before existing bytes of a segment change. A key is replaced or removed
//! only after all bytes of its entries have been synced in the segment, so an entry that is still being
//! written when its key becomes invalid can be acknowledged all the same.

use std::{
    os::unix::fs::FileExt,
    sync::{Arc, atomic::Ordering},
};

use ottla_storage_core::journal::{Entry, LogKey, MAX_ENTRY_BYTES};
use ottla_types::Offset;

use crate::{
    disk::{gradual_delete::remove_if_there, text},
    error::StorageError,
    journal::{OpenFrame, replay::has_kafka_index},
    log::reader::LogReader,
    names,
    segment::checksums::{batches, has_valid_crc},
};

/// The result of adding a log's new bytes to a frame.
pub(crate) enum Added {
    /// Once the frame is committed, the records before the offset are durable under this key, if any.
    Yes(Option<LogKey>, Offset),
    /// The log must wait for the next frame.
    NoRoom,
    /// The log must sync its segments.
    Bypass,
}

impl LogReader {
    /// Returns the offset before which all records survive a power failure, because they are synced in the
    /// segments or in the journal.
    #[must_use]
    pub fn durable_end(&self) -> Offset {
        let state = self.state.read();
        state.recovery_point.max(state.journal.map_or(0, |cursor| cursor.durable_end))
    }

    /// True if the log has so few unsynced bytes that the journal would take them.
    #[must_use]
    pub fn suits_journal(&self) -> bool {
        self.state.read().unsynced_bytes <= MAX_ENTRY_BYTES as u64
    }

    /// Lets the log use the journal from now on, if its active segment has been synced. This writes and syncs
    /// a small file once per segment. If that fails, the log keeps syncing its segments.
    pub fn join_journal(&self) {
        let _syncing = self.syncing.lock();
        let cursor = self.state.read().journal;
        let Some(cursor) = cursor.filter(|cursor| cursor.key.is_none() && cursor.position > 0) else {
            return;
        };
        // Startup would find no directory for these entries, or would ignore them. A symbolic link may lead
        // to a disk that is not mounted yet.
        let has_no_directory = self.is_removed() || self.is_future() || self.path().is_symlink();
        if has_no_directory || has_kafka_index(&self.segment_path(cursor.segment)) {
            return;
        }
        let joined = self.shared.journal.new_key(cursor.segment).and_then(|key| {
            self.has_key_file.store(true, Ordering::Relaxed);
            text::replace(&self.path().join(names::JOURNAL_KEY), &key.encode(), true).map(|()| key)
        });
        match joined {
            Ok(key) => self.state.write().journal.iter_mut().for_each(|cursor| cursor.key = Some(key)),
            Err(error) => tracing::debug!("{} cannot use the journal: {error}", self.partition()),
        }
    }

    /// Syncs the log and invalidates its entries in the journal, so that its segments may be truncated or
    /// replaced. Needs no disk access if the log has not joined the journal.
    pub(crate) fn leave_journal(self: &Arc<Self>) -> Result<(), StorageError> {
        let syncing = self.syncing.lock();
        // From here on, no entries are added until the next sync. This also keeps a log without a key from
        // joining with the bytes that are about to change.
        self.state.write().journal = None;
        // The path of a removed log may belong to a new log by now.
        if !self.has_key_file.load(Ordering::Relaxed) || self.is_removed() {
            return Ok(());
        }
        self.sync_locked(&syncing, self.log_end())?;
        remove_if_there(&self.path().join(names::JOURNAL_KEY))?;
        self.shared.files.with_descriptor_retry(|| text::sync_path(&self.path()))?;
        self.has_key_file.store(false, Ordering::Relaxed);
        Ok(())
    }

    /// Removes the key file of a synced log that is being closed. This needs no sync, because the entries
    /// stay valid until the journal is emptied.
    pub(crate) fn close_journal(self: &Arc<Self>) -> Result<(), StorageError> {
        let _syncing = self.syncing.lock();
        self.forget_journal();
        if self.has_key_file.swap(false, Ordering::Relaxed) {
            remove_if_there(&self.path().join(names::JOURNAL_KEY))?;
        }
        Ok(())
    }

    /// Stops the journal from keeping the records of a log that is closed or removed. The caller must hold
    /// the `syncing` lock.
    pub(crate) fn forget_journal(self: &Arc<Self>) {
        self.state.write().journal = None;
        self.shared.journal.forget(self);
    }

    /// Adds the bytes to `frame` that are neither synced nor in an earlier frame.
    pub(crate) fn add_to_frame(self: &Arc<Self>, frame: &mut OpenFrame<'_, Self>) -> Added {
        let state = self.state.read();
        let end = state.log_end;
        if state.recovery_point >= end {
            return Added::Yes(None, end);
        }
        let active = state.active();
        let cursor = state.journal.filter(|cursor| cursor.segment == active.base);
        let Some((key, position)) = cursor.and_then(|cursor| Some((cursor.key?, cursor.position))) else {
            return Added::Bypass;
        };
        let size = active.size;
        let len = (size - position) as usize;
        let Ok(position) = u32::try_from(position) else { return Added::Bypass };
        if len > MAX_ENTRY_BYTES || state.dir_unsynced || state.write_failed {
            return Added::Bypass;
        }
        if len == 0 {
            return Added::Yes(Some(key), end);
        }
        let handle = Arc::clone(&active.handle);
        drop(state);
        let partition = self.partition();
        let entry = Entry { topic: &partition.topic, partition: partition.partition, key, position, len };
        if !frame.builder.has_room_for(&entry) {
            return Added::NoRoom;
        }
        // The bytes are wrong if their write-back has failed and they have left the page cache since. A sync
        // of the segment then reports that failure.
        let read = |bytes: &mut [u8]| {
            let file = self.open_segment(&handle);
            file.is_ok_and(|file| file.read_exact_at(bytes, position.into()).is_ok()) && are_intact(bytes)
        };
        if !frame.builder.push(&entry, read) {
            return Added::Bypass;
        }
        frame.add_log(self);
        if let Some(cursor) = self.state.write().journal.as_mut().filter(|cursor| cursor.key == Some(key)) {
            cursor.position = cursor.position.max(size);
        }
        Added::Yes(Some(key), end)
    }

    /// Records that the frame with the records before `end` has been committed.
    pub(crate) fn on_frame_committed(&self, key: LogKey, end: Offset) {
        if let Some(cursor) = self.state.write().journal.as_mut().filter(|cursor| cursor.key == Some(key)) {
            cursor.durable_end = cursor.durable_end.max(end);
        }
    }
}

/// True if `bytes` are whole batches with valid checksums.
fn are_intact(bytes: &[u8]) -> bool {
    batches(bytes).take_while(has_valid_crc).map(|(_, batch)| batch.len()).sum::<usize>() == bytes.len()
}
