//! Finds the settings of a new node that would expose or delete restored data.

use ottla_config::{BrokerConfig, guards::restrict_access};
use ottla_metadata::{Image, Topic};
use ottla_storage_core::retention::RetentionLimits;
use ottla_tiered_manager::guards;

use super::{Plan, format_time, state::stored_guards};

/// Returns a message for each way in which a further node protects the data less than the first node did at
/// the time of the restore. Reads the files of the trust stores.
#[must_use]
pub fn risks_of_starting(image: &Image, config: &BrokerConfig) -> Vec<String> {
    let defaults = image.configs.broker_default();
    let config = config.with_dynamic_configs(defaults, image.configs.broker(config.node_id));
    stored_guards(defaults).map_or_else(|why| vec![why.into()], |it| guards::weakened(it.as_slice(), &config))
}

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

    /// Returns what the operator must review because the backup cannot show it, if the lost cluster
    /// restricted access.
    #[must_use]
    pub fn unchecked_security(&self) -> Vec<String> {
        if !self.backup.guards.iter().any(restrict_access) {
            return Vec::new();
        }
        let time =
            self.backup.source.map_or("the start".to_owned(), |_| format_time(self.backup.valid_until));
        vec![
            "passwords, keys, and the settings of nodes that were only controllers".to_owned(),
            format!("settings that were changed after {time}"),
            format!("ACLs and users that were revoked after {time}, as Kafka nodes do without a backup"),
        ]
    }

    /// Returns the retention limits of a topic in the new cluster.
    pub(super) fn retention_of(&self, topic: &Topic) -> RetentionLimits {
        let config = self.config_of(topic);
        let limits = RetentionLimits { ms: config.retention_ms, bytes: config.retention_bytes };
        if config.has_retention() { limits } else { RetentionLimits::NONE }
    }
}
