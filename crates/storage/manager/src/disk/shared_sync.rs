//! Group commit for a resource that many logs share: one sync covers all changes that were made before it
//! began.

use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use crate::error::StorageError;

/// Counts the changes, and how many of them have been synced.
#[derive(Debug, Default)]
pub(crate) struct SharedSync {
    changes: AtomicU64,
    /// Locked during a sync.
    synced: Mutex<u64>,
}

impl SharedSync {
    /// Records a change that has been written, but not synced. Does not wait for a running sync.
    pub(crate) fn record_change(&self) {
        self.changes.fetch_add(1, Ordering::AcqRel);
    }

    /// Calls `sync`, unless another call has already synced all changes made so far.
    pub(crate) fn sync(&self, sync: impl FnOnce() -> Result<(), StorageError>) -> Result<(), StorageError> {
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
        let is_due = || shared.sync(|| Err(StorageError::EarlierWriteFailed { path: "dir".into() })).is_err();
        shared.record_change();
        assert!(is_due() && is_due());
        shared.sync(|| Ok(())).expect("succeeds");
        assert!(!is_due());

        shared.record_change();
        let change_during_the_sync = || {
            shared.record_change();
            Ok(())
        };
        shared.sync(change_during_the_sync).expect("succeeds");
        assert!(is_due());
    }
}
