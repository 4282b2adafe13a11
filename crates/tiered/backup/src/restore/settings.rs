//! Finds the settings of the new node that would expose or delete restored data.

use std::ops::Range;

use ottla_metadata::Topic;
use ottla_replica_core::retention::RetentionLimits;
use ottla_tiered_manager::guards;
use ottla_types::{Millis, Offset};

use super::{Plan, partitions_of};

impl Plan {
    /// Returns a sentence for each way in which the new cluster guards its data less than the lost one.
    /// `now` is the wall clock.
    #[must_use]
    pub fn risks(&self, now: Millis) -> Vec<String> {
        let mut risks = guards::weakened(&self.backup.guards, &self.config);
        if self.backup.settings.is_none() {
            risks.extend(self.guessed_risks(now));
        }
        let authorizer = &self.config.authorizer;
        if authorizer.is_enabled && authorizer.allows_without_acls && !self.added.is_empty() {
            risks.push(format!(
                "allow.everyone.if.no.acl.found=true opens topics whose ACLs the backup may lack: {}",
                self.added.join(", ")
            ));
        }
        risks
    }

    /// Returns the risks of a backup from a release that has not stored the brokers' settings.
    fn guessed_risks(&self, now: Millis) -> Vec<String> {
        let mut risks = Vec::new();
        let security = &self.image().security;
        if !security.acls.is_empty() && !self.config.authorizer.is_enabled {
            risks.push("authorizer.class.name is not set, but the backup has ACLs".to_owned());
        }
        if !security.scram.is_empty() && self.config.sasl.listeners.is_empty() {
            risks.push("no listener requires logins, but the backup has users".to_owned());
        }
        for topic in self.topics() {
            let limits = self.retention_of(topic);
            let own = self.image().topic_config(&topic.name);
            let inherited = RetentionLimits {
                ms: if own.contains_key("retention.ms") { -1 } else { limits.ms },
                bytes: if own.contains_key("retention.bytes") { -1 } else { limits.bytes },
            };
            if !self.expiring(topic, inherited, now).is_empty() {
                risks.push(format!(
                    "the default retention deletes records of {}, and the backup lacks the old default",
                    topic.name
                ));
            }
        }
        risks
    }

    /// Returns the limits of a topic in the new cluster.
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
        let chains = self.chains.range(partitions_of(topic.id));
        let all = chains.map(|(id, chain)| (id.partition, chain.expiring(limits, now)));
        all.filter(|(_, offsets)| !offsets.is_empty()).collect()
    }
}
