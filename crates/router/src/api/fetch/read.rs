//! Reads the partitions of a request within its size limits, and decides whether the request must wait for
//! more records. Consumers' backlog reads, which are reads of records that were not written recently, delay
//! the response so that they do not slow down producers.

use std::{sync::Arc, time::Duration};

use ottla_metadata::Image;
use ottla_net::blocking::TimeSlice;
use ottla_replica_manager::{
    FetchIsolation, FetchPosition, FollowerFetch, HostedTopic, ReadRequest, ReadResult, Replica,
};
use ottla_types::{ErrorCode, NodeId, TopicId};

use super::{
    FetchContext, FetchParams,
    preferred::{self, Follower, PreferredReplica},
};
use crate::{
    fetch_session::{ChangeWatch, Mode, PartitionKey, PartitionRequest},
    topics::topic_key::TopicKey,
    topics::topic_ref::{TopicRef, not_hosted_error},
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
        wanted: &[PartitionRequest],
        allowed: Option<&[Result<(), ErrorCode>]>,
        terms: &FetchParams,
        watched: Option<&ChangeWatch>,
    ) -> Vec<PartitionRead> {
        let mut left = terms.max_bytes;
        let mut any = false;

        let mut topic: Option<(TopicId, TopicKey, Option<Arc<HostedTopic>>)> = None;
        let mut found = Vec::with_capacity(wanted.len());
        TimeSlice::begin().for_each(wanted.iter().enumerate(), |(at, one)| {
            let key = &one.key;
            if let Some(Err(code)) = allowed.map(|allowed| allowed[at]) {
                let code = if code == ErrorCode::UNKNOWN_TOPIC_ID {
                    self.missing_partition_error(key, terms)
                } else {
                    code
                };
                return found.push(PartitionRead::new(None, Err(code)));
            }
            // Partitions of one topic are usually adjacent, so they share one lookup.
            if !topic.as_ref().is_some_and(|(id, name, _)| *id == key.topic_id && *name == key.topic) {
                let hosted = terms.topic(key).hosted(&self.replicas);
                topic = Some((key.topic_id, key.topic.clone(), hosted));
            }
            let hosted = topic.as_ref().and_then(|(_, _, hosted)| hosted.as_ref());
            let one = match hosted.and_then(|hosted| hosted.partition(key.partition)) {
                Some(replica) => {
                    if let Some(watched) = watched {
                        replica.subscribe(&watched.changes, watched.slots[at], watched.mark);
                    }
                    self.read_one(replica, one, terms, left, !any)
                }
                None => PartitionRead::new(None, Err(self.missing_partition_error(key, terms))),
            };
            if !terms.has_waited
                && let Some(replica) = &one.replica
            {
                replica.count_read(one.fetched.as_ref().map_or_else(|code| *code, |fetched| fetched.error));
            }
            if let Ok(fetched) = &one.fetched {
                left = left.saturating_sub(fetched.bytes);
                any |= fetched.bytes > 0;
            }
            found.push(one);
        });
        found
    }

    /// Reads one partition, and reports a follower's progress to the leader. `left` is the number of bytes
    /// left in the response. `first` is true if the response has no records yet, so that a batch may exceed
    /// the limits.
    pub(super) fn read_one(
        &self,
        replica: &Arc<Replica>,
        wanted: &PartitionRequest,
        terms: &FetchParams,
        left: usize,
        first: bool,
    ) -> PartitionRead {
        let held = Some(Arc::clone(replica));
        if let FetchIsolation::Follower(broker) = terms.reader
            && let Err(code) = check_follower(replica, broker, wanted, terms)
        {
            return PartitionRead::new(held, Err(code));
        }
        let preference = self.preference(replica, wanted, terms);
        let preferred = preference.replica();
        let is_throttled = match terms.reader {
            FetchIsolation::Follower(broker) => self.replicas.is_throttled(replica, broker),
            FetchIsolation::Uncommitted | FetchIsolation::Committed => false,
        };
        let nothing = preferred.is_some() || is_throttled;
        let request = ReadRequest {
            position: FetchPosition {
                from: wanted.fetch_offset,
                current_leader_epoch: wanted.current_leader_epoch,
                last_fetched_epoch: wanted.last_fetched_epoch,
                leader_only: terms.leader_only || self.is_out_of_sync_read_replica(replica, wanted, terms),
            },
            // A consumer that should read elsewhere gets no records. Neither does a throttled follower
            // (KIP-73).
            max_bytes: if nothing { 0 } else { usize::try_from(wanted.max_bytes).unwrap_or(0).min(left) },
            at_least_one_batch: first && !nothing,
            reader: terms.reader,
        };
        let mut fetched = replica.read(&request);
        if terms.is_repair && first {
            replica.serve_repair(wanted.fetch_offset, request.max_bytes, &mut fetched);
            fetched.names_local_start = true;
        }
        if let FetchIsolation::Follower(broker) = terms.reader
            && !terms.has_waited
            && !fetched.is_final()
        {
            let fetch = FollowerFetch {
                broker,
                broker_epoch: terms.broker_epoch,
                offset: wanted.fetch_offset,
                log_start: wanted.log_start,
            };
            self.replicas.follower_fetched(replica, fetched.view.leader_epoch, fetch);
        }
        if fetched.is_final() {
            return PartitionRead::new(held, Ok(fetched));
        }
        let bound = terms.reader.bound(&fetched.view);
        // A partition whose records exceeded the limits must be read again.
        let settled = match terms.reader {
            FetchIsolation::Follower(broker) => {
                wanted.fetch_offset == bound && replica.is_follower_caught_up(broker)
            }
            FetchIsolation::Uncommitted | FetchIsolation::Committed => {
                wanted.fetch_offset >= bound && preference == PreferredReplica::Here
            }
        };
        let has_more = !nothing && !fetched.is_loading && fetched.end.max(wanted.fetch_offset) < bound;
        PartitionRead { replica: held, fetched: Ok(fetched), preferred, settled, has_more }
    }

    /// True if the consumer fetches by rack and this follower has left the ISR. The follower may never
    /// receive more records, and only an error makes the consumer go back to the leader.
    fn is_out_of_sync_read_replica(
        &self,
        replica: &Replica,
        wanted: &PartitionRequest,
        terms: &FetchParams,
    ) -> bool {
        if terms.rack.is_none() || replica.view().is_leader {
            return false;
        }
        let image = self.replicas.image();
        let topic = terms.topic(&wanted.key).find(&image).ok();
        let partition = topic.and_then(|topic| topic.partition(wanted.key.partition));
        partition.is_some_and(|partition| !partition.is_in_sync(self.replicas.node()))
    }

    /// Returns the replica that a consumer should read from.
    fn preference(
        &self,
        replica: &Replica,
        wanted: &PartitionRequest,
        terms: &FetchParams,
    ) -> PreferredReplica {
        let Some(rack) = &terms.rack else { return PreferredReplica::Here };
        if !replica.view().is_leader {
            return PreferredReplica::Here;
        }
        let image = self.replicas.image();
        let rack_of = |id| {
            let broker = image.broker(id).filter(|broker| !broker.fenced)?;
            broker.listener(&terms.listener).and(broker.rack.as_deref())
        };
        let in_sync = replica.in_sync_followers().into_iter().map(|remote| Follower {
            id: remote.broker,
            log: remote.log_start..=remote.log_end,
            caught_up: remote.last_caught_up,
        });
        preferred::choose(rack.as_str(), self.replicas.node(), in_sync, wanted.fetch_offset, rack_of)
    }

    /// Returns the error for a partition that this broker does not have.
    pub(super) fn missing_partition_error(&self, key: &PartitionKey, terms: &FetchParams) -> ErrorCode {
        let image = self.replicas.image();
        match terms.topic(key).find(&image) {
            Ok(topic) => not_hosted_error(topic, key.partition),
            Err(_) if terms.uses_ids && (!terms.has_waited || terms.mode.session().is_some()) => {
                self.unknown_id(&image, key, &terms.mode)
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
    wanted: &PartitionRequest,
    terms: &FetchParams,
) -> Result<(), ErrorCode> {
    let view = replica.view();
    view.check_epoch(wanted.current_leader_epoch)?;
    if !view.is_leader {
        return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
    }
    // A follower with a leader epoch may have a newer image than this broker, so it gets a retriable error.
    replica.check_follower(broker, terms.broker_epoch, wanted.current_leader_epoch >= 0)
}

pub(super) fn bytes(found: &PartitionRead) -> usize {
    found.fetched.as_ref().map_or(0, |fetched| fetched.bytes)
}

/// Schedules the throttling pauses for the backlog reads, and returns how long the response must be delayed.
pub(super) fn schedule_pauses(found: &[PartitionRead]) -> Duration {
    let pause = |one: &PartitionRead| Some(one.replica.as_ref()?.pause_after(one.fetched.as_ref().ok()?));
    found.iter().filter_map(pause).max().unwrap_or_default()
}

/// True if the partition's records are being downloaded from remote storage.
pub(super) fn is_loading(found: &PartitionRead) -> bool {
    found.fetched.as_ref().is_ok_and(|fetched| fetched.is_loading)
}

/// True if the request must not wait any longer.
pub(super) fn can_complete(found: &[PartitionRead], terms: &FetchParams) -> bool {
    // While a download runs, wait for at least one byte even if `min_bytes` is 0.
    let min_bytes = terms.min_bytes.max(found.iter().any(is_loading).into());
    let have: usize = found.iter().map(bytes).sum();
    // A read stops where the remote records end, and waiting would not add the local ones.
    let is_remote = |fetched: &ReadResult| fetched.bytes > 0 && fetched.end <= fetched.view.local_start;
    let ends_wait = |found: &PartitionRead| {
        found.preferred.is_some()
            || (found.has_more && have > 0)
            || found.fetched.as_ref().map_or(true, |one| one.is_final() || is_remote(one))
    };
    have >= min_bytes || found.iter().any(ends_wait)
}
