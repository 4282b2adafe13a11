//! Keeps the consumers of a restored cluster from resetting to the end of a log (docs/adr/0044).
//!
//! An offset that was restored from a backup may lie below the log start offset. The consumer would then
//! apply `auto.offset.reset`, and might skip all remaining records. OffsetFetch therefore raises such an
//! offset to the log start offset. Restored offsets are recognized by their commit time, which is the time of
//! the restore, so Kafka's rules apply again after the group's next commit. For a limited time, a partition
//! without a committed offset may also get the log start offset, because the backup may have missed its
//! offset.

use std::{collections::BTreeSet, sync::Arc};

use ottla_config::restored;
use ottla_coordinator_manager::{
    Outcome,
    groups::{FetchedPartition, OffsetFetchResult},
};
use ottla_metadata::Image;
use ottla_types::{ErrorCode, Millis, TopicPartitionId};

use crate::{
    Reply,
    topics::log_ends::{LogBound, OffsetLookup, PartitionOffsets},
};

type Outcomes = Vec<Outcome<OffsetFetchResult>>;

/// Selects the fetched offsets that must be raised to the log start offset.
pub(super) struct RestoredOffsets {
    image: Arc<Image>,
    /// Time of the restore, which is the commit time of every restored offset.
    restored_at: Millis,
    /// True if partitions without a committed offset also get the log start offset.
    includes_uncommitted: bool,
}

impl RestoredOffsets {
    /// Returns `None` unless the cluster was restored from a backup. `now` is the wall-clock time.
    pub(super) fn of(image: &Arc<Image>, now: Millis) -> Option<Self> {
        let defaults = image.configs.broker_default();
        let restored_at = Millis(restored::AT.get(defaults).ok()??);
        let includes_uncommitted = restored::starts_unknown_groups_early(defaults, now);
        Some(Self { image: image.clone(), restored_at, includes_uncommitted })
    }

    /// Queries the leaders for the log start offsets, and raises the selected offsets in a reply to them.
    pub(super) fn raise(self, reply: Reply<Outcomes>, offset_lookup: Arc<OffsetLookup>) -> Reply<Outcomes> {
        Reply::later(async move {
            let mut outcomes = match reply {
                Reply::Now(outcomes) => outcomes,
                Reply::Later { answer, .. } => answer.await,
                Reply::None | Reply::NoneLater(_) | Reply::Close(_) => Vec::new(),
            };
            let mut partitions = BTreeSet::new();
            for answer in outcomes.iter_mut().flatten() {
                partitions.extend(self.partitions_to_raise(answer).into_iter().map(|(id, _)| id));
            }
            let starts = offset_lookup.lookup(&self.image, partitions, LogBound::Start).await;
            for answer in outcomes.iter_mut().flatten() {
                self.raise_to(&starts, answer);
            }
            outcomes
        })
    }

    /// Raises the selected offsets of one group to `starts`. If a log start offset is unknown, the group gets
    /// a retriable error.
    fn raise_to(&self, starts: &PartitionOffsets, result: &mut OffsetFetchResult) {
        let mut error = result.error;
        for (id, fetched_partition) in self.partitions_to_raise(result) {
            match starts.get(&id) {
                Some(Ok(start)) if *start > fetched_partition.offset => {
                    fetched_partition.offset = *start;
                    fetched_partition.leader_epoch = -1;
                }
                // Keep the offset if the brokers' principal may not describe the topic, because a retry would
                // not help.
                Some(Ok(_) | Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED)) => {}
                // All clients retry after this error.
                Some(Err(_)) | None => error = ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
            }
        }
        result.error = error;
    }

    /// Returns the partitions whose offset was restored, and with `includes_uncommitted` also those without
    /// an offset.
    fn partitions_to_raise<'a>(
        &self,
        result: &'a mut OffsetFetchResult,
    ) -> Vec<(TopicPartitionId, &'a mut FetchedPartition)> {
        let mut chosen = Vec::new();
        for fetched in &mut result.topics {
            let Some(topic) = self.image.topic(&fetched.name) else { continue };
            for fetched_partition in &mut fetched.partitions {
                let applies = fetched_partition
                    .committed_ms
                    .map_or(self.includes_uncommitted, |ms| ms == self.restored_at.0);
                if applies
                    && fetched_partition.error == ErrorCode::NONE
                    && topic.partition(fetched_partition.partition).is_some()
                {
                    chosen.push((
                        TopicPartitionId { topic: topic.id, partition: fetched_partition.partition },
                        fetched_partition,
                    ));
                }
            }
        }
        chosen
    }
}
