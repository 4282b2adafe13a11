//! The resources that ACLs protect.

/// The type of a resource. The discriminants are Kafka's wire codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[repr(u8)]
pub enum ResourceKind {
    /// A topic.
    Topic = 2,
    /// A group of any type.
    Group = 3,
    /// The cluster as a whole.
    Cluster = 4,
    /// A transactional id.
    TransactionalId = 5,
    /// A delegation token.
    DelegationToken = 6,
    /// A user, as the owner of delegation tokens.
    User = 7,
}

impl ResourceKind {
    /// All types, sorted by code.
    pub const ALL: [Self; 6] =
        [Self::Topic, Self::Group, Self::Cluster, Self::TransactionalId, Self::DelegationToken, Self::User];

    /// Returns Kafka's name in log lines, such as `TransactionalId`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Topic => "Topic",
            Self::Group => "Group",
            Self::Cluster => "Cluster",
            Self::TransactionalId => "TransactionalId",
            Self::DelegationToken => "DelegationToken",
            Self::User => "User",
        }
    }

    /// Returns the name of Kafka's constant, such as `TRANSACTIONAL_ID`.
    pub fn code_name(self) -> &'static str {
        match self {
            Self::Topic => "TOPIC",
            Self::Group => "GROUP",
            Self::Cluster => "CLUSTER",
            Self::TransactionalId => "TRANSACTIONAL_ID",
            Self::DelegationToken => "DELEGATION_TOKEN",
            Self::User => "USER",
        }
    }
}

/// A resource that a request uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Resource<'a> {
    /// Its type.
    pub kind: ResourceKind,
    /// Its literal name, which is never interpreted as a pattern.
    pub name: &'a str,
}

impl<'a> Resource<'a> {
    /// The cluster as a whole.
    pub const CLUSTER: Self = Self { kind: ResourceKind::Cluster, name: "kafka-cluster" };

    /// Returns a topic.
    pub const fn topic(name: &'a str) -> Self {
        Self { kind: ResourceKind::Topic, name }
    }

    /// Returns a group.
    pub const fn group(name: &'a str) -> Self {
        Self { kind: ResourceKind::Group, name }
    }

    /// Returns a transactional id.
    pub const fn transactional_id(name: &'a str) -> Self {
        Self { kind: ResourceKind::TransactionalId, name }
    }

    /// Returns a delegation token, by its id.
    pub const fn delegation_token(id: &'a str) -> Self {
        Self { kind: ResourceKind::DelegationToken, name: id }
    }

    /// Returns a user, as `User:alice`.
    pub const fn user(principal: &'a str) -> Self {
        Self { kind: ResourceKind::User, name: principal }
    }
}
