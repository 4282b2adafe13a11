//! Gives a bucket a new owner, for a restore and for `ottla remote claim`.
//!
//! Only one cluster may change a bucket. It is named by *claims*, objects that are numbered by their
//! *generation*, of which the highest counts, and each of its brokers regularly replaces a *heartbeat*
//! object. A restore takes these steps:
//!
//! 1. [`Takeover::begin`] reads the claims and the heartbeats.
//! 2. [`Takeover::refuse_live_owner`] watches the heartbeats, and fails if one changes, because the old owner
//!    is then still running.
//! 3. [`Takeover::fence`] writes the next claim. Brokers check the claims before they change the bucket, so
//!    this also stops an old owner that comes back later.
//! 4. [`Takeover::live_broker`] tells whether an old broker came back just before the claim. It may have
//!    uploaded more segments, so the restore then reads the bucket again.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use futures::future::BoxFuture;
use ottla_bucket::Bucket;
use ottla_tiered_core::owner::{
    Claim, Claims, ClusterIdentity, Generation, Heartbeat, OwnerObject, silence_ms,
};
use ottla_types::{Millis, NodeId, millis};
use tokio::time::{Instant, sleep};

use super::directory;

/// Pause between two reads of the heartbeats.
const PAUSE: Duration = Duration::from_millis(500);

/// The owner of a bucket and its heartbeats, at the beginning of a takeover.
#[derive(Debug)]
pub struct Takeover {
    claims: Claims,
    heartbeats: BTreeMap<NodeId, Bytes>,
    /// The store's time of the last claim or heartbeat.
    last_write: Option<Millis>,
}

impl Takeover {
    /// Reads the claims and the owner's heartbeats.
    ///
    /// # Errors
    /// A message with the remedy, if the store fails.
    pub fn begin(bucket: &Bucket) -> BoxFuture<'_, Result<Self, String>> {
        Box::pin(async {
            let mut directory = directory::Directory::default();
            directory.refresh(bucket).await?;
            let last_write = directory.objects.iter().map(|(_, listed)| listed.modified).max();
            let heartbeats = heartbeats(bucket, directory.claims.newest()).await?;
            Ok(Self { claims: directory.claims, heartbeats, last_write })
        })
    }

    /// Returns the claims before the takeover.
    #[must_use]
    pub fn claims(&self) -> &Claims {
        &self.claims
    }

    /// True if the bucket has an owner whose last heartbeat was before `time`, by the store's clock.
    #[must_use]
    pub fn was_silent_at(&self, time: Millis) -> bool {
        self.last_write.is_some_and(|last| last < time)
    }

    /// Returns how long the heartbeats must stay unchanged before the owner is considered stopped. It is at
    /// most 22 s.
    #[must_use]
    pub fn silence(&self) -> Duration {
        let times = self.heartbeats.values().map(|json| silence_ms(Heartbeat::decode(json).as_ref()));
        millis(times.max().unwrap_or(0))
    }

    /// Watches the owner's heartbeats for `time`, reading them at least once, to make sure that the owner has
    /// stopped.
    ///
    /// # Errors
    /// A message with the remedy, if the store fails or a heartbeat has changed since the takeover began.
    pub fn refuse_live_owner<'a>(
        &'a self,
        bucket: &'a Bucket,
        time: Duration,
    ) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async move {
            let end = Instant::now() + time;
            loop {
                let is_last = Instant::now() >= end;
                if let Some(node) = self.live_broker(bucket).await? {
                    let owner =
                        self.claims.owner().map_or("a cluster".to_owned(), |one| one.identity.to_string());
                    return Err(format!(
                        "{bucket} belongs to {owner}, whose broker {node} is still running. Stop that cluster \
                         first. To test a restore while it runs, use ottla storage restore --test"
                    ));
                }
                if is_last {
                    return Ok(());
                }
                sleep(PAUSE).await;
            }
        })
    }

    /// Returns a broker of the old owner that has written a heartbeat since the takeover began.
    ///
    /// # Errors
    /// A message with the remedy, if the store fails.
    pub fn live_broker<'a>(&'a self, bucket: &'a Bucket) -> BoxFuture<'a, Result<Option<NodeId>, String>> {
        Box::pin(async {
            let now = heartbeats(bucket, self.claims.newest()).await?;
            Ok(now.iter().find(|(node, json)| self.heartbeats.get(node) != Some(json)).map(|(node, _)| *node))
        })
    }

    /// Writes the next claim, and returns its generation. From then on, the old owner's brokers refuse to
    /// change the bucket. `parent` is the generation whose logs the new owner continues.
    ///
    /// # Errors
    /// A message with the remedy, if the store fails or another cluster has claimed the bucket in the
    /// meantime.
    pub fn fence<'a>(
        &'a self,
        bucket: &'a Bucket,
        identity: ClusterIdentity,
        parent: Option<Generation>,
    ) -> BoxFuture<'a, Result<Generation, String>> {
        Box::pin(async move {
            let newest = self.claims.newest().unwrap_or(0);
            let name = |generation| OwnerObject::Claim(generation).name(bucket.prefix());
            let next =
                newest.checked_add(1).ok_or_else(|| format!("{} is invalid. Delete it", name(newest)))?;
            if bucket.create(&name(next), Claim { identity, parent }.encode()).await? {
                return Ok(next);
            }
            Err(format!("another cluster has just claimed {bucket}. Stop it, and try again"))
        })
    }
}

/// Reads the heartbeat objects of the generation `wanted_generation`, by broker.
async fn heartbeats(
    bucket: &Bucket,
    wanted_generation: Option<Generation>,
) -> Result<BTreeMap<NodeId, Bytes>, String> {
    let listing = bucket.list(&OwnerObject::directory(bucket.prefix())).await?;
    let mut heartbeats = BTreeMap::new();
    for listed in listing {
        if let Some(object @ OwnerObject::Heartbeat(generation, node)) =
            OwnerObject::parse(bucket.prefix(), &listed.name)
            && Some(generation) == wanted_generation
        {
            heartbeats.insert(node, directory::read(bucket, object).await?);
        }
    }
    Ok(heartbeats)
}
