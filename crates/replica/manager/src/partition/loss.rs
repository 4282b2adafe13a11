//! Persists the data loss flag of a replica, which says that it has lost records and not yet recovered them
//! (docs/adr/0024).

use ottla_replica_core::Effects;
use ottla_storage::StorageError;

use super::{Replica, ReplicaState};

impl Replica {
    /// Writes and syncs the data loss flag if the partition is waiting for that, which allows a leader to
    /// commit. If the result is false, the caller must schedule a retry, which also handles the error.
    pub(crate) fn persist_loss_flag(&self) -> bool {
        let wakeup = self.with(|state| {
            let mut effects = Effects::default();
            if state.partition.awaits_store() {
                let dir = &self.location().dir;
                dir.activity.run_write(|| store(state).and_then(|()| dir.storage.sync_store())).ok()?;
                state.partition.on_loss_stored(self.clock.ticks(), &mut effects);
            }
            Some(self.publish(state, &effects))
        });
        wakeup.map(|wakeup| self.wake(wakeup)).is_some()
    }
}

/// Writes the partition's data loss flag to the RocksDB store, without a sync.
pub(crate) fn store(state: &mut ReplicaState) -> Result<(), StorageError> {
    let Some(log) = &mut state.log else { return Ok(()) };
    log.set_loss(state.partition.loss())
}
