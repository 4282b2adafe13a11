//! The types that the Fetch handler and the fetch sessions (KIP-227) exchange.
//!
//! The handler describes a request with a [`SessionRequest`] and one [`PartitionRequest`] per listed
//! partition. It gets back a [`FetchPlan`] with the partitions to read, and reports the result of each read
//! as a [`ReadSummary`].
//!
//! Unlike in Kafka, an incremental request does not read every partition of its session (docs/adr/0055). A
//! partition whose last read was *settled*, meaning that it had nothing more to return, is skipped until the
//! client lists it again or its replica reports a change ([`ChangeWatch`]). Everything else that could change
//! the result of a read, such as the ACLs, is collected in [`ReadConditions`], and if those change, all
//! partitions are read again.

use std::{
    net::IpAddr,
    sync::{Arc, Weak},
};

use ottla_replica_manager::{ChangeCursor, FetchIsolation, SessionChanges};
use ottla_security_core::{Principal, acl::Authorizer};
use ottla_types::{LeaderEpoch, Millis, Offset, TopicId};

use super::SessionRef;
use crate::topics::topic_key::TopicKey;

/// Approximate memory in bytes of a partition in a session, without the name of its topic.
pub(super) const PARTITION_BYTES: usize = 320;

/// A partition, with the topic's id or name as in the request.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct PartitionKey {
    /// Zero in requests before version 13.
    pub(crate) topic_id: TopicId,
    /// Empty in requests from version 13 on.
    pub(crate) topic: TopicKey,
    /// Partition index.
    pub(crate) partition: i32,
}

impl PartitionKey {
    /// Returns the approximate memory in bytes that the partition needs in a session.
    pub(super) fn bytes(&self) -> usize {
        PARTITION_BYTES + self.topic.len()
    }
}

/// The client that owns a session, identified as ACLs identify it. To any other client, the session does not
/// exist.
#[derive(Clone, Debug)]
pub(crate) struct SessionOwner {
    /// Identity of the client.
    pub(crate) principal: Principal,
    /// The client's address.
    pub(crate) host: IpAddr,
}

impl SessionOwner {
    /// True for the same client, even if it has switched between a password and a delegation token.
    pub(super) fn is(&self, other: &Self) -> bool {
        self.host == other.host && self.principal.as_str() == other.principal.as_str()
    }
}

/// A requested partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PartitionRequest {
    /// The partition.
    pub(crate) key: PartitionKey,
    /// First offset to read.
    pub(crate) fetch_offset: Offset,
    /// Maximum bytes of records.
    pub(crate) max_bytes: i32,
    /// Leader epoch that the client knows; -1 for none.
    pub(crate) current_leader_epoch: LeaderEpoch,
    /// Epoch of the client's last record; -1 for none.
    pub(crate) last_fetched_epoch: LeaderEpoch,
    /// Start of the follower's log; -1 for consumers.
    pub(crate) log_start: Offset,
}

/// Result of reading one partition, as sessions use it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ReadSummary {
    /// Bytes of records.
    pub(crate) bytes: usize,
    /// High watermark.
    pub(crate) high_watermark: Offset,
    /// Log start.
    pub(crate) log_start: Offset,
    /// True for an error, a diverging epoch or a preferred replica. Such a partition is always in the
    /// response.
    pub(crate) must_send: bool,
    /// True for an error. Every response repeats the error, and the partition is sent once more after the
    /// error has cleared.
    pub(crate) error: bool,
    /// True if reading the partition again returns nothing new until it changes.
    pub(crate) settled: bool,
}

/// The fields of a Fetch request that sessions need.
#[derive(Clone, Debug)]
pub(crate) struct SessionRequest {
    /// Session id; 0 for none.
    pub(crate) id: i32,
    /// Session epoch: -1 ends the session, 0 starts one, and other values are the request's sequence number.
    pub(crate) epoch: i32,
    /// True if the request names topics by id.
    pub(crate) uses_ids: bool,
    /// True for a follower with the `ClusterAction` permission. Its sessions take priority over those of
    /// consumers in eviction.
    pub(crate) follower: bool,
    /// The sender.
    pub(crate) owner: SessionOwner,
    /// The client id, truncated for logging. Empty unless the request starts a session.
    pub(crate) client_id: String,
    /// Arrival of the request.
    pub(crate) now: Millis,
    /// If these differ from the conditions of the session's previous request, every partition is read.
    pub(crate) conditions: ReadConditions,
}

/// Everything that the result of a read depends on, apart from the partition's [`PartitionRequest`] and its
/// replica's offsets and leader.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ReadConditions {
    /// A counter of the changes that replicas do not report to sessions, such as a failed log directory. See
    /// [`ReplicaManager::generation`](ottla_replica_manager::ReplicaManager::generation).
    pub(crate) generation: u64,
    /// The ACLs that the request is authorized against.
    pub(crate) acls: AuthorizerIdentity,
    /// The kind of reader.
    pub(crate) reader: FetchIsolation,
    /// Hash of the request's other fields that apply to all partitions. They are hashed because the rack can
    /// be 32 kB long.
    pub(crate) fields: u64,
}

impl ReadConditions {
    pub(super) fn is_follower(&self) -> bool {
        matches!(self.reader, FetchIsolation::Follower(_))
    }
}

/// Identifies a set of ACLs without keeping it in memory. Comparing pointers is enough, because every change
/// to the ACLs creates a new authorizer.
#[derive(Clone, Debug, Default)]
pub(crate) struct AuthorizerIdentity(Weak<Authorizer>);

impl AuthorizerIdentity {
    /// Returns the identity of an authorizer, or of none.
    pub(crate) fn of(authorizer: Option<&Arc<Authorizer>>) -> Self {
        Self(authorizer.map(Arc::downgrade).unwrap_or_default())
    }
}

impl PartialEq for AuthorizerIdentity {
    fn eq(&self, other: &Self) -> bool {
        self.0.ptr_eq(&other.0)
    }
}

/// Lets a request wait for changes to the partitions of its session.
#[derive(Clone, Debug)]
pub(crate) struct ChangeWatch {
    /// The changes that replicas report.
    pub(crate) changes: Arc<SessionChanges>,
    /// The position in `changes` from before the partitions were read. Appends after it end the wait.
    pub(crate) cursor: ChangeCursor,
    /// For each partition to read, its slot: the index under which its replica reports changes to the
    /// session.
    pub(crate) slots: Vec<usize>,
}

/// Tells the handler how to serve a request.
#[derive(Debug)]
pub(crate) struct FetchPlan {
    /// Which partitions the response contains.
    pub(crate) mode: Mode,
    /// Partitions to read, in order.
    pub(crate) partitions: Vec<PartitionRequest>,
    /// Changes that end the wait of the request. Only for an incremental request.
    pub(crate) watch: Option<ChangeWatch>,
}

/// Which partitions a response contains.
#[derive(Clone, Debug)]
pub(crate) enum Mode {
    /// All partitions, no session.
    Sessionless,
    /// All partitions, and a new session if there is capacity for one.
    Full,
    /// Only the partitions with new records, new offsets or errors.
    Incremental(SessionRef),
}

impl Mode {
    /// Returns the session of an incremental request.
    pub(crate) fn session(&self) -> Option<&SessionRef> {
        match self {
            Self::Incremental(session) => Some(session),
            Self::Sessionless | Self::Full => None,
        }
    }
}
