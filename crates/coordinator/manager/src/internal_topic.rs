//! Settings of the internal topics that coordinators run on.

use ottla_types::{OFFSETS_TOPIC, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC};

/// Settings of an internal topic, which is created when a client first looks for a coordinator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InternalTopic {
    /// The name.
    pub name: &'static str,
    /// Number of partitions.
    pub partitions: i32,
    /// Number of replicas.
    pub replication_factor: i16,
    /// The name of the broker setting that determines the replication factor.
    pub replication_key: &'static str,
    /// The topic configuration, which is the same as in Kafka.
    pub configs: Vec<(&'static str, String)>,
}

impl InternalTopic {
    /// Returns `__consumer_offsets`, given the settings `offsets.topic.*`. The broker's `compression.type`
    /// does not apply to this topic.
    #[must_use]
    pub fn offsets(partitions: i32, replication_factor: i16, segment_bytes: i32) -> Self {
        let configs = vec![
            ("cleanup.policy", "compact".to_owned()),
            ("compression.type", "producer".to_owned()),
            ("segment.bytes", segment_bytes.to_string()),
        ];
        let replication_key = "offsets.topic.replication.factor";
        Self { name: OFFSETS_TOPIC, partitions, replication_factor, replication_key, configs }
    }

    /// Returns `__transaction_state`, given the settings `transaction.state.log.*`.
    #[must_use]
    pub fn transactions(partitions: i32, replication_factor: i16, segment_bytes: i32, min_isr: i32) -> Self {
        let configs = vec![
            ("cleanup.policy", "compact".to_owned()),
            ("compression.type", "uncompressed".to_owned()),
            ("min.insync.replicas", min_isr.to_string()),
            ("segment.bytes", segment_bytes.to_string()),
            ("unclean.leader.election.enable", "false".to_owned()),
        ];
        let replication_key = "transaction.state.log.replication.factor";
        Self { name: TRANSACTIONS_TOPIC, partitions, replication_factor, replication_key, configs }
    }

    /// Returns `__share_group_state`, given the settings `share.coordinator.state.topic.*`. Retention is
    /// disabled, because the share coordinators prune the log themselves.
    #[must_use]
    pub fn share_states(partitions: i32, replication_factor: i16, segment_bytes: i32, min_isr: i32) -> Self {
        let configs = vec![
            ("cleanup.policy", "delete".to_owned()),
            ("compression.type", "producer".to_owned()),
            ("min.insync.replicas", min_isr.to_string()),
            ("retention.ms", "-1".to_owned()),
            ("segment.bytes", segment_bytes.to_string()),
        ];
        let replication_key = "share.coordinator.state.topic.replication.factor";
        Self { name: SHARE_STATE_TOPIC, partitions, replication_factor, replication_key, configs }
    }
}
