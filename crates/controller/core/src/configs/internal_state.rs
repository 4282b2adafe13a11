//! Compare-and-set writes of the [internal state](ottla_config::state) that Ottla's features keep in the
//! cluster metadata (ADR 0082).
//!
//! Features such as the balancer and the schema registry need a few replicated values. So that Kafka can
//! still read the metadata log, these are stored as dynamic configs under hidden `ottla.state.*` keys, and
//! not in new record types. A write names the value that its sender has read, so that a node with stale
//! metadata cannot overwrite a newer value.
//!
//! This file has both sides. A node builds the request with [`state_request`], and the active controller
//! checks it in [`decide`]. The request is an IncrementalAlterConfigs for the cluster-wide broker defaults,
//! in which each config has a private tagged field with the expected value. Kafka's controllers ignore the
//! field, so they write without comparing.

use ottla_codec::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use ottla_config::{
    restored, schema_ids,
    state::{LOCAL, StateWrite, keys_with},
};

use super::{DELETE, MAX_VALUE_LENGTH, SET, config_record};
use crate::prelude::*;

/// Tag of the field with the expected value. The field is empty if the key must not exist.
const EXPECTED_TAG: i32 = 10_000;
/// The expected value of a deletion that removes all keys with a prefix, whatever they hold.
const ANY: &str = "*";
/// Prefixes of the keys that requests may write: schema ids, and [`LOCAL`] (`ottla.state.local.`), the state
/// that describes only the running cluster and would be wrong in a restored one.
///
/// The state of mirrors is excluded, because only the controller's own decisions may change it, and because a
/// comparison would let a client confirm a guessed secret.
const WRITABLE: [&str; 2] = [LOCAL, schema_ids::PREFIX];

/// Returns the request that applies all these writes atomically. If a stored value differs from the expected
/// one, the controller responds with INVALID_UPDATE_VERSION.
pub fn state_request(writes: &[StateWrite]) -> IncrementalAlterConfigsRequest {
    let config = |write: &StateWrite| {
        let expected = write.expected.as_deref().unwrap_or_default().to_owned();
        AlterableConfig::default()
            .with_name(wire(&write.key))
            .with_config_operation(if write.value.is_some() { SET } else { DELETE })
            .with_value(write.value.as_deref().map(wire))
            .with_unknown_tagged_fields([(EXPECTED_TAG, expected.into())].into())
    };
    let defaults = AlterConfigsResource::default()
        .with_resource_type(ResourceType::BROKER.0)
        .with_configs(writes.iter().map(config).collect());
    IncrementalAlterConfigsRequest::default().with_resources(vec![defaults])
}

/// Returns the request with which an operator deletes all keys that begin with `prefix`.
pub fn delete_state_request(prefix: &str) -> IncrementalAlterConfigsRequest {
    state_request(&[StateWrite { key: prefix.into(), expected: Some(ANY.into()), value: None }])
}

/// True if this resource of a request writes internal state, for which the sender needs `ClusterAction`.
pub fn writes_state(resource: &AlterConfigsResource) -> bool {
    resource.configs.iter().any(|config| config.unknown_tagged_fields.contains_key(&EXPECTED_TAG))
}

/// Compares the expected values and returns the records, for a resource for which [`writes_state`] is true.
pub(super) fn decide(
    state: &State,
    resource: &ConfigResource,
    configs: &[AlterableConfig],
) -> Result<Vec<MetadataEntry>, ApiError> {
    let stored = state.image.configs.get(resource);
    let mut records = Vec::new();
    for config in configs {
        let key = config.name.as_str();
        let is_writable =
            *resource == ConfigResource::broker_default() && WRITABLE.iter().any(|it| key.starts_with(it));
        let (true, Some(expected)) = (is_writable, config.unknown_tagged_fields.get(&EXPECTED_TAG)) else {
            return Err(invalid_request("This key of Ottla's internal state is not writable."));
        };
        let value = config.value.as_deref().filter(|text| config.config_operation == SET && !text.is_empty());
        // A restore writes these keys without a request, and a bad value would halt nodes at startup.
        if value.is_some() && key.starts_with(restored::PREFIX) {
            return Err(invalid_request("The state of a restore can only be deleted."));
        }
        // A deletion that expects `ANY` treats `key` as a prefix. Any other write must name the stored value.
        if value.is_none() && *expected == ANY {
            for key in keys_with(stored, key) {
                records.push(entry(state, resource, key, None)?);
            }
        } else if *expected == stored.get(key).map_or("", |text| &**text) {
            records.push(entry(state, resource, key, value)?);
        } else {
            return Err(ApiError::new(ErrorCode::INVALID_UPDATE_VERSION, "The state changed concurrently."));
        }
    }
    Ok(records)
}

/// Returns the record that sets or deletes a key of the state.
pub(crate) fn entry(
    state: &State,
    resource: &ConfigResource,
    key: &str,
    value: Option<&str>,
) -> Result<MetadataEntry, ApiError> {
    // Features serialize their state as JSON, and the limit for config values applies to that text.
    if key.len().max(value.map_or(0, str::len)) > MAX_VALUE_LENGTH {
        return Err(invalid_request(format!("A value needs more than {MAX_VALUE_LENGTH} bytes as JSON.")));
    }
    Ok(state.entry(config_record(resource, key, value)))
}
