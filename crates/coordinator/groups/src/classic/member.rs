//! One member of a classic group.

use std::sync::Arc;

use bytes::Bytes;
use ottla_state_machine::RequestToken;

use crate::{JoinGroup, MemberSnapshot, Protocol};

/// A member of a classic group, with its pending requests.
#[derive(Clone, Debug)]
pub struct Member {
    /// The member id, assigned by the coordinator.
    pub id: Arc<str>,
    /// `group.instance.id` of a static member (KIP-345).
    pub instance_id: Option<Arc<str>>,
    /// The client id.
    pub client_id: Arc<str>,
    /// The address that the member joined from.
    pub client_host: Arc<str>,
    /// Time in milliseconds that a rebalance waits for the member to rejoin.
    pub rebalance_timeout_ms: i32,
    /// Longest time in milliseconds without a heartbeat.
    pub session_timeout_ms: i32,
    /// The supported protocols in order of preference.
    pub protocols: Vec<Protocol>,
    /// The assignment in the last stable generation.
    pub assignment: Bytes,
    /// The pending JoinGroup request.
    pub(super) join: Option<RequestToken>,
    /// The pending SyncGroup request.
    pub(super) sync: Option<RequestToken>,
    /// True until the member's first JoinGroup completes. That request fails after
    /// five minutes.
    pub(super) is_new: bool,
}

impl Member {
    /// Returns a member that joins for the first time.
    pub(super) fn joining(id: Arc<str>, join: JoinGroup, token: RequestToken) -> Self {
        Self {
            id,
            instance_id: join.group_instance_id,
            client_id: join.client_id,
            client_host: join.client_host,
            rebalance_timeout_ms: join.rebalance_timeout_ms,
            session_timeout_ms: join.session_timeout_ms,
            protocols: join.protocols,
            assignment: Bytes::new(),
            join: Some(token),
            sync: None,
            is_new: true,
        }
    }

    /// Returns a member from its record. The record has only the chosen protocol.
    pub(super) fn restore(snapshot: &MemberSnapshot, protocol: &Arc<str>) -> Self {
        Self {
            id: snapshot.member_id.clone(),
            instance_id: snapshot.group_instance_id.clone(),
            client_id: snapshot.client_id.clone(),
            client_host: snapshot.client_host.clone(),
            rebalance_timeout_ms: snapshot.rebalance_timeout_ms,
            session_timeout_ms: snapshot.session_timeout_ms,
            protocols: vec![Protocol { name: protocol.clone(), metadata: snapshot.subscription.clone() }],
            assignment: snapshot.assignment.clone(),
            join: None,
            sync: None,
            is_new: false,
        }
    }

    /// Returns the member's metadata for `protocol`.
    pub fn metadata(&self, protocol: &str) -> Option<Bytes> {
        self.protocols.iter().find(|offer| &*offer.name == protocol).map(|offer| offer.metadata.clone())
    }

    pub(super) fn is_static(&self) -> bool {
        self.instance_id.is_some()
    }

    /// True if the member's session must not expire, because it has a pending request. This does not apply to
    /// new members, whose clients may be gone.
    pub(super) fn may_skip_heartbeats(&self) -> bool {
        !self.is_new && (self.join.is_some() || self.sync.is_some())
    }
}
