//! The source of SASL settings: the keys of a listener, or the properties of a tool.

/// Returns the text of a setting. `None` if it is not set, or empty.
pub type Lookup<'a> = &'a dyn Fn(&str) -> Option<String>;
