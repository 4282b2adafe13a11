//! Knows whether the names of all logs in a log dir are synced, so that many new logs share one sync.

use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use crate::fault::Fault;

/// Counts the logs that were created or loaded, and those of them whose directory's name is synced.
#[derive(Debug, Default)]
pub(crate) struct LogNames {
    added: AtomicU64,
    /// Locked during a sync.
    synced: Mutex<u64>,
}

impl LogNames {
    /// Notes a log whose directory exists now. A killed process may have left its name unsynced, too.
    pub(crate) fn added(&self) {
        self.added.fetch_add(1, Ordering::AcqRel);
    }

    /// Calls `sync_log_dir`, unless an earlier call has covered all logs that exist now.
    pub(crate) fn sync(&self, sync_log_dir: impl FnOnce() -> Result<(), Fault>) -> Result<(), Fault> {
        let needed = self.added.load(Ordering::Acquire);
        let mut synced = self.synced.lock();
        if *synced < needed {
            let covered = self.added.load(Ordering::Acquire);
            sync_log_dir()?;
            *synced = covered;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn syncs_again_only_after_a_new_log_or_a_failure() {
        let names = LogNames::default();
        let is_due = || names.sync(|| Err(Fault::Broken { path: "dir".into() })).is_err();
        names.added();
        assert!(is_due() && is_due());
        names.sync(|| Ok(())).expect("succeeds");
        assert!(!is_due());

        names.added();
        let add_during_the_sync = || {
            names.added();
            Ok(())
        };
        names.sync(add_during_the_sync).expect("succeeds");
        assert!(is_due());
    }
}
