//! One result of the diagnosis.

use ottla_types::{NodeId, TopicPartition};

/// The weight of a finding, the worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// Something is out of service.
    Fault,
    /// Something is late or in danger.
    Warning,
    /// Facts are missing, so anything may be wrong.
    Unknown,
    /// The state may be intended, or ends by itself.
    Note,
    /// All facts are known, and nothing is wrong.
    Good,
}

impl Severity {
    /// Returns the name for people and scripts.
    #[must_use]
    pub fn name(self) -> &'static str {
        ["fault", "warning", "unknown", "note", "good"][self as usize]
    }
}

/// The operator's next step. The console shows a link for it, and the terminal a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Moves the replicas of a broker away.
    Drain(NodeId),
    /// Removes the registration of a broker.
    Unregister(NodeId),
    /// Balances the cluster.
    Balance,
    /// Looks at the partitions of a topic.
    Topic(String),
    /// Looks at the record with this offset.
    Record(TopicPartition, i64),
    /// Looks at the open transactions.
    Transactions,
    /// Sends the dead letters of a group again.
    Resend(String),
}

/// A statement with its evidence and its remedy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// The weight.
    pub severity: Severity,
    /// The name in docs/diagnosis.md, such as `stuck`. Lists show it, and scripts may depend on it.
    pub kind: &'static str,
    /// The evidence, in whole sentences. It can have names that clients have chosen.
    pub fact: String,
    /// The remedy, in whole sentences. Empty if there is nothing to do.
    pub remedy: String,
    /// The next step.
    pub step: Option<Step>,
}

impl Finding {
    pub(crate) fn new(severity: Severity, kind: &'static str, fact: impl Into<String>) -> Self {
        Self { severity, kind, fact: fact.into(), remedy: String::new(), step: None }
    }

    pub(crate) fn remedy(self, remedy: &str) -> Self {
        Self { remedy: remedy.into(), ..self }
    }

    pub(crate) fn step(self, step: Step) -> Self {
        Self { step: Some(step), ..self }
    }

    /// True if a cluster with this finding is not healthy.
    #[must_use]
    pub fn is_problem(&self) -> bool {
        self.severity <= Severity::Unknown
    }
}
