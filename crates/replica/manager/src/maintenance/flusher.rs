//! Syncs logs in the background, even if no acknowledgement requires it.
//!
//! The recovery point of a log must not fall far behind, for two reasons: after a crash, the broker has to
//! verify all records beyond it, and only before that point can lost data be told apart from the normal
//! effects of a power failure.
//!
//! Each pass also syncs the logs that have records in the journal, which frees its space. The same happens
//! early when the journal is half full. In between, the thread starts the kernel's writeback of appended
//! bytes.

use std::{io, sync::Arc, time::Duration};

use ottla_storage::in_parallel;
use ottla_types::millis;

use crate::{log_dirs::Dir, registry::ReplicaRegistry};

/// Time between two passes. The kernel writes dirty pages of about this age anyway, so a sync has little to
/// do.
const INTERVAL: Duration = Duration::from_secs(30);
/// A log with this many unsynced bytes is synced even if it has not rolled. Fewer bytes are quick to verify
/// after a crash.
const MIN_BYTES: u64 = 1 << 20;
/// Number of logs that are synced concurrently. They share the commits of the file system's journal, but
/// leave most of the disk's queue to requests.
const THREADS: usize = 4;
/// Maximum number of bytes in a log directory whose writeback has not started. Above this limit, the oldest
/// are written back.
const MAX_UNWRITTEN: usize = 64 << 20;
/// All log directories together are limited in the same way, to the memory budget divided by this number.
const UNWRITTEN_DIVISOR: usize = 8;

/// Starts the flusher thread of a log directory.
pub(crate) fn start(dir: &Arc<Dir>, registry: Arc<ReplicaRegistry>) -> io::Result<()> {
    let thread_dir = Arc::clone(dir);
    let alarm = Arc::clone(&dir.threads.flusher.alarm);
    let config = registry.config();
    let share = config.memory.total.bytes / UNWRITTEN_DIVISOR / config.dirs.log_dirs.len().max(1);
    dir.storage.write_behind().enable(Arc::clone(&alarm), share.min(MAX_UNWRITTEN));
    dir.storage.set_journal_alarm(Arc::clone(&alarm));
    // A checkpoint of the logs should cover nearly all acknowledged records, so that their loss is noticed.
    let interval = INTERVAL.min(millis(config.dirs.log_flush_offset_checkpoint_interval_ms.max(1)));
    let clock = Arc::clone(&registry.clock);
    drop(config);
    dir.threads.flusher.start(&format!("log-flusher-{}", dir.number), move || {
        let mut due = clock.monotonic() + interval;
        while alarm.sleep(due.saturating_sub(clock.monotonic())) {
            thread_dir.storage.write_behind().start_due();
            if due <= clock.monotonic() {
                thread_dir.storage.write_behind().start_all();
                flush(&thread_dir, &registry, &|| alarm.is_stopped());
                due = clock.monotonic() + interval;
            } else if thread_dir.storage.journal_needs_checkpoint() {
                checkpoint_journal(&thread_dir, &|| alarm.is_stopped());
            }
        }
    })
}

fn checkpoint_journal(dir: &Dir, is_stopped: &(dyn Fn() -> bool + Sync)) {
    if !dir.is_offline() {
        dir.fail_on_error(dir.storage.checkpoint_journal(THREADS.min(dir.storage.max_threads()), is_stopped));
    }
}

/// Syncs the logs that are due, until `is_stopped` returns true.
pub(crate) fn flush(dir: &Dir, registry: &ReplicaRegistry, is_stopped: &(dyn Fn() -> bool + Sync)) {
    checkpoint_journal(dir, is_stopped);
    let mut due = Vec::new();
    registry.each_in(dir, |replica| {
        if replica.location().reader.is_sync_due(MIN_BYTES) {
            due.push(Arc::clone(replica));
        }
    });
    in_parallel(due, THREADS.min(dir.storage.max_threads()), |replica| {
        if is_stopped() || !replica.is_in_service() {
            return;
        }
        let location = Arc::clone(&replica.location());
        match location.reader.sync_up_to(location.reader.log_end()) {
            Err(error) if !location.reader.is_removed() => location.dir.fail(&error),
            _ => {}
        }
    });
}
