//! Reads the partitions of a Fetch request within its size limits, and decides whether the request must wait
//! for more records ([`can_complete`]).
//!
//! The Fetch handler calls [`FetchContext::read`] when the request arrives, and again after each wait.
//! Besides reading records, this has several effects:
//!
//! - A follower's fetch offset is reported to the leader, which may advance the high watermark.
//! - A consumer that should read from a replica in its rack gets that replica's id instead of records
//!   (KIP-392).
//! - A fetch session is subscribed to each replica before the read, so that it learns of all later changes.
//!   It need not read a *settled* partition again until the replica reports such a change.
//!
//! A consumer's backlog read, which is a read of records that were not written recently, delays the response
//! so that it does not slow down producers ([`schedule_pauses`]).

use ottla_net::blocking::TimeSlice;
use ottla_replica_manager::{
    FetchIsolation, FetchPosition, FollowerFetch, HostedTopic, ReadRequest, ReadResult, Replica,
};

use super::{
    FetchContext, FetchParams,
    preferred::{self, Follower, PreferredReplica},
};
use crate::{
    fetch_session::{ChangeWatch, Mode, PartitionKey, PartitionRequest},
    prelude::*,
    topics::{
        topic_key::TopicKey,
        topic_ref::{TopicRef, not_hosted_error},
    },
};

/// The read result for one partition. `replica` is `None` if this broker does not have the partition.
pub(super) struct PartitionRead {
    pub(super) replica: Option<Arc<Replica>>,
    pub(super) fetched: Result<ReadResult, ErrorCode>,
    /// Replica that the consumer should read from instead.
    pub(super) preferred: Option<NodeId>,
    /// True if reading the partition again returns nothing new until the partition changes.
    pub(super) settled: bool,
    /// True if more records are available to the reader, but a size limit ended the read.
    has_more: bool,
}

impl PartitionRead {
    pub(super) fn new(replica: Option<Arc<Replica>>, fetched: Result<ReadResult, ErrorCode>) -> Self {
        Self { replica, fetched, preferred: None, settled: false, has_more: false }
    }
}

impl FetchContext {
    /// Reads the requested partitions, within the size limits. Those that are not `allowed` get an error,
    /// which keeps the request from waiting. Only the first read of a request records the follower's
    /// progress.
    pub(super) fn read(
        &self,
        requested: &[PartitionRequest],
        allowed: Option<&[Result<(), ErrorCode>]>,
        params: &FetchParams,
        watched: Option<&ChangeWatch>,
    ) -> Vec<PartitionRead> {
        let mut remaining_bytes = params.max_bytes;
        let mut has_records = false;

        let mut topic: Option<(TopicId, TopicKey, Option<Arc<HostedTopic>>)> = None;
        let mut reads = Vec::with_capacity(requested.len());
        TimeSlice::begin().for_each(requested.iter().enumerate(), |(at, one)| {
            let key = &one.key;
            if let Some(Err(code)) = allowed.map(|allowed| allowed[at]) {
                let code = if code == ErrorCode::UNKNOWN_TOPIC_ID {
                    self.missing_partition_error(key, params)
                } else {
                    code
                };
                return reads.push(PartitionRead::new(None, Err(code)));
            }
            // Partitions of one topic are usually adjacent, so they share one lookup.
            if !topic.as_ref().is_some_and(|(id, name, _)| *id == key.topic_id && *name == key.topic) {
                let hosted = params.topic(key).hosted(&self.replicas);
                topic = Some((key.topic_id, key.topic.clone(), hosted));
            }
            let hosted = topic.as_ref().and_then(|(_, _, hosted)| hosted.as_ref());
            let one = match hosted.and_then(|hosted| hosted.partition(key.partition)) {
                Some(replica) => {
                    if let Some(watched) = watched {
                        replica.subscribe(&watched.changes, watched.slots[at], watched.cursor);
                    }
                    self.read_one(replica, one, params, remaining_bytes, !has_records)
                }
                None => PartitionRead::new(None, Err(self.missing_partition_error(key, params))),
            };
            if !params.has_waited
                && let Some(replica) = &one.replica
            {
                replica.count_read(one.fetched.as_ref().map_or_else(|code| *code, |fetched| fetched.error));
            }
            if let Ok(fetched) = &one.fetched {
                remaining_bytes = remaining_bytes.saturating_sub(fetched.bytes);
                has_records |= fetched.bytes > 0;
            }
            reads.push(one);
        });
        reads
    }

    /// Reads one partition, and reports a follower's progress to the leader. `remaining_bytes` is the number
    /// of bytes left in the response. `is_first` is true if the response has no records yet, so that a batch
    /// may exceed the limits.
    pub(super) fn read_one(
        &self,
        replica: &Arc<Replica>,
        requested: &PartitionRequest,
        params: &FetchParams,
        remaining_bytes: usize,
        is_first: bool,
    ) -> PartitionRead {
        let held = Some(Arc::clone(replica));
        if let FetchIsolation::Follower(broker) = params.reader
            && let Err(code) = check_follower(replica, broker, requested, params)
        {
            return PartitionRead::new(held, Err(code));
        }
        let preference = self.preference(replica, requested, params);
        let preferred = preference.replica();
        let is_throttled = match params.reader {
            FetchIsolation::Follower(broker) => self.replicas.is_throttled(replica, broker),
            FetchIsolation::Uncommitted | FetchIsolation::Committed => false,
        };
        let omits_records = preferred.is_some() || is_throttled;
        let request = ReadRequest {
            position: FetchPosition {
                from: requested.fetch_offset,
                current_leader_epoch: requested.current_leader_epoch,
                last_fetched_epoch: requested.last_fetched_epoch,
                leader_only: params.leader_only
                    || self.is_out_of_sync_read_replica(replica, requested, params),
            },
            // A consumer that should read elsewhere gets no records. Neither does a throttled follower
            // (KIP-73).
            max_bytes: if omits_records {
                0
            } else {
                usize::try_from(requested.max_bytes).unwrap_or(0).min(remaining_bytes)
            },
            at_least_one_batch: is_first && !omits_records,
            reader: params.reader,
        };
        let mut fetched = replica.read(&request);
        if params.is_repair && is_first {
            replica.serve_repair(requested.fetch_offset, request.max_bytes, &mut fetched);
            fetched.names_local_start = true;
        }
        if let FetchIsolation::Follower(broker) = params.reader
            && !params.has_waited
            && !fetched.is_final()
        {
            let fetch = FollowerFetch {
                broker,
                broker_epoch: params.broker_epoch,
                offset: requested.fetch_offset,
                log_start: requested.log_start,
            };
            self.replicas.follower_fetched(replica, fetched.view.leader_epoch, fetch);
        }
        if fetched.is_final() {
            return PartitionRead::new(held, Ok(fetched));
        }
        let bound = params.reader.bound(&fetched.view);
        // A partition is settled only if the reader is at its end. In addition, a follower must be in sync,
        // because its next fetch may otherwise change the ISR, and a consumer must not be waiting for a
        // replica in its rack.
        let settled = match params.reader {
            FetchIsolation::Follower(broker) => {
                requested.fetch_offset == bound && replica.is_follower_caught_up(broker)
            }
            FetchIsolation::Uncommitted | FetchIsolation::Committed => {
                requested.fetch_offset >= bound && preference == PreferredReplica::Here
            }
        };
        let has_more =
            !omits_records && !fetched.is_loading && fetched.end.max(requested.fetch_offset) < bound;
        PartitionRead { replica: held, fetched: Ok(fetched), preferred, settled, has_more }
    }

    /// True if the consumer fetches by rack and this follower has left the ISR. The follower may never
    /// receive more records, and only an error makes the consumer go back to the leader.
    fn is_out_of_sync_read_replica(
        &self,
        replica: &Replica,
        requested: &PartitionRequest,
        params: &FetchParams,
    ) -> bool {
        if params.rack.is_none() || replica.view().is_leader {
            return false;
        }
        let image = self.replicas.image();
        let topic = params.topic(&requested.key).find(&image).ok();
        let partition = topic.and_then(|topic| topic.partition(requested.key.partition));
        partition.is_some_and(|partition| !partition.is_in_sync(self.replicas.node()))
    }

    /// Returns the replica that a consumer should read from.
    fn preference(
        &self,
        replica: &Replica,
        requested: &PartitionRequest,
        params: &FetchParams,
    ) -> PreferredReplica {
        let Some(rack) = &params.rack else { return PreferredReplica::Here };
        if !replica.view().is_leader {
            return PreferredReplica::Here;
        }
        let image = self.replicas.image();
        let rack_of = |id| {
            let broker = image.broker(id).filter(|broker| !broker.fenced)?;
            broker.listener(&params.listener).and(broker.rack.as_deref())
        };
        let in_sync = replica.in_sync_followers().into_iter().map(|follower| Follower {
            id: follower.broker,
            log: follower.log_start..=follower.log_end,
            caught_up: follower.last_caught_up,
        });
        preferred::choose(rack.as_str(), self.replicas.node(), in_sync, requested.fetch_offset, rack_of)
    }

    /// Returns the error for a partition that this broker does not have.
    pub(super) fn missing_partition_error(&self, key: &PartitionKey, params: &FetchParams) -> ErrorCode {
        let image = self.replicas.image();
        match params.topic(key).find(&image) {
            Ok(topic) => not_hosted_error(topic, key.partition),
            Err(_) if params.uses_ids && (!params.has_waited || params.mode.session().is_some()) => {
                self.unknown_id(&image, key, &params.mode)
            }
            // The topic existed when the request arrived, and was deleted during the wait. As in Kafka, the
            // error is then the one for an unknown name, not for an unknown id.
            Err(_) => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
        }
    }

    /// Returns the error for an unknown topic id. As in Kafka, a session looks up the name that the topic
    /// used to have. The error is UNKNOWN_TOPIC_OR_PARTITION if no topic has that name now, and
    /// INCONSISTENT_TOPIC_ID if another topic has it.
    pub(super) fn unknown_id(&self, image: &Image, key: &PartitionKey, mode: &Mode) -> ErrorCode {
        let Some(name) = mode.session().and_then(|session| session.topic_name(key)) else {
            return ErrorCode::UNKNOWN_TOPIC_ID;
        };
        if self.replicas.topic(&name).is_some_and(|topic| topic.partition(key.partition).is_some()) {
            return ErrorCode::INCONSISTENT_TOPIC_ID;
        }
        TopicRef::Name(&name).not_hosted_error(image, key.partition)
    }
}

/// Validates a follower's request in the same order as Kafka: the leader epoch, that this broker is the
/// leader, and that the follower has a replica.
fn check_follower(
    replica: &Replica,
    broker: NodeId,
    requested: &PartitionRequest,
    params: &FetchParams,
) -> Result<(), ErrorCode> {
    let view = replica.view();
    view.check_epoch(requested.current_leader_epoch)?;
    if !view.is_leader {
        return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
    }
    // A follower that names a leader epoch may have newer metadata than this broker, so it gets a retriable
    // error if this broker does not know its replica yet.
    replica.check_follower(broker, params.broker_epoch, requested.current_leader_epoch >= 0)
}

pub(super) fn record_bytes(read: &PartitionRead) -> usize {
    read.fetched.as_ref().map_or(0, |fetched| fetched.bytes)
}

/// Schedules the throttling pauses for the backlog reads, and returns how long the response must be delayed.
pub(super) fn schedule_pauses(reads: &[PartitionRead]) -> Duration {
    let pause = |one: &PartitionRead| Some(one.replica.as_ref()?.pause_after(one.fetched.as_ref().ok()?));
    reads.iter().filter_map(pause).max().unwrap_or_default()
}

/// True if the partition's records are being downloaded from remote storage.
pub(super) fn is_loading(read: &PartitionRead) -> bool {
    read.fetched.as_ref().is_ok_and(|fetched| fetched.is_loading)
}

/// True if the request must not wait any longer.
pub(super) fn can_complete(read: &[PartitionRead], params: &FetchParams) -> bool {
    // While a download runs, wait for at least one byte even if `min_bytes` is 0.
    let min_bytes = params.min_bytes.max(read.iter().any(is_loading).into());
    let available_bytes: usize = read.iter().map(record_bytes).sum();
    // A read stops where the remote records end, and waiting would not add the local ones.
    let is_remote = |fetched: &ReadResult| fetched.bytes > 0 && fetched.end <= fetched.view.local_start;
    let ends_wait = |read: &PartitionRead| {
        read.preferred.is_some()
            || (read.has_more && available_bytes > 0)
            || read.fetched.as_ref().map_or(true, |one| one.is_final() || is_remote(one))
    };
    available_bytes >= min_bytes || read.iter().any(ends_wait)
}
