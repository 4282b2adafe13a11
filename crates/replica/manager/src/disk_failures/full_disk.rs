//! Handles full disks: appends are refused until there is free space again, while reads and deletions
//! continue.
//!
//! Kafka takes a log directory with a full disk offline until the broker restarts. In Ottla the directory
//! stays online, so that deletions can free space. Deletions themselves must write to the directory's RocksDB
//! store, so a *reserve* file sets space aside for that.
//!
//! The directory's upkeep thread calls [`check`] about once a second, which moves between these states:
//!
//! 1. Normally the reserve file exists, and all appends are accepted.
//! 2. When a write fails for lack of space, or less than a quarter of the reserve's size is free, the reserve
//!    file is removed. Only *internal* appends, those of coordinators and followers, are still accepted.
//! 3. While the free space, including the former reserve, is below half of the reserve's size, no appends are
//!    accepted.
//! 4. Once three times the reserve's size is free, and inodes are available, the reserve file is created
//!    again and all appends are accepted.

use std::{
    collections::HashMap,
    sync::{Arc, atomic::Ordering},
};

use crate::{
    log_dirs::{Dir, free_space::AllowedAppends, startup::LoadedLogs},
    registry::ReplicaRegistry,
};

/// Number of topics in the log line about a full disk.
const LARGEST: usize = 5;
/// With fewer free inodes than this, a full disk stays full, and the error message names inodes as the cause.
/// The limit is above 0, because a failed write and the removal of the reserve free a few inodes.
const FEW_INODES: u64 = 16;

/// Decides which appends to accept. `accepts_all` is true if all are accepted so far, and `reserved` while
/// the reserve file exists. `free` is the disk's free space in bytes, and `reserve` the reserve's size.
fn allowed_appends(
    accepts_all: bool,
    reserved: bool,
    free: u64,
    reserve: u64,
    lacks_inodes: bool,
) -> AllowedAppends {
    // Recovering takes much more free space than staying in service, as the reserve must be filled again.
    let enough = if reserved { reserve / 4 } else { 3 * reserve };
    let may_recover = !reserved && !lacks_inodes;
    match free {
        _ if free >= enough && (accepts_all || may_recover) => AllowedAppends::All,
        _ if reserved || free >= reserve / 2 => AllowedAppends::InternalOnly,
        _ => AllowedAppends::Nothing,
    }
}

/// Measurements of a full disk.
pub(crate) struct FullDiskUsage {
    /// True if the disk was not full at the previous check, or was full for another reason.
    pub(crate) is_new: bool,
    /// Used and free space in bytes, before the reserve was freed.
    used: u64,
    free: u64,
    lacks_inodes: bool,
}

/// Checks the free space of a log directory, updates which appends it accepts, and fills or frees the reserve
/// file. Returns `None` if its disk is not full.
pub(crate) fn check(dir: &Dir) -> Option<FullDiskUsage> {
    let space = dir.space();

    let accepted_all = space.accepts_producer_appends();
    let reserved = space.reserved.load(Ordering::Relaxed);
    let measured = dir.storage.space().and_then(|space| Ok((space, dir.storage.reserve_size()?)));
    let ((total, free), reserve) = match measured {
        Ok(measured) => measured,
        Err(error) => {
            tracing::warn!("{error}");
            return None;
        }
    };
    space.measured[1].store(free, Ordering::Relaxed);
    space.measured[0].store(total, Ordering::Relaxed);
    let lacks_inodes = matches!(dir.storage.free_inodes(), Ok(Some(..FEW_INODES)));
    let accepts = allowed_appends(accepted_all, reserved, free, reserve, lacks_inodes);
    if accepts == AllowedAppends::All {
        if !reserved && dir.ok_or_fail(dir.storage.fill_reserve()).is_some() {
            // `true`: the reserve file exists again.
            space.set(accepts, true);
            if !accepted_all {
                let path = dir.path().display();
                tracing::info!("Log dir {path} accepts writes again: {} free", megabytes(free));
            }
        }
        return None;
    }
    let was_not_full = reserved || accepted_all;
    if was_not_full {
        dir.fail_on_error(dir.storage.free_reserve());
    }
    let is_new = space.lacked_inodes.swap(lacks_inodes, Ordering::Relaxed) != lacks_inodes || was_not_full;
    // `false`: the reserve file is gone.
    space.set(accepts, false);
    Some(FullDiskUsage { is_new, used: total.saturating_sub(free), free, lacks_inodes })
}

/// Logs which topics and other files fill the disk. `unhosted` are the logs without a replica, which includes
/// all logs until the first image is applied.
pub(crate) fn report(dir: &Dir, full: &FullDiskUsage, registry: &ReplicaRegistry, unhosted: &LoadedLogs) {
    let path = dir.path().display();
    if full.lacks_inodes {
        tracing::error!(
            "The disk of log dir {path} is out of inodes, so writes are refused until files can be created. It has {} \
             free. To free inodes, delete records or topics, or remove other files. A larger segment.bytes or \
             segment.ms needs fewer files",
            megabytes(full.free)
        );
        return;
    }
    let mut topics: HashMap<Arc<str>, u64> = HashMap::new();
    for (name, (_, loaded)) in unhosted.found.iter().filter(|(_, (own, _))| own.number == dir.number) {
        *topics.entry(Arc::clone(&name.topic)).or_default() += loaded.log.reader().size();
    }
    registry.each_in(dir, |replica| {
        *topics.entry(Arc::clone(&replica.name.topic)).or_default() += replica.size()
    });
    let mut topics: Vec<_> = topics.into_iter().collect();
    topics.sort_by(|(a, a_size), (b, b_size)| (b_size, a).cmp(&(a_size, b)));
    let logs = topics.iter().map(|(_, size)| size).sum();
    let largest = topics.iter().take(LARGEST).map(|(name, size)| format!("{name} {}", megabytes(*size)));
    let largest = if topics.is_empty() { "none".into() } else { largest.collect::<Vec<_>>().join(", ") };
    tracing::error!(
        "The disk of log dir {path} is full, so writes are refused until space is freed. Its logs use {}, \
         and other files {}. Largest topics: {largest}. To free space, delete records or topics, lower \
         their retention.ms or retention.bytes, or remove other files",
        megabytes(logs),
        megabytes(full.used.saturating_sub(logs))
    );
}

fn megabytes(bytes: u64) -> String {
    format!("{} MB", bytes / 1_000_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_fewer_appends_as_the_disk_fills() {
        use AllowedAppends::{All, InternalOnly, Nothing};
        let reserve = 16;
        let decide = |all, reserved, free, reserve| allowed_appends(all, reserved, free, reserve, false);
        // With the reserve filled.
        assert_eq!(
            [99, 4, 3, 0].map(|free| decide(true, true, free, reserve)),
            [All, All, InternalOnly, InternalOnly]
        );
        assert_eq!(decide(false, true, 99, reserve), InternalOnly, "a write has failed");
        // Once the reserve is freed, much more free space is needed before all appends are accepted again.
        let freed = [48, 47, 8, 7, 0].map(|free| decide(false, false, free, reserve));
        assert_eq!(freed, [All, InternalOnly, InternalOnly, Nothing, Nothing]);
        assert_eq!(decide(true, false, 47, reserve), InternalOnly, "the disk was full at the start");
    }

    #[test]
    fn stays_full_when_inodes_are_used_up() {
        assert_eq!(allowed_appends(false, false, 99, 16, true), AllowedAppends::InternalOnly);
        assert_eq!(allowed_appends(true, true, 99, 16, true), AllowedAppends::All, "no write has failed yet");
    }
}
