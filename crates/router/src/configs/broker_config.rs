//! Validates changes to broker configuration before they are forwarded to the controller (KIP-226).
//!
//! A broker accepts changes to its own settings and to the cluster-wide defaults only if it can apply them
//! without a restart.

use ottla_codec::messages::{
    alter_configs_request::AlterConfigsResource as Replacement,
    incremental_alter_configs_request::{AlterConfigsResource as Changes, AlterableConfig},
};
use ottla_config::{
    BrokerResource, ConfigType, Layers, Overrides, Scope, Settings, outdated, table, validate_broker_change,
};
use ottla_controller_core::{apply_config_operation, duplicate_resource_error};
use ottla_metadata::{ConfigResource, ResourceType};

use crate::prelude::*;

const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;

/// Checks new values that refer to files, such as key stores. The error is a message for the client.
pub type CheckFiles = Arc<dyn Fn(&Layers) -> Result<(), String> + Send + Sync>;

/// Validates configuration changes against all layers of this broker's configuration: its static values, the
/// cluster-wide defaults, and its own dynamic values.
#[derive(Clone)]
pub(crate) struct BrokerConfigValidator {
    pub(crate) image: Arc<ImageCell>,
    /// The static values from startup: the file, the environment and the arguments.
    pub(crate) static_settings: Arc<Settings>,
    pub(crate) node_id: NodeId,
    pub(crate) check_files: CheckFiles,
}

impl BrokerConfigValidator {
    /// Validates incremental changes to a broker resource. Malformed requests pass, because the controller
    /// rejects them.
    pub(crate) fn check_changes(&self, changes: &Changes) -> Result<(), ApiError> {
        if is_malformed(changes.configs.iter().map(|config| (&*config.name, needs_value(config)))) {
            return Ok(());
        }
        let Some(resource) = self.resource(changes.resource_type, &changes.resource_name)? else {
            return Ok(());
        };
        let image = self.image.get();
        let name = changes.resource_name.as_str();
        let current = image.configs.get(&ConfigResource { kind: ResourceType::BROKER, name: name.into() });
        let mut new_values = outdated::usable_by_broker(Overrides::clone(current), resource);
        for config in &changes.configs {
            check_operation(config)?;
            let before = current.get(config.name.as_str()).map(|value| &**value);
            match apply_config_operation(Scope::Broker, config, before)? {
                Some(value) => drop(new_values.insert(config.name.as_str().into(), value.into())),
                None => drop(new_values.remove(config.name.as_str())),
            }
        }
        self.check(&new_values, resource)
    }

    /// Checks the complete new values of a broker resource.
    pub(crate) fn check_replacement(&self, values: &Replacement) -> Result<(), ApiError> {
        if is_malformed(values.configs.iter().map(|config| (&*config.name, config.value.is_none()))) {
            return Ok(());
        }
        let Some(resource) = self.resource(values.resource_type, &values.resource_name)? else {
            return Ok(());
        };
        let value = |value: &Option<ottla_codec::StrBytes>| value.as_deref().unwrap_or_default().into();
        let new_values =
            values.configs.iter().map(|config| (config.name.as_str().into(), value(&config.value)));
        self.check(&new_values.collect(), resource)
    }

    /// Checks that this broker could apply `new_values` as the complete dynamic values of a resource,
    /// including the files that they refer to.
    fn check(&self, new_values: &Overrides, resource: BrokerResource) -> Result<(), ApiError> {
        let image = self.image.get();
        let cluster = image.configs.broker_default();
        let own = image.configs.broker(self.node_id);
        let current =
            Layers::new(self.static_settings.clone(), Overrides::clone(cluster), Overrides::clone(own));
        validate_broker_change(&current, new_values, resource).map_err(invalid)?;
        let next = match resource {
            BrokerResource::One => Layers::new(current.static_config, current.cluster, new_values.clone()),
            BrokerResource::Default => Layers::new(current.static_config, new_values.clone(), current.broker),
        };
        (self.check_files)(&next).map_err(invalid)
    }

    /// Returns the broker resource, `None` for resources of another type.
    fn resource(&self, kind: i8, name: &str) -> Result<Option<BrokerResource>, ApiError> {
        match name.parse::<NodeId>() {
            _ if ResourceType(kind) != ResourceType::BROKER => Ok(None),
            _ if name.is_empty() => Ok(Some(BrokerResource::Default)),
            Ok(id) if id == self.node_id => Ok(Some(BrokerResource::One)),
            Ok(_) => {
                Err(invalid(format!("Unexpected broker id, expected {}, but received {name}", self.node_id)))
            }
            Err(_) => Err(invalid(format!("Node id must be an integer, but it is: {name}"))),
        }
    }
}

/// Counts how often a request refers to this node, to its loggers, and to the defaults of all brokers.
///
/// Each of these resources is expensive to process, so repeats are rejected. Comparing names would not find
/// them all, because a node id has several spellings (`1`, `01`).
pub(crate) struct LocalResourceCounts {
    node_id: NodeId,
    counts: [usize; 3],
}

impl LocalResourceCounts {
    /// Counts the resources of a request, each given by type and name.
    pub(crate) fn count<'a>(node_id: NodeId, resources: impl Iterator<Item = (i8, &'a str)>) -> Self {
        let mut counts = Self { node_id, counts: [0; 3] };
        for (kind, name) in resources {
            if let Some(index) = counts.counter_index(kind, name) {
                counts.counts[index] += 1;
            }
        }
        counts
    }

    /// Rejects one of these resources if the request lists it more than once. As in Kafka, this is the first
    /// check.
    pub(crate) fn check_once(&self, kind: i8, name: &str) -> Result<(), ApiError> {
        let is_repeated = self.counter_index(kind, name).is_some_and(|index| self.counts[index] > 1);
        if is_repeated { Err(duplicate_resource_error()) } else { Ok(()) }
    }

    /// Returns the index of a resource's counter, or `None` if the resource is not counted.
    fn counter_index(&self, kind: i8, name: &str) -> Option<usize> {
        let is_own = name.parse::<NodeId>() == Ok(self.node_id);
        match ResourceType(kind) {
            ResourceType::BROKER if name.is_empty() => Some(0),
            ResourceType::BROKER if is_own => Some(1),
            ResourceType::BROKER_LOGGER if is_own => Some(2),
            _ => None,
        }
    }
}

fn invalid(message: String) -> ApiError {
    ApiError::new(ErrorCode::INVALID_REQUEST, message)
}

/// True if the operation needs a value but has none.
fn needs_value(config: &AlterableConfig) -> bool {
    // 1 is DELETE.
    config.config_operation != 1 && config.value.is_none()
}

/// True if a key occurs twice or lacks a required value.
fn is_malformed<'a>(configs: impl Iterator<Item = (&'a str, bool)>) -> bool {
    let (mut names, lacking): (Vec<&str>, Vec<bool>) = configs.unzip();
    names.sort_unstable();
    lacking.contains(&true) || names.windows(2).any(|pair| pair[0] == pair[1])
}

/// Allows APPEND and SUBTRACT only for known settings whose type is a list.
fn check_operation(config: &AlterableConfig) -> Result<(), ApiError> {
    let what = match config.config_operation {
        APPEND => "append",
        SUBTRACT => "subtract",
        _ => return Ok(()),
    };
    let name = config.name.as_str();
    let problem = match table::find(Scope::Broker, name) {
        Some(key) if key.kind == ConfigType::List => return Ok(()),
        Some(_) => format!("Config value {what} is not allowed for config key: {name}"),
        None => format!("Unknown config name: {name}"),
    };
    Err(ApiError::new(ErrorCode::INVALID_CONFIG, problem))
}
