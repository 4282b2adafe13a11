//! The common part of ShareFetch and ShareAcknowledge: the member, acknowledgements, and the response.

mod reply;

use std::collections::{BTreeMap, HashMap};

use ottla_share_core::{MAX_GROUP_ID_BYTES, delivery::Acknowledgement, sessions::Member};
use ottla_share_manager::{Deliveries, PendingStateWrite};

use crate::{
    Services,
    coordinators::modern::{is_share_member_id, serves_share_groups},
    prelude::*,
};

pub(crate) use reply::ShareReply;

/// The acknowledgements of a request, or the reason why those of a partition are malformed.
pub(crate) type Acknowledgements = BTreeMap<TopicPartitionId, Result<Vec<Acknowledgement>, ErrorCode>>;

/// The results of applying acknowledgements, some of which may not be persisted yet.
pub(crate) struct PendingAcknowledgements(
    Vec<(TopicPartitionId, Result<Option<PendingStateWrite>, ApiError>)>,
);

/// The broker components that both APIs use.
#[derive(Clone)]
pub(crate) struct ShareServices {
    pub(crate) deliveries: Arc<Deliveries>,
    pub(crate) image: Arc<ImageCell>,
}

impl ShareServices {
    pub(crate) fn of(services: &Services) -> Self {
        Self { deliveries: services.deliveries.clone(), image: services.image.clone() }
    }

    /// Returns the member that sent a request, after checking that the client has Read permission on its
    /// group.
    pub(crate) fn member(
        &self,
        ctx: &RequestContext,
        group: Option<&GroupId>,
        member: Option<&StrBytes>,
    ) -> Result<Member, ErrorCode> {
        if !serves_share_groups(&self.image.get()) {
            return Err(ErrorCode::UNSUPPORTED_VERSION);
        }
        let group = group.ok_or(ErrorCode::INVALID_REQUEST)?.as_str();
        ctx.check(Operation::Read, Resource::group(group))?;
        if group.len() > MAX_GROUP_ID_BYTES {
            return Err(ErrorCode::INVALID_GROUP_ID);
        }
        let id = member
            .map(StrBytes::as_str)
            .filter(|id| is_share_member_id(id))
            .ok_or(ErrorCode::INVALID_REQUEST)?;
        Ok(Member { group: group.into(), id: id.into() })
    }

    /// Applies the acknowledgements of each partition. If a partition has an error, none of its
    /// acknowledgements are applied.
    pub(crate) fn apply(
        &self,
        member: &Member,
        acknowledgements: Acknowledgements,
        readable: &mut ReadAccessCache<'_>,
    ) -> PendingAcknowledgements {
        let applied = acknowledgements.into_iter().map(|(partition, parsed)| {
            // An unknown topic id takes precedence over malformed acknowledgements, which take precedence
            // over the other access errors.
            let checked = match (readable.check(partition), parsed) {
                (Err(code @ ErrorCode::UNKNOWN_TOPIC_ID), _) | (_, Err(code)) | (Err(code), _) => {
                    Err(code.into())
                }
                (Ok(()), Ok(parsed)) if parsed.is_empty() => Ok(None),
                (Ok(()), Ok(parsed)) => self.deliveries.acknowledge(member, partition, &parsed),
            };
            (partition, checked)
        });
        PendingAcknowledgements(applied.collect())
    }

    /// Returns how long a live member of the group keeps its acquisition locks, in milliseconds.
    pub(crate) fn lock_ms(&self, member: &Member) -> i32 {
        let settings = self.deliveries.settings(&member.group);
        settings.lock_ms.max(settings.max_lock_ms)
    }
}

impl PendingAcknowledgements {
    /// Waits until all acknowledgements are stored, and puts their results into the response.
    pub(crate) async fn add_to<const FETCH: bool>(self, reply: &mut ShareReply<FETCH>) {
        for (partition, applied) in self.0 {
            let result = match applied {
                Ok(Some(stored)) => stored.wait().await.map_err(ApiError::from),
                other => other.map(drop),
            };
            reply.partition(partition).acknowledge_error = result.err();
        }
    }
}

/// Returns the [`Acknowledgements`] of a request of either API. Their types differ only in their names.
macro_rules! acknowledgements {
    ($request:expr) => {{
        let mut all = $crate::share::Acknowledgements::new();
        for topic in &$request.topics {
            for entry in &topic.partitions {
                let batches = entry.acknowledgement_batches.iter().map(|batch| {
                    let first = batch.first_offset;
                    let last = batch.last_offset;
                    ottla_share_core::delivery::WireBatch { first, last, types: &batch.acknowledge_types }
                });
                let parsed =
                    ottla_share_core::delivery::Acknowledgement::parse(batches, $request.is_renew_ack);
                let topic = ottla_types::TopicId(topic.topic_id);
                let id = ottla_types::TopicPartitionId { topic, partition: entry.partition_index };
                $crate::share::add_entry(&mut all, id, parsed);
            }
        }
        all
    }};
}
pub(crate) use acknowledgements;

/// Adds the acknowledgements of one request entry. It is an error if two entries for the same partition both
/// have acknowledgements.
pub(crate) fn add_entry(
    acknowledgements: &mut Acknowledgements,
    partition: TopicPartitionId,
    parsed: Result<Vec<Acknowledgement>, ErrorCode>,
) {
    let is_empty = |parsed: &Result<Vec<_>, _>| parsed.as_ref().is_ok_and(Vec::is_empty);
    let existing = acknowledgements.entry(partition).or_insert(Ok(Vec::new()));
    if !is_empty(&parsed) {
        *existing = if is_empty(existing) { parsed } else { Err(ErrorCode::INVALID_REQUEST) };
    }
}

/// Checks which partitions a client may read, calling the authorizer once per topic.
pub(crate) struct ReadAccessCache<'a> {
    ctx: &'a RequestContext,
    image: Arc<Image>,
    allowed: HashMap<TopicId, bool>,
}

impl<'a> ReadAccessCache<'a> {
    pub(crate) fn new(ctx: &'a RequestContext, image: Arc<Image>) -> Self {
        Self { ctx, image, allowed: HashMap::new() }
    }

    /// Checks that the topic exists, that the client may read it, and then that the partition exists.
    pub(crate) fn check(&mut self, id: TopicPartitionId) -> Result<(), ErrorCode> {
        let topic = self.image.topic_by_id(id.topic).ok_or(ErrorCode::UNKNOWN_TOPIC_ID)?;
        let allows = || self.ctx.allows(Operation::Read, Resource::topic(&topic.name));
        if self.ctx.authorizer.is_some() && !*self.allowed.entry(id.topic).or_insert_with(allows) {
            return Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED);
        }
        topic.partition(id.partition).map(drop).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
    }
}
