//! Errors of a configuration, each with its place and a remedy.

use crate::origin::Origin;

/// An error in a configuration.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// A line of the file is not properties syntax.
    #[error(
        "{path}:{line}: \\u must be followed by four hexadecimal digits; write \\\\u for a backslash and a u"
    )]
    Escape {
        /// The file.
        path: String,
        /// The line, from 1.
        line: usize,
    },
    /// The login file (`java.security.auth.login.config`) is malformed.
    #[error("{path}: {problem}; write CONTEXT {{ CLASS required NAME=\"VALUE\"; }};")]
    LoginFile {
        /// The file.
        path: String,
        /// Description of the first mistake.
        problem: String,
    },
    /// An argument of `--override` is not `key=value`.
    #[error("--override {0}: expected key=value, for example --override log.dirs=/var/lib/ottla")]
    Argument(String),
    /// One value does not fit its key.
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
    /// Keys contradict each other, or a required key is missing.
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
