//! Makes many logs durable with one write to the [journal](crate::journal), and later syncs their segments so
//! that the journal's space can be used again.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use ottla_service::Alarm;

use super::LogDir;
use crate::{
    disk::parallel::in_parallel,
    error::StorageError,
    journal::replay,
    log::{journaling::Added, reader::LogReader},
};

/// The result of [`LogDir::write_journal`].
#[derive(Debug, Default)]
pub struct JournalWrite {
    /// The logs in which all records that they had at the time of the call are now durable.
    pub durable: Vec<Arc<LogReader>>,
    /// The time that the last write to the disk took. `None` if no write was needed.
    pub took: Option<Duration>,
}

impl LogDir {
    /// Makes all records of `logs` durable, usually with a single write. Several threads may call this at the
    /// same time.
    ///
    /// Logs that cannot use the journal are passed to `bypass` instead, before the write if possible. That
    /// happens if a log has much unsynced data or has not [joined](LogReader::join_journal) the journal, and
    /// if the journal is full or has failed. The caller must sync these logs with [`LogReader::sync_up_to`].
    pub fn write_journal(
        &self,
        logs: Vec<Arc<LogReader>>,
        bypass: &dyn Fn(Vec<Arc<LogReader>>),
    ) -> JournalWrite {
        let mut waiting = VecDeque::from(logs);
        let mut write = JournalWrite::default();
        while !waiting.is_empty() {
            self.write_frame(&mut waiting, bypass, &mut write);
        }
        write
    }

    /// Takes as many logs from `waiting` as fit into one frame, which is at least one.
    fn write_frame(
        &self,
        waiting: &mut VecDeque<Arc<LogReader>>,
        bypass: &dyn Fn(Vec<Arc<LogReader>>),
        write: &mut JournalWrite,
    ) {
        let Some(mut frame) = self.shared.journal.begin_frame() else {
            return bypass(waiting.drain(..).collect());
        };
        let mut added = Vec::with_capacity(waiting.len());
        let mut bypassed = Vec::new();
        while let Some(log) = waiting.pop_front() {
            match log.add_to_frame(&mut frame) {
                Added::Yes(key, end) => added.push((log, key, end)),
                Added::Bypass => bypassed.push(log),
                Added::NoRoom => {
                    waiting.push_front(log);
                    break;
                }
            }
        }
        let started = (!frame.builder.is_empty()).then(|| self.shared.clock.monotonic());
        if !frame.commit(|| bypass(bypassed)) {
            return bypass(added.into_iter().map(|(log, ..)| log).collect());
        }
        if let Some(started) = started {
            let took = self.shared.clock.monotonic().saturating_sub(started);
            self.shared.flushes.add(took);
            write.took = Some(took);
        }
        for (log, key, end) in added {
            key.inspect(|key| log.on_frame_committed(*key, end));
            write.durable.push(log);
        }
    }

    /// Lets the journal ring `alarm` when it [needs a checkpoint](Self::journal_needs_checkpoint).
    pub fn set_journal_alarm(&self, alarm: Arc<Alarm>) {
        self.shared.journal.alarm.get_or_init(|| alarm);
    }

    /// True if the journal will soon be full unless [`checkpoint_journal`](Self::checkpoint_journal) is
    /// called.
    #[must_use]
    pub fn journal_needs_checkpoint(&self) -> bool {
        self.shared.journal.needs_checkpoint()
    }

    /// Returns how many bytes of the journal are in use, in steps of 1 MiB. Never waits for the disk.
    #[must_use]
    pub fn journal_bytes(&self) -> usize {
        self.shared.journal.live_bytes()
    }

    /// Syncs the logs that have records in the journal, on at most `threads` threads, and then releases those
    /// records' space. Gives up once `is_stopped` returns true.
    ///
    /// # Errors
    /// [`StorageError`] if a log cannot be synced. The journal then keeps all its records.
    pub fn checkpoint_journal(
        &self,
        threads: usize,
        is_stopped: &(dyn Fn() -> bool + Sync),
    ) -> Result<(), StorageError> {
        let sync = |log: &Arc<LogReader>| match is_stopped() {
            true => Ok(false),
            false => match log.sync_up_to(log.log_end()) {
                Err(error) if !log.is_removed() => Err(error),
                _ => Ok(true),
            },
        };
        let header = self.shared.journal.checkpoint(|logs| {
            let results = in_parallel(logs.iter().collect(), threads, sync);
            results.into_iter().try_fold(true, |are_synced, result| Ok(result? && are_synced))
        })?;
        header.inspect(|header| replay::remember(&self.shared.store, *header));
        Ok(())
    }
}
