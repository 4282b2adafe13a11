//! Repeats the writes that a new leader must make after its election, if a full disk or another transient
//! error has refused them (docs/adr/0024).
//!
//! A replica that lacks records that it had synced to disk has a *loss*, which is recorded in the log
//! directory's RocksDB store. Its election clears the loss. The replica leads even if that change cannot be
//! stored, because only a leader can delete records and thereby free space. After a restart, however, the
//! stale entry would mark the log as incomplete in later elections, so a leader with followers commits
//! nothing until the change is on disk.
//!
//! A failed write sets the directory's `store_retry` flag, and the directory's upkeep thread calls [`retry`]
//! at each run. The same flag covers the abort markers that the leader of a formerly mirrored partition must
//! write before it accepts records from clients.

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
            stored = replica.with(loss::store_loss_flag);
        }
    });
    let synced = stored.and_then(|()| dir.storage.sync_store());
    dir.store_retry.retry_unless(synced.is_ok());
    match synced {
        Ok(()) => registry.each_in(dir, |replica| {
            dir.store_retry.retry_unless(replica.persist_loss_flag() && replica.write_cutover_markers())
        }),
        // The flag is set again, so the next run retries. Passing a full disk to `dir.fail` would wake this
        // thread at once, and cause a busy loop.
        Err(error) if error.is_temporary() => {}
        Err(error) => dir.fail(&error),
    }
}
