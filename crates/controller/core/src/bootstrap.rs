//! First metadata records of a new cluster (KIP-778, KIP-966).

use crate::{configs::config_record, prelude::*};

/// The setting for the minimum ISR size at which writes with acks=all are accepted.
pub(crate) const MIN_ISR: &str = "min.insync.replicas";

impl DecisionBuilder<'_, '_> {
    /// Starts the work of a new active controller. Writes the bootstrap records if the log has none. Aborts a
    /// metadata transaction that the previous controller left open.
    pub(crate) fn activate(&mut self) {
        // `false` schedules these checks after their interval rather than immediately.
        self.schedule_preferred_elections(false);
        self.schedule_leaderless_elections(false);
        self.schedule_no_op();
        if self.image().open_transaction.is_some() {
            let reason = Some(wire("failover"));
            self.add(AbortTransactionRecord { reason, ..Default::default() });
        }
        // These records must come after the abort. Otherwise, the abort would undo them.
        self.remove_expired_tokens();
        if !self.image().features.is_empty() {
            return;
        }
        let settings = self.state.settings.clone();
        let level = settings.bootstrap.iter().find(|(name, _)| name == feature::METADATA_VERSION);
        let level = level.map_or(0, |(_, level)| *level);
        let begin = BeginTransactionRecord { name: Some(wire("Bootstrap records")), ..Default::default() };
        // The log has no finalized `metadata.version` yet, so the configured level determines the versions of
        // these records.
        self.records.push(MetadataEntry::at_level(begin, level));
        for (name, feature_level) in &settings.bootstrap {
            let record =
                FeatureLevelRecord { name: wire(name), feature_level: *feature_level, ..Default::default() };
            self.records.push(MetadataEntry::at_level(record, level));
        }
        for record in &settings.bootstrap_records {
            self.records.push(MetadataEntry::at_level(record.clone(), level));
        }
        let elr =
            |(name, level): &(String, i16)| name == feature::ELIGIBLE_LEADER_REPLICAS_VERSION && *level > 0;
        // The bootstrap records of a cluster that is restored from a backup already contain this setting.
        let sets_min_isr = |record: &MetadataRecord| {
            matches!(record, MetadataRecord::Config(config)
                if config.resource_type == ResourceType::BROKER.0 && config.name.as_str() == MIN_ISR)
        };
        if settings.bootstrap.iter().any(elr) && !settings.bootstrap_records.iter().any(sets_min_isr) {
            // Eligible leader replicas need the same `min.insync.replicas` on all brokers, so the controller
            // records its own value as the cluster-wide default, as in Kafka.
            let value = self.state.layers().int(MIN_ISR).to_string();
            let record = config_record(&ConfigResource::broker_default(), MIN_ISR, Some(&value));
            self.records.push(MetadataEntry::at_level(record, level));
        }
        self.records.push(MetadataEntry::at_level(EndTransactionRecord::default(), level));
    }
}
