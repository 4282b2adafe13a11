//! Configuration errors. Each says where the value was set and how to fix it.

use crate::origin::Origin;

/// An error in a configuration.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// A line of the properties file has a malformed Unicode escape.
    #[error(
        "{path}:{line}: \\u must be followed by four hexadecimal digits; write \\\\u for a backslash and a u"
    )]
    Escape {
        /// The file.
        path: String,
        /// The line, from 1.
        line: usize,
    },
    /// The JAAS file (`java.security.auth.login.config`) is malformed.
    #[error("{path}: {problem}; write CONTEXT {{ CLASS required NAME=\"VALUE\"; }};")]
    LoginFile {
        /// The file.
        path: String,
        /// Description of the first syntax error.
        problem: String,
    },
    /// An argument of `--override` is not `key=value`.
    #[error("--override {0}: expected key=value, for example --override log.dirs=/var/lib/ottla")]
    Argument(String),
    /// A value has the wrong type or is out of range.
    #[error("{origin}: {key}=\"{value}\": {problem}; {remedy}")]
    Value {
        /// The key.
        key: String,
        /// The value as it was set. Passwords are hidden.
        value: String,
        /// The place where the value was set.
        origin: Origin,
        /// Kafka's message.
        problem: String,
        /// Advice for the operator.
        remedy: String,
    },
    /// Settings contradict each other, or a required setting is missing.
    #[error("{place}: {problem}; {remedy}", problem = .problem.trim_end_matches('.'))]
    Rule {
        /// Origin, name and value of the key to change. Only the name if the key was not set.
        place: String,
        /// Kafka's message.
        problem: String,
        /// Advice for the operator.
        remedy: String,
    },
}

/// All errors of a configuration, one line each.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", .0.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"))]
pub struct ConfigErrors(pub Vec<ConfigError>);

impl From<ConfigError> for ConfigErrors {
    fn from(error: ConfigError) -> Self {
        Self(vec![error])
    }
}
