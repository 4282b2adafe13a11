//! Adds the backups of compacted topics to the plan.

use std::collections::BTreeSet;

use ottla_bucket::Bucket;
use ottla_metadata::Topic;
use ottla_tiered_core::names::{all_compacted_prefix, compacted_prefix};
use ottla_types::Millis;

use super::Plan;
use crate::compacted::{CompactedLogs, is_backed_up};

impl Plan {
    /// Verifies the backups of the compacted topics, and reports the backups of any other topics as not
    /// restored.
    pub(super) async fn read_compacted(&mut self, bucket: &Bucket, with_deleted: bool) -> Result<(), String> {
        let prefix = bucket.prefix();
        let all = self.backup.image.topics.iter().map(|topic| &**topic);
        let topics: Vec<&Topic> =
            all.filter(|topic| is_backed_up(&topic.name, &self.config_of(topic))).collect();
        self.compacted_logs =
            CompactedLogs::read(bucket, &self.backup.history, &topics, with_deleted, &mut self.corruption)
                .await?;

        let mut others = BTreeSet::from_iter(bucket.list_directories(&all_compacted_prefix(prefix)).await?);
        for topic in topics {
            others.remove(&compacted_prefix(prefix, topic.id));
        }
        self.left_out.extend(others.iter().map(|directory| {
            format!("{directory}, whose topic is deleted, unknown, or no longer compacted")
        }));
        Ok(())
    }

    /// Returns the summary's lines about compacted topics with records beyond their retention.
    pub(super) fn expiring_compacted(&self, now: Millis) -> Vec<String> {
        let line = |topic: &Topic| {
            let limits = self.retention_of(topic);
            let time = (limits.ms >= 0).then(|| now.plus(-limits.ms));
            self.compacted_logs.exceeds(topic.id, time, u64::try_from(limits.bytes).ok()).then(|| {
                let by = format!("retention.ms={}, retention.bytes={}", limits.ms, limits.bytes);
                format!("  old records of the compacted topic {}, with their segments ({by})", topic.name)
            })
        };
        let compacted = self.topics().into_iter().filter(|topic| self.compacted_logs.has_topic(topic.id));
        compacted.filter_map(|topic| line(topic)).collect()
    }
}
