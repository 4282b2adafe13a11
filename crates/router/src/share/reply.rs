//! The responses of ShareFetch and ShareAcknowledge. They share one type, because the former is essentially
//! the latter plus records.

use std::collections::BTreeMap;

use bytes::BufMut;
use ottla_codec::{EncodeError, ErrorCodes};
use ottla_net::Frame;
use ottla_share_manager::PartitionDelivery;
use ottla_types::LeaderEpoch;

use crate::{
    Throttled,
    gather::{GatherEncoder, put_compact, put_endpoints},
    handler::IntoFrame,
    prelude::*,
    topics::leader_hint::{LeaderEndpoint, leader_hint},
};

/// The response of ShareFetch if `FETCH`, else of ShareAcknowledge.
#[derive(Clone, Debug, Default)]
pub(crate) struct ShareReply<const FETCH: bool> {
    pub(crate) throttle_time_ms: i32,
    /// Error of the whole request.
    error: ErrorCode,
    lock_ms: i32,
    partitions: BTreeMap<TopicPartitionId, PartitionReply>,
    endpoints: Vec<LeaderEndpoint>,
}

/// One partition of a response.
#[derive(Clone, Debug, Default)]
pub(crate) struct PartitionReply {
    pub(crate) delivered: PartitionDelivery,
    /// The error of the acknowledgements.
    pub(crate) acknowledge_error: Option<ApiError>,
    /// The current leader and its epoch if the error is NOT_LEADER_OR_FOLLOWER. Otherwise zeros, as in Kafka.
    leader: (NodeId, LeaderEpoch),
}

impl PartitionReply {
    /// Returns the error of the fetch and the error of the acknowledgements.
    fn errors(&self) -> [ErrorCode; 2] {
        [
            self.delivered.error,
            self.acknowledge_error.as_ref().map_or(ErrorCode::NONE, |refusal| refusal.code),
        ]
    }
}

impl<const FETCH: bool> ShareReply<FETCH> {
    pub(crate) fn new(lock_ms: i32) -> Self {
        Self { lock_ms, ..Self::default() }
    }

    pub(crate) fn refused(error: ErrorCode) -> Self {
        Self { error, ..Self::default() }
    }

    /// Returns a partition, after adding it if necessary.
    pub(crate) fn partition(&mut self, id: TopicPartitionId) -> &mut PartitionReply {
        self.partitions.entry(id).or_default()
    }

    /// Returns each partition with its error code: that of the fetch for ShareFetch, and that of the
    /// acknowledgements for ShareAcknowledge.
    pub(crate) fn errors(&self) -> impl Iterator<Item = (TopicPartitionId, ErrorCode)> {
        self.partitions.iter().map(|(id, partition)| (*id, partition.errors()[usize::from(!FETCH)]))
    }

    /// Adds the leaders of the partitions that this broker does not lead (KIP-951).
    pub(crate) fn with_leaders(mut self, image: &Image, listener: &str) -> Self {
        for (id, partition) in &mut self.partitions {
            let topic = partition
                .errors()
                .contains(&ErrorCode::NOT_LEADER_OR_FOLLOWER)
                .then(|| image.topic_by_id(id.topic));
            let Some(topic) = topic else { continue };
            let hint = topic.and_then(|topic| leader_hint(image, topic, id.partition, listener));
            let (leader, endpoint) = hint.unwrap_or(((-1, -1), None));
            partition.leader = leader;
            let endpoint = endpoint.filter(|new| self.endpoints.iter().all(|known| known.node != new.node));
            self.endpoints.extend(endpoint);
        }
        self
    }

    /// Encodes one partition. The response is encoded by hand, so that the records are not copied.
    fn put_partition(gather: &mut GatherEncoder, index: i32, partition: PartitionReply) {
        let [error, refusal] = partition.errors();
        gather.out.put_i32(index);
        if FETCH {
            gather.out.put_i16(error.0);
            gather.null();
        }
        gather.out.put_i16(refusal.0);
        put_compact(
            &mut gather.out,
            partition.acknowledge_error.as_ref().and_then(|refusal| refusal.message.as_deref()),
        );
        gather.out.put_i32(partition.leader.0);
        gather.out.put_i32(partition.leader.1);
        gather.no_tags();
        if FETCH {
            gather.records(partition.delivered.records);
            gather.count(partition.delivered.acquired.len());
            for acquired in partition.delivered.acquired {
                gather.out.put_i64(acquired.offsets.start);
                gather.out.put_i64(acquired.offsets.end - 1);
                gather.out.put_i16(acquired.delivery_count);
                gather.no_tags();
            }
        }
        gather.no_tags();
    }
}

impl<const FETCH: bool> IntoFrame for ShareReply<FETCH> {
    fn into_frame(self, _: i16, version: i16, correlation_id: i32) -> Result<Frame, EncodeError> {
        let mut gather = GatherEncoder::new(correlation_id, true, 64 + 64 * self.partitions.len());
        gather.out.put_i32(self.throttle_time_ms);
        gather.out.put_i16(self.error.0);
        gather.null();
        if FETCH || version >= 2 {
            gather.out.put_i32(self.lock_ms);
        }
        let mut partitions: Vec<_> = self.partitions.into_iter().collect();
        let same_topic = |a: &(TopicPartitionId, _), b: &(TopicPartitionId, _)| a.0.topic == b.0.topic;
        gather.count(partitions.chunk_by(same_topic).count());
        for topic in partitions.chunk_by_mut(same_topic) {
            gather.out.put_slice(topic[0].0.topic.0.as_bytes());
            gather.count(topic.len());
            for (id, partition) in topic {
                Self::put_partition(&mut gather, id.partition, std::mem::take(partition));
            }
            gather.no_tags();
        }
        put_endpoints(&mut gather.out, &self.endpoints);
        gather.no_tags();
        gather.into_frame()
    }
}

impl<const FETCH: bool> ErrorCodes for ShareReply<FETCH> {
    fn error_codes(&self, _: i16, each: &mut dyn FnMut(i16)) {
        each(self.error.0);
        self.errors().for_each(|(_, code)| each(code.0));
    }
}

impl<const FETCH: bool> Throttled for ShareReply<FETCH> {
    fn throttle_time_ms(&mut self) -> Option<&mut i32> {
        Some(&mut self.throttle_time_ms)
    }
}
