//! ListOffsets (2), versions 1–11: offsets by timestamp.
//!
//! For a timestamp, the response has the first record at or after that time, even if the record is inside a
//! compressed batch. Offset and timestamp are -1 if there is no such record. Negative timestamps have special
//! meanings:
//! - -1: the end of the log, that is the high watermark, or the last stable offset for read_committed;
//! - -2: the log start offset;
//! - -3: the record with the largest timestamp (KIP-734);
//! - -4: the local log start offset (KIP-405), which is the same as -2 without remote storage;
//! - -5: the last offset in remote storage (KIP-1005);
//! - -6: the first offset that is not yet in remote storage (KIP-1023). Without remote storage, -5 and -6
//!   find nothing.
//!
//! A negative timestamp that the request's version does not support gets UNSUPPORTED_VERSION. A partition
//! that is named twice gets INVALID_REQUEST. With the replica id -2, a follower answers from its own log.
//!
//! Versions: 2 adds the isolation level; 4 leader epochs (KIP-320); 5 OFFSET_NOT_AVAILABLE; 6 is flexible; 7,
//! 8, 9 and 11 add the timestamps `-3` to `-6`; 10 adds a timeout for remote storage (KIP-1075), which
//! defaults to `remote.list.offsets.request.timeout.ms`. Partitions that are still waiting for remote storage
//! or for memory when it expires get REQUEST_TIMED_OUT.

mod memory;
mod searches;

use std::collections::HashSet;

use ottla_codec::messages::{
    list_offsets_request::ListOffsetsPartition,
    list_offsets_response::{ListOffsetsPartitionResponse, ListOffsetsTopicResponse},
};
use ottla_config::MemoryPool;
use ottla_replica_manager::{Isolation, OffsetQuery, TimestampAndOffset};
use tokio::time::Instant;

use self::{
    memory::SearchMemory,
    searches::{Search, Searches},
};
use crate::{Services, prelude::*, repeats::merge_repeats, topics::topic_ref::TopicRef};

/// Serves ListOffsets.
pub(crate) struct ListOffsets {
    replicas: Arc<ReplicaManager>,
    /// Used to tell unknown partitions from those that are hosted by other brokers.
    image: Arc<ImageCell>,
    memory: Arc<SearchMemory>,
}

impl Handler for ListOffsets {
    type Request = ListOffsetsRequest;
    type Response = ListOffsetsResponse;
    const VERSIONS: RangeInclusive<i16> = 1..=11;

    /// A search by timestamp is `WorkClass::Long`, because it may read a lot from disk. A request that is too
    /// large to decode here is assumed to contain one.
    fn work(&self, request: RawRequest<'_>) -> WorkClass {
        let Some((request, version)) = request.decode_if_small::<ListOffsetsRequest>() else {
            return WorkClass::Long;
        };
        let searches =
            |partition: &ListOffsetsPartition| query(partition.timestamp, version).is_some_and(is_search);
        if request.topics.iter().flat_map(|topic| &topic.partitions).any(searches) {
            WorkClass::Long
        } else {
            WorkClass::Query
        }
    }

    fn authorize(&self, ctx: &RequestContext, request: &mut Self::Request) -> Authorization<Self::Response> {
        // Brokers use this API to compute the lag of share groups. Unlike in Kafka, they need no permission
        // on the topics.
        if ctx.is_broker() {
            return Authorization::Pass;
        }
        let topics = &mut request.topics;
        let denied = ctx.take_denied(Operation::Describe, topics, |topic| Resource::topic(&topic.name));
        Authorization::without(denied, |response: &mut ListOffsetsResponse, denied| {
            let denied = ListOffsetsRequest::default().with_topics(denied);
            response.topics.extend(refuse_all(denied, ErrorCode::TOPIC_AUTHORIZATION_FAILED).topics);
        })
    }

    fn handle(&self, ctx: &RequestContext, request: Self::Request) -> Reply<Self::Response> {
        let version = ctx.api_version;
        if !(0..=1).contains(&request.isolation_level) {
            return Reply::Now(refuse_all(request, ErrorCode::UNKNOWN_SERVER_ERROR));
        }
        let timeout_ms = match request.timeout_ms {
            ..=0 => self.replicas.config().remote.list_offsets_timeout_ms,
            requested_ms => requested_ms.into(),
        };
        let (response, searches) = self.prepare_response(request, version);
        if searches.is_empty() {
            return Reply::Now(response);
        }
        let deadline = Instant::now() + Duration::from_millis(timeout_ms.unsigned_abs().min(MAX_WAIT_MS));
        Searches { ctx: ctx.clone(), response, deadline }.run(searches, &self.memory)
    }
}

/// Upper limit in milliseconds on the wait for remote storage or memory, regardless of the timeout.
const MAX_WAIT_MS: u64 = i32::MAX as u64;

impl ListOffsets {
    pub(crate) fn new(services: &Services) -> Self {
        let pool = MemoryPool::Decompression;
        let memory = SearchMemory::new(services.config.memory.of(pool));
        services.metrics.memory.add(pool.name(), &memory, SearchMemory::used);
        Self { replicas: services.replicas.clone(), image: services.image.clone(), memory }
    }

    /// Answers the partitions that need no search by timestamp, and returns the searches for the others.
    fn prepare_response(
        &self,
        request: ListOffsetsRequest,
        version: i16,
    ) -> (ListOffsetsResponse, Vec<Search>) {
        // The replica id is -1 for a consumer and -2 for a debugging client. Isolation level 1 is
        // read_committed.
        let isolation = match (request.replica_id.0, request.isolation_level) {
            (-1, 1) => Isolation::Committed,
            (-1, _) => Isolation::Uncommitted,
            (-2, _) => Isolation::AnyReplica,
            _ => Isolation::Replica,
        };
        // As in Kafka, the response has each topic once, and no topic without partitions.
        let topics = merge_repeats(
            request.topics.into_iter().filter(|topic| !topic.partitions.is_empty()),
            |topic| topic.name.clone(),
            |first, repeat| first.partitions.extend(repeat.partitions),
        );
        let mut searches = Vec::new();
        let topics = topics.into_iter().enumerate().map(|(topic_index, topic)| {
            let hosted = self.replicas.topic(&topic.name);
            let duplicates = named_twice(&topic.partitions);
            let mut reported_duplicates = HashSet::new();
            let mut partitions = Vec::with_capacity(topic.partitions.len());
            for partition in topic.partitions {
                let index = partition.partition_index;
                let result = if duplicates.contains(&index) {
                    if !reported_duplicates.insert(index) {
                        continue;
                    }
                    Err(ErrorCode::INVALID_REQUEST)
                } else if let Some(query) = query(partition.timestamp, version) {
                    match hosted.as_ref().and_then(|hosted| hosted.partition(index)) {
                        Some(replica) if is_search(query) => {
                            let response_index = (topic_index, partitions.len());
                            let leader_epoch = partition.current_leader_epoch;
                            let replica = Arc::clone(replica);
                            searches.push(Search { response_index, replica, query, isolation, leader_epoch });
                            // A placeholder, which the search replaces if it finishes in time.
                            Err(ErrorCode::REQUEST_TIMED_OUT)
                        }
                        Some(replica) => {
                            replica.list_offset(query, isolation, partition.current_leader_epoch)
                        }
                        None => Err(TopicRef::Name(&topic.name).not_hosted_error(&self.image.load(), index)),
                    }
                } else {
                    Err(ErrorCode::UNSUPPORTED_VERSION)
                };
                partitions.push(partition_response(index, result, version));
            }
            ListOffsetsTopicResponse::default().with_name(topic.name).with_partitions(partitions)
        });
        (ListOffsetsResponse::default().with_topics(topics.collect()), searches)
    }
}

/// Returns the meaning of a timestamp, `None` if the version does not support it.
fn query(timestamp: i64, version: i16) -> Option<OffsetQuery> {
    match timestamp {
        0.. => Some(OffsetQuery::At(timestamp)),
        -1 => Some(OffsetQuery::Latest),
        -2 => Some(OffsetQuery::Earliest),
        -3 if version >= 7 => Some(OffsetQuery::MaxTimestamp),
        -4 if version >= 8 => Some(OffsetQuery::EarliestLocal),
        -5 if version >= 9 => Some(OffsetQuery::LatestTiered),
        -6 if version >= 11 => Some(OffsetQuery::EarliestPendingUpload),
        _ => None,
    }
}

/// True if the query needs a search by timestamp.
fn is_search(query: OffsetQuery) -> bool {
    matches!(query, OffsetQuery::At(_) | OffsetQuery::MaxTimestamp)
}

fn partition_response(
    index: i32,
    found: Result<TimestampAndOffset, ErrorCode>,
    version: i16,
) -> ListOffsetsPartitionResponse {
    let (found, code) = match found {
        Ok(found) => (found, ErrorCode::NONE),
        Err(ErrorCode::OFFSET_NOT_AVAILABLE) if !knows_offset_not_available(version) => {
            (TimestampAndOffset::NONE, ErrorCode::LEADER_NOT_AVAILABLE)
        }
        Err(code) => (TimestampAndOffset::NONE, code),
    };
    let mut partition = ListOffsetsPartitionResponse::default()
        .with_partition_index(index)
        .with_error_code(code.0)
        .with_timestamp(found.timestamp)
        .with_offset(found.offset);
    if has_leader_epoch(version) {
        partition.leader_epoch = found.leader_epoch;
    }
    partition
}

fn knows_offset_not_available(version: i16) -> bool {
    version >= 5
}

fn has_leader_epoch(version: i16) -> bool {
    version >= 4
}

/// Returns the partitions that a request names more than once.
fn named_twice(partitions: &[ListOffsetsPartition]) -> HashSet<i32> {
    let mut seen = HashSet::new();
    let indexes = partitions.iter().map(|partition| partition.partition_index);
    indexes.filter(|index| !seen.insert(*index)).collect()
}

/// Returns the same error for all partitions. They are built as for the newest version (`i16::MAX`), so that
/// the code is not translated.
fn refuse_all(request: ListOffsetsRequest, code: ErrorCode) -> ListOffsetsResponse {
    let topics = request.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| {
            partition_response(partition.partition_index, Err(code), i16::MAX).with_leader_epoch(-1)
        });
        let partitions = partitions.collect();
        ListOffsetsTopicResponse::default().with_name(topic.name).with_partitions(partitions)
    });
    ListOffsetsResponse::default().with_topics(topics.collect())
}
