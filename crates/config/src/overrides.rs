//! Dynamic configs, and the rules for the broker resource on which Kafka allows each to be set (KIP-226).

use std::{collections::BTreeMap, sync::Arc};

use crate::key::{ConfigType, Key, UpdateMode};

/// The dynamic configs of a resource, by key.
pub type Overrides = BTreeMap<Arc<str>, Arc<str>>;

/// The broker resource on which a dynamic config is set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BrokerResource {
    /// One broker: the resource named by its id.
    One,
    /// All brokers: the resource with the empty name.
    Default,
}

/// The reason why a key cannot be set dynamically on a resource. `Display` gives Kafka's message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum DynamicScopeError {
    #[error("Cannot update these configs dynamically")]
    NotDynamic,
    #[error("These security configs can be dynamically updated only per-listener using the listener prefix")]
    NeedsListener,
    #[error("Cannot update these configs at default cluster level, broker id must be specified")]
    NeedsBroker,
}

/// Returns the reason why `name` cannot be set dynamically on the resource, or `None` if it can.
pub(crate) fn misplaced(name: &str, key: &Key, resource: BrokerResource) -> Option<DynamicScopeError> {
    // Kafka makes the first two checks only for names without a listener prefix.
    if key.name == name && !key.is_dynamic() && key.kind != ConfigType::Unknown {
        Some(DynamicScopeError::NotDynamic)
    } else if key.name == name && is_key_material(name) {
        Some(DynamicScopeError::NeedsListener)
    } else if resource == BrokerResource::Default && key.update == UpdateMode::PerBroker {
        Some(DynamicScopeError::NeedsBroker)
    } else {
        None
    }
}

/// True for the settings of TLS key stores and trust stores, which can only be changed per listener.
fn is_key_material(name: &str) -> bool {
    name.starts_with("ssl.keystore.") || name.starts_with("ssl.truststore.") || name == "ssl.key.password"
}
