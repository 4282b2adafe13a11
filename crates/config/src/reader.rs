//! The context in which typed configurations are read.

use crate::{rule::RuleViolation, settings::Layers, value::Value};

/// The values that a configuration is read from, and the rule violations found so far.
pub(crate) struct ConfigReader<'a> {
    pub(crate) layers: &'a Layers,
    pub(crate) violations: Vec<RuleViolation>,
}

impl ConfigReader<'_> {
    pub(crate) fn value(&self, key: &str) -> Option<Value> {
        self.layers.value(key)
    }

    /// Returns a numeric setting only if it is set explicitly. This is for settings whose default Ottla
    /// chooses itself.
    pub(crate) fn number_if_set(&self, key: &str) -> Option<i64> {
        self.layers.explicit_text(key).map(|_| self.layers.number(key))
    }

    pub(crate) fn has_role(&self, role: &str) -> bool {
        self.layers.list("process.roles").iter().any(|own| own == role)
    }
}
