//! Group membership with the classic protocol (JoinGroup, SyncGroup and Heartbeat).

use std::collections::BTreeMap;

use bytes::{BufMut as _, Bytes};
use ottla_client::{Client, Destination, Error, assigned, by_topic, text, topic_name};
use ottla_codec::{
    Decodable, Encodable,
    messages::{
        ConsumerProtocolAssignment, ConsumerProtocolSubscription, HeartbeatRequest, JoinGroupRequest,
        JoinGroupResponse, LeaveGroupRequest, SyncGroupRequest,
        consumer_protocol_assignment::TopicPartition as AssignedTopic,
        join_group_request::JoinGroupRequestProtocol, leave_group_request::MemberIdentity,
        sync_group_request::SyncGroupRequestAssignment,
    },
};
use ottla_types::{CollectTree as _, ErrorCode, SharedSort as _, TopicPartition};

use super::REBALANCE_TIMEOUT;
use crate::{Exception, Result};

/// The assignor that all Kafka clients support.
const RANGE: &str = "range";
/// Time without heartbeats after which the coordinator removes the member, in milliseconds.
const SESSION_TIMEOUT: i32 = 45_000;
/// Version of subscriptions and assignments. All clients can read it.
const VERSION: i16 = 0;

/// A member of a group.
pub(super) struct Member<'a> {
    client: &'a Client,
    pub(super) group: String,
    /// Member id. Empty before the first join.
    pub(super) id: String,
    pub(super) generation: i32,
}

impl<'a> Member<'a> {
    pub(super) fn new(client: &'a Client, group: String) -> Self {
        Self { client, group, id: String::new(), generation: -1 }
    }

    /// Joins the group and returns the partitions of this member.
    ///
    /// # Errors
    /// The coordinator's error.
    pub(super) async fn join(&mut self, topics: &[String]) -> Result<Vec<TopicPartition>> {
        loop {
            match self.join_and_sync(topics).await {
                Ok(partitions) => return Ok(partitions),
                Err(error) => match error.code {
                    // The rebalance has restarted, or another member is slow to join, so try again.
                    ErrorCode::REBALANCE_IN_PROGRESS
                    | ErrorCode::ILLEGAL_GENERATION
                    | ErrorCode::MEMBER_ID_REQUIRED
                    | ErrorCode::REQUEST_TIMED_OUT => {}
                    ErrorCode::UNKNOWN_MEMBER_ID => self.id.clear(),
                    _ => return Err(error),
                },
            }
        }
    }

    /// Sends one JoinGroup and one SyncGroup request, and returns this member's partitions. If this member is
    /// the group's leader, it computes the assignment in between.
    async fn join_and_sync(&mut self, topics: &[String]) -> Result<Vec<TopicPartition>> {
        let subscription = ConsumerProtocolSubscription::default();
        let subscription =
            encode_versioned(&subscription.with_topics(topics.iter().map(|topic| text(topic)).collect()))?;
        let request = |version: i16| {
            let protocol = JoinGroupRequestProtocol::default().with_name(text(RANGE));
            let request = JoinGroupRequest::default()
                .with_group_id(text(&self.group).into())
                .with_session_timeout_ms(SESSION_TIMEOUT)
                .with_member_id(text(&self.id))
                .with_protocol_type(text("consumer"))
                .with_protocols(vec![protocol.with_metadata(subscription.clone())]);
            if version >= 1 { request.with_rebalance_timeout_ms(REBALANCE_TIMEOUT) } else { request }
        };
        let mut id = None;
        let joined =
            self.client.call("joinGroup", Destination::Group(&self.group), request, |_, response| {
                // The coordinator returns the member id together with the error MEMBER_ID_REQUIRED.
                id = Some(response.member_id.to_string()).filter(|id| !id.is_empty());
                Error::check(response.error_code, None).map(|()| response)
            });
        let joined = joined.await;
        self.id = id.unwrap_or_else(|| self.id.clone());
        let joined = joined?;
        self.generation = joined.generation_id;
        let assignments =
            if *joined.leader == *self.id { self.assignments(&joined).await? } else { Vec::new() };
        let request = |version: i16| {
            let request = SyncGroupRequest::default()
                .with_group_id(text(&self.group).into())
                .with_generation_id(self.generation)
                .with_member_id(text(&self.id))
                .with_assignments(assignments.clone());
            match version {
                0..=4 => request,
                _ => request.with_protocol_type(Some(text("consumer"))).with_protocol_name(Some(text(RANGE))),
            }
        };
        let synced =
            self.client.call("syncGroup", Destination::Group(&self.group), request, |_, response| {
                Error::check(response.error_code, None).map(|()| assigned(response.assignment))
            });
        Ok(synced.await?)
    }

    /// Assigns partitions to all members. The leader of the group does this.
    async fn assignments(&self, joined: &JoinGroupResponse) -> Result<Vec<SyncGroupRequestAssignment>> {
        let members = joined.members.iter().map(|member| {
            let subscription = decode_subscription(member.metadata.clone()).unwrap_or_default();
            let topics = subscription.topics.iter().map(ToString::to_string).collect();
            let instance = member.group_instance_id.as_ref().map(ToString::to_string);
            Subscriber { instance, id: member.member_id.to_string(), topics }
        });
        let topics = self.client.topics().await?;
        let counts = topics.iter().map(|topic| (topic.name.as_str(), topic.partitions.len())).collect_tree();
        let mut assignments = Vec::new();
        for (id, partitions) in range(members.collect(), &counts) {
            let topics = by_topic(&partitions).into_iter().map(|(topic, partitions)| {
                AssignedTopic::default().with_topic(topic_name(topic)).with_partitions(partitions)
            });
            let assignment = ConsumerProtocolAssignment::default().with_assigned_partitions(topics.collect());
            let bytes = encode_versioned(&assignment)?;
            assignments
                .push(SyncGroupRequestAssignment::default().with_member_id(text(&id)).with_assignment(bytes));
        }
        Ok(assignments)
    }

    /// Tells the coordinator that the member is alive. Returns false if it must join again.
    ///
    /// # Errors
    /// The coordinator's error.
    pub(super) async fn heartbeat(&mut self) -> Result<bool> {
        let request = HeartbeatRequest::default().with_group_id(text(&self.group).into());
        let request = request.with_generation_id(self.generation).with_member_id(text(&self.id));
        let response = self.client.send("heartbeat", Destination::Group(&self.group), request).await?;
        match ErrorCode(response.error_code) {
            ErrorCode::NONE => return Ok(true),
            ErrorCode::REBALANCE_IN_PROGRESS | ErrorCode::ILLEGAL_GENERATION => {}
            ErrorCode::UNKNOWN_MEMBER_ID => self.id.clear(),
            code => return Err(Exception::from_code(code, None)),
        }
        Ok(false)
    }

    /// Leaves the group, so that its partitions are reassigned immediately. Errors are ignored, because the
    /// coordinator removes the member later anyway.
    pub(super) async fn leave(&self) {
        if self.id.is_empty() {
            return;
        }
        let request = |version: i16| {
            let request = LeaveGroupRequest::default().with_group_id(text(&self.group).into());
            match version {
                0..=2 => request.with_member_id(text(&self.id)),
                _ => request.with_members(vec![MemberIdentity::default().with_member_id(text(&self.id))]),
            }
        };
        let _ = self.client.call("leaveGroup", Destination::Group(&self.group), request, |_, _| Ok(())).await;
    }
}

/// Encodes a subscription or an assignment, prefixed with its version.
fn encode_versioned<T: Encodable>(message: &T) -> Result<Bytes> {
    let mut bytes = Vec::new();
    bytes.put_i16(VERSION);
    let written = message.encode(&mut bytes, VERSION);
    written.map_err(|error| {
        Exception::new("org.apache.kafka.common.errors.SerializationException", error.to_string())
    })?;
    Ok(bytes.into())
}

/// Decodes the subscription of any member. `None` if it is malformed.
fn decode_subscription(mut bytes: Bytes) -> Option<ConsumerProtocolSubscription> {
    let version = bytes::Buf::try_get_i16(&mut bytes).ok()?;
    ConsumerProtocolSubscription::decode(&mut bytes, version.clamp(0, 3)).ok()
}

/// A member and its topics.
struct Subscriber {
    /// `group.instance.id` of a static member.
    instance: Option<String>,
    id: String,
    topics: Vec<String>,
}

/// Assigns the partitions of each topic in ranges, like Kafka's `RangeAssignor`. Members are sorted by id,
/// with static members first. If the partitions do not divide evenly, the first members get one extra
/// partition each.
fn range(mut members: Vec<Subscriber>, counts: &BTreeMap<&str, usize>) -> Vec<(String, Vec<TopicPartition>)> {
    members.shared_sort_by(|a, b| {
        let key = |one: &Subscriber| (one.instance.is_none(), one.instance.clone(), one.id.clone());
        key(a).cmp(&key(b))
    });
    let mut assigned: Vec<(String, Vec<TopicPartition>)> =
        members.iter().map(|member| (member.id.clone(), Vec::new())).collect();
    for (topic, count) in counts {
        let subscribers: Vec<usize> =
            (0..members.len()).filter(|at| members[*at].topics.iter().any(|one| one == topic)).collect();
        let mut next = 0;
        for (rank, subscriber) in subscribers.iter().enumerate() {
            let range_len = count / subscribers.len() + usize::from(rank < count % subscribers.len());
            let partitions = (next..next + range_len).filter_map(|index| i32::try_from(index).ok());
            assigned[*subscriber].1.extend(partitions.map(|index| TopicPartition::new(*topic, index)));
            next += range_len;
        }
    }
    assigned
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assign(members: &[(&str, Option<&str>, &[&str])], counts: &[(&str, usize)]) -> Vec<String> {
        let members = members.iter().map(|(id, instance, topics)| Subscriber {
            id: (*id).into(),
            instance: instance.map(str::to_owned),
            topics: topics.iter().map(|topic| (*topic).to_owned()).collect(),
        });
        let assigned = range(members.collect(), &counts.iter().copied().collect());
        let show = |(id, partitions): (String, Vec<TopicPartition>)| {
            let partitions: Vec<_> = partitions.iter().map(ToString::to_string).collect();
            format!("{id}: {}", partitions.join(" "))
        };
        assigned.into_iter().map(show).collect()
    }

    #[test]
    fn gives_the_first_members_one_partition_more() {
        let both = [("b", None, &["t", "u"][..]), ("a", None, &["t", "u"])];
        assert_eq!(assign(&both, &[("t", 3), ("u", 1)]), ["a: t-0 t-1 u-0", "b: t-2"]);
        let other = [("b", None, &["t"][..]), ("a", None, &["u"])];
        assert_eq!(assign(&other, &[("t", 2), ("u", 1), ("v", 9)]), ["a: u-0", "b: t-0 t-1"]);
        let fixed = [("a", None, &["t"][..]), ("b", Some("x"), &["t"])];
        assert_eq!(assign(&fixed, &[("t", 1)]), ["b: t-0", "a: "]);
    }
}
