//! Lets pending leaders serve once their logs are known not to be behind the bucket (docs/adr/0041).
//!
//! An elected replica may lack records that are already in the bucket, for example after an unclean election
//! or because its disk is an old snapshot. If it accepted writes, it would reuse their offsets, so it starts
//! as a *pending leader*, which serves no clients. Each pending leader gets a task with these steps:
//!
//! 1. If the topic is untiered in the metadata, but the bucket describes it as tiered and has newer records,
//!    the metadata is outdated too. Wait until the operator changes the topic's config.
//! 2. If the replica is known to have lost records, make sure that this is the right bucket. It must have a
//!    *claim* of this cluster, the object with which a cluster becomes a bucket's owner.
//! 3. If nothing indicates a loss, or the topic is compacted, make one *short listing*, which only looks for
//!    objects newer than the log. Normally there are none, and the next step is skipped.
//! 4. Compare the log with the bucket in full, and repair it: from the remote segments (`resume`), or for a
//!    compacted topic from its backup (`compacted`).
//! 5. Release the replica, so that it serves clients.

use std::{sync::Arc, time::Duration};

use ottla_net::blocking::block_in_place;
use ottla_replica_core::RemoteCheckReason;
use ottla_replica_manager::PendingLeader;
use ottla_tiered_core::names::{parse_manifest_name, segments_from};
use ottla_types::{REMOTE_METADATA_TOPIC, WarnEachMinute, millis};
use parking_lot::Mutex;
use tokio::{
    sync::Semaphore,
    task::JoinSet,
    time::{Instant, sleep, timeout},
};
use tracing::warn;

use super::{
    compacted::{self, CompactedBackups},
    resume, untiered,
};
use crate::shared::JobContext;

/// Number of partitions that are compared with the bucket at a time. Further ones wait.
const PARALLEL_CHECKS: usize = 32;
/// Time without any response from the object store after which a warning is logged, or a partition that
/// allows unclean elections leads without a check.
const STORE_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum wait for this broker to read `__remote_log_metadata`, which only saves requests. After that, the
/// manifests of all the partition's segments are read from the bucket instead.
const CATALOG_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum time that an untiered partition waits for the object store before it leads without a check.
const UNTIERED_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum backoff in ms after a failed check. It caps the usual backoff, because the partition is offline in
/// the meantime.
const MAX_PAUSE_MS: i64 = 2000;
/// Pause before a short listing or a release is tried again.
const RETRY: Duration = Duration::from_millis(200);
/// The remedy that is logged for a replica without signs of data loss.
const LEAD_UNCHECKED: &str = "Unless the disks were restored from old snapshots, you can set \
                              unclean.leader.election.enable=true until the partition has a leader";

struct PendingLeaderChecks {
    shared: Arc<JobContext>,
    backups: Box<dyn CompactedBackups>,
    permits: Semaphore,
    /// Time at which a short listing last succeeded.
    last_response: Mutex<Instant>,
    failure_warning: WarnEachMinute,
    unchecked_warning: WarnEachMinute,
    untiered_warning: WarnEachMinute,
}

/// Runs until the broker stops.
pub(crate) async fn run(shared: Arc<JobContext>, backups: Box<dyn CompactedBackups>) {
    let checks = Arc::new(PendingLeaderChecks {
        shared: Arc::clone(&shared),
        backups,
        permits: Semaphore::new(PARALLEL_CHECKS),
        last_response: Mutex::new(Instant::now()),
        failure_warning: WarnEachMinute::default(),
        unchecked_warning: WarnEachMinute::default(),
        untiered_warning: WarnEachMinute::default(),
    });
    let mut tasks = JoinSet::new();
    loop {
        tokio::select! {
            () = shared.stopped() => break,
            Some(_) = tasks.join_next() => {}
            all = shared.replicas.new_pending_leaders() => for pending_leader in all {
                tasks.spawn(Arc::clone(&checks).check_and_release(pending_leader));
            }
        }
        shared.counts.pending_leaders.set(tasks.len() as i64);
    }
    // The timeout is needed because a task may be blocked on a hung disk.
    let _ = timeout(STORE_TIMEOUT, tasks.shutdown()).await;
}

impl PendingLeaderChecks {
    /// Compares the log with the bucket, and then activates the replica, retrying until it is no longer
    /// pending.
    async fn check_and_release(self: Arc<Self>, pending_leader: PendingLeader) {
        // A restore test is a temporary cluster that reads the live cluster's bucket. It must not pick up the
        // segments that the live cluster has uploaded since the restore.
        if !self.shared.owner.is_restore_test() {
            self.wait_for_tiering_decision(&pending_leader).await;
            tokio::select! {
                biased;
                () = self.wait_until_unneeded(&pending_leader) => {}
                () = self.check(&pending_leader) => {}
            }
        }
        loop {
            block_in_place(|| self.shared.replicas.activate_pending_leader(&pending_leader));
            if !pending_leader.is_still_pending() {
                return;
            }
            sleep(RETRY).await;
        }
    }

    /// Waits for the operator's decision if the local log dates from before tiering was enabled for its
    /// topic.
    async fn wait_for_tiering_decision(&self, pending_leader: &PendingLeader) {
        let is_undecided = || pending_leader.is_still_pending() && pending_leader.replica.ignores_bucket();
        if !is_undecided() {
            return;
        }
        let name = pending_leader.replica.name();
        let Ok(is_outdated) = timeout(UNTIERED_TIMEOUT, self.predates_tiering(pending_leader)).await else {
            if self.unchecked_warning.warns(self.shared.clock.ticks()) {
                warn!(
                    "The object store does not respond. {name} is not tiered, so it serves clients without \
                     being compared with the bucket. Check the object store"
                );
            }
            return;
        };
        let mut images = self.shared.image.watch();
        while is_outdated && is_undecided() {
            if self.untiered_warning.warns(self.shared.clock.ticks()) {
                warn!(
                    "{name} serves no clients, because its disks date from before tiering was enabled, and \
                     the bucket has newer records. Set remote.storage.enable=true on the topic to continue \
                     after them, or remote.log.delete.on.disable=true to discard them"
                );
            }
            let _ = timeout(millis(MAX_PAUSE_MS), images.changed()).await;
        }
    }

    /// True if the bucket describes the topic as tiered and has newer records. Retries until the object store
    /// responds.
    async fn predates_tiering(&self, pending_leader: &PendingLeader) -> bool {
        let _permit = self.permits.acquire().await;
        let failure_warning = WarnEachMinute::default();
        loop {
            let result =
                match untiered::is_described_as_tiered(&self.shared, pending_leader.replica.id().topic).await
                {
                    Ok(true) => self.has_later_segment(pending_leader).await,
                    other => other,
                };
            match result {
                Ok(is_outdated) => return is_outdated,
                Err(reason) if failure_warning.warns(self.shared.clock.ticks()) => {
                    warn!(
                        "{} waits for the description of its topic: {reason}",
                        pending_leader.replica.name()
                    );
                }
                Err(_) => {}
            }
            sleep(RETRY).await;
        }
    }

    /// Waits until the check is no longer needed, because the replica is no longer a pending leader, or its
    /// topic is neither tiered nor compacted any more.
    async fn wait_until_unneeded(&self, pending_leader: &PendingLeader) {
        let mut images = self.shared.image.watch();
        while pending_leader.is_still_pending()
            && (pending_leader.replica.tiering().is_some() || pending_leader.replica.is_backed_up())
        {
            let _ = images.changed().await;
        }
    }

    /// Returns when the replica may lead.
    async fn check(&self, pending_leader: &PendingLeader) {
        while let Err(reason) = self.verify_bucket_identity(pending_leader).await {
            self.warn(pending_leader, &reason);
            sleep(millis(MAX_PAUSE_MS)).await;
        }
        let is_compacted = pending_leader.replica.is_backed_up();
        // If a short listing shows nothing newer, the full comparison is skipped. A tiered replica with signs
        // of data loss always gets the full comparison.
        if (is_compacted || pending_leader.check_reason == RemoteCheckReason::Unchecked)
            && !self.looks_outdated(pending_leader).await
        {
            return;
        }
        if !is_compacted {
            let _ = timeout(CATALOG_TIMEOUT, self.wait_for_catalog(pending_leader)).await;
        }
        for failures in 1.. {
            let result = if is_compacted {
                Box::pin(compacted::catch_up(&self.shared, &*self.backups, pending_leader)).await
            } else {
                let _permit = self.permits.acquire().await;
                Box::pin(resume::catch_up(&self.shared, pending_leader)).await
            };
            match result {
                Ok(true) => return,
                // The controller has just raised the leader epoch, because the current one was used before.
                // The replica must wait for the new epoch.
                Ok(false) => {}
                Err(reason) => self.warn(pending_leader, &reason),
            }
            sleep(millis(self.shared.backoff_ms(failures).min(MAX_PAUSE_MS))).await;
        }
    }

    fn warn(&self, pending_leader: &PendingLeader, reason: &str) {
        if self.failure_warning.warns(self.shared.clock.ticks()) {
            warn!(
                "{} serves no clients until its log is compared with the bucket, which may have newer \
                 records. The comparison failed and will be retried: {reason}",
                pending_leader.replica.name()
            );
        }
    }

    /// Fails if the replica has lost records and the broker may be connected to the wrong bucket, because an
    /// empty listing would then prove nothing.
    async fn verify_bucket_identity(&self, pending_leader: &PendingLeader) -> Result<(), String> {
        let JobContext { bucket, owner, replicas, .. } = &*self.shared;
        let has_catalog = replicas.image().topic(REMOTE_METADATA_TOPIC).is_some();
        if !pending_leader.replica.view().has_loss || !has_catalog || owner.generation().is_some() {
            return Ok(());
        }
        let _permit = self.permits.acquire().await;
        if owner.history().await?.incarnations().is_empty() {
            return Err(format!(
                "{bucket} has no claim of this cluster. Check ottla.remote.storage.url and its mount. If they \
                 are right, run ottla remote claim"
            ));
        }
        Ok(())
    }

    /// Waits until the partition's remote segments are known. Returns at once if `__remote_log_metadata` does
    /// not exist.
    async fn wait_for_catalog(&self, pending_leader: &PendingLeader) {
        let JobContext { metadata, replicas, .. } = &*self.shared;
        let exists = replicas.image().topic(REMOTE_METADATA_TOPIC).is_some();
        let mut changes = metadata.changes();
        while exists && metadata.with_segments(pending_leader.replica.id(), |_| ()).is_none() {
            let _ = timeout(RETRY, changes.changed()).await;
        }
    }

    /// True if a single listing shows newer records. False if it shows none, or if the object store does not
    /// respond and the replica may lead without a check.
    async fn looks_outdated(&self, pending_leader: &PendingLeader) -> bool {
        let reason = Mutex::new("the object store does not respond".to_owned());
        let listing = async {
            loop {
                match self.has_newer_objects(pending_leader).await {
                    Ok(has_newer) => return has_newer,
                    Err(why) => *reason.lock() = why,
                }
            }
        };
        tokio::select! {
            biased;
            has_newer = listing => has_newer,
            () = self.wait_until_check_can_be_skipped(pending_leader, &reason) => false,
        }
    }

    /// Returns once the object store is unresponsive and the topic allows unclean elections. Never returns
    /// while the replica is known to have lost records.
    async fn wait_until_check_can_be_skipped(&self, pending_leader: &PendingLeader, reason: &Mutex<String>) {
        let name = pending_leader.replica.name();
        loop {
            sleep(STORE_TIMEOUT).await;
            if self.last_response.lock().elapsed() < STORE_TIMEOUT {
                continue;
            }
            let has_loss = pending_leader.replica.view().has_loss;
            if pending_leader.replica.settings().unclean_election && !has_loss {
                break;
            }
            let remedy = if has_loss { "Check the object store" } else { LEAD_UNCHECKED };
            self.warn(pending_leader, &format!("{}. {remedy}", *reason.lock()));
        }
        if self.unchecked_warning.warns(self.shared.clock.ticks()) {
            warn!(
                "The object store does not respond. {name} allows unclean elections, so it serves clients \
                 without being compared with the bucket. Check the object store"
            );
        }
    }

    /// Checks for newer objects with a single listing. After a failure, it holds its permit during a pause,
    /// which limits the rate of requests to a failing object store.
    async fn has_newer_objects(&self, pending_leader: &PendingLeader) -> Result<bool, String> {
        let _permit = self.permits.acquire().await;
        let result = if pending_leader.replica.is_backed_up() {
            self.backups.has_newer_backup(&self.shared.bucket, pending_leader).await
        } else {
            self.has_later_segment(pending_leader).await
        };
        match result {
            Ok(_) => *self.last_response.lock() = Instant::now(),
            Err(_) => sleep(RETRY).await,
        }
        result
    }

    /// True if the bucket has the log's active segment, or a later one.
    async fn has_later_segment(&self, pending_leader: &PendingLeader) -> Result<bool, String> {
        let bucket = &self.shared.bucket;
        let topic = &pending_leader.replica.name().topic;
        let (directory, first) =
            segments_from(bucket.prefix(), topic, pending_leader.replica.id(), pending_leader.active_base());
        let listed = bucket.list_after(&directory, &first).await.map_err(|error| error.to_string())?;
        Ok(listed.iter().any(|object| parse_manifest_name(&object.name).is_some()))
    }
}
