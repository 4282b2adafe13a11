//! Violations of validation rules: settings that contradict each other, and values that have the right type
//! but are malformed.

/// A violated validation rule. [`crate::ConfigErrors`] adds where the key was set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RuleViolation {
    /// The key to change.
    pub key: &'static str,
    /// Description of the problem. In Kafka's words if Kafka has the same rule.
    pub problem: String,
    /// Advice for the operator.
    pub remedy: String,
    pub(crate) prefix: MessagePrefix,
    /// True if Kafka would start, because it has a class that Ottla lacks or does not need the setting yet.
    pub(crate) is_accepted_by_kafka: bool,
}

/// The prefix of the error message when a dynamic config is refused. It depends on which part of Kafka
/// detects the error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MessagePrefix {
    /// `requirement failed`.
    Requirement,
    /// `Error creating broker listeners from`, and the value of the rule's key.
    Listeners,
    /// No prefix.
    None,
}

impl RuleViolation {
    /// Creates a violation with Kafka's usual prefix, `requirement failed`.
    pub fn new(key: &'static str, problem: impl Into<String>, remedy: impl Into<String>) -> Self {
        let prefix = MessagePrefix::Requirement;
        Self { key, problem: problem.into(), remedy: remedy.into(), prefix, is_accepted_by_kafka: false }
    }

    pub(crate) fn accepted_by_kafka(self) -> Self {
        Self { is_accepted_by_kafka: true, ..self }
    }

    pub(crate) fn with_prefix(self, prefix: MessagePrefix) -> Self {
        Self { prefix, ..self }
    }
}

/// Returns the violation for a setting that names a custom Java class.
pub(crate) fn custom_class_violation(key: &'static str, class: &str, remedy: String) -> RuleViolation {
    let problem =
        format!("Java class {class} cannot be loaded, because this program is not written in Java.");
    RuleViolation::new(key, problem, remedy).accepted_by_kafka()
}
