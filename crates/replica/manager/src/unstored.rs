//! Histories and losses that the store has refused for now, as on a full disk (docs/adr/0024).
//!
//! An elected replica leads anyway, because only a leader can delete records. Later elections rely on these
//! facts, so the upkeep thread stores them as soon as it can.

use std::sync::atomic::{AtomicBool, Ordering};

use ottla_storage::Fault;

use crate::{dirs::Dir, registry::Registry, replica::Owned};

/// Tells whether the store of a log dir may lack the history or the loss of a replica.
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
    // The report of a full disk would wake this thread again at once.
    if let Err(fault) = synced
        && !fault.is_temporary()
    {
        dir.fail(&fault);
    }
}

fn store(owned: &mut Owned) -> Result<(), Fault> {
    let Some(log) = &mut owned.log else { return Ok(()) };
    if let Some(history) = &owned.unstored_history {
        log.set_history(history)?;
        owned.unstored_history = None;
    }
    crate::holes::store(log, &owned.partition)
}
