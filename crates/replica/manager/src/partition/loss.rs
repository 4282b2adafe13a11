//! Persists the fact that a replica has lost records, or has recovered them (docs/adr/0024).

use ottla_replica_core::Effects;
use ottla_storage::Fault;

use super::{Owned, Replica};

impl Replica {
    /// Stores and syncs the awaited facts, and lets a leader commit. If the result is false, the caller must
    /// plan a retry, which handles the fault.
    pub(crate) fn confirm_store(&self) -> bool {
        let wakeup = self.with(|owned| {
            let mut effects = Effects::default();
            if owned.partition.awaits_store() {
                let dir = &self.place().dir;
                dir.activity.run(|| store(owned).and_then(|()| dir.storage.sync_store())).ok()?;
                owned.partition.stored(self.clock.ticks(), &mut effects);
            }
            Some(self.publish(owned, &effects))
        });
        wakeup.map(|wakeup| self.wake(wakeup)).is_some()
    }
}

/// Writes the partition's loss to the store, without a sync.
pub(crate) fn store(owned: &mut Owned) -> Result<(), Fault> {
    let Some(log) = &mut owned.log else { return Ok(()) };
    log.set_loss(owned.partition.loss())
}
