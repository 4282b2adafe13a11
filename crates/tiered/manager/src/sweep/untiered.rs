//! Cleans up the remote segments of partitions that this broker leads and that are no longer tiered.
//!
//! Records that are still part of the log are only deleted with the topic's *consent*, which is
//! `remote.log.delete.on.disable=true`.

use std::{collections::BTreeSet, sync::Arc};

use futures::FutureExt;
use ottla_net::blocking::{TimeSlice, block_in_place};
use ottla_replica_manager::Replica;
use ottla_tiered_core::{
    PartitionSegments, RemoteSegment, SegmentState,
    sweep::{MAX_SEGMENTS, UntieredCleanup},
};
use ottla_types::TopicPartitionId;
use tracing::warn;

use super::{confirm_image, run_all};
use crate::{
    abandoned, expiry,
    shared::{JobContext, NO_DISK},
};

/// The segments to delete in one partition. If there are none, only the log start offset advances.
struct Deletion {
    replica: Arc<Replica>,
    /// See [`UntieredCleanup::is_by_consent`].
    is_by_consent: bool,
    segments: Vec<Arc<RemoteSegment>>,
}

/// State that is carried from one sweep to the next.
#[derive(Default)]
pub(super) struct UntieredSweep {
    /// Topics whose remote records are kept because they have not consented to the deletion.
    kept: BTreeSet<Arc<str>>,
    /// True if an untiered partition has segments in any state.
    pub(super) has_work: bool,
}

impl UntieredSweep {
    /// Returns the number of topics whose remote records are kept because they have not consented to the
    /// deletion.
    pub(super) fn orphaned(&self) -> usize {
        self.kept.len()
    }

    /// Deletes the oldest segments that are due in each partition. An error message includes the remedy.
    pub(super) async fn sweep(&mut self, shared: &JobContext) -> Result<(), String> {
        // Forget the last sweep's findings, except to warn only about topics that are newly kept.
        let before = std::mem::take(self);
        shared
            .markers
            .lock()
            .retain(|id, _| shared.replicas.by_id(*id).is_some_and(|it| it.view().is_leader));
        let mut deletions = Vec::new();
        TimeSlice::begin().for_each(shared.metadata.partitions(), |id| {
            let Some((replica, has_consent)) = led_untiered(shared, id) else { return };
            deletions.extend(
                shared
                    .metadata
                    .with_segments(id, |remote_segments| {
                        self.plan(shared, replica, has_consent, remote_segments)
                    })
                    .flatten(),
            );
        });
        for topic in self.kept.difference(&before.kept) {
            warn!(
                "Topic {topic} is not tiered, but has records in the bucket. They stay readable. Set \
                 remote.storage.enable=true again, or delete them with remote.log.delete.on.disable=true"
            );
        }
        if deletions.iter().any(|deletion| deletion.is_by_consent) {
            confirm_image(shared).await?;
        }
        run_all(shared, deletions.into_iter().map(|deletion| delete(shared, deletion).boxed()).collect())
            .await
    }

    /// Returns the deletion that is due in one partition, if any, and updates `kept` and `has_work`.
    fn plan(
        &mut self,
        shared: &JobContext,
        replica: Arc<Replica>,
        has_consent: bool,
        remote_segments: &PartitionSegments,
    ) -> Option<Deletion> {
        self.has_work |= !remote_segments.is_empty();
        let log = replica.lineage();
        let UntieredCleanup { is_by_consent, are_kept, obsolete: mut segments } =
            expiry::with_sweep(shared, remote_segments, replica.view().leader_epoch, |sweep| {
                sweep.leftovers(&log, has_consent)
            });
        if are_kept {
            self.kept.insert(Arc::clone(&replica.name().topic));
        }
        segments.extend(expiry::due_deletions(shared, remote_segments));
        segments.truncate(MAX_SEGMENTS);
        (is_by_consent || !segments.is_empty()).then_some(Deletion { replica, is_by_consent, segments })
    }
}

/// Returns the replica if this broker leads the partition and it is untiered, together with a flag that is
/// true if its topic has consented to the deletion.
fn led_untiered(shared: &JobContext, id: TopicPartitionId) -> Option<(Arc<Replica>, bool)> {
    let replica = shared.replicas.by_id(id).filter(|replica| replica.tiering().is_none())?;
    let image = shared.image.load();
    let partition = image.partition_by_id(id.topic, id.partition)?;
    let view = replica.view();
    // A replica on a hung disk keeps its old role and settings, so both are checked against the image.
    let leads = partition.leader == shared.replicas.node() && partition.leader_epoch == view.leader_epoch;
    let settings = shared.replicas.config().topic(image.topic_config(&replica.name().topic));
    (view.is_leader && leads && settings.tiering.is_none())
        .then_some((replica, settings.deletes_remote_on_disable))
}

/// Persists the log start, and deletes the segments unless the leader or the topic's settings have changed.
async fn delete(shared: &JobContext, deletion: Deletion) -> Result<(), String> {
    let Deletion { replica, is_by_consent, mut segments } = deletion;
    let is_wanted =
        || led_untiered(shared, replica.id()).is_some_and(|(_, has_consent)| has_consent || !is_by_consent);
    let deleted = async {
        shared.owner.confirm_deletions().await?;
        let view = replica.view();
        // With consent, all remote records are deleted, so the log starts at its first local offset.
        let log_start = if is_by_consent { view.local_start } else { view.log_start };
        if is_wanted() && !block_in_place(|| replica.expire_remote(view.leader_epoch, log_start)) {
            return Err(NO_DISK.to_owned());
        }
        let checked = if is_by_consent {
            Ok(())
        } else {
            abandoned::keep_intact_uploads(shared, &replica, &mut segments).await
        };
        if !is_wanted() {
            return Ok(());
        }
        // Tiering may be enabled again while these metadata records are in flight, and the broker must not
        // rely on the segments then.
        let records = expiry::state_change_records(shared, &segments, SegmentState::DeleteStarted);
        shared.metadata.anticipate_deletions(&records);
        expiry::delete(shared, &segments, "its topic is not tiered any more", &is_wanted).await.and(checked)
    };
    deleted.await.inspect_err(|_| shared.counts.for_topic(&replica.name().topic).delete_errors.add(1))
}
