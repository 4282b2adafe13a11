//! The source of typed configurations.

use crate::{rule::Rule, settings::Layers, value::Value};

/// The values that a configuration is read from, and the rules that they break.
pub(crate) struct Reader<'a> {
    pub(crate) layers: &'a Layers,
    pub(crate) rules: Vec<Rule>,
}

impl Reader<'_> {
    pub(crate) fn value(&self, key: &str) -> Option<Value> {
        self.layers.value(key)
    }

    /// Returns the value of a number. `None` if the key is not set, for keys with a default of our own.
    pub(crate) fn number_if_set(&self, key: &str) -> Option<i64> {
        self.layers.set_text(key).map(|_| self.layers.number(key))
    }

    pub(crate) fn has_role(&self, role: &str) -> bool {
        self.layers.list("process.roles").iter().any(|own| own == role)
    }
}
