//! Losses that the store has refused for now, as on a full disk (docs/adr/0024).
//!
//! An elected replica leads anyway, because only a leader can delete records. Later elections rely on these
//! facts, so that leader commits nothing until the upkeep thread has stored them.
//! The markers of a mirror's switch are retried in the same way.

use crate::{log_dirs::Dir, partition::loss, registry::Registry};

/// Stores and syncs the refused facts of a dir, until the store refuses one again.
pub(crate) fn retry(dir: &Dir, registry: &Registry) {
    if !dir.unstored.take() {
        return;
    }
    let mut stored = Ok(());
    registry.each_in(dir, |replica| {
        if stored.is_ok() {
            stored = replica.with(loss::store);
        }
    });
    let synced = stored.and_then(|()| dir.storage.sync_store());
    dir.unstored.note(synced.is_ok());
    match synced {
        Ok(()) => registry.each_in(dir, |replica| {
            dir.unstored.note(replica.confirm_store() && replica.restore_stop_markers())
        }),
        // The report of a full disk would wake this thread again at once.
        Err(fault) if fault.is_temporary() => {}
        Err(fault) => dir.fail(&fault),
    }
}
