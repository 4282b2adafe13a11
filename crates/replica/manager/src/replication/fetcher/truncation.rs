//! Truncates or clears many logs in parallel, so that their waits for the disk overlap (ADR 0051).

use std::collections::BTreeMap;

use ottla_net::blocking::block_in_place;
use ottla_replica_core::{Event, fetcher::LogPosition};
use ottla_storage::in_parallel;

use super::takeover::{Replaced, TaskDiskUse};
use crate::{
    Replica,
    partition::append::follower::{FollowError, LeaderRef},
};

/// A truncation or reset of a log, as required by the leader's response.
pub(super) struct Correction<'a> {
    pub(super) replica: &'a Replica,
    pub(super) leader: LeaderRef,
    pub(super) event: Event,
}

/// Applies the corrections, one log directory at a time. Returns the new positions in the order of the input.
pub(super) fn apply(
    disk_use: &TaskDiskUse,
    corrections: Vec<Correction<'_>>,
) -> Result<Vec<Result<LogPosition, FollowError>>, Replaced> {
    let mut by_dir: BTreeMap<usize, Vec<_>> = BTreeMap::new();
    for (index, correction) in corrections.into_iter().enumerate() {
        by_dir.entry(correction.replica.location().dir.number).or_default().push((index, correction));
    }
    let mut results = BTreeMap::new();
    for dir_corrections in by_dir.into_values() {
        // Any replica of the group can stand for the log directory that they share.
        let first = dir_corrections[0].1.replica;
        let threads = first.location().dir.storage.max_threads();
        let correct = |(index, Correction { replica, leader, event })| {
            (index, replica.reconcile_with_leader(leader, event, &|| disk_use.is_replaced()))
        };
        results.extend(
            disk_use.with(first, || block_in_place(|| in_parallel(dir_corrections, threads, correct)))?,
        );
    }
    Ok(results.into_values().collect())
}
