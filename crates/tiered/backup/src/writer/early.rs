//! Backs up the changes that cannot wait for the next *round*, the backup task's periodic write of the
//! cluster's state to the bucket. The task spends the time between two rounds in [`store_until_round`].
//!
//! Two kinds of changes are urgent, and the response to the client is delayed until they are stored:
//!
//! - A group's first offset commit in a topic, because a restore cannot set offsets for a group that the
//!   backup lacks. The group's partition of `__consumer_offsets` (its *shard*) is written.
//! - A change of ACLs or users, because a restore would otherwise bring revoked access back. The metadata is
//!   written, as it is for the other changes in [`UrgentMetadata`].
//!
//! Writes are at least [`PAUSE`] apart. After [`PROMPT_CHANGES`] changes between two rounds (a *flood*),
//! commits no longer wait for the backup, and the pause grows to [`LONG_PAUSE`] unless ACLs or users change.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use ottla_metadata::{Image, Security};
use ottla_service::run_while;
use ottla_types::{LeaderEpoch, OFFSETS_TOPIC, REMOTE_METADATA_TOPIC, SHARE_STATE_TOPIC};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use tracing::debug;

use super::{BackupDependencies, RETRY, Round, WriterState, led_partitions};
use crate::{access::same_acls_and_users, health::Outcome};

/// Minimum time between two early writes. Changes within it are batched into the next write.
const PAUSE: Duration = Duration::from_millis(200);
/// Number of changes between two rounds that are stored immediately. Further ones wait for [`LONG_PAUSE`].
const PROMPT_CHANGES: usize = 100;
/// Time between two early writes during a flood of changes. No commit waits for those writes.
const LONG_PAUSE: Duration = Duration::from_secs(20);

/// The metadata whose changes are backed up immediately.
pub(super) struct UrgentMetadata {
    /// ACLs and users, because an older state may grant access that has been revoked.
    security: Arc<Security>,
    /// True for each internal topic that exists. A restore needs these topics to restore the offsets of
    /// groups.
    has_topics: [bool; 3],
    /// The leader epoch of `__remote_log_metadata-0`, whose leader writes the metadata. A new leader writes
    /// it at once, because the previous one may have missed a change.
    writer_epoch: Option<LeaderEpoch>,
}

impl UrgentMetadata {
    pub(super) fn from_image(image: &Image) -> Self {
        let topics = [OFFSETS_TOPIC, SHARE_STATE_TOPIC, REMOTE_METADATA_TOPIC];
        Self {
            security: Arc::clone(&image.security),
            has_topics: topics.map(|it| image.topic(it).is_some()),
            writer_epoch: image.partition(REMOTE_METADATA_TOPIC, 0).map(|first| first.leader_epoch),
        }
    }

    fn differs_from(&self, image: &Image) -> bool {
        let now = Self::from_image(image);
        !Arc::ptr_eq(&self.security, &now.security)
            || self.has_topics != now.has_topics
            || self.writer_epoch != now.writer_epoch
    }

    /// True if `image` has a change of ACLs or users, whose client may be waiting for the backup.
    fn has_access_change(&self, image: &Image) -> bool {
        !same_acls_and_users(&self.security, &image.security)
    }
}

/// Stores urgent changes until the next round is due, which is after `pause` at the latest. `seen` must have
/// been taken before the last round.
pub(super) async fn store_until_round(
    deps: &BackupDependencies,
    state: &mut WriterState,
    mut seen: UrgentMetadata,
    pause: Duration,
) {
    let first_commits = deps.groups.first_commits();
    let mut images = deps.image.watch();
    let mut next_round = Instant::now() + pause;
    let mut changes = 0;
    loop {
        tokio::select! {
            biased;
            () = sleep_until(next_round) => return,
            () = first_commits.added() => {}
            _ = images.until(|image| seen.differs_from(image)) => {}
        }
        if !state.has_metadata {
            // Only a full round may write the first metadata, which makes a new backup visible to a restore.
            return sleep(PAUSE.min(pause)).await;
        }
        let waiting = first_commits.take();
        let image = deps.image.get();
        let has_changed =
            std::mem::replace(&mut seen, UrgentMetadata::from_image(&image)).differs_from(&image);
        let stores = Box::pin(store_urgent_changes(deps, state, &waiting.shards, has_changed));
        let stored = run_while(|| deps.replicas.has_session(), stores).await;
        changes += waiting.shards.len() + usize::from(has_changed);
        let is_flood = changes >= PROMPT_CHANGES;
        first_commits.set_backup_healthy(!is_flood && stored == Some(Ok(())));
        if let Err(why) = stored.unwrap_or_else(|| Err("this broker has no controller session".to_owned())) {
            debug!("An urgent change waits for the next round of the backup: {why}");
            next_round = next_round.min(Instant::now() + RETRY);
        }
        // This releases the delayed responses to the commits, even if the write has failed.
        drop(waiting);
        sleep_until(next_round.min(Instant::now() + PAUSE)).await;
        if is_flood {
            let is_awaited = images.until(|image| seen.has_access_change(image));
            let _ = timeout_at(next_round.min(Instant::now() + LONG_PAUSE), is_awaited).await;
        }
    }
}

/// Stores the positions of these shards, and the metadata if it `has_changed`.
async fn store_urgent_changes(
    deps: &BackupDependencies,
    state: &mut WriterState,
    shards: &BTreeSet<i32>,
    has_changed: bool,
) -> Result<(), String> {
    let image = deps.replicas.image();
    let mut due = led_partitions(deps, &image, OFFSETS_TOPIC);
    due.retain(|(shard, _)| shards.contains(shard));
    let metadata_epoch = match led_partitions(deps, &image, REMOTE_METADATA_TOPIC)[..] {
        [(0, epoch), ..] if has_changed => Some(epoch),
        _ => None,
    };
    if due.is_empty() && metadata_epoch.is_none() {
        return Ok(());
    }
    let round = Round::begin(deps, state, deps.clock.wall()).await?;
    let outcome = round.store_shards(&due, state).await?;
    if let Some(epoch) = metadata_epoch {
        round.store_metadata(&image, epoch, state).await?;
    }
    match outcome {
        Outcome::Complete => Ok(()),
        Outcome::Incomplete(why) | Outcome::Failed(why) => Err(why),
    }
}
