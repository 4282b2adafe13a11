//! Fetch (1) on a controller's listener, versions 4–18 (KIP-595, KIP-630, KIP-853).
//!
//! Serves the metadata log, `__cluster_metadata-0`, to observers of the quorum. The request must name only
//! this partition, by its topic id. Only the leader returns records; other controllers return the leader's id
//! and address.
//!
//! A controller that knows neither a leader nor a later epoch than the observer fails the whole request with
//! `BROKER_NOT_AVAILABLE`. After any other response, a Kafka broker would keep asking its last leader.
//! Kafka does not need this, because its former leader begins a new epoch.
//!
//! If the observer's log diverges, the response has the offset at which the observer must truncate it. If the
//! observer has no records, or its log ends before the leader's log start, the response names the latest
//! snapshot. Only committed records are served. An observer may still keep uncommitted ones that the leader
//! has too, because it can be a voter that now runs Kafka, whose acknowledgement the leader still counts.
//!
//! The response is sent immediately if it has records, a new high watermark, a truncation offset or a
//! snapshot. Otherwise the request waits up to `max_wait_ms` for the log to grow.
//!
//! Versions: those before 13 have no topic ids and are refused; 16 adds the leader's address; 17 the
//! observer's directory; 18 the observer's high watermark (KIP-1166).

#[cfg(test)]
mod tests;

use ottla_codec::messages::fetch_request::FetchPartition;
use ottla_raft::SnapshotId;
use ottla_storage_core::{EpochEnd, LeaderEpochs};
use ottla_types::{Clock, LeaderEpoch, METADATA_TOPIC, Offset, WarnOnce, warn_once};
use tokio::{sync::watch, time::Instant};

use crate::{
    MetadataLogView,
    api::fetch::{FetchReply, PartitionReply, TopicReply},
    prelude::*,
    quorum::quorum_leader::{QuorumLeader, check_leader},
};

/// Maximum bytes of records in a response. The first batch is returned even if it is longer.
const MAX_BYTES: usize = 8 << 20;

/// Serves the metadata log.
pub(crate) struct Fetch {
    context: Arc<MetadataFetchContext>,
}

struct MetadataFetchContext {
    leader: QuorumLeader,
    log: Arc<dyn MetadataLogView>,
    cluster_id: Arc<str>,
    clock: Arc<dyn Clock>,
    warnings: WarnOnce,
}

/// The parameters of an observer's fetch.
struct ObserverFetch {
    from: Offset,
    last_epoch: LeaderEpoch,
    leader_epoch: LeaderEpoch,
    max_bytes: usize,
    /// High watermark that the observer knows. Before version 18, this is the maximum offset value.
    known_high_watermark: Offset,
    listener: Arc<str>,
    names_endpoints: bool,
}

/// What an observer must do next, given its fetch offset and last fetched epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FetchValidation {
    /// Read from the observer's offset.
    Valid,
    /// Truncate the observer's log.
    Diverging(EpochEnd),
    /// Fetch this snapshot.
    Snapshot(SnapshotId),
}

impl Fetch {
    pub(crate) fn new(
        quorum: Arc<dyn Quorum>,
        image: Arc<ImageCell>,
        log: Arc<dyn MetadataLogView>,
        cluster_id: Arc<str>,
        clock: Arc<dyn Clock>,
    ) -> Self {
        let leader = QuorumLeader { quorum, image };
        Self {
            context: Arc::new(MetadataFetchContext {
                leader,
                log,
                cluster_id,
                clock,
                warnings: WarnOnce::default(),
            }),
        }
    }
}

impl Handler for Fetch {
    type Request = FetchRequest;
    type Response = FetchReply;
    const VERSIONS: RangeInclusive<i16> = 4..=18;
    const HAS_QUOTAS: bool = false;

    fn authorize(&self, ctx: &RequestContext, _: &mut Self::Request) -> Authorization<Self::Response> {
        Authorization::require(ctx, Operation::ClusterAction, Resource::CLUSTER, FetchReply::refused)
    }

    fn handle(&self, ctx: &RequestContext, request: Self::Request) -> Reply<Self::Response> {
        let context = &self.context;
        if request.cluster_id.as_ref().is_some_and(|id| id.as_str() != &*context.cluster_id) {
            let theirs = request.cluster_id.as_deref().unwrap_or_default();
            warn_once!(
                context.warnings,
                "A node at {} was refused: its cluster id is {theirs}, that of this node is {}",
                ctx.peer.ip(),
                context.cluster_id
            );
            return Reply::Now(FetchReply::refused(ErrorCode::INCONSISTENT_CLUSTER_ID));
        }
        let Some(partition) = metadata_partition(&request) else {
            return Reply::Now(FetchReply::refused(ErrorCode::INVALID_REQUEST));
        };
        context.leader.quorum.record_observer_request(replica_of(&request), ctx.now);
        let fetch = ObserverFetch {
            from: partition.fetch_offset,
            last_epoch: partition.last_fetched_epoch,
            leader_epoch: partition.current_leader_epoch,
            max_bytes: usize::try_from(request.max_bytes).unwrap_or(0).min(MAX_BYTES),
            known_high_watermark: partition.high_watermark,
            listener: Arc::clone(&ctx.listener),
            names_endpoints: names_endpoints(ctx.api_version),
        };
        let invalid = fetch.from < 0 || fetch.last_epoch < 0 || fetch.last_epoch > fetch.leader_epoch;
        if invalid || request.max_wait_ms < 0 {
            return Reply::Now(context.refused(&fetch, ErrorCode::INVALID_REQUEST));
        }
        // Subscribe before reading the log, so that any later append ends the wait.
        let mut status = context.leader.quorum.status();
        let (reply, is_final) = context.read(&fetch, &mut status);
        self.record_observer_progress(&request, partition, &reply);
        if is_final || request.max_wait_ms == 0 {
            return Reply::Now(reply);
        }
        drop(reply);
        let context = Arc::clone(context);
        let deadline = Instant::now() + millis(request.max_wait_ms);
        Reply::later(async move { context.wait(fetch, status, deadline).await })
    }
}

impl Fetch {
    /// Records the observer's progress, unless the reply has an error, a diverging epoch or a snapshot.
    fn record_observer_progress(
        &self,
        request: &FetchRequest,
        partition: &FetchPartition,
        reply: &FetchReply,
    ) {
        let replica = replica_of(request);
        if replica >= 0
            && reply.topics.iter().flat_map(|topic| &topic.partitions).all(PartitionReply::is_position_valid)
        {
            let directory = partition.replica_directory_id;
            let now = self.context.clock.wall();
            self.context.leader.quorum.record_observer_fetch(replica, directory, partition.fetch_offset, now);
        }
    }
}

/// Returns the node id of the observer; negative for a client.
fn replica_of(request: &FetchRequest) -> i32 {
    request.replica_state.replica_id.0.max(request.replica_id.0)
}

impl MetadataFetchContext {
    /// Builds a response from the current state of the log. The flag is true if the response must be sent
    /// without waiting.
    fn read(
        &self,
        fetch: &ObserverFetch,
        status: &mut watch::Receiver<ottla_raft::Status>,
    ) -> (FetchReply, bool) {
        // Release this borrow of the status before building the response, which borrows it again. A writer
        // that arrived between two nested borrows would cause a deadlock.
        let (has_no_news, leader_check) = {
            let status = status.borrow_and_update();
            let has_no_news = status.leader.is_none() && status.epoch <= fetch.leader_epoch;
            (has_no_news, check_leader(&status, fetch.leader_epoch))
        };
        if has_no_news {
            return (FetchReply::refused(ErrorCode::BROKER_NOT_AVAILABLE), true);
        }
        if let Err(code) = leader_check {
            return (self.refused(fetch, code), true);
        }
        let start = self.log.start();
        let end = self.log.high_watermark();
        let validation = validate_fetch_position(&*self.log, fetch.from, fetch.last_epoch);
        let mut partition = PartitionReply {
            high_watermark: end,
            log_start: start,
            ..PartitionReply::empty(0, ErrorCode::NONE)
        };
        match validation {
            FetchValidation::Diverging(end) => partition.diverging = Some(end),
            FetchValidation::Snapshot(id) => partition.snapshot = Some((id.end_offset, id.epoch)),
            FetchValidation::Valid if fetch.from < end => match self.log.read(fetch.from, fetch.max_bytes) {
                Ok(records) => partition.records = records,
                // Send a snapshot that covers the unreadable offset, or request one for the next fetch.
                Err(e) => {
                    warn_once!(
                        self.warnings,
                        "The metadata log cannot be read, so brokers get a snapshot: {e}"
                    );
                    let Some(id) = self.log.latest_snapshot().filter(|id| id.end_offset > fetch.from) else {
                        self.leader.quorum.request_snapshot();
                        return (self.refused(fetch, ErrorCode::UNKNOWN_SERVER_ERROR), true);
                    };
                    partition.snapshot = Some((id.end_offset, id.epoch));
                }
            },
            FetchValidation::Valid => {}
        }
        let has_update = validation != FetchValidation::Valid || fetch.known_high_watermark < end;
        let is_final = has_update || partition.snapshot.is_some() || !partition.records.is_empty();
        (self.reply(fetch, partition), is_final)
    }

    /// Reads again after each change of the quorum's status, until there is something to send or the deadline
    /// has passed. Fails if this controller is no longer active.
    async fn wait(
        &self,
        fetch: ObserverFetch,
        mut status: watch::Receiver<ottla_raft::Status>,
        deadline: Instant,
    ) -> FetchReply {
        loop {
            let changed = tokio::time::timeout_at(deadline, status.changed()).await;
            let is_quorum_closed = !matches!(changed, Err(_) | Ok(Ok(())));
            let is_active = status.borrow().is_active;
            if is_quorum_closed || !is_active {
                return self.refused(&fetch, ErrorCode::NOT_LEADER_OR_FOLLOWER);
            }
            let (reply, is_final) = self.read(&fetch, &mut status);
            if is_final || changed.is_err() {
                return reply;
            }
        }
    }

    fn refused(&self, fetch: &ObserverFetch, code: ErrorCode) -> FetchReply {
        let refused = PartitionReply::empty(0, code);
        self.reply(fetch, PartitionReply { log_start: self.log.start(), ..refused })
    }

    fn reply(&self, fetch: &ObserverFetch, mut partition: PartitionReply) -> FetchReply {
        let (leader, epoch) = self.leader.current();
        partition.current_leader = Some((leader, epoch));
        partition.aborted = Some(Vec::new());
        let topic = TopicReply {
            topic: TopicName(StrBytes::from_static_str(METADATA_TOPIC)).into(),
            topic_id: TopicId::METADATA,
            partitions: vec![partition],
        };
        let mut reply = FetchReply { topics: vec![topic], ..FetchReply::default() };
        if fetch.names_endpoints {
            reply.endpoints.extend(self.leader.endpoint(leader, &fetch.listener));
        }
        reply
    }
}

/// True if the response has the leader's address.
fn names_endpoints(version: i16) -> bool {
    version >= 16
}

/// Returns the requested partition, `None` unless the request names only the metadata log.
fn metadata_partition(request: &FetchRequest) -> Option<&FetchPartition> {
    let [topic] = &request.topics[..] else { return None };
    let [partition] = &topic.partitions[..] else { return None };
    (TopicId(topic.topic_id) == TopicId::METADATA && partition.partition == 0).then_some(partition)
}

/// Returns the next step of an observer whose log ends at `offset` with a record of `epoch`.
fn validate_fetch_position(log: &dyn MetadataLogView, offset: Offset, epoch: LeaderEpoch) -> FetchValidation {
    let start = log.start();
    let end = log.end();
    let snapshot = log.latest_snapshot();
    if offset == 0
        && let Some(id) = snapshot
    {
        // A snapshot is smaller than the records that it replaces.
        return FetchValidation::Snapshot(id);
    }
    if (start, offset, epoch) == (0, 0, 0) {
        return FetchValidation::Valid;
    }
    if start > 0
        && let Some(id) = snapshot
    {
        // The epoch of the last record before the log start offset is known only if a snapshot ends exactly
        // there.
        let ends_there = id.end_offset == start;
        if offset < start || ends_there && (epoch < id.epoch || offset == start && epoch != id.epoch) {
            return FetchValidation::Snapshot(id);
        }
        if ends_there && offset == start {
            return FetchValidation::Valid;
        }
    }
    let epochs = LeaderEpochs::new(log.epochs());
    let epoch_end = match epochs.end_of(epoch, end) {
        // The observer's epoch is newer than any in this log, so it must truncate to this log's end.
        EpochEnd::UNKNOWN => {
            EpochEnd { epoch: epochs.latest().map_or(0, |(latest, _)| latest), end_offset: end }
        }
        epoch_end => epoch_end,
    };
    if epoch_end.epoch != epoch || epoch_end.end_offset < offset {
        FetchValidation::Diverging(epoch_end)
    } else {
        FetchValidation::Valid
    }
}
