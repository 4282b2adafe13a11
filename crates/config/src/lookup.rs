//! Lets the same code read SASL settings from a listener's configuration or from a tool's client properties.

/// Returns the text of a setting. `None` if it is not set, or empty.
pub type Lookup<'a> = &'a dyn Fn(&str) -> Option<String>;
