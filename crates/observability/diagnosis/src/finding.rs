//! One result of the diagnosis.

use ottla_types::{NodeId, TopicPartition};

/// The severity of a finding, ordered from worst to best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// Something is out of service.
    Critical,
    /// Something is lagging or at risk.
    Warning,
    /// Information is missing, so anything may be wrong.
    Unknown,
    /// The state may be intended, or ends by itself.
    Note,
    /// All information is available, and nothing is wrong.
    Good,
}

impl Severity {
    /// Returns the name for people and scripts.
    #[must_use]
    pub fn name(self) -> &'static str {
        ["critical", "warning", "unknown", "note", "good"][self as usize]
    }
}

/// The operator's next step. The console shows a link for it, and the terminal a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SuggestedAction {
    /// Moves the replicas of a broker away.
    Drain(NodeId),
    /// Removes the registration of a broker.
    Unregister(NodeId),
    /// Balances the cluster.
    Balance,
    /// Inspects the partitions of a topic.
    Topic(String),
    /// Inspects the record at this offset.
    Record(TopicPartition, i64),
    /// Inspects the open transactions.
    Transactions,
    /// Sends the dead letters of a group again.
    Resend(String),
}

/// One result of the diagnosis, with its evidence and its remedy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// How serious the finding is.
    pub severity: Severity,
    /// The name in docs/diagnosis.md, such as `stuck`. Lists show it, and scripts may depend on it.
    pub kind: &'static str,
    /// The evidence, in complete sentences. It can contain names that clients have chosen.
    pub evidence: String,
    /// The remedy, in complete sentences. Empty if there is nothing to do.
    pub remedy: String,
    /// The next step.
    pub action: Option<SuggestedAction>,
}

impl Finding {
    pub(crate) fn new(severity: Severity, kind: &'static str, evidence: impl Into<String>) -> Self {
        Self { severity, kind, evidence: evidence.into(), remedy: String::new(), action: None }
    }

    pub(crate) fn remedy(self, remedy: &str) -> Self {
        Self { remedy: remedy.into(), ..self }
    }

    pub(crate) fn action(self, action: SuggestedAction) -> Self {
        Self { action: Some(action), ..self }
    }

    /// True if a cluster with this finding is not healthy.
    #[must_use]
    pub fn is_problem(&self) -> bool {
        self.severity <= Severity::Unknown
    }
}
