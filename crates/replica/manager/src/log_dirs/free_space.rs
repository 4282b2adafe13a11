//! Tracks the free space of a log directory, and which appends the directory still accepts as its disk fills.

use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};

/// The appends that a log directory accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub(crate) enum AllowedAppends {
    All,
    /// Only appends by coordinators and followers, so that consumers can still commit offsets and replicas
    /// stay in sync for longer.
    InternalOnly,
    Nothing,
}

/// Free space of a log directory.
#[derive(Default)]
pub(crate) struct DiskSpace {
    /// An [`AllowedAppends`].
    accepts: AtomicU8,
    /// True while the disk space that is reserved for the RocksDB store is allocated.
    pub(crate) reserved: AtomicBool,
    /// True if the disk lacked inodes when it was last found full.
    pub(crate) lacked_inodes: AtomicBool,
    /// Size of the volume and its free space at the last check, in bytes.
    pub(crate) measured: [AtomicU64; 2],
}

impl DiskSpace {
    /// True if the log directory accepts appends by producers, which are refused first as the disk fills.
    pub(crate) fn accepts_producer_appends(&self) -> bool {
        self.accepts.load(Ordering::Relaxed) == AllowedAppends::All as u8
    }

    /// True if the log directory accepts appends by coordinators and followers.
    pub(crate) fn accepts_internal_appends(&self) -> bool {
        self.accepts.load(Ordering::Relaxed) <= AllowedAppends::InternalOnly as u8
    }

    /// Returns the size of the volume and its free space at the last check, in bytes. `None` before the first
    /// check.
    pub(crate) fn measured(&self) -> Option<(u64, u64)> {
        let [total, free] = self.measured.each_ref().map(|bytes| bytes.load(Ordering::Relaxed));
        (total > 0).then_some((total, free))
    }

    /// Records that a write failed because the disk is full.
    pub(crate) fn write_failed(&self) {
        self.accepts.fetch_max(AllowedAppends::InternalOnly as u8, Ordering::Relaxed);
    }

    pub(crate) fn set(&self, accepts: AllowedAppends, reserved: bool) {
        self.accepts.store(accepts as u8, Ordering::Relaxed);
        self.reserved.store(reserved, Ordering::Relaxed);
    }
}
