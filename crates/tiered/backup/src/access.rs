//! Delays the response to a change of ACLs or SCRAM users until the change has reached the cluster's backup
//! in object storage (docs/adr/0045).
//!
//! A restore from an older backup would bring revoked access back, so a revocation is only reported as
//! successful once it is in the bucket. The metadata backup is written by the leader of
//! `__remote_log_metadata-0`, which may be another broker. The node that handles the request therefore calls
//! [`AccessBackup::confirm`], which takes these steps:
//!
//! 1. It catches up with the active controller, so that its own metadata image contains the change.
//! 2. It polls the newest metadata object in the bucket, which is the one that a restore would read.
//! 3. It returns once that object has reached the image's metadata offset, or has the same ACLs and users and
//!    was taken after the state that the request changed.
//!
//! The backup is identified by the `incarnation`, the topic id of `__remote_log_metadata`, which is new after
//! each format and each restore of the cluster.

use std::{
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
    time::Duration,
};

use futures::future::BoxFuture;
use ottla_bucket::Bucket;
use ottla_config::BrokerConfig;
use ottla_membership::controller::ActiveController;
use ottla_metadata::{Image, ImageCell, Security};
use ottla_net::blocking::block_in_place;
use ottla_tiered_core::{
    backup::object::{BackupObjectName, BackupSection},
    owner::is_restore_test,
};
use ottla_types::{Offset, REMOTE_METADATA_TOPIC, TopicId};
use tokio::{
    sync::Mutex,
    time::{sleep, timeout},
};

use crate::{
    contents,
    objects::{self, BackupObjects},
};

/// Timeout for the backup, chosen so that the client gets an error before its usual request timeout of 30 s.
const TIMEOUT: Duration = Duration::from_secs(20);
/// Delay after the first poll of the bucket. Each further delay is longer by this amount.
const POLL_DELAY: Duration = Duration::from_millis(50);

/// The ACLs and users at one metadata offset.
struct AccessSnapshot {
    offset: Offset,
    security: Arc<Security>,
}

impl AccessSnapshot {
    fn from_image(image: &Image) -> Self {
        Self { offset: image.position.offset, security: Arc::clone(&image.security) }
    }

    /// True if this backed-up state is `committed` or a later one. `changed_after` is the metadata offset
    /// just before the change, and `newest` is this node's current metadata offset.
    ///
    /// Equal ACLs and users are not enough if they were backed up at or before `changed_after`. For example,
    /// if access is granted and then revoked, the backup from before the grant looks right, but a backup with
    /// the grant may still be on its way to replace it. An offset beyond `newest` proves nothing, because the
    /// cluster's metadata may have been rolled back.
    fn includes(&self, committed: &Self, changed_after: Offset, newest: Offset) -> bool {
        (committed.offset..=newest).contains(&self.offset)
            || (self.offset > changed_after && same_acls_and_users(&self.security, &committed.security))
    }
}

/// True if both have the same ACLs and users.
pub(crate) fn same_acls_and_users(one: &Security, other: &Security) -> bool {
    std::ptr::eq(one, other) || (one.acls == other.acls && one.scram == other.scram)
}

/// Confirms that changes of ACLs and users are backed up. It does not access the bucket before the first
/// change.
pub struct AccessBackup {
    config: Arc<BrokerConfig>,
    image: Arc<ImageCell>,
    controller: Option<ActiveController>,
    /// The metadata offset just before the last change that waited here. It is kept for a client's retry of
    /// that change, which finds the change already applied and so cannot tell when it happened.
    changed_after: AtomicI64,
    /// Lets only one change at a time read the bucket, so that the others can reuse its download.
    reader: Mutex<Option<Reader>>,
}

impl AccessBackup {
    /// Returns `None` if this node's settings rule out backups. `controller` is `None` for a controller's
    /// listeners, because their image already contains every change that they respond to.
    #[must_use]
    pub fn new(
        config: &Arc<BrokerConfig>,
        cluster_id: &str,
        image: &Arc<ImageCell>,
        controller: Option<ActiveController>,
    ) -> Option<Self> {
        let may_have_store = config.remote.store.is_some() || !config.is_broker;
        (may_have_store && config.remote.backup_interval_ms >= 0 && !is_restore_test(cluster_id)).then(|| {
            Self {
                config: Arc::clone(config),
                image: Arc::clone(image),
                controller,
                changed_after: AtomicI64::new(-1),
                reader: Mutex::default(),
            }
        })
    }

    /// Waits until the bucket has the committed ACLs and users. `before` is this node's image from before
    /// the change. Returns at once if no broker writes the metadata.
    ///
    /// # Errors
    /// The reason why the backup could not be confirmed within 20 s.
    pub fn confirm(self: Arc<Self>, before: Arc<Image>) -> BoxFuture<'static, Result<(), String>> {
        Box::pin(async move {
            let Some(incarnation) = active_backup_id(&self.image.get()) else { return Ok(()) };
            let mut why = "object storage or the controller is not responding".to_owned();
            let waited = timeout(TIMEOUT, self.wait(incarnation, &before, &mut why)).await;
            waited.unwrap_or(Err(why))
        })
    }

    /// Waits without a timeout, and keeps the latest reason for the delay in `why`.
    async fn wait(&self, incarnation: TopicId, before: &Image, why: &mut String) -> Result<(), String> {
        if let Some(controller) = &self.controller
            && !controller.catch_up().await
        {
            return Err("the brokers' principal needs Describe on the cluster".to_owned());
        }
        let committed = AccessSnapshot::from_image(&self.image.get());
        if !same_acls_and_users(&before.security, &committed.security) {
            self.changed_after.fetch_max(before.position.offset, Ordering::Relaxed);
        }
        let changed_after = self.changed_after.load(Ordering::Relaxed);
        let includes_change = |stored: &AccessSnapshot| {
            stored.includes(&committed, changed_after, self.image.get().position.offset)
        };
        let mut reader = self.reader.lock().await;
        let reader = match &mut *reader {
            Some(reader) => reader,
            empty => empty.insert(Reader::open(&self.config)?),
        };
        // The last download may already be recent enough, in which case the bucket is not read.
        if reader
            .last
            .as_ref()
            .is_some_and(|(_, stored)| stored.offset >= committed.offset && includes_change(stored))
        {
            return Ok(());
        }
        reader.poll_until(incarnation, &includes_change, why).await;
        Ok(())
    }
}

/// Returns the id of the backup. Returns `None` if nobody writes it, because backups have not started yet or
/// because the broker that would write the metadata runs Apache Kafka.
fn active_backup_id(image: &Image) -> Option<TopicId> {
    let catalog = image.topic(REMOTE_METADATA_TOPIC)?;
    let writer = image.brokers.get(&catalog.partition(0)?.leader);
    writer.is_none_or(|broker| broker.runs_ottla()).then_some(catalog.id)
}

/// The bucket, with the backup's id, the name and the contents of the last download.
struct Reader {
    bucket: Bucket,
    last: Option<((TopicId, BackupObjectName), AccessSnapshot)>,
}

impl Reader {
    fn open(config: &BrokerConfig) -> Result<Self, String> {
        let store = config.remote.store.as_ref();
        let store = store.ok_or("this controller has no ottla.remote.storage.url. Use a broker instead")?;
        let bucket = block_in_place(|| Bucket::open(store))?;
        Ok(Self { bucket: bucket.read_only(), last: None })
    }

    /// Polls the bucket until its state satisfies `includes_change`, and keeps the latest reason for the
    /// delay in `why`.
    async fn poll_until(
        &mut self,
        incarnation: TopicId,
        includes_change: &(dyn Fn(&AccessSnapshot) -> bool + Sync),
        why: &mut String,
    ) {
        let mut pause = POLL_DELAY;
        loop {
            *why = match self.newest(incarnation).await {
                Ok(Some(stored)) if includes_change(stored) => return,
                Ok(_) => format!("the leader of {REMOTE_METADATA_TOPIC}-0 has not stored it. Check its log"),
                Err(why) => why,
            };
            sleep(pause).await;
            pause += POLL_DELAY;
        }
    }

    /// Returns the newest backed-up state. The metadata is stored twice, but `BackupSection::MetadataCopy`
    /// need not be checked, because it is written before the object that is read here.
    async fn newest(&mut self, incarnation: TopicId) -> Result<Option<&AccessSnapshot>, String> {
        let names = objects::list(&self.bucket, incarnation).await?;
        let Some(&name) = names.iter().rfind(|it| it.section == BackupSection::Metadata) else {
            return Ok(None);
        };
        if self.last.as_ref().is_none_or(|(known, _)| *known != (incarnation, name)) {
            let objects = BackupObjects { bucket: &self.bucket, incarnation, names: &names };
            let stored = objects.get(name, |entries| contents::decode_metadata(entries).ok()).await?;
            let Some((_, image, _)) = stored.transpose()? else { return Ok(None) };
            self.last = Some(((incarnation, name), AccessSnapshot::from_image(&image)));
        }
        Ok(self.last.as_ref().map(|(_, stored)| stored))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn access(offset: Offset, user: &str) -> AccessSnapshot {
        let scram = [((user.to_owned(), 1), Default::default())].into();
        let security = Arc::new(Security { scram, ..Security::default() });
        AccessSnapshot { offset, security }
    }

    #[test]
    fn confirms_only_when_the_backup_is_from_after_the_change() {
        let includes =
            |user| [10, 11, 20, 31].map(|at| access(at, user).includes(&access(20, "ann"), 10, 30));
        assert_eq!(includes("ann"), [false, true, true, true]);
        assert_eq!(includes("eve"), [false, false, true, false]);
    }
}
