//! Extracts the parameters and partitions of a Fetch request, and checks them before anything is read.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use ottla_replica_manager::{FetchIsolation, REPAIR_TAG};

use super::{
    FetchContext, FetchParams,
    reply::{FetchReply, PartitionReply},
    versions::{knows_follower_fetching, names_leaders, uses_ids},
};
use crate::{
    fetch_session::{
        AuthorizerIdentity, INITIAL_EPOCH, Mode, PartitionKey, PartitionRequest, ReadConditions,
        SessionOwner, SessionRequest,
    },
    prelude::*,
    text::truncate,
    topics::topic_key::TopicKey,
};

/// Maximum length in bytes of a client id in log messages.
const LOGGED_CLIENT_ID: usize = 200;

impl FetchContext {
    /// Returns the parameters of a request that apply to all its partitions.
    pub(super) fn params(&self, ctx: &RequestContext, request: &FetchRequest) -> FetchParams {
        let reader = reader(request);
        let is_follower = matches!(reader, FetchIsolation::Follower(_));
        // A broker that fetches copies of its corrupt batches marks the request with this tag.
        let is_repair = request.unknown_tagged_fields.contains_key(&REPAIR_TAG)
            && ctx.allows(Operation::ClusterAction, Resource::CLUSTER);
        let may_follow = !is_follower && knows_follower_fetching(ctx.api_version);
        let rack = Some(&request.rack_id).filter(|rack| may_follow && self.by_rack && !rack.is_empty());
        let broker_epoch = request.replica_state.replica_epoch;
        // A session skips the partitions that have not changed since its last read. That is valid only while
        // everything else that affects a read stays the same, so the session compares these conditions.
        let fields = (request.isolation_level, broker_epoch, may_follow, is_repair, rack, &ctx.listener);
        let conditions = ReadConditions {
            generation: self.replicas.generation(),
            acls: AuthorizerIdentity::of(ctx.authorizer.as_ref()),
            reader,
            fields: BuildHasherDefault::<DefaultHasher>::default().hash_one(fields),
        };
        let session = session_request(ctx, request, conditions);
        if session.follower
            && let Some(charge) = &ctx.charge
        {
            charge.exempt_follower();
        }
        let charge = if is_follower { None } else { ctx.charge.clone() };
        let byte_limit =
            charge.as_ref().map_or(self.max_bytes, |charge| charge.fetch_max_bytes().min(self.max_bytes));
        let max_bytes = usize::try_from(request.max_bytes).unwrap_or(0).min(byte_limit);
        FetchParams {
            reader,
            broker_epoch,
            leader_only: !may_follow,
            rack: rack.map(|rack| wire(rack)),
            min_bytes: usize::try_from(request.min_bytes).unwrap_or(0).min(max_bytes),
            max_bytes,
            max_wait: millis(request.max_wait_ms),
            uses_ids: session.uses_ids,
            names_leaders: names_leaders(ctx.api_version),
            listener: Arc::clone(&ctx.listener),
            session,
            mode: Mode::Sessionless,
            is_repair,
            has_waited: false,
            charge,
        }
    }
}

fn session_request(
    ctx: &RequestContext,
    request: &FetchRequest,
    conditions: ReadConditions,
) -> SessionRequest {
    let is_follower = matches!(conditions.reader, FetchIsolation::Follower(_));
    let client_id = if request.session_epoch == INITIAL_EPOCH { ctx.client_id() } else { "" };
    SessionRequest {
        id: request.session_id,
        epoch: request.session_epoch,
        uses_ids: uses_ids(ctx.api_version),
        follower: is_follower && ctx.allows(Operation::ClusterAction, Resource::CLUSTER),
        owner: SessionOwner { principal: ctx.principal.clone(), host: ctx.peer.ip() },
        client_id: truncate(client_id, LOGGED_CLIENT_ID).to_owned(),
        now: ctx.now,
        conditions,
    }
}

/// Checks for each requested partition that the client may read it.
pub(super) fn authorize_partitions(
    ctx: &RequestContext,
    requested: &[PartitionRequest],
    params: &FetchParams,
    image: &Image,
) -> Vec<Result<(), ErrorCode>> {
    if matches!(params.reader, FetchIsolation::Follower(_)) {
        let may_follow = params.session.follower;
        return vec![may_follow.then_some(()).ok_or(ErrorCode::TOPIC_AUTHORIZATION_FAILED); requested.len()];
    }
    let mut allowed: Vec<Result<(), ErrorCode>> = Vec::with_capacity(requested.len());
    // Partitions of one topic are usually adjacent, so they share one check.
    for run in requested.chunk_by(|a, b| a.key.topic_id == b.key.topic_id && a.key.topic == b.key.topic) {
        let result = params.topic(&run[0].key).check_uses(ctx, Operation::Read, image, run.len());
        allowed.extend(std::iter::repeat_n(result, run.len()));
    }
    allowed
}

/// Returns the kind of reader.
fn reader(request: &FetchRequest) -> FetchIsolation {
    let replica = request.replica_state.replica_id.0.max(request.replica_id.0);
    match request.isolation_level {
        _ if replica >= 0 => FetchIsolation::Follower(replica),
        1 => FetchIsolation::Committed,
        _ => FetchIsolation::Uncommitted,
    }
}

/// Returns the response to an unknown isolation level. Each requested partition gets the error, unless the
/// request names topics by id.
pub(super) fn refuse_isolation(requested: &[PartitionRequest], session: &SessionRequest) -> FetchReply {
    let code = ErrorCode::UNKNOWN_SERVER_ERROR;
    let mut reply = FetchReply { session_id: session.id, ..FetchReply::refused(code) };
    if session.uses_ids {
        return reply;
    }
    for one in requested {
        let refused = PartitionReply::empty(one.key.partition, code);
        reply.add(one.key.clone(), PartitionReply { aborted: Some(Vec::new()), ..refused });
    }
    reply
}

/// Returns the requested and the forgotten partitions. Copies the name of each topic, because sessions and
/// waiting requests would otherwise keep the request's frame in memory.
pub(super) fn partitions(request: FetchRequest) -> (Vec<PartitionRequest>, Vec<PartitionKey>) {
    let mut requested = Vec::new();
    for topic in request.topics {
        let name = TopicKey::from(TopicName(wire(&topic.topic)));
        for partition in topic.partitions {
            requested.push(PartitionRequest {
                key: PartitionKey {
                    topic_id: TopicId(topic.topic_id),
                    topic: name.clone(),
                    partition: partition.partition,
                },
                fetch_offset: partition.fetch_offset,
                max_bytes: partition.partition_max_bytes,
                current_leader_epoch: partition.current_leader_epoch,
                last_fetched_epoch: partition.last_fetched_epoch,
                log_start: partition.log_start_offset,
            });
        }
    }
    let forgotten = request.forgotten_topics_data.into_iter().flat_map(|topic| {
        let id = TopicId(topic.topic_id);
        let name = TopicKey::from(TopicName(wire(&topic.topic)));
        topic.partitions.into_iter().map(move |partition| PartitionKey {
            topic_id: id,
            topic: name.clone(),
            partition,
        })
    });
    (requested, forgotten.collect())
}
