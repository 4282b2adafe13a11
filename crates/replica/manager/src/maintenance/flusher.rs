//! Syncs logs in the background, where no acknowledgement has asked for it.
//!
//! A start after a crash verifies all records behind a log's recovery point. And only a loss before that
//! point can be told from the effects of a power cut. So the recovery point must not fall far behind.
//!
//! Between its passes, the thread starts the write-back of appended bytes.

use std::{io, sync::Arc, time::Duration};

use ottla_storage::in_parallel;

use crate::{log_dirs::Dir, registry::Registry};

/// Time between two passes. The kernel writes dirty pages of about this age anyway, so a sync has little to
/// do.
const INTERVAL: Duration = Duration::from_secs(30);
/// Unsynced bytes from which a log is synced although it has not rolled. Fewer are quickly verified.
const MIN_BYTES: u64 = 1 << 20;
/// Number of logs that are synced at the same time. They share the journal's commits, but leave most of the
/// disk's queue to requests.
const THREADS: usize = 4;
/// Maximum bytes of a log dir whose write-back has not started. Beyond it, the oldest are written.
const MAX_UNWRITTEN: usize = 64 << 20;
/// The same limit for all log dirs, as a divisor of the memory budget.
const UNWRITTEN_DIVISOR: usize = 8;

/// Starts the thread of a dir.
pub(crate) fn start(dir: &Arc<Dir>, registry: Arc<Registry>) -> io::Result<()> {
    let own = Arc::clone(dir);
    let alarm = Arc::clone(&dir.threads.flusher.alarm);
    let config = registry.config();
    let share = config.memory.total.bytes / UNWRITTEN_DIVISOR / config.dirs.log_dirs.len().max(1);
    dir.storage.write_behind().enable(Arc::clone(&alarm), share.min(MAX_UNWRITTEN));
    let clock = Arc::clone(&registry.clock);
    drop(config);
    dir.threads.flusher.start(&format!("log-flusher-{}", dir.number), move || {
        let mut due = clock.monotonic() + INTERVAL;
        while alarm.sleep(due.saturating_sub(clock.monotonic())) {
            own.storage.write_behind().start_due();
            if due <= clock.monotonic() {
                own.storage.write_behind().start_all();
                flush(&own, &registry, &|| alarm.is_stopped());
                due = clock.monotonic() + INTERVAL;
            }
        }
    })
}

/// Syncs the logs that are due, until `is_stopped` returns true.
pub(crate) fn flush(dir: &Dir, registry: &Registry, is_stopped: &(dyn Fn() -> bool + Sync)) {
    let mut due = Vec::new();
    registry.each_in(dir, |replica| {
        if replica.place().reader.is_sync_due(MIN_BYTES) {
            due.push(Arc::clone(replica));
        }
    });
    in_parallel(due, THREADS.min(dir.storage.max_threads()), |replica| {
        if is_stopped() || !replica.is_in_service() {
            return;
        }
        let place = Arc::clone(&replica.place());
        match place.reader.sync_up_to(place.reader.log_end()) {
            Err(fault) if !place.reader.is_removed() => place.dir.fail(&fault),
            _ => {}
        }
    });
}
