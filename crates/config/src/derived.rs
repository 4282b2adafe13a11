//! Builds the [`Layers`] of a broker, including the values that are derived from other keys.
//!
//! The memory budget and tiered storage read the layers, so their contributions are added here, above them.

use std::sync::Arc;

use crate::{
    memory::MemoryBudget,
    overrides::Overrides,
    remote,
    settings::{Layers, Settings},
};

impl Layers {
    /// Combines the layers. Leaves out the dynamic values that brokers ignore.
    pub fn new(fixed: Arc<Settings>, cluster: Overrides, broker: Overrides) -> Self {
        let mut layers = Self::merge(fixed, cluster, broker);
        layers.derived = MemoryBudget::read(&layers).derived_values(&layers);
        layers
    }

    /// Returns layers without dynamic values. The URL of a store turns tiered storage on by default.
    pub fn fixed_only(mut fixed: Settings) -> Self {
        remote::imply_switch(&mut fixed);
        Self::new(Arc::new(fixed), Overrides::new(), Overrides::new())
    }
}
