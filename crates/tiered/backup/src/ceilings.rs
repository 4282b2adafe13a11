//! Stores the ceilings of schema ids in the bucket, so that a restore gives no id again (docs/adr/0075).
//!
//! The registry stores a ceiling before the note that needs it. So ceilings do not depend on a backup, and
//! only one id in half a million waits for the bucket.

pub(crate) mod ceiling;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::future::BoxFuture;
use ottla_config::{BrokerConfig, Overrides};
use ottla_metadata::{Image, ImageCell};
use ottla_service::Task;
use ottla_tiered_manager::Tiering;
use ottla_types::REMOTE_METADATA_TOPIC;
use parking_lot::Mutex;
use tokio::time::sleep;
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
    /// The ceilings that this process has stored.
    stored: Mutex<BTreeSet<Ceiling>>,
}

impl IdCeilings {
    /// Returns `None` for a drill, and for a broker that has neither a bucket nor backups.
    #[must_use]
    pub fn new(config: &BrokerConfig, tiering: Option<Arc<Tiering>>, image: Arc<ImageCell>) -> Option<Self> {
        let is_needed = match &tiering {
            Some(tiering) => !tiering.owner().is_drill(),
            None => config.remote.backup_interval_ms >= 0,
        };
        is_needed.then(|| Self { tiering, image, stored: Mutex::default() })
    }

    /// Stores the ceilings that these new notes need, beyond those of the present notes. Usually there are
    /// none, and no request is made. Each note has a key and a value.
    ///
    /// # Errors
    /// The reason with the remedy: the store fails, this cluster does not own it, or this broker lacks it.
    pub fn store_for(self: Arc<Self>, notes: &[(String, String)]) -> BoxFuture<'static, Result<(), String>> {
        let image = self.image.get();
        let present = image.configs.broker_default();
        let mut changed = Overrides::clone(present);
        changed.extend(notes.iter().map(|(key, value)| (key.as_str().into(), value.as_str().into())));
        let needed = &Ceiling::all_of(&changed) - &Ceiling::all_of(present);
        Box::pin(async move { self.store(needed).await })
    }

    /// Starts to store the ceilings of the present notes, which may be older than the bucket. Returns `None`
    /// if this broker has no bucket.
    pub fn start(self: Arc<Self>) -> Option<Task> {
        self.tiering.is_some().then(|| Task::start("ceilings of schema ids", self.follow_notes()))
    }

    async fn follow_notes(self: Arc<Self>) {
        let needed = |image: &Image| Ceiling::all_of(image.configs.broker_default());
        let mut images = self.image.watch();
        let mut pause = FIRST_PAUSE;
        loop {
            let image = images.until(|image| !needed(image).is_subset(&self.stored.lock())).await;
            let Err(why) = self.store(needed(&image)).await else {
                pause = FIRST_PAUSE;
                continue;
            };
            warn!("The bucket may lack the ceilings of schema ids, which a restore needs: {why}");
            sleep(pause).await;
            pause = (2 * pause).min(LONGEST_PAUSE);
        }
    }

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
        tiering.want_catalog();
        tiering.owner().confirm_claim().await?;
        let bucket = tiering.bucket();
        for ceiling in &missing {
            bucket
                .put(&ceiling.name(bucket.prefix()), Bytes::new())
                .await
                .map_err(|error| error.to_string())?;
        }
        // A restore that has begun meanwhile may have missed them.
        tiering.owner().confirm_claim().await?;
        self.stored.lock().extend(missing);
        Ok(())
    }
}
