//! Serves the five APIs with which brokers access the persistent state of share partitions at the share
//! coordinator (KIP-932): InitializeShareGroupState, ReadShareGroupState, WriteShareGroupState,
//! DeleteShareGroupState and ReadShareGroupStateSummary.
//!
//! All five requests consist of a group and a list of partitions, and get one result per partition, so they
//! share the handler [`OnShareCoordinator`]. The file of each API only describes its message types
//! ([`StateMessages`], through the macro `state_messages!`), and how one partition is converted into a
//! command for the coordinator and back ([`StateApi`]).
//!
//! The handler submits each partition separately to the coordinator shard that owns it. All partitions are
//! submitted before the first result is awaited.

use std::{collections::BTreeMap, marker::PhantomData};

use ottla_codec::Request;
use ottla_coordinator_manager::PendingResponse;
use ottla_share_state::{
    ShareKey,
    state::{ShareStateRequest, ShareStates},
};

use super::pending;
use crate::{
    IntoFrame, Throttled, access::denied::denied, prelude::*, text::explanation, work::MAX_INLINE_ENTRIES,
};

/// The result of API `A` for one partition.
pub(crate) type PartitionOutcome<A> =
    Result<<<A as StateApi>::Command as ShareStateRequest>::Value, ApiError>;

/// The partitions of a request, in their original order.
pub(crate) struct RequestPartitions<E> {
    pub(crate) group: StrBytes,
    pub(crate) partitions: Vec<(TopicPartitionId, E)>,
    /// True if the request has a topic without partitions.
    pub(crate) has_empty_topic: bool,
}

/// The messages of an API. [`state_messages!`] implements this.
pub(crate) trait StateMessages: 'static {
    type Request: Request + Default;
    type Response: IntoFrame + Throttled + Default + Send + 'static;
    /// A partition of the request.
    type Entry;
    /// A partition of the response.
    type Result: Default;

    fn entries(request: Self::Request) -> RequestPartitions<Self::Entry>;

    /// Returns a result with only this error.
    fn failure(error: &ApiError) -> Self::Result;

    /// Builds the response, filling in the partition index of each result.
    fn response(topics: BTreeMap<TopicId, BTreeMap<i32, Self::Result>>) -> Self::Response;
}

/// Implements [`StateMessages`]. The messages of the five APIs have the same structure.
macro_rules! state_messages {
    ($api:ident: $request:ty, $entry:ty => $response:ty, $topic:ty, $result:ty) => {
        impl $crate::coordinators::share_states::StateMessages for $api {
            type Request = $request;
            type Response = $response;
            type Entry = $entry;
            type Result = $result;

            fn entries(request: $request) -> $crate::coordinators::share_states::RequestPartitions<$entry> {
                let has_empty_topic = request.topics.iter().any(|topic| topic.partitions.is_empty());
                let partitions = request.topics.into_iter().flat_map(|asked| {
                    let topic = ottla_types::TopicId(asked.topic_id);
                    let id = move |partition| ottla_types::TopicPartitionId { topic, partition };
                    asked.partitions.into_iter().map(move |entry| (id(entry.partition), entry))
                });
                let group = request.group_id;
                let partitions = partitions.collect();
                $crate::coordinators::share_states::RequestPartitions { group, partitions, has_empty_topic }
            }

            fn failure(error: &ottla_types::ApiError) -> $result {
                let message = $crate::text::message(error);
                <$result>::default().with_error_code(error.code.0).with_error_message(message)
            }

            fn response(
                topics: std::collections::BTreeMap<
                    ottla_types::TopicId,
                    std::collections::BTreeMap<i32, $result>,
                >,
            ) -> $response {
                let topics = topics.into_iter().map(|(topic, results)| {
                    let results = results.into_iter().map(|(index, result)| result.with_partition(index));
                    <$topic>::default().with_topic_id(topic.0).with_partitions(results.collect())
                });
                <$response>::default().with_results(topics.collect())
            }
        }
    };
}
pub(crate) use state_messages;

/// What distinguishes one API of the share coordinator from the other four.
pub(crate) trait StateApi: StateMessages {
    type Command: ShareStateRequest;
    const VERSIONS: RangeInclusive<i16>;
    /// Prefix of the message for an error of the log or the shard.
    const FAILURE: &'static str;
    /// True if a topic without partitions makes Kafka ignore the whole request.
    const REFUSES_EMPTY_TOPICS: bool = true;
    /// True if the size of the response grows with the stored state.
    const RETURNS_BATCHES: bool = false;

    /// Converts one partition of the request into a command for the coordinator.
    fn to_command(key: ShareKey, entry: Self::Entry) -> Result<Self::Command, ApiError>;

    /// Converts a successful result into a partition of the response.
    fn success(_value: <Self::Command as ShareStateRequest>::Value) -> Self::Result {
        Self::Result::default()
    }
}

/// The handler of the API `A`.
pub(crate) struct OnShareCoordinator<A> {
    shards: Arc<Coordinators<ShareStates>>,
    api: PhantomData<fn() -> A>,
}

impl<A: StateApi> OnShareCoordinator<A> {
    pub(crate) fn new(shards: Arc<Coordinators<ShareStates>>) -> Self {
        Self { shards, api: PhantomData }
    }
}

impl<A: StateApi> Handler for OnShareCoordinator<A> {
    type Request = A::Request;
    type Response = A::Response;
    const VERSIONS: RangeInclusive<i16> = A::VERSIONS;
    const HAS_QUOTAS: bool = false;

    fn work(&self, request: RawRequest<'_>) -> WorkClass {
        if A::RETURNS_BATCHES { WorkClass::Long } else { request.work_by_entries(MAX_INLINE_ENTRIES) }
    }

    fn authorize(&self, ctx: &RequestContext, request: &mut A::Request) -> Authorization<A::Response> {
        if ctx.allows(Operation::ClusterAction, Resource::CLUSTER) {
            return Authorization::Pass;
        }
        let error = denied(ErrorCode::CLUSTER_AUTHORIZATION_FAILED);
        let partitions = A::entries(std::mem::take(request)).partitions.into_iter();
        Authorization::refuse(response::<A>(partitions.map(|(id, _)| (id, Err(error.clone())))))
    }

    fn handle(&self, _: &RequestContext, request: A::Request) -> Reply<A::Response> {
        let RequestPartitions { group, mut partitions, has_empty_topic } = A::entries(request);
        if group.is_empty() || (has_empty_topic && A::REFUSES_EMPTY_TOPICS) {
            return Reply::Now(Default::default());
        }
        // A partition leader that runs Kafka may put several writes for one partition into a request, so all
        // of them are applied. In the other APIs, only the last entry for a partition is used.
        if !<A::Command as ShareStateRequest>::IS_WRITE {
            let mut distinct: BTreeMap<TopicPartitionId, A::Entry> = BTreeMap::new();
            distinct.extend(partitions);
            partitions = distinct.into_iter().collect();
        }
        let group = shared(&group);
        let submit = |(partition, entry): (TopicPartitionId, A::Entry)| {
            let pending_result = match A::to_command(ShareKey { group: group.clone(), partition }, entry) {
                Ok(command) => self.shards.ask(command),
                Err(error) => PendingResponse::Now(Ok(Err(error))),
            };
            (partition, pending_result)
        };
        let (ids, all_results): (Vec<_>, Vec<_>) = partitions.into_iter().map(submit).unzip();
        pending::all(all_results)
            .map(move |outcomes| response::<A>(ids.into_iter().zip(outcomes.into_iter().map(explained::<A>))))
    }
}

/// Adds Kafka's message to an error of the log or the shard.
fn explained<A: StateApi>(outcome: Outcome<PartitionOutcome<A>>) -> PartitionOutcome<A> {
    outcome.unwrap_or_else(|code| Err(code.into())).map_err(|error| {
        if error.message.is_some() {
            return error;
        }
        let text = explanation(&error).unwrap_or_default();
        ApiError::new(error.code, format!("{}: {}", A::FAILURE, text.as_str()))
    })
}

/// Returns a response with one result per partition. If a partition has several results, an error wins.
fn response<A: StateApi>(
    all_results: impl Iterator<Item = (TopicPartitionId, PartitionOutcome<A>)>,
) -> A::Response {
    let mut topics: BTreeMap<TopicId, BTreeMap<i32, A::Result>> = BTreeMap::new();
    for (TopicPartitionId { topic, partition }, outcome) in all_results {
        let results = topics.entry(topic).or_default();
        match outcome {
            Ok(value) => {
                results.entry(partition).or_insert_with(|| A::success(value));
            }
            Err(error) => {
                results.insert(partition, A::failure(&error));
            }
        }
    }
    A::response(topics)
}
