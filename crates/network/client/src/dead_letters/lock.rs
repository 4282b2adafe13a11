//! A lock that lets only one client at a time resend or discard the dead letters of a share group, so that no
//! record is sent twice. One such operation is called a *run*.
//!
//! Runs store which dead letters they have handled as the committed offsets of a classic group. That group
//! also serves as the lock, so that no further API or permission is needed: a run joins the group if it is
//! empty, and has the lock if it becomes the group's leader. The holder sends no heartbeats, because each of
//! its offset commits renews its session. If it crashes, the session timeout releases the lock.

use ottla_codec::{
    StrBytes,
    messages::{
        DescribeGroupsRequest, JoinGroupRequest, LeaveGroupRequest, SyncGroupRequest,
        join_group_request::JoinGroupRequestProtocol,
    },
};
use ottla_types::ErrorCode;

use crate::{Client, Destination, Error, text};

/// Protocol type and name of the member. It is not `consumer`, so that tools do not expect an assignment.
const PROTOCOL: &str = "ottla-resend";
/// Session timeout in milliseconds: how long after its last commit a crashed run still holds the lock.
const SESSION_MS: i32 = 60_000;
/// The version of all requests. In this version, JoinGroup does not require a member id.
const VERSION: i16 = 2;

/// The group membership of the run that holds the lock.
pub(super) struct Lock {
    pub member: StrBytes,
    pub generation: i32,
}

impl Lock {
    /// Returns `None` if another run has the lock.
    pub(super) async fn take(client: &Client, group: &str) -> Result<Option<Self>, Error> {
        let to = Destination::Group(group);
        let describe = DescribeGroupsRequest::default().with_groups(vec![text(group).into()]);
        if client.call_in_version(VERSION, to, describe).await?.groups.iter().any(|it| !it.members.is_empty())
        {
            return Ok(None);
        }
        // Another run may also have passed the check above. It cannot replace the leader, because the leader
        // never rejoins and the rebalance does not time out.
        let join = JoinGroupRequest::default()
            .with_group_id(text(group).into())
            .with_session_timeout_ms(SESSION_MS)
            .with_rebalance_timeout_ms(i32::MAX)
            .with_protocol_type(text(PROTOCOL))
            .with_protocols(vec![JoinGroupRequestProtocol::default().with_name(text(PROTOCOL))]);
        let joined = client.call_in_version(VERSION, to, join).await?;
        let lock = Self { member: joined.member_id, generation: joined.generation_id };
        if joined.leader != lock.member {
            lock.release(client, group).await;
            return Ok(None);
        }
        let sync = SyncGroupRequest::default()
            .with_group_id(text(group).into())
            .with_generation_id(lock.generation)
            .with_member_id(lock.member.clone());
        match client.call_in_version(VERSION, to, sync).await {
            // A rebalance means that a competing run has joined and left. A member may still commit during
            // it.
            Err(error) if error.code() != ErrorCode::REBALANCE_IN_PROGRESS => Err(error),
            _ => Ok(Some(lock)),
        }
    }

    /// Leaves the group. Errors are ignored, because the session expires anyway.
    pub(super) async fn release(self, client: &Client, group: &str) {
        let leave =
            LeaveGroupRequest::default().with_group_id(text(group).into()).with_member_id(self.member);
        _ = client.call_in_version(VERSION, Destination::Group(group), leave).await;
    }
}
