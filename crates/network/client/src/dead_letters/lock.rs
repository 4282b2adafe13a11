//! Lets one run at a time change the progress. That run is the leader of the classic group that stores it.

use ottla_codec::{
    StrBytes,
    messages::{
        DescribeGroupsRequest, JoinGroupRequest, LeaveGroupRequest, SyncGroupRequest,
        join_group_request::JoinGroupRequestProtocol,
    },
};
use ottla_types::ErrorCode;

use crate::{Client, Error, To, text};

/// The protocol of the member. Its type is not `consumer`, so tools expect no assignment.
const PROTOCOL: &str = "ottla-resend";
/// Milliseconds after its last commit for which a run that has crashed keeps other runs out.
const SESSION_MS: i32 = 60_000;
/// The version of all requests. In it, a join needs no member id.
const VERSION: i16 = 2;

/// The membership of a run.
pub(super) struct Lock {
    pub member: StrBytes,
    pub generation: i32,
}

impl Lock {
    /// Returns `None` if another run has the lock.
    pub(super) async fn take(client: &Client, group: &str) -> Result<Option<Self>, Error> {
        let to = To::Group(group);
        let describe = DescribeGroupsRequest::default().with_groups(vec![text(group).into()]);
        if client.call_in(VERSION, to, describe).await?.groups.iter().any(|it| !it.members.is_empty()) {
            return Ok(None);
        }
        // The leader never joins again, so a run that has also passed the check cannot replace it.
        let join = JoinGroupRequest::default()
            .with_group_id(text(group).into())
            .with_session_timeout_ms(SESSION_MS)
            .with_rebalance_timeout_ms(i32::MAX)
            .with_protocol_type(text(PROTOCOL))
            .with_protocols(vec![JoinGroupRequestProtocol::default().with_name(text(PROTOCOL))]);
        let joined = client.call_in(VERSION, to, join).await?;
        let lock = Self { member: joined.member_id, generation: joined.generation_id };
        if joined.leader != lock.member {
            lock.release(client, group).await;
            return Ok(None);
        }
        let sync = SyncGroupRequest::default()
            .with_group_id(text(group).into())
            .with_generation_id(lock.generation)
            .with_member_id(lock.member.clone());
        match client.call_in(VERSION, to, sync).await {
            // The other run has left. A member may still commit during that rebalance.
            Err(error) if error.code() != ErrorCode::REBALANCE_IN_PROGRESS => Err(error),
            _ => Ok(Some(lock)),
        }
    }

    /// Leaves the group. After an error, the session ends by itself.
    pub(super) async fn release(self, client: &Client, group: &str) {
        let leave =
            LeaveGroupRequest::default().with_group_id(text(group).into()).with_member_id(self.member);
        _ = client.call_in(VERSION, To::Group(group), leave).await;
    }
}
