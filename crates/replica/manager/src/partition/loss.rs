//! Persists the data loss flag of a replica, which says that it has lost records and not yet recovered them
//! (docs/adr/0024).

use ottla_replica_core::Effects;
use ottla_storage::StorageError;

use super::{Replica, ReplicaState};

impl Replica {
    /// Writes and syncs the data loss flag if the partition is waiting for that, which allows a leader to
    /// commit. If the result is false, the caller must schedule a retry, which also handles the error.
    pub(crate) fn persist_loss_flag(&self) -> bool {
        let wakeup = self.with(|owned| {
            let mut effects = Effects::default();
            if owned.partition.awaits_store() {
                let dir = &self.location().dir;
                dir.activity.run_write(|| store(owned).and_then(|()| dir.storage.sync_store())).ok()?;
                owned.partition.stored(self.clock.ticks(), &mut effects);
            }
            Some(self.publish(owned, &effects))
        });
        wakeup.map(|wakeup| self.wake(wakeup)).is_some()
    }
}

/// Writes the partition's data loss flag to the RocksDB store, without a sync.
pub(crate) fn store(owned: &mut ReplicaState) -> Result<(), StorageError> {
    let Some(log) = &mut owned.log else { return Ok(()) };
    log.set_loss(owned.partition.loss())
}
