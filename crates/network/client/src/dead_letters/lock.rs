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
            Err(error) if error.code() != ErrorCode::REBALANCE_IN_PROGRESS => {
                lock.release(client, group).await;
                Err(error)
            }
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

#[cfg(test)]
mod tests {
    use std::{io, sync::Arc, time::Duration};

    use ottla_codec::{
        api, encode_response, header,
        messages::{
            ApiVersionsResponse, DescribeGroupsResponse, FindCoordinatorResponse, JoinGroupResponse,
            LeaveGroupResponse, SyncGroupResponse, api_versions_response::ApiVersion,
            find_coordinator_response::Coordinator,
        },
    };
    use parking_lot::Mutex;
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        net::{TcpListener, TcpStream},
    };

    use super::*;

    const DENIED: ErrorCode = ErrorCode::GROUP_AUTHORIZATION_FAILED;

    /// Simulates a coordinator that makes the member the leader, but rejects its SyncGroup. Records the API
    /// keys of all requests.
    async fn serve(mut stream: TcpStream, keys: Arc<Mutex<Vec<i16>>>) -> io::Result<()> {
        let port = stream.local_addr()?.port();
        loop {
            let mut frame = vec![0; stream.read_u32().await? as usize];
            stream.read_exact(&mut frame).await?;
            let (key, version, id) = header::peek(&frame).expect("a header");
            keys.lock().push(key);
            let response = match key {
                api::API_VERSIONS => {
                    let one = |key| ApiVersion::default().with_api_key(key).with_max_version(4);
                    let apis = (api::FIND_COORDINATOR..=api::API_VERSIONS).map(one).collect();
                    encode_response(key, version, id, &ApiVersionsResponse::default().with_api_keys(apis))
                }
                api::FIND_COORDINATOR => {
                    let node = Coordinator::default().with_host(text("127.0.0.1")).with_port(port.into());
                    let found = FindCoordinatorResponse::default().with_coordinators(vec![node]);
                    encode_response(key, version, id, &found)
                }
                api::DESCRIBE_GROUPS => encode_response(key, version, id, &DescribeGroupsResponse::default()),
                api::JOIN_GROUP => {
                    let joined = JoinGroupResponse::default().with_protocol_name(Some(text(PROTOCOL)));
                    encode_response(
                        key,
                        version,
                        id,
                        &joined.with_leader(text("a")).with_member_id(text("a")),
                    )
                }
                api::SYNC_GROUP => {
                    encode_response(key, version, id, &SyncGroupResponse::default().with_error_code(DENIED.0))
                }
                api::LEAVE_GROUP => encode_response(key, version, id, &LeaveGroupResponse::default()),
                _ => panic!("unexpected API {key}"),
            };
            stream.write_all(&response.expect("encodes")).await?;
        }
    }

    #[tokio::test]
    async fn leaves_the_group_when_sync_group_fails() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let port = listener.local_addr().expect("bound").port();
        let keys = Arc::new(Mutex::new(Vec::new()));
        let recorded = Arc::clone(&keys);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(serve(stream, Arc::clone(&recorded)));
            }
        });
        let client = crate::tests::client(vec![("127.0.0.1".into(), port)], Duration::from_secs(60));
        let error = Lock::take(&client, "group").await.err();
        assert_eq!(error.map(|error| error.code()), Some(DENIED));
        assert_eq!(keys.lock().last(), Some(&api::LEAVE_GROUP));
    }
}
