//! Syncs logs in the background, where no acknowledgement has asked for it.
//!
//! A start after a crash verifies all records behind a log's recovery point. And only a loss before that
//! point can be told from the effects of a power cut. So the recovery point must not fall far behind.

use std::{io, sync::Arc, time::Duration};

use crate::{dirs::Dir, registry::Registry};

/// Time between two passes. The kernel writes dirty pages of about this age anyway, so a sync has little to
/// do.
const INTERVAL: Duration = Duration::from_secs(30);
/// Unsynced bytes from which a log is synced although it has not rolled. Fewer are quickly verified.
const MIN_BYTES: u64 = 1 << 20;

/// Starts the thread of a dir.
pub(crate) fn start(dir: &Arc<Dir>, registry: Arc<Registry>) -> io::Result<()> {
    let own = Arc::clone(dir);
    let alarm = Arc::clone(&dir.threads.flusher.alarm);
    dir.threads.flusher.start(&format!("log-flusher-{}", dir.number), move || {
        while alarm.sleep(INTERVAL) {
            flush(&own, &registry, &|| alarm.is_stopped());
        }
    })
}

/// Syncs the logs that are due, one after the other, until `is_stopped` returns true.
pub(crate) fn flush(dir: &Dir, registry: &Registry, is_stopped: &dyn Fn() -> bool) {
    let mut due = Vec::new();
    registry.each_in(dir, |replica| {
        if replica.place().reader.is_sync_due(MIN_BYTES) {
            due.push(Arc::clone(replica));
        }
    });
    for replica in due.iter().take_while(|_| !is_stopped()).filter(|replica| replica.is_in_service()) {
        let place = Arc::clone(&replica.place());
        match place.reader.sync_up_to(place.reader.log_end()) {
            Err(fault) if !place.reader.is_removed() => place.dir.fail(&fault),
            _ => {}
        }
    }
}
