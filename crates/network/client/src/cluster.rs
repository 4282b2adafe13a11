//! Nodes of a cluster and their addresses.

use std::time::Duration;

use futures::future::BoxFuture;
use ottla_codec::messages::{
    DescribeClusterRequest, DescribeClusterResponse, DescribeQuorumRequest, UnregisterBrokerRequest,
    describe_cluster_response::DescribeClusterBroker,
    describe_quorum_request::{PartitionData, TopicData},
    describe_quorum_response as quorum,
};
use ottla_net::peer::Address;
use ottla_types::{ErrorCode, METADATA_TOPIC, NodeId};

use crate::{Client, Destination, Error, topic_name};

/// Time after which a bootstrap server that accepts connections but does not answer is skipped.
const NEXT_SERVER_AFTER: Duration = Duration::from_secs(3);

/// A node that the cluster advertises.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    /// Node id.
    pub id: NodeId,
    /// Host and port for clients.
    pub address: Address,
    /// Rack of the broker.
    pub rack: Option<String>,
    /// True for a registered broker that is not running.
    pub fenced: bool,
}

/// The cluster as returned by DescribeCluster.
#[derive(Clone, Debug)]
pub struct Cluster {
    /// Id of the cluster.
    pub id: String,
    /// The active controller or, for a client connected to brokers, a broker that forwards to it. -1 if there
    /// is none.
    pub controller: NodeId,
    /// The brokers, or the controllers if the client is connected to controllers.
    pub nodes: Vec<Node>,
}

/// The metadata quorum as returned by DescribeQuorum.
#[derive(Clone, Debug)]
pub struct Quorum {
    /// Leader, voters and observers.
    pub state: quorum::PartitionData,
    /// Addresses of the voters.
    pub nodes: Vec<quorum::Node>,
    /// The leader's own entry among the voters.
    pub leader: quorum::ReplicaState,
}

impl Client {
    /// Returns the cluster's id and nodes (DescribeCluster).
    ///
    /// # Errors
    /// The cluster's error.
    pub async fn cluster(&self) -> Result<Cluster, Error> {
        let request = |version| self.describe_cluster(version, false);
        self.call("describeCluster", Destination::Any, request, |_, response| self.cache_cluster(response))
            .await
    }

    /// Like [`cluster`](Self::cluster), but includes fenced brokers.
    ///
    /// # Errors
    /// The cluster's error.
    pub async fn cluster_with_fenced(&self) -> Result<Cluster, Error> {
        let request = |version| self.describe_cluster(version, true);
        self.call("describeCluster", Destination::Any, request, |_, response| self.cache_cluster(response))
            .await
    }

    /// Like [`cluster`](Self::cluster), but tries each bootstrap server only once.
    ///
    /// # Errors
    /// No server has answered, or the cluster's error.
    pub async fn cluster_without_retries(&self) -> Result<Cluster, Error> {
        let request = |version| self.describe_cluster(version, false);
        let mut left = self.bootstrap.len();
        loop {
            left = left.saturating_sub(1);
            let timeout = if left > 0 { NEXT_SERVER_AFTER } else { self.timeout };
            match self.once("describeCluster", Destination::Any, timeout, request).await {
                Err(_) if left > 0 => {}
                response => return self.cache_cluster(response?.1),
            }
        }
    }

    /// Uses these addresses for later requests. Brokers before Kafka 2.8 report addresses only in Metadata
    /// responses.
    pub fn set_nodes(&self, nodes: Vec<Node>) {
        *self.nodes.lock() = nodes;
    }

    /// Asks the active controller for the state of the metadata quorum.
    ///
    /// # Errors
    /// The cluster's error.
    pub fn quorum(&self) -> BoxFuture<'_, Result<Quorum, Error>> {
        Box::pin(async move {
            let topic = TopicData::default().with_topic_name(topic_name(METADATA_TOPIC));
            let request = DescribeQuorumRequest::default()
                .with_topics(vec![topic.with_partitions(vec![PartitionData::default()])]);
            let mut response = self.send("describeMetadataQuorum", Destination::Controller, request).await?;
            Error::check(response.error_code, response.error_message.as_deref())?;
            let missing =
                || Error::from_code(ErrorCode::LEADER_NOT_AVAILABLE, Some("The quorum has no leader."));
            let state =
                response.topics.pop().and_then(|mut topic| topic.partitions.pop()).ok_or_else(missing)?;
            Error::check(state.error_code, state.error_message.as_deref())?;
            let leader = state.current_voters.iter().find(|voter| voter.replica_id == state.leader_id);
            Ok(Quorum { leader: leader.cloned().ok_or_else(missing)?, state, nodes: response.nodes })
        })
    }

    /// Removes the registration of a broker.
    ///
    /// # Errors
    /// The broker is not registered, or another error of the cluster.
    pub async fn unregister_broker(&self, id: NodeId) -> Result<(), Error> {
        let request = UnregisterBrokerRequest::default().with_broker_id(id.into());
        let response = self.send("unregisterBroker", Destination::Controller, request).await?;
        Error::check(response.error_code, response.error_message.as_deref())
    }

    fn describe_cluster(&self, version: i16, fenced: bool) -> DescribeClusterRequest {
        let request = DescribeClusterRequest::default().with_include_fenced_brokers(fenced && version >= 2);
        // Endpoint type 1 lists the brokers, and 2 the controllers.
        if version == 0 { request } else { request.with_endpoint_type(if self.controllers { 2 } else { 1 }) }
    }

    /// Converts the response, and caches its addresses for later requests.
    fn cache_cluster(&self, response: DescribeClusterResponse) -> Result<Cluster, Error> {
        Error::check(response.error_code, response.error_message.as_deref())?;
        let node = |node: &DescribeClusterBroker| Node {
            id: node.broker_id.0,
            address: (node.host.as_str().into(), u16::try_from(node.port).unwrap_or(0)),
            rack: node.rack.as_ref().map(ToString::to_string),
            fenced: node.is_fenced,
        };
        let nodes: Vec<Node> = response.brokers.iter().map(node).collect();
        self.nodes.lock().clone_from(&nodes);
        Ok(Cluster { id: response.cluster_id.to_string(), controller: response.controller_id.0, nodes })
    }
}
