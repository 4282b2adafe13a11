//! Tiered storage (KIP-405): uploads segments to a bucket, reads them, and deletes them.
//!
//! The rules and formats are in `ottla-tiered-core`. This crate is the driver, which does the I/O with the
//! bucket, the disks and other brokers.
//!
//! | Module | Task |
//! |---|---|
//! | `metadata` | follows and writes `__remote_log_metadata` |
//! | `owner` | confirms that this cluster owns the bucket |
//! | `offload` | verifies remote segments before a replica deletes the local ones |
//! | `driver` | schedules the jobs of the tiered partitions that this broker leads |
//! | `copy` | uploads one segment |
//! | `expiry` | moves the log start, and deletes remote segments |
//! | `log_start` | stores a log start that lies within a remote segment |
//! | `sweep` | cleans up the objects of topics that are deleted, missing, or no longer tiered |
//! | `notices` | reads and writes the objects that record the deletion of a topic |
//! | `descriptions` | keeps a description of each tiered or compacted topic in the bucket |
//! | `scan` | finds the segments of a partition in the bucket, without the catalog |
//! | `repair` | compares logs and the catalog with the bucket, and repairs them |
//! | `reader` | reads remote records |

mod abandoned;
mod copy;
mod counts;
pub mod descriptions;
mod driver;
mod expiry;
pub mod guards;
mod log_start;
mod metadata;
pub mod notices;
mod offload;
pub mod owner;
mod quota;
mod reader;
mod repair;
pub mod scan;
mod shared;
mod sweep;
mod verify;

use std::{
    collections::BTreeMap,
    future::pending,
    sync::{Arc, Weak},
};

use futures::future::BoxFuture;
use ottla_bucket::{Bucket, BucketError};
use ottla_config::StoreConfig;
use ottla_membership::{controller::ActiveController, internal_topic};
use ottla_metadata::{Image, ImageCell};
use ottla_net::peer::PeerOptions;
use ottla_replica_manager::{RemoteLogs, ReplicaManager};
use ottla_service::Task;
use ottla_tiered_core::owner::is_restore_test;
use ottla_types::{Clock, TopicId, TopicPartition};
use parking_lot::Mutex;
use tokio::sync::watch;
use tracing::info;

pub use self::counts::{Progress, SegmentTotals, TieringMetrics, TopicCounts};
use self::{
    metadata::RemoteMetadataLog,
    owner::{Owner, RoundContext},
    quota::Quota,
    reader::Reader,
    shared::JobContext,
};

/// Parts of the broker that tiered storage needs.
pub struct TieringDependencies {
    /// The cluster's id. If it is the id of a restore test, the bucket is opened read-only.
    pub cluster_id: Arc<str>,
    /// This broker's replica manager, which must not have an image yet.
    pub replicas: Arc<ReplicaManager>,
    /// The metadata that the replicas have applied.
    pub image: Arc<ImageCell>,
    /// Sends requests to the active controller.
    pub controller: ActiveController,
    /// Name of the listener at which other brokers serve `__remote_log_metadata`.
    pub listener: String,
    /// Settings for connections to that listener.
    pub peers: PeerOptions,
    /// Source of time.
    pub clock: Arc<dyn Clock>,
    /// Source of segment ids and of jitter.
    pub random: Box<dyn FnMut() -> u64 + Send>,
}

/// Tiered storage on this broker. Dropping it ends its tasks.
pub struct Tiering {
    shared: Arc<JobContext>,
    tasks: Mutex<Vec<Task>>,
}

impl Tiering {
    /// Starts the tasks, and gives the replicas their remote logs. Makes no request to the store yet.
    ///
    /// # Errors
    /// If the settings of the store are invalid.
    pub fn start(store: &StoreConfig, dependencies: TieringDependencies) -> Result<Arc<Self>, BucketError> {
        let TieringDependencies { cluster_id, replicas, image, controller, listener, peers, clock, random } =
            dependencies;
        let bucket = Bucket::open(store)?;
        let bucket = Arc::new(if is_restore_test(&cluster_id) { bucket.read_only() } else { bucket });
        let owner = Arc::new(Owner::new(bucket.clone(), cluster_id, image.clone()));

        info!("Tiered storage uses {bucket}");
        let metadata = Arc::new(RemoteMetadataLog::new(replicas.clone(), listener, peers, clock.clone()));

        let shared = Arc::new(JobContext {
            bucket,
            metadata,
            owner,
            offloads: Default::default(),
            replicas,
            image,
            controller,
            counts: TieringMetrics::default(),
            clock,
            request_timeout_ms: store.request_timeout_ms,
            random: Mutex::new(random),
            copy_quota: Quota::default(),
            descriptions: Mutex::default(),
            progress: Mutex::default(),
            scrubs: Mutex::default(),
            markers: Mutex::default(),
            intact_uploads: Mutex::default(),
            stored_starts: Mutex::default(),
            blocked_leaders: Mutex::default(),
            stop: watch::Sender::new(false),
        });
        let reader = Reader::new(shared.clone());
        shared.replicas.use_remote(Arc::downgrade(&reader) as Weak<dyn RemoteLogs>);
        let tasks = vec![
            Task::start("tiered-uploads", driver::run(shared.clone(), reader)),
            Task::start("tiered-pending-leaders", repair::pending_leader::run(shared.clone())),
            Task::start("tiered-metadata", run_catalog_and_sweep(shared.clone())),
            Task::start("tiered-owner", run_as_owner(shared.clone())),
        ];
        Ok(Arc::new(Self { shared, tasks: Mutex::new(tasks) }))
    }

    /// Tells the replica manager which untiered topics of `image` have a description in the bucket, which
    /// suggests that the metadata may be older than their tiering. Call it before the replicas get their
    /// first image. Waits at most 2 s for the store.
    pub fn check_untiered_topics<'a>(&'a self, image: &'a Image) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let described = repair::untiered::described(&self.shared, image).await;
            self.shared.replicas.set_possibly_tiered_topics(described);
        })
    }

    /// Returns the store.
    #[must_use]
    pub fn bucket(&self) -> &Arc<Bucket> {
        &self.shared.bucket
    }

    /// Requests the creation of `__remote_log_metadata`, without which a cluster cannot own the bucket.
    pub fn want_catalog(&self) {
        self.shared.metadata.want_topic();
    }

    /// Makes sure that the bucket has a description of the topic. Makes no request if that was confirmed
    /// recently.
    ///
    /// # Errors
    /// The reason with the remedy: the store fails, or this cluster does not own it.
    pub fn describe(&self, topic: TopicId) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(descriptions::ensure(&self.shared, topic))
    }

    /// Waits until this broker's uploads are within their quota, and then counts `bytes` against it.
    pub fn take_upload_quota(&self, bytes: usize) -> BoxFuture<'_, ()> {
        Box::pin(copy::take_quota(&self.shared, bytes))
    }

    /// Returns the handle through which this broker confirms that its cluster owns the bucket.
    #[must_use]
    pub fn owner(&self) -> &Arc<Owner> {
        &self.shared.owner
    }

    /// Returns the counters.
    #[must_use]
    pub fn counts(&self) -> &TieringMetrics {
        &self.shared.counts
    }

    /// Returns the state of the tiered partitions that this broker leads, by topic.
    #[must_use]
    pub fn progress(&self) -> BTreeMap<Arc<str>, Progress> {
        let now = self.shared.clock.ticks();
        let mut topics = BTreeMap::<Arc<str>, Progress>::new();
        for measured in self.shared.progress.lock().values() {
            let sum = topics.entry(measured.topic.clone()).or_default();
            *sum = sum.combined_with(measured.at(now));
        }
        topics
    }

    /// Returns the first `limit` partitions that are offline because the comparison of their logs with the
    /// bucket fails, each with a message that states the cause and the remedy.
    #[must_use]
    pub fn blocked_leaders(&self, limit: usize) -> Vec<(TopicPartition, String)> {
        let blocked = self.shared.blocked_leaders.lock();
        blocked.iter().take(limit).map(|(name, message)| (name.clone(), message.clone())).collect()
    }

    /// Cancels all uploads and deletions, without waiting for the bucket. Call it before the logs are closed.
    pub async fn stop(&self) {
        self.shared.stop.send_replace(true);
        let tasks = std::mem::take(&mut *self.tasks.lock());
        for task in tasks {
            task.join().await;
        }
    }
}

impl Drop for Tiering {
    fn drop(&mut self) {
        // Uploads on blocking threads need this signal, because they do not end when their tasks are dropped.
        self.shared.stop.send_replace(true);
    }
}

/// Creates, follows and snapshots `__remote_log_metadata`, and cleans up after deleted topics, until the
/// broker stops.
async fn run_catalog_and_sweep(shared: Arc<JobContext>) {
    let new_id = || shared.new_segment_id();
    tokio::select! {
        () = shared.stopped() => {}
        () = internal_topic::follow(&shared.metadata, &shared.image, &shared.clock, pending()) => {}
        () = shared.metadata.keep_snapshots(&new_id) => {}
        () = shared.metadata.create_topic(&shared.controller, &shared.image) => {}
        () = sweep::run(&shared), if !shared.owner.is_restore_test() => {}
    }
}

/// Writes heartbeats and topic descriptions, and verifies remote segments, until the broker stops. A restore
/// test does none of this.
async fn run_as_owner(shared: Arc<JobContext>) {
    if shared.owner.is_restore_test() {
        info!("This cluster is a restore test (--test). It reads {}, and never writes there", shared.bucket);
        return shared.stopped().await;
    }
    let JobContext { owner, metadata, replicas, controller, counts, clock, .. } = &*shared;
    let context = RoundContext { owner, metadata, replicas, controller, counts, clock: &**clock };
    tokio::select! {
        () = shared.stopped() => {}
        () = owner::run(&context, shared.random()) => {}
        () = owner::version_configs(&context) => {}
        () = descriptions::run(&shared) => {}
        () = offload::run(&shared) => {}
    }
}
