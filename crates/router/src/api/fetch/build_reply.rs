//! Builds the response from the read results: charges quotas, updates the fetch session, and adds the
//! addresses of new leaders.

use ottla_replica_manager::FetchIsolation;
use ottla_types::{ErrorCode, NO_LEADER};

use super::{
    FetchContext, FetchParams,
    read::{PartitionRead, record_bytes},
    reply::{FetchReply, PartitionReply},
};
use crate::{
    fetch_session::{Mode, PartitionKey, PartitionRequest, ReadSummary},
    topics::leader_hint::leader_hint,
};

/// Approximate size in bytes of a response without partitions.
const HEAD_BYTES: usize = 20;
/// Approximate size in bytes of a partition without records in a response.
const PARTITION_BYTES: usize = 60;

/// Maximum number of unknown or unauthorized partitions in a session, whose errors every response repeats.
/// Above this limit the session is closed, so the client has to list all its partitions again.
const MAX_ABSENT: usize = 4096;

impl FetchContext {
    /// Builds the response from `read`, which has one result for each partition of `requested`. An
    /// incremental response includes only the partitions that the session selects, and a full one may create
    /// a session.
    pub(super) fn reply(
        &self,
        requested: Vec<PartitionRequest>,
        read: Vec<PartitionRead>,
        params: &FetchParams,
    ) -> FetchReply {
        let charge = params.charge.as_ref();
        let (throttle_time_ms, is_refused) =
            charge.map_or((0, false), |charge| charge.add_fetch(response_bytes(&read, params)));
        if is_refused {
            return FetchReply { throttle_time_ms, ..self.throttled(params) };
        }
        for one in &read {
            if let Some(replica) = &one.replica {
                replica.count_sent(params.reader, record_bytes(one));
                if matches!(params.reader, FetchIsolation::Follower(_)) {
                    self.replicas.sent_to_follower(replica, record_bytes(one));
                }
            }
        }
        let is_included = match &params.mode {
            Mode::Incremental(session) => {
                let updates = requested
                    .iter()
                    .zip(&read)
                    .map(|(requested, read)| (&requested.key, session_update(read)));
                match session.select(updates) {
                    Ok(is_included) => Some(is_included),
                    Err(code) => return FetchReply::refused(code),
                }
            }
            Mode::Full | Mode::Sessionless => None,
        };
        let has_many_absent = read.iter().filter(|one| one.replica.is_none()).nth(MAX_ABSENT).is_some();
        let session_id = match &params.mode {
            Mode::Sessionless => 0,
            Mode::Full if has_many_absent => 0,
            Mode::Incremental(session) => {
                if has_many_absent {
                    self.sessions.end(session);
                }
                session.id()
            }
            Mode::Full => {
                let image = self.replicas.image();
                let results = read.iter().map(session_update);
                self.sessions.create(&params.session, &requested, results, &image)
            }
        };
        let mut reply = FetchReply { throttle_time_ms, ..FetchReply::empty(session_id) };
        for (at, (requested, read)) in requested.into_iter().zip(read).enumerate() {
            if is_included.as_ref().is_none_or(|is_included| is_included[at]) {
                self.add(&mut reply, requested.key, read, params);
            }
        }
        reply
    }

    /// Returns the empty response for a consumer that exceeds its quota and will retry after the throttle
    /// time. As in Kafka, an existing session continues, but no new one is created.
    pub(super) fn throttled(&self, params: &FetchParams) -> FetchReply {
        match &params.mode {
            Mode::Incremental(session) => match session.check() {
                Ok(()) => FetchReply::empty(session.id()),
                Err(code) => FetchReply::refused(code),
            },
            Mode::Full | Mode::Sessionless => FetchReply::empty(0),
        }
    }

    /// Adds one partition to the response, with its current leader if the reader must go elsewhere.
    pub(super) fn add(
        &self,
        reply: &mut FetchReply,
        key: PartitionKey,
        read: PartitionRead,
        params: &FetchParams,
    ) {
        let mut partition = PartitionReply::of(key.partition, read.fetched);
        if params.has_waited && !partition.error.is_ok() {
            partition.aborted = None; // as in Kafka, even if the partition is now unknown
        }
        partition.preferred_replica = read.preferred.unwrap_or(NO_LEADER);
        let elsewhere =
            matches!(partition.error, ErrorCode::NOT_LEADER_OR_FOLLOWER | ErrorCode::FENCED_LEADER_EPOCH);
        if elsewhere && params.names_leaders {
            let image = self.replicas.image();
            let topic = params.topic(&key).find(&image).ok();
            if let Some((leader, endpoint)) =
                topic.and_then(|topic| leader_hint(&image, topic, key.partition, &params.listener))
            {
                partition.current_leader = Some(leader);
                // As in Kafka, followers get no addresses, because they have them from the metadata log.
                if let Some(endpoint) = endpoint
                    && !matches!(params.reader, FetchIsolation::Follower(_))
                    && !reply.endpoints.iter().any(|held| held.node == endpoint.node)
                {
                    reply.endpoints.push(endpoint);
                }
            }
        }
        reply.add(key, partition);
    }
}

/// Returns the approximate size of the response, for the consumer's quota.
fn response_bytes(read: &[PartitionRead], params: &FetchParams) -> usize {
    // Incremental responses have few partitions without records.
    let is_sent = |read: &&PartitionRead| record_bytes(read) > 0 || params.mode.session().is_none();
    HEAD_BYTES + read.iter().filter(is_sent).map(|read| PARTITION_BYTES + record_bytes(read)).sum::<usize>()
}

/// Returns what the session needs to know about a read, to decide whether to send the partition and whether
/// to read it again.
fn session_update(read: &PartitionRead) -> ReadSummary {
    match &read.fetched {
        Err(_) => {
            let high_watermark = -1;
            let log_start = -1;
            ReadSummary { bytes: 0, high_watermark, log_start, must_send: true, error: true, settled: false }
        }
        Ok(fetched) => ReadSummary {
            bytes: fetched.bytes,
            high_watermark: fetched.view.high_watermark,
            log_start: fetched.view.log_start,
            must_send: fetched.is_final() || read.preferred.is_some(),
            error: fetched.error != ErrorCode::NONE,
            settled: read.settled,
        },
    }
}
