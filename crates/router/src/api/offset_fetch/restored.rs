//! Keeps groups that a backup lacks from skipping records after a restore (docs/adr/0091).
//!
//! Without a committed offset, a consumer applies `auto.offset.reset`, which with `latest` skips all restored
//! records. For a limited time, it therefore gets the offset at which the restored log began. The restore has
//! stored these offsets in the metadata, so the response does not depend on any partition's leader.

use ottla_config::restored;
use ottla_coordinator_manager::groups::OffsetFetchResult;
use ottla_metadata::Image;
use ottla_types::{ErrorCode, Millis, TopicPartitionId};

/// Fills in the offsets that a group lacks, if the restore has asked for that. `now` is the wall-clock time.
pub(super) fn fill_missing_offsets(image: &Image, now: Millis, result: &mut OffsetFetchResult) {
    let defaults = image.configs.broker_default();
    if !restored::starts_unknown_groups_early(defaults, now) {
        return;
    }
    for fetched in &mut result.topics {
        let Some(topic) = image.topic(&fetched.name) else { continue };
        for found in &mut fetched.partitions {
            let partition = found.partition;
            if found.offset < 0 && found.error == ErrorCode::NONE && topic.partition(partition).is_some() {
                found.offset = restored::log_start(defaults, TopicPartitionId { topic: topic.id, partition });
            }
        }
    }
}
