//! Names of the topics that Kafka keeps for itself.

/// Topic with groups and their offsets.
pub const OFFSETS_TOPIC: &str = "__consumer_offsets";
/// Topic with transactional ids and their transactions.
pub const TRANSACTIONS_TOPIC: &str = "__transaction_state";
/// Topic with the state of share groups.
pub const SHARE_STATE_TOPIC: &str = "__share_group_state";
/// Topic with the metadata of remote segments (KIP-405). As in Kafka, responses do not mark it as internal.
pub const REMOTE_METADATA_TOPIC: &str = "__remote_log_metadata";
/// Topic of the cluster's metadata log. It is not part of the metadata, so clients do not see it.
pub const METADATA_TOPIC: &str = "__cluster_metadata";

/// True if only coordinators may write to the topic. Responses mark such a topic as internal.
#[must_use]
pub fn is_internal_topic(name: &str) -> bool {
    matches!(name, OFFSETS_TOPIC | TRANSACTIONS_TOPIC | SHARE_STATE_TOPIC)
}

/// True if the topic stores the brokers' own state. No request may add partitions to such a topic, delete its
/// records, or delete it.
#[must_use]
pub fn is_protected_topic(name: &str) -> bool {
    is_internal_topic(name) || name == REMOTE_METADATA_TOPIC
}

/// Returns the configs that a protected topic always has. With other values, retention or compaction would
/// delete state that is still in use.
#[must_use]
pub fn fixed_topic_configs(name: &str) -> &'static [(&'static str, &'static str)] {
    match name {
        OFFSETS_TOPIC | TRANSACTIONS_TOPIC => &[("cleanup.policy", "compact")],
        SHARE_STATE_TOPIC | REMOTE_METADATA_TOPIC => {
            &[("cleanup.policy", "delete"), ("retention.bytes", "-1"), ("retention.ms", "-1")]
        }
        _ => &[],
    }
}
