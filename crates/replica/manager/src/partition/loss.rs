//! Persists the data loss flag of a replica (docs/adr/0024).
//!
//! The flag says that the replica lacks records which it once had on disk, for example because segment files
//! were deleted. It is kept in the log directory's RocksDB store so that it survives a restart, and is
//! cleared when the replica has caught up with a leader or is elected itself.
//!
//! If a new leader committed records while the old flag was still on disk, a restart would treat its log as
//! incomplete. A leader with followers therefore holds back its high watermark (`Partition::awaits_store`)
//! until [`Replica::persist_loss_flag`] has succeeded. That method is called after the election, and again
//! later if the write has failed, as on a full disk.

use ottla_storage::StorageError;

use super::{Replica, ReplicaState};

impl Replica {
    /// Writes and syncs the current value of the flag, if the partition is waiting for that. Returns false if
    /// the write fails. The caller must then schedule a retry (`store_retry`), which also handles the storage
    /// error.
    pub(crate) fn persist_loss_flag(&self) -> bool {
        self.change(|state, effects| {
            let dir = &self.location().dir;
            let store =
                |state: &mut ReplicaState| store_loss_flag(state).and_then(|()| dir.storage.sync_store());
            if state.partition.awaits_store() && dir.activity.run_write(|| store(state)).is_ok() {
                state.partition.on_loss_stored(self.clock.ticks(), effects);
            }
            !state.partition.awaits_store()
        })
    }
}

/// Writes the partition's data loss flag to the RocksDB store, without a sync.
pub(crate) fn store_loss_flag(state: &mut ReplicaState) -> Result<(), StorageError> {
    let Some(log) = &mut state.log else { return Ok(()) };
    log.set_loss(state.partition.loss())
}
