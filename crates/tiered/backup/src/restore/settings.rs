//! Finds the settings of the new node that would expose or delete restored data.

use std::ops::Range;

use ottla_metadata::Topic;
use ottla_storage_core::retention::RetentionLimits;
use ottla_tiered_manager::guards;
use ottla_types::{Millis, Offset};

use super::{Plan, partitions_of};

impl Plan {
    /// Returns a message for each way in which the new cluster protects its data less than the lost one did.
    #[must_use]
    pub fn risks(&self) -> Vec<String> {
        let mut risks = guards::weakened(&self.backup.guards, &self.config);
        let authorizer = &self.config.authorizer;
        if authorizer.is_enabled && authorizer.allows_without_acls && !self.added_topics.is_empty() {
            risks.push(format!(
                "allow.everyone.if.no.acl.found=true opens topics whose ACLs the backup may lack: {}",
                self.added_topics.join(", ")
            ));
        }
        risks
    }

    /// Returns the retention limits of a topic in the new cluster.
    pub(super) fn retention_of(&self, topic: &Topic) -> RetentionLimits {
        let config = self.config_of(topic);
        let limits = RetentionLimits { ms: config.retention_ms, bytes: config.retention_bytes };
        if config.cleanup_delete { limits } else { RetentionLimits::NONE }
    }

    /// Returns the partitions of a tiered topic that lose records to these limits, with those offsets.
    pub(super) fn expiring(
        &self,
        topic: &Topic,
        limits: RetentionLimits,
        now: Millis,
    ) -> Vec<(i32, Range<Offset>)> {
        let tiered_logs = self.tiered_logs.range(partitions_of(topic.id));
        let all = tiered_logs.map(|(id, tiered_log)| (id.partition, tiered_log.expiring(limits, now)));
        all.filter(|(_, offsets)| !offsets.is_empty()).collect()
    }
}
