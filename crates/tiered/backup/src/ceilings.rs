//! Stores upper bounds (*ceilings*) for schema ids in the bucket, so that a cluster that is restored from a
//! backup never reuses an id (docs/adr/0075).
//!
//! Before the schema registry assigns an id, it records it in the cluster metadata, which is called a
//! *reservation*. The metadata backup lags behind, so a restore would not know the newest reservations. The
//! registry therefore first calls [`IdCeilings::store_for`], which makes sure that the bucket has a ceiling
//! above the id, and a restored cluster continues above the highest ceiling. A ceiling is an empty object
//! with a multiple of half a million in its name, so only one id in half a million has to wait for the
//! bucket.
//!
//! Each broker also runs a background task ([`IdCeilings::start`]) that stores the ceilings of the existing
//! reservations, because these can be older than the bucket, and objects can get lost.
//!
//! Only one cluster at a time, the bucket's *owner*, may write to it. A restored cluster takes over by
//! writing a *claim* object, and `confirm_claim` checks that the newest claim still names this cluster.

pub(crate) mod ceiling;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::future::BoxFuture;
use ottla_bucket::Bucket;
use ottla_config::{BrokerConfig, Overrides, state::StateWrite};
use ottla_metadata::{Image, ImageCell};
use ottla_service::Task;
use ottla_tiered_manager::Tiering;
use ottla_types::REMOTE_METADATA_TOPIC;
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};
use tracing::warn;

use self::ceiling::Ceiling;

/// Pause after a failed write in the background. It doubles with each further failure.
const FIRST_PAUSE: Duration = Duration::from_secs(5);
const LONGEST_PAUSE: Duration = Duration::from_secs(60);

/// The reason why a broker without a bucket cannot store a ceiling.
const NO_STORE: &str = "the cluster has used a bucket, but this broker has no ottla.remote.storage.url. Set it \
                        as on the other brokers. If the cluster no longer has a bucket, set \
                        ottla.remote.backup.interval.ms=-1";

/// This broker's writer of ceilings.
pub struct IdCeilings {
    /// `None` if this broker has no bucket.
    tiering: Option<Arc<Tiering>>,
    image: Arc<ImageCell>,
    /// The ceilings that this process has stored, except those that were missing from a later listing.
    stored: Mutex<BTreeSet<Ceiling>>,
}

impl IdCeilings {
    /// Returns `None` in a restore test (a trial restore that only reads the bucket), and for a broker that
    /// has neither a bucket nor backups.
    #[must_use]
    pub fn new(config: &BrokerConfig, tiering: Option<Arc<Tiering>>, image: Arc<ImageCell>) -> Option<Self> {
        let is_needed = match &tiering {
            Some(tiering) => !tiering.owner().is_restore_test(),
            None => config.remote.backup_interval_ms >= 0,
        };
        is_needed.then(|| Self { tiering, image, stored: Mutex::default() })
    }

    /// Stores the ceilings that these new id reservations need in addition to those of the existing
    /// reservations. Usually there are none, and the bucket is not accessed.
    ///
    /// # Errors
    /// A message with the remedy, if object storage fails, this cluster does not own the bucket, or this
    /// broker has no bucket configured.
    pub fn store_for(self: Arc<Self>, reservations: &[StateWrite]) -> BoxFuture<'static, Result<(), String>> {
        let present = self.image.get().configs.broker_default().clone();
        let mut changed = Overrides::clone(&present);
        reservations.iter().for_each(|write| write.apply(&mut changed));
        Box::pin(async move {
            let needed = &Ceiling::needed_for(&changed)? - &Ceiling::needed_for(&present)?;
            self.store(needed).await
        })
    }

    /// Starts a task that stores the ceilings of the existing reservations, which may predate the bucket. It
    /// checks for lost ceilings every `interval`. Returns `None` if this broker has no bucket.
    pub fn start(self: Arc<Self>, interval: Duration) -> Option<Task> {
        let tiering = self.tiering.clone()?;
        Some(Task::start("ceilings of schema ids", self.follow_reservations(tiering, interval)))
    }

    async fn follow_reservations(self: Arc<Self>, tiering: Arc<Tiering>, interval: Duration) {
        // Unreadable reservations were written by newer brokers, which store the ceilings for them.
        let needed = |image: &Image| Ceiling::needed_for(image.configs.broker_default()).unwrap_or_default();
        let mut images = self.image.watch();
        let mut pause = FIRST_PAUSE;
        loop {
            let image = images.until(|image| !needed(image).is_empty()).await;
            // The listing is only used to find lost ceilings. A ceiling that is listed but was not stored by
            // this process is written anyway, because only that confirms that this cluster owns the bucket.
            if let Ok(listed) = list(tiering.bucket()).await {
                self.stored.lock().retain(|ceiling| listed.contains(ceiling));
            }
            if let Err(why) = self.store(needed(&image)).await {
                warn!("Cannot back up the upper bounds of schema ids, so a restore may reuse ids: {why}");
                sleep(pause).await;
                pause = (2 * pause).min(LONGEST_PAUSE);
            } else {
                pause = FIRST_PAUSE;
                // Sleep until a reservation needs a new ceiling, or until it is time to check for lost ones.
                let ceiling_is_missing = images.until(|image| !needed(image).is_subset(&self.stored.lock()));
                let _ = timeout(interval, ceiling_is_missing).await;
            }
        }
    }

    /// Writes the ceilings in `needed` that this process has not stored yet.
    async fn store(&self, needed: BTreeSet<Ceiling>) -> Result<(), String> {
        let missing = &needed - &self.stored.lock();
        if missing.is_empty() {
            return Ok(());
        }
        let Some(tiering) = &self.tiering else {
            // Without this topic, no broker has written to a bucket yet.
            let has_used_bucket = self.image.get().topic(REMOTE_METADATA_TOPIC).is_some();
            return if has_used_bucket { Err(NO_STORE.to_owned()) } else { Ok(()) };
        };
        // A cluster can only own the bucket once it has `__remote_log_metadata` (the catalog), so request the
        // creation of that topic.
        tiering.want_catalog();
        tiering.owner().confirm_claim().await?;
        put(tiering.bucket(), &missing).await?;
        // Confirm ownership again, because a restore that has started in the meantime may have missed these
        // ceilings.
        tiering.owner().confirm_claim().await?;
        self.stored.lock().extend(missing);
        Ok(())
    }
}

/// Returns the ceilings in the bucket.
pub(crate) async fn list(bucket: &Bucket) -> Result<BTreeSet<Ceiling>, String> {
    let prefix = bucket.prefix();
    let objects = bucket.list(&Ceiling::directory(prefix)).await.map_err(|error| error.to_string())?;
    Ok(objects.iter().filter_map(|object| Ceiling::parse(prefix, &object.name)).collect())
}

/// Writes ceilings. The caller's cluster must own the bucket.
pub(crate) async fn put(bucket: &Bucket, ceilings: &BTreeSet<Ceiling>) -> Result<(), String> {
    for ceiling in ceilings {
        bucket.put(&ceiling.name(bucket.prefix()), Bytes::new()).await.map_err(|error| error.to_string())?;
    }
    Ok(())
}
