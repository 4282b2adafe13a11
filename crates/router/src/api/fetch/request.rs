//! The parts of a request, and the checks before anything is read.

use ottla_codec::messages::{FetchRequest, TopicName};
use ottla_metadata::Image;
use ottla_replica_manager::ReadAs;
use ottla_security_core::acl::Operation;
use ottla_types::{ErrorCode, TopicId};

use super::{
    Terms,
    reply::{FetchReply, PartitionReply},
};
use crate::{
    RequestContext,
    fetch_session::{PartitionKey, SessionRequest, Wanted},
    text::wire,
    topics::topic_key::TopicKey,
};

/// Checks for each requested partition that the client may read it.
pub(super) fn allowed(
    ctx: &RequestContext,
    wanted: &[Wanted],
    terms: &Terms,
    image: &Image,
) -> Vec<Result<(), ErrorCode>> {
    if matches!(terms.reader, ReadAs::Follower(_)) {
        let may_follow = terms.session.follower;
        return vec![may_follow.then_some(()).ok_or(ErrorCode::TOPIC_AUTHORIZATION_FAILED); wanted.len()];
    }
    let mut allowed: Vec<Result<(), ErrorCode>> = Vec::with_capacity(wanted.len());
    for (at, one) in wanted.iter().enumerate() {
        // Partitions of one topic usually follow each other, so they share one check.
        let before = at.checked_sub(1).map(|before| &wanted[before].key);
        let is_same =
            before.is_some_and(|before| before.topic_id == one.key.topic_id && before.topic == one.key.topic);
        allowed.push(match is_same {
            true => allowed[at - 1],
            false => terms.topic(&one.key).check(ctx, Operation::Read, image),
        });
    }
    allowed
}

/// Returns the kind of reader.
pub(super) fn reader(request: &FetchRequest) -> ReadAs {
    let replica = request.replica_state.replica_id.0.max(request.replica_id.0);
    match request.isolation_level {
        _ if replica >= 0 => ReadAs::Follower(replica),
        1 => ReadAs::Committed,
        _ => ReadAs::Uncommitted,
    }
}

/// Returns the response to an unknown isolation level. Each requested partition gets the error, unless the
/// request names topics by id.
pub(super) fn refuse_isolation(wanted: &[Wanted], session: SessionRequest) -> FetchReply {
    let code = ErrorCode::UNKNOWN_SERVER_ERROR;
    let mut reply = FetchReply { session_id: session.id, ..FetchReply::refused(code) };
    if session.uses_ids {
        return reply;
    }
    for one in wanted {
        let refused = PartitionReply::empty(one.key.partition, code);
        reply.add(one.key.clone(), PartitionReply { aborted: Some(Vec::new()), ..refused });
    }
    reply
}

/// Returns the requested and the forgotten partitions. Copies the name of each topic, because sessions and
/// waiting requests would otherwise keep the request's frame in memory.
pub(super) fn partitions(request: FetchRequest) -> (Vec<Wanted>, Vec<PartitionKey>) {
    let mut wanted = Vec::new();
    for topic in request.topics {
        let name = TopicKey::from(TopicName(wire(&topic.topic)));
        for partition in topic.partitions {
            wanted.push(Wanted {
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
    (wanted, forgotten.collect())
}
