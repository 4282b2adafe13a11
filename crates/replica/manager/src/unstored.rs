//! Losses that the store has refused for now, as on a full disk (docs/adr/0024).
//!
//! An elected replica leads anyway, because only a leader can delete records. Later elections rely on these
//! facts, so that leader commits nothing until the upkeep thread has stored them.
//! The markers of a mirror's switch are retried in the same way.

use std::sync::atomic::{AtomicBool, Ordering};

use ottla_replica_core::Effects;
use ottla_storage::Fault;

use crate::{Replica, dirs::Dir, registry::Registry, replica::Owned};

/// Tells whether the store of a log dir may lack the loss of a replica.
#[derive(Default)]
pub(crate) struct Unstored(AtomicBool);

impl Unstored {
    /// Plans a [`retry`] unless the fact `is_stored`.
    pub(crate) fn note(&self, is_stored: bool) {
        self.0.fetch_or(!is_stored, Ordering::AcqRel);
    }
}

/// Stores and syncs the refused facts of a dir, until the store refuses one again.
pub(crate) fn retry(dir: &Dir, registry: &Registry) {
    if !dir.unstored.0.swap(false, Ordering::AcqRel) {
        return;
    }
    let mut stored = Ok(());
    registry.each_in(dir, |replica| {
        if stored.is_ok() {
            stored = replica.with(store);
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

impl Replica {
    /// Stores and syncs the awaited facts, and lets a leader commit. If the result is false, the caller must
    /// plan a [`retry`], which handles the fault.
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

fn store(owned: &mut Owned) -> Result<(), Fault> {
    let Some(log) = &mut owned.log else { return Ok(()) };
    log.set_loss(owned.partition.loss())
}
