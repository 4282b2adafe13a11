//! IncrementalAlterConfigs (KIP-339) and the older AlterConfigs: dynamic configuration of topics, brokers,
//! groups and client metrics.

mod client_metrics;
pub(crate) mod cordons;
pub(crate) mod internal_state;
mod mirrored;
mod schema_topic;

use std::iter::empty;

use ottla_codec::{
    StrBytes,
    messages::{
        alter_configs_request, alter_configs_response,
        incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig},
        incremental_alter_configs_response::AlterConfigsResourceResponse,
    },
};
use ottla_config::{
    BrokerResource, ConfigType, Layers, Scope, outdated, state, table, validate_broker_overrides,
    validate_group_overrides, validate_topic_change,
};

use crate::{
    bootstrap::MIN_ISR,
    duplicates,
    members::clear_elr,
    partitions::UNCLEAN_ELECTION,
    prelude::*,
    topics::{check_topic_name, protected::check_fixed_configs},
};

// Operations of IncrementalAlterConfigs (KIP-339).
const SET: i8 = 0;
const DELETE: i8 = 1;
const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;
/// Maximum length of a value in bytes. Longer values are refused with INVALID_CONFIG, as in Kafka.
const MAX_VALUE_LENGTH: usize = 32_767;
/// Maximum length in bytes of a broker id as a resource name, including leading zeros. Longer names are
/// refused, because every record repeats the name.
const MAX_ID_LENGTH: usize = 100;

/// The state that the checks of all resources of a request share.
struct ValidationContext {
    layers: Layers,
    /// Number of client metrics patterns that were compiled so far.
    patterns: usize,
    /// Types and names of the resources that the request lists more than once.
    duplicates: BTreeSet<(i8, StrBytes)>,
}

impl ValidationContext {
    fn for_request<'a>(state: &State, resources: impl Iterator<Item = (i8, &'a StrBytes)>) -> Self {
        let duplicates = duplicates(resources).into_iter().map(|(kind, name)| (kind, name.clone()));
        Self { layers: state.layers(), patterns: 0, duplicates: duplicates.collect() }
    }

    fn check_unique(&self, kind: i8, name: &StrBytes) -> Result<(), ApiError> {
        if self.duplicates.contains(&(kind, name.clone())) { Err(duplicate_resource_error()) } else { Ok(()) }
    }
}

impl DecisionBuilder<'_, '_> {
    /// Changes individual configs of resources. Each resource succeeds or fails on its own.
    pub(crate) fn incremental_alter_configs(
        &mut self,
        request: &IncrementalAlterConfigsRequest,
    ) -> IncrementalAlterConfigsResponse {
        let names = request.resources.iter().map(|it| (it.resource_type, &it.resource_name));
        let mut validation = ValidationContext::for_request(self.state, names);
        let responses = request.resources.iter().map(|resource| {
            let altered = incremental_records(self.state, resource, &mut validation);
            let (code, message) = error_fields(altered.map(|it| self.add_changes(it, request.validate_only)));
            AlterConfigsResourceResponse::default()
                .with_error_code(code)
                .with_error_message(message)
                .with_resource_type(resource.resource_type)
                .with_resource_name(resource.resource_name.clone())
        });
        IncrementalAlterConfigsResponse::default().with_responses(responses.collect())
    }

    /// Replaces the configuration of resources. Configs that the request omits return to their defaults.
    pub(crate) fn alter_configs(&mut self, request: &AlterConfigsRequest) -> AlterConfigsResponse {
        let names = request.resources.iter().map(|it| (it.resource_type, &it.resource_name));
        let mut validation = ValidationContext::for_request(self.state, names);
        let responses = request.resources.iter().map(|resource| {
            let altered = replacement_records(self.state, resource, &mut validation);
            let (code, message) = error_fields(altered.map(|it| self.add_changes(it, request.validate_only)));
            alter_configs_response::AlterConfigsResourceResponse::default()
                .with_error_code(code)
                .with_error_message(message)
                .with_resource_type(resource.resource_type)
                .with_resource_name(resource.resource_name.clone())
        });
        AlterConfigsResponse::default().with_responses(responses.collect())
    }

    /// Adds the records of a changed resource, unless the request only validates.
    fn add_changes(&mut self, records: Vec<MetadataEntry>, validate_only: bool) {
        if validate_only {
            return;
        }
        if records.iter().any(sets_unclean_election) {
            // Leaderless partitions may now elect an unclean leader. Check them at once, not at the next
            // interval.
            self.schedule_leaderless_elections(true);
        }
        self.records.extend(records);
    }
}

/// Returns the error for a resource that appears more than once in a request to alter configs.
#[must_use]
pub fn duplicate_resource_error() -> ApiError {
    invalid_request("Each resource must appear at most once.")
}

fn sets_unclean_election(entry: &MetadataEntry) -> bool {
    matches!(entry.record(), Some(MetadataRecord::Config(config)) if *config.name == *UNCLEAN_ELECTION)
}

/// Returns the resource that a request names, and the scope of its configs. The resource need not exist,
/// because Kafka validates operations and values first.
fn parse_resource(kind: i8, name: &str) -> Result<(Scope, ConfigResource), ApiError> {
    let kind = ResourceType(kind);
    let scope = scope_of(kind).ok_or_else(|| invalid_request(format!("Unknown resource type {}", kind.0)))?;
    Ok((scope, ConfigResource { kind, name: name.into() }))
}

/// Returns the records that change individual configs of a resource.
fn incremental_records(
    state: &State,
    requested: &AlterConfigsResource,
    validation: &mut ValidationContext,
) -> Result<Vec<MetadataEntry>, ApiError> {
    validation.check_unique(requested.resource_type, &requested.resource_name)?;
    check_config_operations(requested)?;
    let (scope, resource) = parse_resource(requested.resource_type, &requested.resource_name)?;
    if internal_state::writes_state(requested) {
        return internal_state::decide(state, &resource, &requested.configs);
    }
    let current = state.image.configs.get(&resource);
    let mut changes = Vec::with_capacity(requested.configs.len());
    for config in &requested.configs {
        let before = current.get(config.name.as_str()).map(|value| &**value);
        let after = apply_config_operation(scope, config, before)?;
        // Unchanged broker configs are written too, because Kafka's brokers reload a key store when they see
        // a record with its path.
        let written = after.as_deref() != before || resource.kind == ResourceType::BROKER;
        changes.push(ConfigChange { name: config.name.clone(), value: after, needs_record: written });
    }
    let records = validated_records(state, scope, &resource, &changes, validation)?;
    mirrored::check(state, &resource, &changes).map(|()| records)
}

/// Returns the records that set or remove configs of a topic or a group.
pub(crate) fn alter_values(
    state: &State,
    kind: ResourceType,
    name: &str,
    changes: &[(String, Option<String>)],
) -> Result<Vec<MetadataEntry>, ApiError> {
    let setting = |(key, value): &(String, _)| ConfigChange {
        name: wire(key),
        value: Option::clone(value),
        needs_record: true,
    };
    let settings: Vec<ConfigChange> = changes.iter().map(setting).collect();
    let (scope, resource) = parse_resource(kind.0, name)?;
    validated_records(state, scope, &resource, &settings, &mut ValidationContext::for_request(state, empty()))
}

/// Returns the records that replace a resource's configuration.
fn replacement_records(
    state: &State,
    requested: &alter_configs_request::AlterConfigsResource,
    validation: &mut ValidationContext,
) -> Result<Vec<MetadataEntry>, ApiError> {
    validation.check_unique(requested.resource_type, &requested.resource_name)?;
    let names = requested.configs.iter().map(|config| config.name.as_str());
    let nulls = requested.configs.iter().filter(|config| config.value.is_none());
    check_keys(names.clone(), nulls.map(|config| config.name.as_str()).collect())?;
    let (scope, resource) = parse_resource(requested.resource_type, &requested.resource_name)?;
    let current = state.image.configs.get(&resource);
    let mut changes = Vec::with_capacity(requested.configs.len());
    for config in &requested.configs {
        let value = config.value.as_deref().unwrap_or_default().to_owned();
        let before = current.get(config.name.as_str()).map(|value| &**value);
        let written = before != Some(value.as_str()) || resource.kind == ResourceType::BROKER;
        changes.push(ConfigChange { name: config.name.clone(), value: Some(value), needs_record: written });
    }
    let names: HashSet<&str> = names.collect();
    // Configs that the request omits are deleted, except for Ottla's internal `ottla.state.*` keys.
    let omitted = current.keys().filter(|name| !names.contains(&***name) && !state::is_key(name));
    changes.extend(omitted.map(|name| ConfigChange { name: wire(name), value: None, needs_record: true }));
    let records = validated_records(state, scope, &resource, &changes, validation)?;
    mirrored::check(state, &resource, &changes).map(|()| records)
}

/// A config and its new value; `None` removes the config.
struct ConfigChange {
    name: StrBytes,
    value: Option<String>,
    /// True if the change needs a record.
    needs_record: bool,
}

/// Checks a resource's configuration as it will be after the change, and returns the records.
fn validated_records(
    state: &State,
    scope: Scope,
    resource: &ConfigResource,
    changes: &[ConfigChange],
    validation: &mut ValidationContext,
) -> Result<Vec<MetadataEntry>, ApiError> {
    let mut changed = ConfigValues::clone(state.image.configs.get(resource));
    let mut min_isr_changed = false;
    for change in changes {
        if state::is_key(&change.name) {
            return Err(invalid_config("The configs ottla.state.* are internal and cannot be changed."));
        }
        if change.value.as_ref().is_some_and(|value| value.len() > MAX_VALUE_LENGTH) {
            return Err(invalid_config(format!(
                "The configuration value cannot be added because it exceeds the maximum value size of \
                 {MAX_VALUE_LENGTH} bytes."
            )));
        }
        if *change.name == *MIN_ISR && change.needs_record {
            check_min_isr(state, resource, change.value.is_none())?;
            min_isr_changed = true;
        }
        cordons::check_level(state, resource, change)?;
        schema_topic::check_policy(state, resource, change)?;
        let name: Arc<str> = change.name.as_str().into();
        match change.value.as_deref() {
            Some(value) => drop(changed.insert(name, value.into())),
            None => drop(changed.remove(&name)),
        }
    }
    check_name(resource)?;
    check_values(scope, resource, state.image.configs.get(resource), &changed, validation)?;
    check_exists(state, resource)?;
    // Each record repeats the resource's name, so the records are built only after the checks, which limit
    // the names and keys.
    let written = changes.iter().filter(|change| change.needs_record);
    let entry =
        |change: &ConfigChange| state.entry(config_record(resource, &change.name, change.value.as_deref()));
    let mut records: Vec<MetadataEntry> = written.map(entry).collect();
    if min_isr_changed && state.elr_enabled() {
        records.extend(clear_elr(state, &resource.name));
    }
    Ok(records)
}

/// Returns the scope of the configs for a type of resource; `None` for types without stored configuration.
fn scope_of(kind: ResourceType) -> Option<Scope> {
    Some(match kind {
        ResourceType::TOPIC => Scope::Topic,
        ResourceType::BROKER => Scope::Broker,
        ResourceType::CLIENT_METRICS => Scope::ClientMetrics,
        ResourceType::GROUP => Scope::Group,
        _ => return None,
    })
}

/// Checks that the changes of a resource name each key once, and have the values that they need.
///
/// # Errors
/// INVALID_REQUEST with Kafka's message.
pub fn check_config_operations(requested: &AlterConfigsResource) -> Result<(), ApiError> {
    let without_value =
        |config: &&AlterableConfig| config.config_operation != DELETE && config.value.is_none();
    let nulls = requested.configs.iter().filter(without_value).map(|config| config.name.as_str());
    check_keys(requested.configs.iter().map(|config| config.name.as_str()), nulls.collect())
}

/// Refuses a key that is among `names` twice, and the keys in `nulls`, which lack a value.
fn check_keys<'a>(names: impl Iterator<Item = &'a str>, nulls: Vec<&str>) -> Result<(), ApiError> {
    if !duplicates(names).is_empty() {
        return Err(invalid_request("Error due to duplicate config keys"));
    }
    if !nulls.is_empty() {
        return Err(invalid_request(format!("Null value not supported for : {}", nulls.join(", "))));
    }
    Ok(())
}

/// Checks that a resource of this name can be configured.
fn check_name(resource: &ConfigResource) -> Result<(), ApiError> {
    let name = &*resource.name;
    match resource.kind {
        ResourceType::TOPIC if name.is_empty() => {
            Err(invalid_request("Default topic resources are not allowed."))
        }
        ResourceType::GROUP if name.is_empty() => {
            Err(invalid_request("Default group resources are not allowed."))
        }
        ResourceType::CLIENT_METRICS if name.is_empty() => {
            Err(invalid_request("Subscription name can't be empty"))
        }
        ResourceType::TOPIC => {
            check_topic_name(name).map_err(|why| ApiError::new(ErrorCode::INVALID_TOPIC_EXCEPTION, why))
        }
        ResourceType::BROKER if !name.is_empty() => broker_id(name).map(drop),
        _ => Ok(()),
    }
}

fn broker_id(name: &str) -> Result<i32, ApiError> {
    let id = if name.len() <= MAX_ID_LENGTH { name.parse().ok() } else { None };
    id.ok_or_else(|| invalid_request("Unable to parse broker name as a base 10 number."))
}

fn check_exists(state: &State, resource: &ConfigResource) -> Result<(), ApiError> {
    let name = &*resource.name;
    match resource.kind {
        ResourceType::TOPIC if state.image.topic(name).is_none() => {
            let message = format!("The topic '{name}' does not exist.");
            Err(ApiError::new(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, message))
        }
        ResourceType::BROKER if !name.is_empty() => {
            let id = broker_id(name)?;
            if state.image.broker(id).is_none() && !state.image.controllers.contains_key(&id) {
                let message = format!("No node with id {id} found.");
                return Err(ApiError::new(ErrorCode::BROKER_ID_NOT_REGISTERED, message));
            }
            Ok(())
        }
        _ => Ok(()),
    }
}

/// With eligible leader replicas enabled, all brokers must use the same `min.insync.replicas`, so its broker
/// default can only be set for the whole cluster.
fn check_min_isr(state: &State, resource: &ConfigResource, removed: bool) -> Result<(), ApiError> {
    if resource.kind != ResourceType::BROKER || !state.elr_enabled() {
        return Ok(());
    }
    if !resource.name.is_empty() {
        return Err(invalid_config(
            "Broker-level min.insync.replicas cannot be altered while ELR is enabled.",
        ));
    }
    if removed {
        return Err(invalid_config(
            "Cluster-level min.insync.replicas cannot be removed while ELR is enabled.",
        ));
    }
    Ok(())
}

/// Applies one operation of IncrementalAlterConfigs. Returns the key's new value; `None` if the operation
/// deletes the key.
///
/// # Errors
/// UNKNOWN_SERVER_ERROR for an unknown operation, INVALID_CONFIG for APPEND or SUBTRACT on a key that is not
/// a list.
pub fn apply_config_operation(
    scope: Scope,
    config: &AlterableConfig,
    before: Option<&str>,
) -> Result<Option<String>, ApiError> {
    let value = config.value.as_deref().unwrap_or_default();
    let name = config.name.as_str();
    let what = match config.config_operation {
        SET => return Ok(Some(value.to_owned())),
        DELETE => return Ok(None),
        APPEND => "APPEND",
        SUBTRACT => "SUBTRACT",
        _ => return Err(ApiError::from(ErrorCode::UNKNOWN_SERVER_ERROR)),
    };
    let key = if scope == Scope::Broker { table::find_broker(name) } else { table::find(scope, name) };
    // Kafka looks up no types for client metrics, so it refuses these operations on all their keys.
    if scope == Scope::ClientMetrics || key.is_none_or(|key| key.kind != ConfigType::List) {
        return Err(invalid_config(format!("Can't {what} to key {name} because its type is not LIST.")));
    }
    let base = before.or_else(|| key.and_then(|key| key.default_text())).unwrap_or_default();
    // Kafka records the result as the resource's own value, even if it equals the default.
    Ok(Some(if config.config_operation == APPEND { appended(base, value) } else { subtracted(base, value) }))
}

fn items(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').filter(|item| !item.is_empty())
}

/// Adds the items that a list lacks.
fn appended(list: &str, more: &str) -> String {
    let mut known: HashSet<&str> = items(list).collect();
    let all: Vec<&str> = items(list).chain(items(more).filter(|item| known.insert(*item))).collect();
    all.join(",")
}

/// Removes items from a list. Each removes only the first of equal items, as in Kafka.
fn subtracted(list: &str, gone: &str) -> String {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for item in items(gone) {
        *counts.entry(item).or_default() += 1;
    }
    let mut left = Vec::new();
    for item in items(list) {
        match counts.get_mut(item) {
            Some(count) if *count > 0 => *count -= 1,
            _ => left.push(item),
        }
    }
    left.join(",")
}

/// Validates all values of a resource together, because some constrain each other.
fn check_values(
    scope: Scope,
    resource: &ConfigResource,
    before: &ConfigValues,
    values: &ConfigValues,
    validation: &mut ValidationContext,
) -> Result<(), ApiError> {
    let ValidationContext { layers, patterns, .. } = validation;
    let checked = outdated::to_check(scope, before, values);
    match scope {
        Scope::Topic => {
            validate_topic_change(before, &checked, layers).map_err(invalid_config)?;
            check_fixed_configs(&resource.name, before, values)
        }
        Scope::Broker => {
            let which = if resource.name.is_empty() { BrokerResource::Default } else { BrokerResource::One };
            validate_broker_overrides(&checked, which).map_err(invalid_request)
        }
        Scope::Group => validate_group_overrides(&checked, layers).map_err(invalid_config),
        _ => client_metrics::check(&checked, patterns),
    }
}

/// Returns the record that sets a config, or removes it if there is no value.
pub(crate) fn config_record(resource: &ConfigResource, name: &str, value: Option<&str>) -> ConfigRecord {
    ConfigRecord {
        resource_type: resource.kind.0,
        resource_name: wire(&resource.name),
        name: wire(name),
        value: value.map(wire),
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_lists_as_kafka_does_when_items_repeat() {
        assert_eq!(appended("a,,b,a", "c,b,c,,d"), "a,b,a,c,d");
        assert_eq!(subtracted("a,b,a,c,a", "a,x,,a,c"), "b,a");
    }
}
