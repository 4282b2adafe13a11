//! OffsetForLeaderEpoch (23), versions 2–4 (KIP-101, KIP-279, KIP-320).
//!
//! Returns the end offset of a leader epoch in the leader's log. After a leader change, consumers use it to
//! detect log truncation, whereas followers get this offset from Fetch. The response has the largest epoch
//! that is not above the requested one, or -1 if there is none.
//!
//! Versions: 3 adds the replica id, which changes nothing; 4 is flexible.

use ottla_codec::messages::{
    offset_for_leader_epoch_request::{OffsetForLeaderPartition, OffsetForLeaderTopic},
    offset_for_leader_epoch_response::{EpochEndOffset, OffsetForLeaderTopicResult},
};
use ottla_replica_manager::HostedTopic;
use ottla_storage_core::EpochEnd;

use crate::{prelude::*, topics::topic_ref::TopicRef};

pub(crate) struct OffsetForLeaderEpoch {
    pub(crate) replicas: Arc<ReplicaManager>,
    pub(crate) image: Arc<ImageCell>,
}

impl OffsetForLeaderEpoch {
    /// Returns the end of the requested epoch, if this broker leads the partition in the client's current
    /// leader epoch.
    fn epoch_end(
        &self,
        hosted: Option<&HostedTopic>,
        topic: &str,
        requested: &OffsetForLeaderPartition,
    ) -> Result<EpochEnd, ErrorCode> {
        let Some(replica) = hosted.and_then(|hosted| hosted.partition(requested.partition)) else {
            return Err(TopicRef::Name(topic).not_hosted_error(&self.image.load(), requested.partition));
        };
        let view = replica.view();
        // Unlike in Fetch, only -1 stands for "no epoch" here.
        if requested.current_leader_epoch < -1 {
            return Err(ErrorCode::FENCED_LEADER_EPOCH);
        }
        view.check_epoch(requested.current_leader_epoch)?;
        if !view.is_leader {
            return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        }
        Ok(replica.end_of_epoch(requested.leader_epoch))
    }
}

impl Handler for OffsetForLeaderEpoch {
    type Request = OffsetForLeaderEpochRequest;
    type Response = OffsetForLeaderEpochResponse;
    const VERSIONS: RangeInclusive<i16> = 2..=4;
    const IS_LINEAR: bool = true;

    fn authorize(&self, ctx: &RequestContext, request: &mut Self::Request) -> Authorization<Self::Response> {
        if ctx.would_allow(Operation::ClusterAction, Resource::CLUSTER) {
            return Authorization::Pass;
        }
        let topics = &mut request.topics;
        let denied = ctx.take_denied(Operation::Describe, topics, |topic| Resource::topic(&topic.topic));
        Authorization::without(denied, |response: &mut OffsetForLeaderEpochResponse, denied| {
            let code = ErrorCode::TOPIC_AUTHORIZATION_FAILED;
            response.topics.extend(denied.iter().map(|topic| topic_response(topic, |_| Err(code))));
        })
    }

    fn handle(&self, _: &RequestContext, request: Self::Request) -> Reply<Self::Response> {
        let topics = request.topics.iter().map(|topic| {
            let hosted = self.replicas.topic(&topic.topic);
            topic_response(topic, |requested| self.epoch_end(hosted.as_deref(), &topic.topic, requested))
        });
        Reply::Now(OffsetForLeaderEpochResponse::default().with_topics(topics.collect()))
    }
}

fn topic_response(
    topic: &OffsetForLeaderTopic,
    epoch_end: impl Fn(&OffsetForLeaderPartition) -> Result<EpochEnd, ErrorCode>,
) -> OffsetForLeaderTopicResult {
    let partitions = topic.partitions.iter().map(|requested| {
        let result = EpochEndOffset::default().with_partition(requested.partition);
        match epoch_end(requested) {
            Ok(end) => result.with_leader_epoch(end.epoch).with_end_offset(end.end_offset),
            Err(code) => result.with_error_code(code.0),
        }
    });
    OffsetForLeaderTopicResult::default()
        .with_topic(topic.topic.clone())
        .with_partitions(partitions.collect())
}
