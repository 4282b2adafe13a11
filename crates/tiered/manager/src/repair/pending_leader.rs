//! Lets pending leaders serve once their logs are known not to be behind the bucket (docs/adr/0090).
//!
//! An elected replica may lack records that are already in the bucket, for example after an unclean election
//! or because its disk is an old snapshot. If it accepted writes, it would reuse their offsets, so it starts
//! as a *pending leader*, which serves no clients. Each pending leader gets a task with these steps:
//!
//! 1. Make one *short listing*, which only looks for segments newer than the log. If the object store does
//!    not respond, but the log has lost nothing and has every upload in the catalog, lead without the bucket.
//! 2. If the listing has found a segment, or there are signs of a loss, compare the log with the bucket in
//!    full, and repair it (`resume`).
//! 3. Release the replica, so that it serves clients.

use std::{collections::HashSet, sync::Arc, time::Duration};

use ottla_net::blocking::block_in_place;
use ottla_replica_core::RemoteCheckReason;
use ottla_replica_manager::PendingLeader;
use ottla_tiered_core::{
    names::{parse_manifest_name, segments_from},
    repair::has_all_uploads,
};
use ottla_types::{REMOTE_METADATA_TOPIC, TopicPartitionId, WarnEachMinute, millis};
use parking_lot::Mutex;
use tokio::{
    sync::Semaphore,
    task::JoinSet,
    time::{Instant, sleep, timeout},
};
use tracing::warn;

use super::{resume, untiered};
use crate::shared::JobContext;

/// Number of partitions that are compared with the bucket at a time. Further ones wait.
const PARALLEL_CHECKS: usize = 32;
/// Time without any response from the object store after which the local state decides.
const STORE_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum wait for this broker to read `__remote_log_metadata`, which only saves requests. After that, the
/// manifests of all the partition's segments are read from the bucket instead.
const CATALOG_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum backoff in ms after a failed check. It caps the usual backoff, because the partition is offline in
/// the meantime.
const MAX_PAUSE_MS: i64 = 2000;
/// Pause before a short listing or a release is tried again.
const RETRY: Duration = Duration::from_millis(200);

struct PendingLeaderChecks {
    shared: Arc<JobContext>,
    permits: Semaphore,
    /// Time at which a short listing last succeeded.
    last_response: Mutex<Instant>,
    /// The partitions for which this process has requested a leader epoch that no lost history has used.
    raised: Mutex<HashSet<TopicPartitionId>>,
    failure_warning: WarnEachMinute,
    unchecked_warning: WarnEachMinute,
}

/// Runs until the broker stops.
pub(crate) async fn run(shared: Arc<JobContext>) {
    let checks = Arc::new(PendingLeaderChecks {
        shared: Arc::clone(&shared),
        permits: Semaphore::new(PARALLEL_CHECKS),
        last_response: Mutex::new(Instant::now()),
        raised: Mutex::default(),
        failure_warning: WarnEachMinute::default(),
        unchecked_warning: WarnEachMinute::default(),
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
            tokio::select! {
                biased;
                () = self.wait_until_unneeded(&pending_leader) => {}
                () = self.check(&pending_leader) => {}
            }
        }
        self.shared.blocked_leaders.lock().remove(pending_leader.replica.name());
        loop {
            block_in_place(|| self.shared.replicas.activate_pending_leader(&pending_leader));
            if !pending_leader.is_still_pending() {
                return;
            }
            sleep(RETRY).await;
        }
    }

    /// Waits until the replica is no longer a pending leader, or an operator discards its remote records.
    async fn wait_until_unneeded(&self, pending_leader: &PendingLeader) {
        let mut images = self.shared.image.watch();
        while pending_leader.is_still_pending() && !pending_leader.replica.discards_remote_records() {
            let _ = images.changed().await;
        }
    }

    /// Returns when the replica may lead.
    async fn check(&self, pending_leader: &PendingLeader) {
        let mut has_later_segment = false;
        for failures in 1.. {
            has_later_segment = tokio::select! {
                biased;
                found = self.has_later_segment(pending_leader) => found,
                () = self.wait_for_outage(pending_leader), if !has_later_segment => {
                    return self.prepare_to_lead_unchecked(pending_leader).await;
                }
            };
            match self.compare(pending_leader, has_later_segment).await {
                Ok(true) => return,
                // The controller has just raised the leader epoch, because the current one was used before.
                // The replica must wait for the new epoch.
                Ok(false) => {}
                Err(reason) => self.report(pending_leader, &reason),
            }
            sleep(millis(self.shared.backoff_ms(failures).min(MAX_PAUSE_MS))).await;
        }
    }

    /// True if the bucket has the log's active segment, or a later one. Retries until the object store
    /// responds. The permit is held during the pauses, which limits the rate of requests to a failing store.
    async fn has_later_segment(&self, pending_leader: &PendingLeader) -> bool {
        let bucket = &self.shared.bucket;
        let topic = &pending_leader.replica.name().topic;
        let (directory, first) =
            segments_from(bucket.prefix(), topic, pending_leader.replica.id(), pending_leader.active_base());
        loop {
            let _permit = self.permits.acquire().await;
            match bucket.list_after(&directory, &first).await {
                Ok(listed) => {
                    *self.last_response.lock() = Instant::now();
                    return listed.iter().any(|object| parse_manifest_name(&object.name).is_some());
                }
                // Keep an earlier report, which may say why this replica cannot lead without the store.
                Err(_) if self.shared.blocked_leaders.lock().contains_key(pending_leader.replica.name()) => {}
                Err(error) => self.report(pending_leader, &error.to_string()),
            }
            sleep(RETRY).await;
        }
    }

    /// Decides after the short listing. Returns false if the replica must wait for its next leader epoch.
    async fn compare(&self, pending_leader: &PendingLeader, has_later_segment: bool) -> Result<bool, String> {
        let is_tiered = pending_leader.replica.tiering().is_some();
        if !has_later_segment && (!is_tiered || pending_leader.check_reason == RemoteCheckReason::Unchecked) {
            return Ok(true);
        }
        if !is_tiered {
            return untiered::check(&self.shared, pending_leader.replica.id().topic).await.map(|()| true);
        }
        let JobContext { metadata, replicas, .. } = &*self.shared;
        let is_read = || metadata.with_segments(pending_leader.replica.id(), |_| ()).is_some();
        let deadline = Instant::now() + CATALOG_TIMEOUT;
        let mut changes = metadata.changes();
        while replicas.image().topic(REMOTE_METADATA_TOPIC).is_some()
            && !is_read()
            && Instant::now() < deadline
        {
            let _ = timeout(RETRY, changes.changed()).await;
        }
        let _permit = self.permits.acquire().await;
        Box::pin(resume::catch_up(&self.shared, pending_leader)).await
    }

    /// Returns once the object store does not respond, unless the replica cannot lead without it.
    async fn wait_for_outage(&self, pending_leader: &PendingLeader) {
        loop {
            sleep(STORE_TIMEOUT).await;
            if self.last_response.lock().elapsed() < STORE_TIMEOUT {
                continue;
            }
            let Some(doubt) = self.local_doubt(pending_leader) else { return };
            self.report(pending_leader, &format!("{doubt}, and the object store fails. Bring it back"));
        }
    }

    /// Returns the reason why the cluster's own state does not rule out that the log is behind the bucket.
    fn local_doubt(&self, pending_leader: &PendingLeader) -> Option<&'static str> {
        let PendingLeader { replica, leader_epoch, check_reason } = pending_leader;
        // Untiered topics must not depend on the object store, and nothing is uploaded without a catalog.
        replica.tiering()?;
        self.shared.replicas.image().topic(REMOTE_METADATA_TOPIC)?;
        let (Some(log), false) = (block_in_place(|| pending_leader.log()), replica.view().has_loss) else {
            return Some("the local log has lost records or cannot be read");
        };
        let has_all = |catalog: &_| has_all_uploads(&log, *leader_epoch, catalog);
        // Without a leader, this broker's catalog may lack the latest uploads.
        let has_leader = self.shared.metadata.metadata_partition_of(replica.id()).is_some();
        match self.shared.metadata.with_segments(replica.id(), has_all) {
            Some(false) => Some("the log lacks uploaded records"),
            Some(true) if has_leader => None,
            _ => (*check_reason == RemoteCheckReason::Loss).then_some("__remote_log_metadata is unavailable"),
        }
    }

    /// Gets a much higher leader epoch, because all disks could be old copies, whose lost history has used
    /// the next epochs. A later comparison could then mix both histories, or discard the new records.
    async fn prepare_to_lead_unchecked(&self, pending_leader: &PendingLeader) {
        let PendingLeader { replica, leader_epoch, .. } = pending_leader;
        let is_first = self.raised.lock().insert(replica.id());
        // Kafka's controllers refuse, which must not keep the partition offline.
        if is_first && resume::skip_epochs(&self.shared, pending_leader, *leader_epoch).await.is_ok() {
            // The new epoch ends this task, and starts another one.
            return std::future::pending().await;
        }
        if self.unchecked_warning.warns(self.shared.clock.ticks()) {
            warn!(
                "{} serves clients without being compared with {}, which fails. Its log shows no sign of a \
                 loss. Check the object store",
                replica.name(),
                self.shared.bucket
            );
        }
    }

    /// Logs why the partition is offline, and keeps that for the cluster's status.
    fn report(&self, pending_leader: &PendingLeader, reason: &str) {
        let name = pending_leader.replica.name();
        let message = format!(
            "{name} serves no clients until its log is compared with {}: {reason}",
            self.shared.bucket
        );
        if self.failure_warning.warns(self.shared.clock.ticks()) {
            warn!("{message}");
        }
        self.shared.blocked_leaders.lock().insert(name.clone(), message);
    }
}
