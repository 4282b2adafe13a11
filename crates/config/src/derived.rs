//! Builds the [`Layers`] of a broker, including the values that are derived from other settings.
//!
//! These constructors are not in `settings.rs`, because they depend on the modules for the memory budget and
//! tiered storage, which in turn depend on `settings.rs`.

use std::sync::Arc;

use crate::{
    memory::MemoryBudget,
    overrides::Overrides,
    remote,
    settings::{Layers, Settings},
};

impl Layers {
    /// Combines the layers, leaving out the dynamic configs that brokers ignore.
    pub fn new(static_config: Arc<Settings>, cluster: Overrides, broker: Overrides) -> Self {
        let mut layers = Self::merge(static_config, cluster, broker);
        layers.derived = MemoryBudget::read(&layers).derived_values(&layers);
        layers
    }

    /// Returns layers without dynamic configs. If a remote storage URL is set, tiered storage is enabled by
    /// default.
    pub fn static_only(mut static_config: Settings) -> Self {
        remote::enable_if_url_is_set(&mut static_config);
        Self::new(Arc::new(static_config), Overrides::new(), Overrides::new())
    }
}
