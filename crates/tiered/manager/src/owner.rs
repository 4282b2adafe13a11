//! Confirms that this cluster owns the bucket (docs/adr/0039).
//!
//! A cluster that is restored from the bucket takes it over, and the old cluster, if it is still running,
//! must then stop changing it. Uploads, deletions and backups therefore first call one of the `confirm`
//! methods of [`Owner`].
//!
//! The owner is named by *claims*, objects in the bucket that are numbered by their *generation*, of which
//! the highest counts. One task works in *rounds*, in each of which it writes this broker's heartbeat object
//! if one is due, and reads the claims. Callers wait for the next round, so that concurrent confirmations
//! share the same requests.
//!
//! Rounds also reveal two dangers that claims cannot:
//!
//! - A *clone* is a second process that runs from a copy of this broker's disk, and so writes the same
//!   heartbeat. The newer process must not change the bucket, and the older one suspends its deletions.
//! - If the cluster's metadata was rolled back and has lost config changes, outdated retention settings could
//!   delete records. All deletions then wait until an operator claims the bucket again (`rollback`).
//!
//! A *restore test* is a temporary cluster that only reads the bucket, so its confirmations always fail.

mod directory;
mod rollback;
mod rounds;
mod takeover;

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use futures::future::BoxFuture;
use ottla_bucket::Bucket;
use ottla_membership::controller::ActiveController;
use ottla_metadata::ImageCell;
use ottla_replica_manager::ReplicaManager;
use ottla_tiered_core::owner::{CloneStatus, ClusterIdentity, Generation, History};
use ottla_types::{Clock, Millis, REMOTE_METADATA_TOPIC};
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, watch},
    time::{Instant, timeout},
};

pub use self::{directory::read_claims, takeover::Takeover};
pub(crate) use self::{rollback::version_configs, rounds::run};
use crate::{TieringMetrics, metadata::RemoteMetadataLog};

/// How long a confirmation waits for a conclusive round before it fails.
const MAX_WAIT: Duration = Duration::from_secs(90);

/// Duration of a round after which the cluster's status reports the store as failing.
const SLOW_ROUND: Duration = Duration::from_secs(5);

/// Number of objects that are deleted after one confirmation.
pub const DELETE_BATCH_SIZE: usize = 100;

/// The reason given while two processes write the same heartbeat.
const CLONED: &str = "two processes run from clones of this broker's disk. Stop the clone. For a test, use \
                      ottla storage restore --test";

/// The reason given while the bucket shows a newer version of the configs than the metadata has.
const ROLLED_BACK: &str = "the cluster's metadata was rolled back, and has lost config changes. \
                         Check the topics and their retention, then run ottla remote claim";

/// Confirms that this broker's cluster owns the bucket, and keeps the result of the last check.
pub struct Owner {
    bucket: Arc<Bucket>,
    cluster_id: Arc<str>,
    image: Arc<ImageCell>,
    /// Number of rounds that have begun.
    begun: AtomicU64,
    /// Time at which the running round began. `None` between rounds.
    running_since: Mutex<Option<Instant>>,
    wants_round: Notify,
    /// True if the next round must write a heartbeat even if none is due.
    needs_heartbeat: AtomicBool,
    last_round: watch::Sender<Round>,
}

/// The parts of the broker that the rounds use.
pub(crate) struct RoundContext<'a> {
    pub(crate) owner: &'a Owner,
    pub(crate) metadata: &'a RemoteMetadataLog,
    pub(crate) replicas: &'a ReplicaManager,
    pub(crate) controller: &'a ActiveController,
    pub(crate) counts: &'a TieringMetrics,
    pub(crate) clock: &'a dyn Clock,
}

/// The result of a round.
#[derive(Clone, Debug, Default)]
struct Round {
    number: u64,
    status: OwnershipStatus,
    /// The store's time of this process's last heartbeat.
    store_now: Option<Millis>,
}

#[derive(Clone, Debug, Default)]
enum OwnershipStatus {
    /// `__remote_log_metadata` does not exist, or has not been read yet.
    #[default]
    CatalogNotReady,
    /// The newest claim is this cluster's, but this broker has not written a heartbeat for it yet.
    AwaitingHeartbeat,
    /// The store has failed for this reason.
    Failed(String),
    /// This broker must not change the bucket for this reason.
    Refused(String),
    Owns(Ownership),
}

#[derive(Clone, Copy, Debug)]
struct Ownership {
    generation: Generation,
    clones: CloneStatus,
    /// True if the metadata has lost config changes.
    is_rolled_back: bool,
}

impl Ownership {
    /// Returns the reason why deletions are suspended, if they are.
    fn hold_reason(self) -> Option<&'static str> {
        if self.clones == CloneStatus::Other {
            Some(CLONED)
        } else {
            self.is_rolled_back.then_some(ROLLED_BACK)
        }
    }
}

impl Owner {
    pub(crate) fn new(bucket: Arc<Bucket>, cluster_id: Arc<str>, image: Arc<ImageCell>) -> Self {
        let last_round = watch::Sender::new(Round::default());
        Self {
            bucket,
            cluster_id,
            image,
            begun: AtomicU64::new(0),
            running_since: Mutex::default(),
            wants_round: Notify::new(),
            needs_heartbeat: AtomicBool::new(false),
            last_round,
        }
    }

    /// Returns the generation in which this cluster owns the bucket, based on a read that begins after this
    /// call. After startup, it also waits until a running clone has been ruled out.
    ///
    /// # Errors
    /// The reason with the remedy: the store fails, or this cluster is not the owner.
    pub fn confirm(&self) -> BoxFuture<'_, Result<Generation, String>> {
        Box::pin(async { Ok(self.next_ownership().await?.generation) })
    }

    /// Confirms that this broker may delete objects.
    ///
    /// # Errors
    /// As [`confirm`](Self::confirm). Also while a clone is running, and after the metadata was rolled back.
    pub fn confirm_deletions(&self) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async {
            let ownership = self.next_ownership().await?;
            ownership.hold_reason().map_or(Ok(()), |reason| Err(reason.to_owned()))
        })
    }

    /// Makes confirmations fail until the store has accepted another write, which is a heartbeat.
    pub(crate) fn require_heartbeat(&self) {
        self.needs_heartbeat.store(true, Ordering::SeqCst);
    }

    /// Deletes objects in the given order, and confirms before each batch that this broker may do so.
    ///
    /// # Errors
    /// As [`confirm_deletions`](Self::confirm_deletions).
    pub fn delete<'a>(&'a self, names: &'a [String]) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async move {
            for batch in names.chunks(DELETE_BATCH_SIZE) {
                self.confirm_deletions().await?;
                self.bucket.delete(batch).await?;
            }
            Ok(())
        })
    }

    /// Returns the store's time of the last heartbeat, so it is never ahead of the store's clock. `None`
    /// until this cluster is confirmed as the owner.
    #[must_use]
    pub fn store_now(&self) -> Option<Millis> {
        self.last_round.borrow().store_now
    }

    /// Returns this cluster's generation, if the last round has confirmed it. Makes no request.
    #[must_use]
    pub fn generation(&self) -> Option<Generation> {
        match self.last_round.borrow().status {
            OwnershipStatus::Owns(ownership) => Some(ownership.generation),
            _ => None,
        }
    }

    /// Returns the reason why this broker must not overwrite the metadata in the bucket with its own, if the
    /// last round has found one. Makes no request.
    #[must_use]
    pub fn hold_reason(&self) -> Option<&'static str> {
        match self.last_round.borrow().status {
            OwnershipStatus::Owns(ownership) => ownership.hold_reason(),
            _ => None,
        }
    }

    /// Returns the reason why this broker cannot use the bucket, if the latest round shows one. Makes no
    /// request.
    #[must_use]
    pub fn failure(&self) -> Option<String> {
        let is_slow = self.running_since.lock().is_some_and(|since| since.elapsed() > SLOW_ROUND);
        match &self.last_round.borrow().status {
            OwnershipStatus::Failed(reason) | OwnershipStatus::Refused(reason) => Some(reason.clone()),
            _ => is_slow.then(|| format!("its check has taken more than {SLOW_ROUND:?}")),
        }
    }

    /// True if this cluster is a restore test, which opens the bucket read-only.
    #[must_use]
    pub fn is_restore_test(&self) -> bool {
        self.bucket.is_read_only()
    }

    /// Reads the claims, and returns this cluster's history: the generations whose logs it continues, and
    /// whose segments it may therefore use. The cluster need not be the owner.
    ///
    /// # Errors
    /// The reason with the remedy: the store fails, or `__remote_log_metadata` does not exist.
    pub fn history(&self) -> BoxFuture<'_, Result<History, String>> {
        Box::pin(async {
            let identity = self.identity().ok_or(crate::metadata::NOT_READY)?;
            let claims = read_claims(&self.bucket).await?;
            Ok(claims.history(claims.continued_by(&identity)))
        })
    }

    /// Returns the identity that this cluster has in claims. It includes the topic id of
    /// `__remote_log_metadata`, because a restore keeps the cluster id. `None` while that topic does not
    /// exist.
    pub(crate) fn identity(&self) -> Option<ClusterIdentity> {
        let incarnation = self.image.get().topic(REMOTE_METADATA_TOPIC)?.id;
        Some(ClusterIdentity { cluster_id: self.cluster_id.to_string(), incarnation })
    }

    /// Waits for a new round that fails, or that finds an ownership and knows whether a clone runs.
    async fn next_ownership(&self) -> Result<Ownership, String> {
        if self.is_restore_test() {
            return Err("this cluster is a restore test, which never changes the bucket".to_owned());
        }
        let mut rounds = self.last_round.subscribe();
        let begun = self.begun.load(Ordering::SeqCst);
        self.wants_round.notify_one();
        let ownership_found = async {
            loop {
                // The sender lives as long as `self`.
                let _ = rounds.changed().await;
                let round = rounds.borrow_and_update().clone();
                match round.status {
                    // This round began before the call, so it may have read outdated claims.
                    _ if round.number <= begun => {}
                    OwnershipStatus::Failed(reason) | OwnershipStatus::Refused(reason) => return Err(reason),
                    OwnershipStatus::Owns(it) if it.clones != CloneStatus::Unknown => return Ok(it),
                    OwnershipStatus::Owns(_)
                    | OwnershipStatus::CatalogNotReady
                    | OwnershipStatus::AwaitingHeartbeat => {}
                }
            }
        };
        timeout(MAX_WAIT, ownership_found).await.map_err(|_| {
            format!(
                "the bucket's owner is unknown. Check the store, and the leaders of {REMOTE_METADATA_TOPIC}"
            )
        })?
    }
}
