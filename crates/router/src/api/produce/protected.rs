//! Keeps applications from writing to internal topics. The check of the client id only prevents mistakes,
//! because a client can choose any id. Protection against attacks requires ACLs.

use ottla_types::{REMOTE_METADATA_TOPIC, is_protected_topic};

use crate::prelude::*;

/// Client id of Kafka's own admin client, which may write to all internal topics.
const ADMIN_CLIENT: &str = "__admin_client";
/// Prefix of the client ids with which Kafka's brokers write to `__remote_log_metadata`.
const KAFKA_METADATA_CLIENT: &str = "__remote_log_metadata_client";

/// Applies the additional rules for internal topics to a client that has Write permission on the topic.
pub(super) fn check(ctx: &RequestContext, topic: &str) -> Result<(), ErrorCode> {
    if !may_write(ctx.client_id(), topic) {
        return Err(ErrorCode::INVALID_TOPIC_EXCEPTION);
    }
    // A forged record could delete the remote segments of any topic.
    if topic == REMOTE_METADATA_TOPIC && !ctx.allows(Operation::ClusterAction, Resource::CLUSTER) {
        return Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED);
    }
    Ok(())
}

/// True if a client with this id may write to the topic.
fn may_write(client_id: &str, topic: &str) -> bool {
    // The client id of an Ottla broker is its node id.
    let is_broker = || client_id.starts_with(KAFKA_METADATA_CLIENT) || client_id.parse::<NodeId>().is_ok();
    !is_protected_topic(topic) || client_id == ADMIN_CLIENT || (topic == REMOTE_METADATA_TOPIC && is_broker())
}
