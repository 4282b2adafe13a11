//! DescribeQuorum (55), versions 0–2 (KIP-595, KIP-836, KIP-853).
//!
//! Describes the voters and observers of the metadata log, and how far each has fetched. Brokers forward the
//! request to the active controller. On a controller's listener, other controllers return
//! NOT_LEADER_OR_FOLLOWER.
//!
//! The returned high watermark covers every change that the controller has acknowledged. A node that needs to
//! see such a change therefore requests the high watermark, and waits until its own metadata has reached it.
//!
//! Versions: 1 adds the times of the last fetch and of the last caught-up fetch; 2 adds directory ids, error
//! messages and the listeners of the voters.

use ottla_codec::messages::describe_quorum_response::{
    Listener, Node, PartitionData, ReplicaState, TopicData,
};
use ottla_raft::{QuorumView, ReplicaView, VoterEndpoint};
use ottla_types::{Clock, METADATA_TOPIC, NO_LEADER};
use uuid::Uuid;

use crate::prelude::*;

const NOT_LEADER: &str = "For requests intended only for the leader, this error indicates that the broker is not the \
                          current leader. For requests intended for any replica, this error indicates that the broker \
                          is not a replica of the topic partition.";
const UNKNOWN: &str = "This server does not host this topic-partition.";

/// Serves the API on a controller.
pub(crate) struct DescribeQuorum {
    pub(crate) quorum: Arc<dyn Quorum>,
    pub(crate) image: Arc<ImageCell>,
    pub(crate) clock: Arc<dyn Clock>,
}

impl DescribeQuorum {
    /// Returns the current view of the quorum. The view can lag slightly behind the last acknowledged change,
    /// but the image never does, so the high watermark is taken from whichever is newer. As in Kafka, the
    /// leader's own timestamps are set to the current time, so that a client can tell which voters have
    /// responded since its request.
    fn view(&self) -> QuorumView {
        let mut view = self.quorum.view();
        view.high_watermark = view.high_watermark.max(self.image.load().position.offset + 1);
        if let Some(leader) = view.voters.iter_mut().find(|voter| Some(voter.id) == view.leader) {
            leader.log_end = leader.log_end.max(view.high_watermark);
            leader.last_fetch = leader.last_fetch.max(self.clock.wall());
            leader.last_caught_up = leader.last_fetch;
        }
        view
    }

    /// Returns the response of this controller.
    fn describe(&self, request: &DescribeQuorumRequest, version: i16) -> DescribeQuorumResponse {
        let names_metadata_log = match &request.topics[..] {
            [topic] => {
                let zero = topic.partitions.len() == 1 && topic.partitions[0].partition_index == 0;
                topic.topic_name.as_str() == METADATA_TOPIC && zero
            }
            _ => false,
        };
        if !names_metadata_log {
            return refuse_all(request, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, UNKNOWN);
        }
        if !self.quorum.status().borrow().is_active {
            return refuse_all(request, ErrorCode::NOT_LEADER_OR_FOLLOWER, NOT_LEADER);
        }
        let mut view = self.view();
        if !names_directories(version) {
            let replicas = view.voters.iter_mut().chain(&mut view.observers);
            replicas.for_each(|replica| replica.directory_id = Uuid::nil());
        }
        let partition = PartitionData::default()
            .with_error_message(Some(StrBytes::default()))
            .with_leader_id(BrokerId(view.leader.unwrap_or(NO_LEADER)))
            .with_leader_epoch(view.epoch)
            .with_high_watermark(view.high_watermark)
            .with_current_voters(view.voters.iter().map(replica).collect())
            .with_observers(view.observers.iter().map(replica).collect());
        let topic = TopicData::default()
            .with_topic_name(TopicName(StrBytes::from_static_str(METADATA_TOPIC)))
            .with_partitions(vec![partition]);
        let nodes = if names_directories(version) { nodes(&view) } else { Vec::new() };
        response(vec![topic]).with_nodes(nodes)
    }
}

impl Handler for DescribeQuorum {
    type Request = DescribeQuorumRequest;
    type Response = DescribeQuorumResponse;
    const VERSIONS: RangeInclusive<i16> = Self::Request::SUPPORTED;
    const HAS_QUOTAS: bool = false;

    fn authorize(&self, ctx: &RequestContext, request: &mut Self::Request) -> Authorization<Self::Response> {
        // Brokers use this request to wait until they have caught up with a change. ClusterAction is enough
        // for that, because it allows fetching the whole metadata log anyway.
        match ctx.would_allow(Operation::ClusterAction, Resource::CLUSTER) {
            true => Authorization::Pass,
            false => request.authorize(ctx),
        }
    }

    fn handle(&self, ctx: &RequestContext, request: Self::Request) -> Reply<Self::Response> {
        Reply::Now(self.describe(&request, ctx.api_version))
    }
}

impl ControllerRequest for DescribeQuorumRequest {
    const SUPPORTED: RangeInclusive<i16> = 0..=2;
    const REQUIRED_OPERATION: Operation = Operation::Describe;
    const CHANGES_METADATA: bool = false;

    fn refuse(&self, _: i16, error: &ApiError) -> DescribeQuorumResponse {
        DescribeQuorumResponse::default()
            .with_error_code(error.code.0)
            .with_error_message(Some(message(error).unwrap_or_default()))
    }
}

/// True if the version has the voters' listeners and the replicas' directory ids.
fn names_directories(version: i16) -> bool {
    version >= 2
}

fn response(topics: Vec<TopicData>) -> DescribeQuorumResponse {
    DescribeQuorumResponse::default().with_error_message(Some(StrBytes::default())).with_topics(topics)
}

fn replica(replica: &ReplicaView) -> ReplicaState {
    ReplicaState::default()
        .with_replica_id(BrokerId(replica.id))
        .with_replica_directory_id(replica.directory_id)
        .with_log_end_offset(replica.log_end)
        .with_last_fetch_timestamp(replica.last_fetch.0)
        .with_last_caught_up_timestamp(replica.last_caught_up.0)
}

/// Returns the listeners of the voters.
fn nodes(view: &QuorumView) -> Vec<Node> {
    let listener = |at: &VoterEndpoint| {
        Listener::default().with_name(wire(&at.name)).with_host(wire(&at.host)).with_port(at.port)
    };
    let node = |voter: &ReplicaView| {
        let listeners = voter.endpoints.iter().map(listener).collect();
        Node::default().with_node_id(BrokerId(voter.id)).with_listeners(listeners)
    };
    view.voters.iter().map(node).collect()
}

/// Refuses every requested partition.
fn refuse_all(
    request: &DescribeQuorumRequest,
    code: ErrorCode,
    message: &'static str,
) -> DescribeQuorumResponse {
    let topics = request.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| {
            PartitionData::default()
                .with_partition_index(partition.partition_index)
                .with_error_code(code.0)
                .with_error_message(Some(StrBytes::from_static_str(message)))
        });
        TopicData::default().with_topic_name(topic.topic_name.clone()).with_partitions(partitions.collect())
    });
    response(topics.collect())
}

#[cfg(test)]
mod tests {
    use ottla_codec::{
        api,
        messages::describe_quorum_request::{PartitionData as RequestPartition, TopicData as RequestTopic},
    };
    use ottla_raft::VoterEndpoint;
    use ottla_types::Millis;

    use super::*;
    use crate::testing::{FakeQuorum, FrozenClock, ask, body, image};

    fn request(topic: &'static str) -> DescribeQuorumRequest {
        let topic = RequestTopic::default()
            .with_topic_name(TopicName(topic.into()))
            .with_partitions(vec![RequestPartition::default()]);
        DescribeQuorumRequest::default().with_topics(vec![topic])
    }

    /// Returns a controller in the same state as the Kafka cluster whose responses were recorded.
    fn node(is_active: bool) -> DescribeQuorum {
        let quorum = FakeQuorum::new(is_active);
        let voter = |id: i32, at: i64| ReplicaView {
            id,
            directory_id: Uuid::nil(),
            log_end: 906,
            last_fetch: Millis(at),
            last_caught_up: Millis(at),
            endpoints: vec![VoterEndpoint {
                name: "CONTROLLER".into(),
                host: "127.0.0.1".into(),
                port: u16::try_from(24_091 + id).expect("a port"),
            }],
        };
        let voters = vec![voter(1, 0x1a2_057c_3787), voter(2, 0x1a2_057c_35bb), voter(3, 0x1a2_057c_35b8)];
        let view =
            QuorumView { leader: Some(1), epoch: 1, high_watermark: 906, voters, ..QuorumView::default() };
        *quorum.view.lock() = view;
        DescribeQuorum { quorum, image: image(), clock: Arc::new(FrozenClock) }
    }

    async fn response(node: &DescribeQuorum, version: i16, request: DescribeQuorumRequest) -> String {
        body(api::DESCRIBE_QUORUM, version, ask(node, version, request).await)
    }

    #[tokio::test]
    async fn describes_the_quorum_as_kafka_does() {
        let node = node(true);
        let head = "02135f5f636c75737465725f6d6574616461746102";
        assert_eq!(
            response(&node, 0, request(METADATA_TOPIC)).await,
            format!(
                "0000{head}000000000000000000010000000100000000\
                 0000038a0400000001000000000000038a0000000002000000000000038a0000000003000000000000038a\
                 0001000000"
            )
        );
        assert_eq!(
            response(&node, 1, request(METADATA_TOPIC)).await,
            format!(
                "0000{head}00000000000000000001000000010000\
                 00000000038a0400000001000000000000038a000001a2057c3787000001a2057c3787000000000200000000\
                 0000038a000001a2057c35bb000001a2057c35bb0000000003000000000000038a000001a2057c35b8000001a2\
                 057c35b80001000000"
            )
        );
        let id = "00".repeat(16);
        assert_eq!(
            response(&node, 2, request(METADATA_TOPIC)).await,
            format!(
                "000001{head}00000000000001000000010000000100000000\
                 0000038a0400000001{id}000000000000038a000001a2057c3787000001a2057c37870000000002{id}\
                 000000000000038a000001a2057c35bb000001a2057c35bb0000000003{id}000000000000038a\
                 000001a2057c35b8000001a2057c35b8000100000400000001020b434f4e54524f4c4c45520a3132372e302e302e31\
                 5e1c000000000002020b434f4e54524f4c4c45520a3132372e302e302e315e1d000000000003020b434f4e54524f\
                 4c4c45520a3132372e302e302e315e1e000000"
            )
        );
    }

    #[test]
    fn gives_the_leader_the_present_time_when_the_view_is_old() {
        let node = node(true);
        let old = |voter| ReplicaView { last_fetch: Millis(7), last_caught_up: Millis(7), ..voter };
        let quorum = FakeQuorum::new(true);
        let view = node.view();
        *quorum.view.lock() = QuorumView { voters: view.voters.into_iter().map(old).collect(), ..view };
        let view = DescribeQuorum { quorum, ..node }.view();
        let times: Vec<_> = view.voters.iter().map(|voter| voter.last_caught_up).collect();
        assert_eq!(times, [FrozenClock.wall(), Millis(7), Millis(7)]);
    }

    #[tokio::test]
    async fn refuses_other_topics_and_inactive_controllers() {
        let refused = response(&node(false), 2, request(METADATA_TOPIC)).await;
        let head = "00000102135f5f636c75737465725f6d6574616461746102000000000006e001466f7220";
        let tail = "00000000000000000000000000000000010100000100";
        assert!(refused.starts_with(head) && refused.ends_with(tail), "{refused}");
        assert_eq!(
            response(&node(true), 2, request("foo")).await,
            format!(
                "0000010204666f6f0200000000000330546869732073657276657220646f6573206e6f7420686f7374207468697320\
                 746f7069632d706172746974696f6e2e{tail}"
            )
        );
        assert_eq!(response(&node(true), 2, DescribeQuorumRequest::default()).await, "000001010100");
    }
}
