//! Encodes Fetch responses without copying the records, which stay in memory or in a file.

use bytes::{BufMut, BytesMut};
use ottla_codec::{EncodeError, ErrorCodes, put_varint};
use ottla_net::{Frame, FramePart};
use ottla_replica_manager::{REPAIR_TAG, ReadResult};
use ottla_storage_core::{AbortedTransaction, EpochEnd};
use ottla_types::{ErrorCode, LeaderEpoch, NO_LEADER, NodeId, Offset, TopicId};
use smallvec::SmallVec;

use crate::{
    Throttled,
    fetch_session::PartitionKey,
    gather::{GatherEncoder, put_endpoints},
    handler::IntoFrame,
    topics::leader_hint::LeaderEndpoint,
    topics::topic_key::TopicKey,
};

/// Response to a Fetch request.
#[derive(Clone, Debug, Default)]
pub(crate) struct FetchReply {
    /// Time in milliseconds that the client must wait, because it is above its quota.
    pub(crate) throttle_time_ms: i32,
    /// Top-level error code.
    pub(crate) error: ErrorCode,
    /// Session id; 0 for none.
    pub(crate) session_id: i32,
    /// Partitions by topic, in order.
    pub(crate) topics: Vec<TopicReply>,
    /// Addresses of the leaders that the partitions name in `current_leader` (version 16 on).
    pub(crate) endpoints: Vec<LeaderEndpoint>,
}

/// One topic of the response.
#[derive(Clone, Debug)]
pub(crate) struct TopicReply {
    /// Name (before version 13).
    pub(crate) topic: TopicKey,
    /// Id (version 13 on).
    pub(crate) topic_id: TopicId,
    /// Partitions.
    pub(crate) partitions: Vec<PartitionReply>,
}

/// One partition of the response. Unknown offsets are -1.
#[derive(Clone, Debug)]
pub(crate) struct PartitionReply {
    /// Partition index.
    pub(crate) index: i32,
    /// Error code.
    pub(crate) error: ErrorCode,
    /// High watermark.
    pub(crate) high_watermark: Offset,
    /// Last stable offset.
    pub(crate) last_stable_offset: Offset,
    /// Log start (version 5 on).
    pub(crate) log_start: Offset,
    /// End of the last common epoch, if the reader's log diverges (version 12 on).
    pub(crate) diverging: Option<EpochEnd>,
    /// For a broker that is repairing its replica: the local log start offset, and whether the high watermark
    /// is stale (version 12 on).
    pub(crate) for_repair: Option<(Offset, bool)>,
    /// End offset and epoch of a snapshot to fetch instead (version 12 on). Only for the metadata log.
    pub(crate) snapshot: Option<(Offset, LeaderEpoch)>,
    /// Replica that the consumer should read from instead (version 11 on); -1 for none.
    pub(crate) preferred_replica: NodeId,
    /// Current leader and its epoch, if this broker does not lead (version 12 on).
    pub(crate) current_leader: Option<(NodeId, LeaderEpoch)>,
    /// Aborted transactions; `None` unless the client reads with read_committed.
    pub(crate) aborted: Option<Vec<AbortedTransaction>>,
    /// Records in whole batches.
    pub(crate) records: SmallVec<FramePart, 2>,
}

impl FetchReply {
    /// Returns the response that refuses the whole request.
    #[must_use]
    pub(crate) fn refused(error: ErrorCode) -> Self {
        Self { error, ..Self::empty(0) }
    }

    /// Returns a response without partitions. The session id is 0 for none.
    #[must_use]
    pub(crate) fn empty(session_id: i32) -> Self {
        Self { session_id, ..Self::default() }
    }

    /// Adds a partition to the last topic, or to a new one if the topic differs.
    pub(super) fn add(&mut self, key: PartitionKey, partition: PartitionReply) {
        match self.topics.last_mut() {
            Some(topic) if topic.topic_id == key.topic_id && topic.topic == key.topic => {
                topic.partitions.push(partition);
            }
            _ => self.topics.push(TopicReply {
                topic: key.topic,
                topic_id: key.topic_id,
                partitions: vec![partition],
            }),
        }
    }
}

impl PartitionReply {
    /// Returns the response for a partition that was read, or for an error.
    #[must_use]
    pub(crate) fn of(index: i32, fetched: Result<ReadResult, ErrorCode>) -> Self {
        match fetched {
            // A Kafka follower takes its log start offset from this response.
            Ok(ReadResult { error: error @ ErrorCode::OFFSET_MOVED_TO_TIERED_STORAGE, view, .. }) => Self {
                high_watermark: view.high_watermark,
                log_start: view.log_start,
                ..Self::empty(index, error)
            },
            Ok(fetched) if !fetched.error.is_ok() => Self::empty(index, fetched.error),
            Ok(fetched) => Self {
                high_watermark: fetched.view.high_watermark,
                last_stable_offset: fetched.view.last_stable_offset,
                log_start: fetched.view.log_start,
                diverging: fetched.diverging,
                for_repair: fetched
                    .names_local_start
                    .then_some((fetched.view.local_start, fetched.view.has_stale_high_watermark)),
                aborted: fetched.aborted,
                records: fetched.records,
                ..Self::empty(index, fetched.error)
            },
            Err(error) => Self {
                // As in Kafka, unknown and forbidden partitions have an empty list instead of null.
                aborted: is_unknown_or_forbidden(error).then(Vec::new),
                ..Self::empty(index, error)
            },
        }
    }

    /// Returns a partition without records and offsets.
    #[must_use]
    pub(crate) fn empty(index: i32, error: ErrorCode) -> Self {
        Self {
            index,
            error,
            high_watermark: -1,
            last_stable_offset: -1,
            log_start: -1,
            diverging: None,
            for_repair: None,
            snapshot: None,
            preferred_replica: NO_LEADER,
            current_leader: None,
            aborted: None,
            records: SmallVec::new(),
        }
    }

    /// True if there is no error, diverging epoch or snapshot, so the reader can continue at its offset.
    #[must_use]
    pub(crate) fn is_position_valid(&self) -> bool {
        self.error.is_ok() && self.diverging.is_none() && self.snapshot.is_none()
    }
}

/// True if the partition does not exist, or if the client may not read it.
fn is_unknown_or_forbidden(error: ErrorCode) -> bool {
    matches!(
        error,
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
            | ErrorCode::UNKNOWN_TOPIC_ID
            | ErrorCode::TOPIC_AUTHORIZATION_FAILED
    )
}

/// Fields that only some versions have.
#[derive(Clone, Copy)]
struct VersionFields {
    log_start: bool,
    sessions: bool,
    preferred_replica: bool,
    flexible: bool,
    topic_ids: bool,
    endpoints: bool,
}

impl VersionFields {
    fn of(version: i16) -> Self {
        Self {
            log_start: version >= 5,
            sessions: version >= 7,
            preferred_replica: version >= 11,
            flexible: version >= 12,
            topic_ids: version >= 13,
            endpoints: version >= 16,
        }
    }
}

/// Encodes a response in one version.
struct Encoder {
    fields: VersionFields,
    gather: GatherEncoder,
}

impl ErrorCodes for FetchReply {
    fn error_codes(&self, _: i16, each: &mut dyn FnMut(i16)) {
        each(self.error.0);
        self.topics.iter().flat_map(|topic| &topic.partitions).for_each(|partition| each(partition.error.0));
    }
}

impl Throttled for FetchReply {
    fn throttle_time_ms(&mut self) -> Option<&mut i32> {
        Some(&mut self.throttle_time_ms)
    }
}

impl IntoFrame for FetchReply {
    fn into_frame(self, _: i16, version: i16, correlation_id: i32) -> Result<Frame, EncodeError> {
        let partitions: usize = self.topics.iter().map(|topic| topic.partitions.len()).sum();
        let fields = VersionFields::of(version);
        let capacity = 64 + 64 * self.topics.len() + 80 * partitions;
        let mut encoder =
            Encoder { fields, gather: GatherEncoder::new(correlation_id, fields.flexible, capacity) };
        encoder.response(self);
        encoder.gather.into_frame()
    }
}

impl Encoder {
    fn response(&mut self, reply: FetchReply) {
        self.gather.out.put_i32(reply.throttle_time_ms);
        if self.fields.sessions {
            self.gather.out.put_i16(reply.error.0);
            self.gather.out.put_i32(reply.session_id);
        }
        self.gather.count(reply.topics.len());
        for topic in reply.topics {
            if self.fields.topic_ids {
                self.gather.out.put_slice(topic.topic_id.0.as_bytes());
            } else {
                self.gather.string(&topic.topic);
            }
            self.gather.count(topic.partitions.len());
            for partition in topic.partitions {
                self.partition(partition);
            }
            self.gather.no_tags();
        }
        if self.fields.endpoints && !reply.endpoints.is_empty() {
            self.endpoints(&reply.endpoints);
        } else {
            self.gather.no_tags();
        }
    }

    fn partition(&mut self, partition: PartitionReply) {
        self.gather.out.put_i32(partition.index);
        self.gather.out.put_i16(partition.error.0);
        self.gather.out.put_i64(partition.high_watermark);
        self.gather.out.put_i64(partition.last_stable_offset);
        if self.fields.log_start {
            self.gather.out.put_i64(partition.log_start);
        }
        match &partition.aborted {
            None => self.gather.null(),
            Some(aborted) => {
                self.gather.count(aborted.len());
                for transaction in aborted {
                    self.gather.out.put_i64(transaction.producer_id);
                    self.gather.out.put_i64(transaction.first_offset);
                    self.gather.no_tags();
                }
            }
        }
        if self.fields.preferred_replica {
            self.gather.out.put_i32(partition.preferred_replica);
        }
        self.gather.records(partition.records);
        if self.fields.flexible {
            // Each tagged field is written as its tag, its size and its value. Kafka's three are structs,
            // which end with a 0 for their own number of tagged fields.
            let tags = u32::from(partition.diverging.is_some())
                + u32::from(partition.current_leader.is_some())
                + u32::from(partition.snapshot.is_some())
                + u32::from(partition.for_repair.is_some());
            put_varint(&mut self.gather.out, tags);
            if let Some(end) = partition.diverging {
                self.gather.out.put_slice(&[0, 13]); // tag, size
                self.gather.out.put_i32(end.epoch);
                self.gather.out.put_i64(end.end_offset);
                self.gather.out.put_u8(0);
            }
            if let Some((leader, epoch)) = partition.current_leader {
                self.gather.out.put_slice(&[1, 9]);
                self.gather.out.put_i32(leader);
                self.gather.out.put_i32(epoch);
                self.gather.out.put_u8(0);
            }
            if let Some((end_offset, epoch)) = partition.snapshot {
                self.gather.out.put_slice(&[2, 13]);
                self.gather.out.put_i64(end_offset);
                self.gather.out.put_i32(epoch);
                self.gather.out.put_u8(0);
            }
            if let Some((start, is_stale)) = partition.for_repair {
                put_varint(&mut self.gather.out, REPAIR_TAG.unsigned_abs());
                self.gather.out.put_u8(9); // size
                self.gather.out.put_i64(start);
                self.gather.out.put_u8(is_stale.into());
            }
        }
    }

    fn endpoints(&mut self, endpoints: &[LeaderEndpoint]) {
        let mut encoded = BytesMut::new();
        put_endpoints(&mut encoded, endpoints);
        self.gather.out.put_slice(&[1, 0]); // one tag, tag 0
        put_varint(&mut self.gather.out, encoded.len() as u32);
        self.gather.out.put_slice(&encoded);
    }
}
