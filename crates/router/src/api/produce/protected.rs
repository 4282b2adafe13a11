//! Keeps applications from writing to internal topics. Client ids stop mistakes; only ACLs stop attacks.

use ottla_types::{NodeId, REMOTE_METADATA_TOPIC, is_protected_topic};

/// Client id of Kafka's own admin client, which may write to all internal topics.
const ADMIN_CLIENT: &str = "__admin_client";
/// Beginning of the client ids with which Kafka's brokers write to `__remote_log_metadata`.
const KAFKA_METADATA_CLIENT: &str = "__remote_log_metadata_client";

/// True if a client with this id may write to the topic.
pub(super) fn may_write(client_id: &str, topic: &str) -> bool {
    // The client id of an Ottla broker is its node id.
    let is_broker = || client_id.starts_with(KAFKA_METADATA_CLIENT) || client_id.parse::<NodeId>().is_ok();
    !is_protected_topic(topic) || client_id == ADMIN_CLIENT || (topic == REMOTE_METADATA_TOPIC && is_broker())
}
