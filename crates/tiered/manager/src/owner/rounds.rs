//! The task that checks whether this cluster still owns the bucket, which a cluster restored from it may have
//! taken over. The owner is named by *claims*, objects that are numbered by their *generation*, of which the
//! highest counts.
//!
//! The task runs a *round* periodically, and whenever a caller of `Owner` waits for a confirmation:
//!
//! 1. If this cluster was the owner in the last round and a *heartbeat* is due, replace this broker's
//!    heartbeat object. A restore watches these objects to tell whether the cluster is still running.
//! 2. List the claims. If this cluster has never had a bucket and there is none, write the first one.
//! 3. Publish the result to the `Owner`. Ownership counts only after a heartbeat in that generation, so a
//!    round that first finds the claim reports `AwaitingHeartbeat`, and the next one follows at once.
//!
//! The old heartbeat is read before it is replaced. If another process keeps writing it, a *clone* is running
//! from a copy of this broker's disk.

use std::{sync::atomic::Ordering, time::Duration};

use ottla_bucket::BucketError;
use ottla_tiered_core::{
    names::ObjectNames,
    owner::{
        Claim, CloneStatus, CloneWatch, ClusterIdentity, Generation, Heartbeat, OwnerObject,
        heartbeat_interval_ms,
    },
};
use ottla_types::{Millis, WarnEachMinute, millis};
use tokio::{
    sync::watch::Receiver,
    time::{sleep, timeout},
};
use tracing::{info, warn};

use super::{
    CLONED, Ownership, OwnershipStatus, Round, RoundContext,
    directory::{self, Directory},
    rollback,
};

/// Maximum number of partitions whose last segment is looked up before this cluster claims a bucket that has
/// no owner.
const SAMPLES: usize = 16;

/// Shortest time between two rounds. Confirmations within it share a round.
const PAUSE: Duration = Duration::from_millis(5);

struct Rounds<'a> {
    context: &'a RoundContext<'a>,
    directory: Directory,
    /// The last heartbeat that this process has tried to write.
    heartbeat: Heartbeat,
    /// The generation of that heartbeat, and the clone detection for its object.
    watch: Option<(Generation, CloneWatch)>,
    /// Monotonic time at which that heartbeat began. `None` if it has failed.
    written: Option<Millis>,
    store_now: Option<Millis>,
    refusal_warning: WarnEachMinute,
    hold_warning: WarnEachMinute,
}

/// Runs a round for each heartbeat, and for the callers that wait. Never returns. `process` is a random
/// number that distinguishes the heartbeats of this process from those of a clone.
pub(crate) async fn run(context: &RoundContext<'_>, process: u64) {
    let owner = context.owner;
    let mut rounds = Rounds {
        context,
        directory: Directory::default(),
        heartbeat: Heartbeat { process, ..Heartbeat::default() },
        watch: None,
        written: None,
        store_now: None,
        refusal_warning: WarnEachMinute::default(),
        hold_warning: WarnEachMinute::default(),
    };
    loop {
        let number = owner.begun.fetch_add(1, Ordering::SeqCst) + 1;
        let catalogs = context.metadata.changes();
        *owner.running_since.lock() = Some(tokio::time::Instant::now());
        let status =
            Box::pin(rounds.round()).await.unwrap_or_else(|error| OwnershipStatus::Failed(error.to_string()));
        *owner.running_since.lock() = None;
        rounds.report(&status);
        owner.last_round.send_replace(Round { number, status: status.clone(), store_now: rounds.store_now });
        sleep(PAUSE).await;
        tokio::select! {
            () = owner.wants_round.notified() => {}
            () = rounds.pause(&status, catalogs) => {}
        }
    }
}

impl Rounds<'_> {
    /// Runs one round. The claims are read after the heartbeat is written, so that either a concurrent
    /// takeover sees the heartbeat, or this broker sees its claim.
    async fn round(&mut self) -> Result<OwnershipStatus, BucketError> {
        let bucket = &self.context.owner.bucket;
        let Some(identity) = self.context.owner.identity() else {
            return Ok(OwnershipStatus::CatalogNotReady);
        };
        // These are still the claims that the previous round has read.
        let owned_generation = self.directory.claims.generation_of(&identity).ok();
        if let Some(generation) = owned_generation {
            self.write_heartbeat_if_due(generation).await?;
        }
        self.directory.refresh(bucket).await?;
        if self.directory.claims.newest().is_none()
            && let Some(obstacle) = self.claim_unowned(&identity).await?
        {
            return Ok(obstacle);
        }
        Ok(match (self.directory.claims.generation_of(&identity), self.watch) {
            (Err(reason), _) => OwnershipStatus::Refused(reason),
            (Ok(generation), Some((_, watch))) if owned_generation == Some(generation) => {
                self.status_as_owner(generation, watch.clones()).await?
            }
            (Ok(_), _) => OwnershipStatus::AwaitingHeartbeat,
        })
    }

    /// Returns the status when the newest claim is this cluster's and this broker has written its heartbeat.
    /// Also takes the object store's time from that heartbeat.
    async fn status_as_owner(
        &mut self,
        generation: Generation,
        clones: CloneStatus,
    ) -> Result<OwnershipStatus, BucketError> {
        let object = OwnerObject::Heartbeat(generation, self.context.replicas.node());
        let Some(listed) = self.directory.find(object) else {
            self.written = None;
            let name = object.name(self.context.owner.bucket.prefix());
            let reason = format!("the store does not list {name} after its write. Check the store");
            return Ok(OwnershipStatus::Failed(reason));
        };
        self.store_now = Some(listed.modified);
        if clones == CloneStatus::This {
            return Ok(OwnershipStatus::Refused(CLONED.to_owned()));
        }
        let is_rolled_back = rollback::is_rolled_back(self.context, &self.directory, generation).await?;
        Ok(OwnershipStatus::Owns(Ownership { generation, clones, is_rolled_back }))
    }

    /// Writes the first claim of a bucket that has no owner. A wrong URL or a missing mount looks like such a
    /// bucket too, so this first looks for some segments that the catalog (`__remote_log_metadata`) lists.
    /// Without any, only a cluster that has never owned a bucket claims it. Returns the status of the round
    /// instead of claiming if the catalog is not ready, or if this may be the wrong bucket.
    async fn claim_unowned(
        &mut self,
        identity: &ClusterIdentity,
    ) -> Result<Option<OwnershipStatus>, BucketError> {
        let RoundContext { owner, metadata, .. } = *self.context;
        let bucket = &owner.bucket;
        if !metadata.is_read(identity.incarnation) {
            return Ok(Some(OwnershipStatus::CatalogNotReady));
        }
        let samples = self.sample_manifests();
        if samples.is_empty() && rollback::has_owned_bucket(&owner.image.get()) {
            return Ok(Some(OwnershipStatus::Refused(
                "the bucket has no owner, but this cluster has used a bucket before. Check \
                 ottla.remote.storage.url and its mount. If they are right, run ottla remote claim"
                    .to_owned(),
            )));
        }
        // One sample that exists shows that this is the right bucket. `missing` stays set only if none does.
        let mut missing = None;
        for name in samples {
            missing = bucket.head(&name).await?.is_none().then_some(name);
            if missing.is_none() {
                break;
            }
        }
        if let Some(name) = missing {
            return Ok(Some(OwnershipStatus::Refused(format!(
                "the bucket has no owner, and lacks this cluster's segments, such as {name}. Check \
                 ottla.remote.storage.url and its mount. If the old bucket is lost, run ottla remote claim"
            ))));
        }
        let claim = Claim { identity: identity.clone(), parent: None };
        bucket.create(&OwnerObject::Claim(1).name(bucket.prefix()), claim.encode()).await?;
        self.directory.refresh(bucket).await?;
        Ok(None)
    }

    /// Returns the name of the last uploaded manifest of up to [`SAMPLES`] partitions.
    fn sample_manifests(&self) -> Vec<String> {
        let RoundContext { owner, metadata, .. } = *self.context;
        let manifest = |id| {
            let last = metadata.with_segments(id, |segments| segments.finished().next_back())??;
            ObjectNames::for_segment(owner.bucket.prefix(), &last).ok().map(|names| names.manifest)
        };
        metadata.partitions().into_iter().filter_map(manifest).take(SAMPLES).collect()
    }

    /// Reads this broker's heartbeat, and replaces it.
    async fn write_heartbeat_if_due(&mut self, generation: Generation) -> Result<(), BucketError> {
        let RoundContext { owner, replicas, clock, .. } = *self.context;
        let bucket = &owner.bucket;
        let now = clock.ticks();
        // Each generation has its own heartbeat object, so a new generation needs a new watch and an
        // immediate heartbeat.
        let watch = self.watch.filter(|(watched, _)| *watched == generation).map(|(_, watch)| watch);
        let is_required = owner.needs_heartbeat.swap(false, Ordering::SeqCst);
        if watch.is_some() && !is_required && now < self.next_heartbeat_at() {
            return Ok(());
        }
        self.written = None;
        let object = OwnerObject::Heartbeat(generation, replicas.node());
        let stored = Heartbeat::decode(&directory::read(bucket, object).await?);
        self.heartbeat.sequence += 1;
        self.heartbeat.interval_ms = self.interval_ms();
        let mut watch =
            watch.unwrap_or_else(|| CloneWatch::new(self.heartbeat.process, stored, clock.ticks()));
        watch.record_read(stored, now);
        self.watch = Some((generation, watch));
        bucket.put(&object.name(bucket.prefix()), self.heartbeat.encode()).await?;
        self.written = Some(now);
        Ok(())
    }

    fn interval_ms(&self) -> i64 {
        heartbeat_interval_ms(self.context.replicas.config().remote.task_interval_ms)
    }

    /// Returns the monotonic time of the next heartbeat.
    fn next_heartbeat_at(&self) -> Millis {
        self.written.map_or(Millis(0), |written| written.plus(self.heartbeat.interval_ms))
    }

    /// Waits until the next periodic round is due.
    async fn pause(&self, status: &OwnershipStatus, mut catalogs: Receiver<()>) {
        let interval = millis(self.interval_ms());
        match status {
            OwnershipStatus::AwaitingHeartbeat => {}
            OwnershipStatus::CatalogNotReady => _ = timeout(interval, catalogs.changed()).await,
            // Retry early, so that one failed request does not make this broker look stopped.
            OwnershipStatus::Failed(_) => sleep(interval / 4).await,
            OwnershipStatus::Refused(_) => sleep(interval).await,
            OwnershipStatus::Owns(_) => {
                sleep(millis(self.next_heartbeat_at().since(self.context.clock.ticks()).max(0))).await;
            }
        }
    }

    /// Updates the metrics, and logs when a problem begins or ends. Failures of the store are logged by the
    /// callers.
    fn report(&self, status: &OwnershipStatus) {
        let RoundContext { owner, counts, clock, .. } = *self.context;
        let bucket = &owner.bucket;
        match status {
            OwnershipStatus::CatalogNotReady
            | OwnershipStatus::AwaitingHeartbeat
            | OwnershipStatus::Failed(_) => {}
            OwnershipStatus::Refused(reason) => {
                counts.not_owner.set(1);
                if self.refusal_warning.warns(clock.ticks()) {
                    warn!("This broker will not upload, offload or delete segments in {bucket}: {reason}");
                }
            }
            OwnershipStatus::Owns(ownership) => {
                counts.not_owner.set(0);
                counts.deletions_suspended.set(ownership.hold_reason().is_some().into());
                if self.refusal_warning.resolve() {
                    info!("This cluster owns {bucket} now, in generation {}", ownership.generation);
                }
                match ownership.hold_reason() {
                    Some(reason) if self.hold_warning.warns(clock.ticks()) => {
                        warn!("This broker has suspended deletions in {bucket}: {reason}");
                    }
                    None if self.hold_warning.resolve() => {
                        info!("This broker has resumed deletions in {bucket}")
                    }
                    _ => {}
                }
            }
        }
    }
}
