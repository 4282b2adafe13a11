//! The operations that ACLs allow or deny.

use std::fmt;

/// An operation that a request performs on a resource. The discriminants are Kafka's wire codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum Operation {
    /// Read records of a topic, or take part in a group.
    Read = 3,
    /// Write records to a topic, or use a transactional id.
    Write = 4,
    /// Create a topic, or any topic of the cluster.
    Create = 5,
    /// Delete a topic, its records, or a group.
    Delete = 6,
    /// Change a topic or the cluster.
    Alter = 7,
    /// See that a resource exists, and its metadata.
    Describe = 8,
    /// Act as a node of the cluster.
    ClusterAction = 9,
    /// Read the configuration of a topic, a group or the cluster.
    DescribeConfigs = 10,
    /// Change the configuration of a topic, a group or the cluster.
    AlterConfigs = 11,
    /// Write without transactions, but idempotently.
    IdempotentWrite = 12,
    /// Create delegation tokens for a user.
    CreateTokens = 13,
    /// Describe the delegation tokens of a user.
    DescribeTokens = 14,
    /// Use two-phase commit with a transactional id (KIP-939).
    TwoPhaseCommit = 15,
}

impl Operation {
    /// All operations, sorted by code.
    pub const ALL: [Self; 13] = [
        Self::Read,
        Self::Write,
        Self::Create,
        Self::Delete,
        Self::Alter,
        Self::Describe,
        Self::ClusterAction,
        Self::DescribeConfigs,
        Self::AlterConfigs,
        Self::IdempotentWrite,
        Self::CreateTokens,
        Self::DescribeTokens,
        Self::TwoPhaseCommit,
    ];

    /// Returns Kafka's name, such as `DESCRIBE_CONFIGS`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Read => "READ",
            Self::Write => "WRITE",
            Self::Create => "CREATE",
            Self::Delete => "DELETE",
            Self::Alter => "ALTER",
            Self::Describe => "DESCRIBE",
            Self::ClusterAction => "CLUSTER_ACTION",
            Self::DescribeConfigs => "DESCRIBE_CONFIGS",
            Self::AlterConfigs => "ALTER_CONFIGS",
            Self::IdempotentWrite => "IDEMPOTENT_WRITE",
            Self::CreateTokens => "CREATE_TOKENS",
            Self::DescribeTokens => "DESCRIBE_TOKENS",
            Self::TwoPhaseCommit => "TWO_PHASE_COMMIT",
        }
    }
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// A set of operations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Operations(u16);

impl Operations {
    /// Creates a set.
    pub const fn of(operations: &[Operation]) -> Self {
        let mut bits = 0;
        let mut i = 0;
        while i < operations.len() {
            bits |= 1 << operations[i] as u16;
            i += 1;
        }
        Self(bits)
    }

    /// True if the set has the operation.
    pub const fn has(self, operation: Operation) -> bool {
        self.0 & 1 << operation as u16 != 0
    }

    /// Returns the operations that `keep` accepts.
    pub fn filter(self, mut keep: impl FnMut(Operation) -> bool) -> Self {
        let kept = Operation::ALL.into_iter().filter(|operation| self.has(*operation) && keep(*operation));
        Self(kept.fold(0, |bits, operation| bits | 1 << operation as u16))
    }

    /// Returns the bit field used in responses (KIP-430), in which bit N represents the operation with code
    /// N.
    pub const fn bits(self) -> i32 {
        self.0 as i32
    }
}
