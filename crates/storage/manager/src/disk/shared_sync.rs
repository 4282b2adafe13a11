//! Lets the changes of many logs share one sync of something that they have in common.

use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use crate::error::Fault;

/// Counts changes, and those of them that are synced.
#[derive(Debug, Default)]
pub(crate) struct SharedSync {
    changes: AtomicU64,
    /// Locked during a sync.
    synced: Mutex<u64>,
}

impl SharedSync {
    /// Notes a change that is written, but not synced. Does not wait for a running sync.
    pub(crate) fn changed(&self) {
        self.changes.fetch_add(1, Ordering::AcqRel);
    }

    /// Calls `sync`, unless another call has covered all changes until now.
    pub(crate) fn sync(&self, sync: impl FnOnce() -> Result<(), Fault>) -> Result<(), Fault> {
        let needed = self.changes.load(Ordering::Acquire);
        let mut synced = self.synced.lock();
        if *synced < needed {
            let covered = self.changes.load(Ordering::Acquire);
            sync()?;
            *synced = covered;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn syncs_again_only_after_a_change_or_a_failure() {
        let shared = SharedSync::default();
        let is_due = || shared.sync(|| Err(Fault::Broken { path: "dir".into() })).is_err();
        shared.changed();
        assert!(is_due() && is_due());
        shared.sync(|| Ok(())).expect("succeeds");
        assert!(!is_due());

        shared.changed();
        let change_during_the_sync = || {
            shared.changed();
            Ok(())
        };
        shared.sync(change_during_the_sync).expect("succeeds");
        assert!(is_due());
    }
}
