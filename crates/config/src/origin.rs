//! The source of a value, which error messages name so that the operator knows what to edit.

use std::{fmt, sync::Arc};

/// The place where a value was set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// A line of a file.
    File {
        /// Path of the file, as it was given.
        path: Arc<str>,
        /// The line, from 1.
        line: usize,
    },
    /// An environment variable.
    Variable(Arc<str>),
    /// An argument `--override key=value`.
    Argument,
    /// A default that Ottla adds, such as for a single-node cluster that starts without a configuration file.
    ZeroConfig,
    /// Another key with the same meaning, such as `broker.id` for `node.id`.
    Derived(&'static str),
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File { path, line } => write!(f, "{path}:{line}"),
            Self::Variable(name) => write!(f, "environment variable {name}"),
            Self::Argument => f.write_str("argument --override"),
            Self::ZeroConfig => f.write_str("default without a configuration file"),
            Self::Derived(from) => write!(f, "taken from {from}"),
        }
    }
}
