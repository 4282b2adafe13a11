//! Retries storing the loss state of replicas (whether they lack records that they had synced) after the
//! RocksDB store has temporarily refused it, as on a full disk (docs/adr/0024).
//!
//! An elected replica leads even if that write has failed, because only a leader can delete records and
//! thereby free space. Later elections rely on the stored state, however, so the leader commits nothing until
//! the upkeep thread has stored it. The abort markers of a mirror's cutover are retried in the same way.

use crate::{log_dirs::Dir, partition::loss, registry::ReplicaRegistry};

/// Stores and syncs the loss state of a directory's replicas if an earlier write has failed. Stops at the
/// first new failure.
pub(crate) fn retry(dir: &Dir, registry: &ReplicaRegistry) {
    if !dir.store_retry.take() {
        return;
    }
    let mut stored = Ok(());
    registry.each_in(dir, |replica| {
        if stored.is_ok() {
            stored = replica.with(loss::store);
        }
    });
    let synced = stored.and_then(|()| dir.storage.sync_store());
    dir.store_retry.retry_unless(synced.is_ok());
    match synced {
        Ok(()) => registry.each_in(dir, |replica| {
            dir.store_retry.retry_unless(replica.persist_loss_flag() && replica.restore_cutover_markers())
        }),
        // Reporting the full disk would wake this thread again at once, and cause a busy loop.
        Err(error) if error.is_temporary() => {}
        Err(error) => dir.fail(&error),
    }
}
