//! Keeps the topic of the schema registry compacted (ADR 0075).

use ottla_config::{SchemaRegistryConfig, schema_ids};

use super::ConfigChange;
use crate::prelude::*;

/// Refuses a cleanup policy that would let retention delete or offload the schemas, once the registry has
/// stored schema id state in the cluster's metadata.
pub(super) fn check_policy(
    state: &State,
    resource: &ConfigResource,
    change: &ConfigChange,
) -> Result<(), ApiError> {
    let topic = SchemaRegistryConfig::TOPIC;
    let ends_compaction = *change.name == *"cleanup.policy"
        && change.needs_record
        && change.value.as_deref().map(str::trim) != Some("compact")
        && *resource == ConfigResource::topic(topic);
    if ends_compaction && schema_ids::is_used(state.image.configs.broker_default()) {
        return Err(invalid_config(format!(
            "The schema registry keeps its schemas in {topic}, and retention would delete them. Keep \
             cleanup.policy=compact."
        )));
    }
    Ok(())
}
