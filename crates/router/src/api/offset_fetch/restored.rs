//! Keeps consumers from skipping records after the cluster was restored from a backup (docs/adr/0044).
//!
//! A restore also restores the committed offsets of groups, and such an offset may lie below the start of the
//! restored log. The consumer would then get OFFSET_OUT_OF_RANGE and apply `auto.offset.reset`, which with
//! `latest` skips all records. Before the OffsetFetch handler responds, it therefore passes the coordinators'
//! results through this module, which asks the partition leaders for their log start offsets and raises these
//! offsets to them:
//!
//! - Restored offsets. They are recognized by their commit time, which is the time of the restore, so Kafka's
//!   rules apply again after the group's next commit.
//! - For a limited time after the restore, the offset -1 of a partition without a committed offset, because
//!   the group may have had an offset that the backup missed.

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
    /// Time of the restore, which is the commit time of every restored offset. If it is unreadable, this is
    /// `None` and every offset is treated as restored, so that no group skips records.
    restored_at: Option<Millis>,
    /// True if partitions without a committed offset also get the log start offset.
    includes_uncommitted: bool,
}

impl RestoredOffsets {
    /// Returns `None` unless the cluster was restored from a backup. `now` is the wall-clock time.
    pub(super) fn of(image: &Arc<Image>, now: Millis) -> Option<Self> {
        let defaults = image.configs.broker_default();
        let restored_at = restored::AT.get(defaults).transpose()?.ok().map(Millis);
        let includes_uncommitted = restored::starts_unknown_groups_early(defaults, now);
        Some(Self { image: image.clone(), restored_at, includes_uncommitted })
    }

    /// Returns a reply that waits for the coordinators' results in `reply`, queries the partition leaders for
    /// the log start offsets, and raises the selected offsets to them.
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

    /// True if an offset with this commit time must be raised. `None` stands for a missing offset.
    fn applies_to(&self, committed_ms: Option<i64>) -> bool {
        committed_ms.map_or(self.includes_uncommitted, |ms| self.restored_at.is_none_or(|at| at.0 == ms))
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
                if self.applies_to(fetched_partition.committed_ms)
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

#[cfg(test)]
mod tests {
    use ottla_codec::persisted::metadata::ConfigRecord;
    use ottla_metadata::{MetadataEntry, ResourceType};

    use super::*;
    use crate::text::wire;

    /// Returns whether a missing offset is raised, and offsets that were committed at the times 5 and 6.
    fn raised(stored: &[(&str, &str)]) -> Option<[bool; 3]> {
        let mut image = Image::default();
        for (key, value) in stored {
            let record = ConfigRecord {
                resource_type: ResourceType::BROKER.0,
                name: wire(&format!("{}{key}", restored::PREFIX)),
                value: Some(wire(value)),
                ..Default::default()
            };
            image.apply(&MetadataEntry::at_level(record, 33));
        }
        let offsets = RestoredOffsets::of(&Arc::new(image), Millis(7))?;
        Some([None, Some(5), Some(6)].map(|committed_ms| offsets.applies_to(committed_ms)))
    }

    #[test]
    fn skips_no_records_when_the_restore_time_is_unreadable() {
        let until = ("earliest.until", "1:9");
        assert_eq!(raised(&[]), None);
        assert_eq!(raised(&[("at", "1:5"), until]), Some([true, true, false]));
        assert_eq!(raised(&[("at", "2:5"), until]), Some([true, true, true]));
        assert_eq!(raised(&[("at", "2:5")]), Some([false, true, true]));
    }
}
