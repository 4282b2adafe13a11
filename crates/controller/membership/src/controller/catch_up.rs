//! Waits until this node has applied a change that the active controller has confirmed.
//!
//! A client should see its own change on the node that forwarded it, but the controller's response does not
//! contain the change's offset in the metadata log. This node therefore requests the log's high watermark,
//! which is above the change, and waits until its image has every record below that offset.

use std::{sync::Arc, time::Duration};

use futures::{FutureExt, future::BoxFuture};
use ottla_codec::messages::{
    DescribeQuorumRequest, DescribeQuorumResponse, TopicName,
    describe_quorum_request::{PartitionData, TopicData},
};
use ottla_metadata::ImageCell;
use ottla_net::peer::PeerError;
use ottla_types::{ErrorCode, METADATA_TOPIC, Offset};
use tokio::time::{sleep, timeout};
use tracing::debug;

use super::{
    ActiveController, Channel,
    active::{Inner, RETRY},
    retry::RetryState,
};

/// Maximum wait for a change to be replicated to this node. After that, the client gets its response even
/// though this node's image lacks the change.
const REPLICATION_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum wait for this node to apply a forwarded change once it has been replicated here. It is shorter
/// than the timeouts of clients, so that they can still change the cluster through a broker whose disk hangs.
const APPLY_TIMEOUT: Duration = Duration::from_secs(20);

impl ActiveController {
    /// Waits until this node's image has everything that is committed now. Returns false if the controller
    /// refuses to report its high watermark. The caller must apply a timeout.
    ///
    /// A deposed controller may keep responding until the quorum's timeouts expire, and its high watermark
    /// then does not cover the newest records.
    pub async fn catch_up(&self) -> bool {
        self.0.reach_high_watermark(&self.0.access.image).await
    }
}

impl Inner {
    /// Waits until `image` has all records below the controller's high watermark. False if that is unknown.
    async fn reach_high_watermark(&self, image: &Arc<ImageCell>) -> bool {
        let own = || self.active_quorum().map(|quorum| quorum.status().borrow().high_watermark);
        let Some(end) = self.high_watermark().await.or_else(own) else { return false };
        image.watch().until(|image| image.position.offset + 1 >= end).await;
        true
    }

    /// Waits until this node has applied all the committed records that it has received so far. This includes
    /// a change made by the local controller, which publishes the records before it responds.
    pub(super) fn apply_newest(&self) -> BoxFuture<'_, ()> {
        let offset = self.access.newest.load().position.offset;
        let mut applied = self.access.image.watch();
        async move { drop(applied.until(|image| image.position.offset >= offset).await) }.boxed()
    }

    /// Waits until this node's image has everything that is committed now. Boxed, so that all request types
    /// share the code.
    pub(super) fn catch_up(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let has_arrived =
                timeout(REPLICATION_TIMEOUT, self.reach_high_watermark(&self.access.newest)).await.is_ok();
            if !has_arrived || timeout(APPLY_TIMEOUT, self.apply_newest()).await.is_err() {
                self.access.metrics.catch_up_timeouts.add(1);
                debug!("Answering a change before this node has applied it: its image lags");
            }
        })
    }

    /// Requests the high watermark of the metadata log from the active controller. Returns `None` if the
    /// controller refuses, or if this node is the active controller and so has every committed record.
    async fn high_watermark(&self) -> Option<Offset> {
        while self.active_quorum().is_none() {
            let leader = self.access.leader.borrow().clone();
            if let Some(at) = leader.filter(|at| at.id != self.access.node_id) {
                let peer = self.connection(Channel::Clients, &at);
                let mut retry = RetryState::new(self, Channel::Clients);
                let response = tokio::select! {
                    response = peer.request(0..=2, |_| describe_quorum()) => response,
                    () = retry.wait_until_replaced(at.id) => continue,
                };
                match response.map(|(_, response)| high_watermark_in(&response)) {
                    Ok(Ok(end)) => return Some(end),
                    Ok(Err(code)) if code != ErrorCode::NOT_LEADER_OR_FOLLOWER => {
                        debug!("Node {} refuses to describe the metadata quorum: {code}", at.id);
                        return None;
                    }
                    Err(PeerError::Unsupported { .. }) => return None,
                    // Another controller is active by now, or will be soon.
                    Ok(Err(_)) | Err(_) => {}
                }
            }
            sleep(RETRY).await;
        }
        None
    }
}

/// Returns the request for the state of the metadata quorum.
pub(crate) fn describe_quorum() -> DescribeQuorumRequest {
    let topic = TopicData::default()
        .with_topic_name(TopicName(METADATA_TOPIC.into()))
        .with_partitions(vec![PartitionData::default()]);
    DescribeQuorumRequest::default().with_topics(vec![topic])
}

/// Extracts the high watermark of the metadata log from a response.
fn high_watermark_in(response: &DescribeQuorumResponse) -> Result<Offset, ErrorCode> {
    let partition = response.topics.first().and_then(|topic| topic.partitions.first());
    match (ErrorCode(response.error_code), partition) {
        // A newly elected Kafka controller does not know its high watermark yet.
        (ErrorCode::NONE, Some(partition)) if partition.error_code == 0 && partition.high_watermark < 0 => {
            Err(ErrorCode::NOT_LEADER_OR_FOLLOWER)
        }
        (ErrorCode::NONE, Some(partition)) if partition.error_code == 0 => Ok(partition.high_watermark),
        (ErrorCode::NONE, Some(partition)) => Err(ErrorCode(partition.error_code)),
        (ErrorCode::NONE, None) => Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
        (code, _) => Err(code),
    }
}

#[cfg(test)]
mod tests {
    use ottla_codec::messages::describe_quorum_response as response;

    use super::*;

    #[test]
    fn reads_the_high_watermark_unless_refused() {
        let response = |of_all: i16, of_one: i16| {
            let partition =
                response::PartitionData::default().with_error_code(of_one).with_high_watermark(906);
            let topic = response::TopicData::default().with_partitions(vec![partition]);
            DescribeQuorumResponse::default().with_error_code(of_all).with_topics(vec![topic])
        };
        assert_eq!(high_watermark_in(&response(0, 0)), Ok(906));
        assert_eq!(high_watermark_in(&response(0, 6)), Err(ErrorCode::NOT_LEADER_OR_FOLLOWER));
        assert_eq!(high_watermark_in(&response(31, 0)), Err(ErrorCode::CLUSTER_AUTHORIZATION_FAILED));
        let mut early = response(0, 0);
        early.topics[0].partitions[0].high_watermark = -1;
        assert_eq!(high_watermark_in(&early), Err(ErrorCode::NOT_LEADER_OR_FOLLOWER));
        let none = DescribeQuorumResponse::default();
        assert_eq!(high_watermark_in(&none), Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION));
    }
}
