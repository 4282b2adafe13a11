//! Metadata (3), versions 0–13.
//!
//! Lists brokers with their addresses on the listener that got the request, and topics with their leaders.
//!
//! A topic that does not exist is created if both the request and `auto.create.topics.enable` allow it, and
//! the response waits until the topic can be used. Kafka instead returns UNKNOWN_TOPIC_OR_PARTITION
//! immediately and creates the topic afterwards. Ottla does the same if the topic was deleted within the last
//! minute, because the client may be checking whether the topic is gone (ADR 0007).
//!
//! To avoid sending the client to a dead broker, a response that names another broker as a leader waits until
//! that broker has answered a probe. If the broker is lost, the response waits until the controller has
//! elected new leaders. A lost broker stays in the list of brokers for a few seconds. See `PeerHealth` and
//! ADR 0011.
//!
//! Versions: 0 uses an empty list to request all topics, and later ones use null; 4 adds
//! `allow_auto_topic_creation`; 7 leader epochs (KIP-320); 8 authorized operations (KIP-430), including those
//! on the cluster up to version 10; 10 topic ids (KIP-516); 12 lookup by id; 13 a top-level error.

use std::collections::{HashMap, HashSet};

use ottla_codec::messages::{
    metadata_request::MetadataRequestTopic,
    metadata_response::{MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic},
};
use ottla_metadata::{BrokerRegistration, Partition, Topic};
use ottla_types::{NO_LEADER, REMOTE_METADATA_TOPIC, is_internal_topic, is_topic_name};
use uuid::Uuid;

use crate::{
    ControllerForwarder, DeletedTopics, PeerHealth,
    access::OMITTED,
    prelude::*,
    topics::topic_ref::{TopicRef, take_refused},
};

/// Maximum wait for the topics that a request auto-creates. It is longer than a creation normally takes, but
/// shorter than the request timeout of clients.
const CREATION_WAIT: Duration = Duration::from_secs(5);
/// Maximum number of partitions in a response that is built directly on a Tokio worker thread.
const MAX_INLINE_PARTITIONS: usize = 2048;
/// Directory id that stands for a lost log directory. It is the largest of the three reserved ids.
const LOST_DIR: u128 = 2;

/// True if this broker has opened replicas of a topic.
type IsHosted = dyn Fn(TopicRef<'_>) -> bool + Send + Sync;

#[derive(Clone)]
pub(crate) struct Metadata {
    pub(crate) image: Arc<ImageCell>,
    pub(crate) is_hosted: Arc<IsHosted>,
    pub(crate) controllers: Arc<ControllerForwarder>,
    pub(crate) health: Arc<PeerHealth>,
    pub(crate) deleted_topics: Arc<DeletedTopics>,
    pub(crate) cluster_id: StrBytes,
    /// `auto.create.topics.enable`.
    pub(crate) auto_create: bool,
}

impl Handler for Metadata {
    type Request = MetadataRequest;
    type Response = MetadataResponse;
    const VERSIONS: RangeInclusive<i16> = 0..=13;

    fn work(&self, request: RawRequest<'_>) -> WorkClass {
        let Some((request, version)) = request.decode_if_small() else { return WorkClass::Long };
        let image = self.image.get();
        let partitions = match &MetadataQuery::from(request, version).topics {
            None => image.topics.partition_count(),
            Some(requested) => {
                requested.iter().filter_map(|one| find(&image, one)).map(|topic| topic.partitions.len()).sum()
            }
        };
        if partitions <= MAX_INLINE_PARTITIONS { WorkClass::Quick } else { WorkClass::Long }
    }

    fn authorize(&self, _: &RequestContext, _: &mut Self::Request) -> Authorization<Self::Response> {
        Authorization::InHandler
    }

    fn handle(&self, ctx: &RequestContext, request: Self::Request) -> Reply<Self::Response> {
        if !may_leave_name_out(ctx.api_version) && request.topics.iter().flatten().any(is_by_id) {
            return Reply::Now(refuse_all(request));
        }
        let mut request = MetadataQuery::from(request, ctx.api_version);
        let image = self.image.get();
        request.hide_topics(ctx, &image);
        let missing =
            if self.auto_create && request.may_create { request.missing_topics(&image) } else { Vec::new() };
        let (missing, forbidden) = split_by_create_permission(ctx, missing);
        // The response waits for the creation of `new` topics, whereas recently `deleted` ones are created
        // after it.
        let is_deleted = |name: &Arc<str>| self.deleted_topics.contains(name, ctx.now);
        let (deleted, new): (Vec<_>, Vec<_>) = missing.into_iter().partition(is_deleted);
        if new.is_empty()
            && !request.names_unpublished_topic(&image, &*self.is_hosted)
            && !self.health.needs_liveness_check(|broker| request.names_leader(&image, broker))
        {
            let response = request.response(&image, ctx, self, &forbidden);
            self.controllers.create_later(deleted, ctx, CREATION_WAIT);
            return Reply::Now(response);
        }
        let this = self.clone();
        let ctx = ctx.clone();
        Reply::later(async move {
            let mut refused = forbidden;
            if !new.is_empty() {
                refused.extend(this.controllers.auto_create(new, &ctx, CREATION_WAIT).await);
            }
            // If this wait times out, the client gets a retriable error.
            let is_listed = |image: &Image| !request.names_unpublished_topic(image, &*this.is_hosted);
            let _ = tokio::time::timeout(CREATION_WAIT, this.image.watch().until(is_listed)).await;
            this.health.wait_for_liveness(|image, broker| request.names_leader(image, broker)).await;
            let response = request.response(&this.image.get(), &ctx, &this, &refused);
            this.controllers.create_later(deleted, &ctx, CREATION_WAIT);
            response
        })
    }
}

/// Returns the topics that the client may create, and the others with their error.
fn split_by_create_permission(
    ctx: &RequestContext,
    missing: Vec<Arc<str>>,
) -> (Vec<Arc<str>>, HashMap<Arc<str>, ErrorCode>) {
    if missing.is_empty() || ctx.would_allow(Operation::Create, Resource::CLUSTER) {
        return (missing, HashMap::new());
    }
    let may_create = |name: &Arc<str>| ctx.allows(Operation::Create, Resource::topic(name));
    let (allowed, denied): (Vec<_>, Vec<_>) = missing.into_iter().partition(may_create);
    (allowed, denied.into_iter().map(|name| (name, ErrorCode::TOPIC_AUTHORIZATION_FAILED)).collect())
}

/// True if the topic's name may be null in the response.
fn may_leave_name_out(version: i16) -> bool {
    version >= 12
}

/// Removes duplicate topics, so that a small request cannot cause a huge response. As in Kafka, if a request
/// names any topic by id, the topics that it names only by name are ignored.
fn dedup_topics(mut topics: Vec<MetadataRequestTopic>) -> Vec<MetadataRequestTopic> {
    let by_id = topics.iter().any(|topic| !topic.topic_id.is_nil());
    let mut seen = HashSet::with_capacity(topics.len());
    topics.retain(|topic| {
        let name = if by_id { None } else { topic.name.clone() };
        by_id != topic.topic_id.is_nil() && seen.insert((topic.topic_id, name))
    });
    topics
}

/// Finds a requested topic by its id or name.
fn find<'a>(image: &'a Image, requested: &MetadataRequestTopic) -> Option<&'a Arc<Topic>> {
    topic_ref(requested).find(image).ok()
}

fn topic_ref(requested: &MetadataRequestTopic) -> TopicRef<'_> {
    let name = requested.name.as_ref().map_or("", |name| name.as_str());
    TopicRef::new(!requested.topic_id.is_nil(), TopicId(requested.topic_id), name)
}

fn is_by_id(topic: &MetadataRequestTopic) -> bool {
    topic.name.is_none() || !topic.topic_id.is_nil()
}

/// Returns only the topics, each with INVALID_REQUEST, as Kafka does for an invalid request.
fn refuse_all(request: MetadataRequest) -> MetadataResponse {
    let refused = |topic: MetadataRequestTopic| {
        MetadataResponseTopic::default()
            .with_name(Some(topic.name.unwrap_or_default()))
            .with_topic_id(topic.topic_id)
            .with_error_code(ErrorCode::INVALID_REQUEST.0)
    };
    MetadataResponse::default().with_topics(request.topics.into_iter().flatten().map(refused).collect())
}

/// Returns a broker with its address on the request's listener, `None` if it has no such listener.
fn broker_response(broker: &BrokerRegistration, ctx: &RequestContext) -> Option<MetadataResponseBroker> {
    let endpoint = broker.listener(&ctx.listener)?;
    Some(
        MetadataResponseBroker::default()
            .with_node_id(BrokerId(broker.id))
            .with_host(wire(&endpoint.host))
            .with_port(endpoint.port.into())
            .with_rack(broker.rack.as_deref().map(wire)),
    )
}

/// A request, without the differences between versions.
struct MetadataQuery {
    /// `None` for all topics.
    topics: Option<Vec<MetadataRequestTopic>>,
    /// Errors for requested topics that the client may not see. They are no longer in `topics`.
    hidden: Vec<MetadataResponseTopic>,
    may_create: bool,
    topic_operations: bool,
    cluster_operations: bool,
}

impl MetadataQuery {
    fn from(request: MetadataRequest, version: i16) -> Self {
        let all = request.topics.as_ref().is_none_or(|topics| topics.is_empty() && empty_means_all(version));
        Self {
            topics: if all { None } else { request.topics.map(dedup_topics) },
            hidden: Vec::new(),
            may_create: request.allow_auto_topic_creation || always_creates(version),
            topic_operations: request.include_topic_authorized_operations,
            cluster_operations: request.include_cluster_authorized_operations,
        }
    }

    /// Removes the topics that the client may not describe. Their error does not reveal whether they exist.
    fn hide_topics(&mut self, ctx: &RequestContext, image: &Image) {
        if ctx.authorizer.is_none() {
            return;
        }
        let Some(topics) = &mut self.topics else { return };
        let hidden = take_refused(topics, |topic| topic_ref(topic).check(ctx, Operation::Describe, image));
        let denied = |(topic, code): (MetadataRequestTopic, ErrorCode)| {
            MetadataResponseTopic::default()
                .with_name(if topic.topic_id.is_nil() { topic.name } else { None })
                .with_topic_id(topic.topic_id)
                .with_error_code(code.0)
        };
        self.hidden = hidden.into_iter().map(denied).collect();
    }

    /// Returns the valid names of topics that do not exist.
    fn missing_topics(&self, image: &Image) -> Vec<Arc<str>> {
        let names = self.topics.iter().flatten().filter(|topic| topic.topic_id.is_nil());
        let names = names.filter_map(|topic| topic.name.as_ref()).map(|name| name.as_str());
        // Tiered storage creates its own topic, because the broker's default replication factor may be too
        // low for it.
        let names = names.filter(|name| *name != REMOTE_METADATA_TOPIC);
        let missing = names.filter(|name| check_name(name).is_ok() && image.topic(name).is_none());
        let mut missing: Vec<Arc<str>> = missing.map(Arc::from).collect();
        missing.sort_unstable();
        missing.dedup();
        missing
    }

    /// True if the request names a topic that is not in the image yet, but whose replicas are already open.
    /// Replicas are opened just before their image is published, so they may already have acknowledged a
    /// write from this client.
    fn names_unpublished_topic(&self, image: &Image, is_hosted: &IsHosted) -> bool {
        self.topics
            .iter()
            .flatten()
            .any(|requested| find(image, requested).is_none() && is_hosted(topic_ref(requested)))
    }

    /// True if the response would name the broker as a leader.
    fn names_leader(&self, image: &Image, broker: NodeId) -> bool {
        let leads = |topic: &Topic| topic.partitions.iter().any(|partition| partition.leader == broker);
        let Some(requested) = &self.topics else { return image.topics.iter().any(|topic| leads(topic)) };
        requested.iter().filter_map(|requested| find(image, requested)).any(|topic| leads(topic))
    }

    /// Builds the response. `refused` has the errors of the topics that could not be auto-created.
    fn response(
        &self,
        image: &Image,
        ctx: &RequestContext,
        node: &Metadata,
        refused: &HashMap<Arc<str>, ErrorCode>,
    ) -> MetadataResponse {
        let may_describe =
            |topic: &&Arc<Topic>| ctx.would_allow(Operation::Describe, Resource::topic(&topic.name));
        let mut topics: Vec<MetadataResponseTopic> = match &self.topics {
            None => image
                .topics
                .iter()
                .filter(may_describe)
                .map(|topic| self.describe(image, ctx, topic))
                .collect(),
            Some(requested) => requested
                .iter()
                .map(|requested| self.topic_response(image, ctx, requested, refused))
                .collect(),
        };
        topics.extend(self.hidden.iter().cloned());
        let listed = |broker: &&Arc<BrokerRegistration>| node.health.is_listed(broker);
        let mut brokers: Vec<_> =
            image.brokers.values().filter(listed).filter_map(|broker| broker_response(broker, ctx)).collect();
        if brokers.is_empty() {
            // All brokers are stopping. A client that gets an empty list forgets every address and never
            // reconnects (librdkafka 2.16).
            brokers = image.brokers.values().filter_map(|broker| broker_response(broker, ctx)).collect();
        }
        let operations = if self.cluster_operations { ctx.cluster_operations() } else { OMITTED };
        MetadataResponse::default()
            .with_brokers(brokers)
            .with_cluster_id(Some(node.cluster_id.clone()))
            .with_controller_id(BrokerId(any_broker(image, ctx)))
            .with_topics(topics)
            .with_cluster_authorized_operations(operations)
    }

    /// Describes a requested topic, or returns the error that explains why it does not exist.
    fn topic_response(
        &self,
        image: &Image,
        ctx: &RequestContext,
        requested: &MetadataRequestTopic,
        refused: &HashMap<Arc<str>, ErrorCode>,
    ) -> MetadataResponseTopic {
        let unknown = MetadataResponseTopic::default()
            .with_name(requested.name.clone())
            .with_topic_id(requested.topic_id);
        if let Some(topic) = find(image, requested) {
            return self.describe(image, ctx, topic);
        }
        if !requested.topic_id.is_nil() {
            return unknown.with_name(None).with_error_code(ErrorCode::UNKNOWN_TOPIC_ID.0);
        }
        let name = requested.name.as_ref().map_or("", |name| name.as_str());
        let code = match check_name(name) {
            Err(code) => code,
            Ok(()) => refused.get(name).copied().unwrap_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
        };
        unknown
            .with_error_code(code.0)
            .with_is_internal(is_internal_topic(name))
            .with_topic_authorized_operations(match code {
                ErrorCode::TOPIC_AUTHORIZATION_FAILED => OMITTED,
                _ => self.authorized_operations(ctx, name),
            })
    }

    fn describe(&self, image: &Image, ctx: &RequestContext, topic: &Topic) -> MetadataResponseTopic {
        let partitions =
            topic.iter().map(|(index, partition)| describe_partition(image, ctx, index, partition));
        MetadataResponseTopic::default()
            .with_name(Some(TopicName(wire(&topic.name))))
            .with_topic_id(topic.id.0)
            .with_is_internal(is_internal_topic(&topic.name))
            .with_partitions(partitions.collect())
            .with_topic_authorized_operations(self.authorized_operations(ctx, &topic.name))
    }

    /// Returns the operations that the client may do with a topic. As in Kafka, the topic need not exist.
    fn authorized_operations(&self, ctx: &RequestContext, topic: &str) -> i32 {
        if self.topic_operations { ctx.authorized_operations(Resource::topic(topic)) } else { OMITTED }
    }
}

fn describe_partition(
    image: &Image,
    ctx: &RequestContext,
    index: i32,
    partition: &Partition,
) -> MetadataResponsePartition {
    let ids = |nodes: &[NodeId]| nodes.iter().map(|id| BrokerId(*id)).collect::<Vec<_>>();
    let (leader, mut code) = leader(image, ctx, partition);
    let mut replicas = ids(&partition.replicas);
    let mut isr = ids(&partition.isr);
    if hides_absent_replicas(ctx.api_version) {
        let is_here = |id: &BrokerId| image.broker(id.0).is_some_and(|broker| is_reachable(broker, ctx));
        replicas.retain(is_here);
        isr.retain(is_here);
        let hidden = replicas.len() < partition.replicas.len() || isr.len() < partition.isr.len();
        if hidden && code.is_ok() {
            code = ErrorCode::REPLICA_NOT_AVAILABLE;
        }
    }
    MetadataResponsePartition::default()
        .with_error_code(code.0)
        .with_partition_index(index)
        .with_leader_id(BrokerId(leader))
        .with_leader_epoch(partition.leader_epoch)
        .with_replica_nodes(replicas)
        .with_isr_nodes(isr)
        .with_offline_replicas(ids(&offline(image, ctx, partition)))
}

/// Returns the leader, or -1 and an error if the client cannot reach it.
pub(crate) fn leader(image: &Image, ctx: &RequestContext, partition: &Partition) -> (NodeId, ErrorCode) {
    let Some(broker) = image.broker(partition.leader) else {
        return (NO_LEADER, ErrorCode::LEADER_NOT_AVAILABLE);
    };
    if is_reachable(broker, ctx) {
        return (broker.id, ErrorCode::NONE);
    }
    let says_listener = ctx.api_key != ottla_codec::api::METADATA || knows_listener_error(ctx.api_version);
    let code = if says_listener { ErrorCode::LISTENER_NOT_FOUND } else { ErrorCode::LEADER_NOT_AVAILABLE };
    (NO_LEADER, code)
}

fn is_reachable(broker: &BrokerRegistration, ctx: &RequestContext) -> bool {
    !broker.fenced && broker.listener(&ctx.listener).is_some()
}

/// Returns the offline replicas. A replica is offline if its broker is unregistered, fenced or not on this
/// listener, or if its log directory has failed.
pub(crate) fn offline(image: &Image, ctx: &RequestContext, partition: &Partition) -> Vec<NodeId> {
    let is_online = |id: &NodeId| {
        let broker = image.broker(*id).filter(|broker| is_reachable(broker, ctx));
        let dir = partition.directory_of(*id).unwrap_or_default();
        broker.is_some_and(|broker| has_dir(broker, dir))
    };
    partition.replicas.iter().copied().filter(|id| !is_online(id)).collect()
}

/// True if a broker's log directory is online, according to what the broker has reported (KIP-858).
fn has_dir(broker: &BrokerRegistration, dir: Uuid) -> bool {
    let reserved = dir.as_u128() <= LOST_DIR;
    if reserved {
        dir.as_u128() != LOST_DIR
    } else {
        broker.log_dirs.is_empty() || broker.log_dirs.contains(&dir)
    }
}

/// Returns any live broker, to be reported as the controller. This works because every broker forwards
/// requests to the active controller.
pub(crate) fn any_broker(image: &Image, ctx: &RequestContext) -> NodeId {
    let alive: Vec<NodeId> = image.alive_brokers().map(|broker| broker.id).collect();
    match alive.len() {
        0 => NO_LEADER,
        n => alive[usize::try_from(ctx.connection).unwrap_or(0) % n],
    }
}

/// Checks the name of a topic.
pub(crate) fn check_name(name: &str) -> Result<(), ErrorCode> {
    if is_topic_name(name) { Ok(()) } else { Err(ErrorCode::INVALID_TOPIC_EXCEPTION) }
}

/// True if the version lists only reachable replicas, and reports an error if some are missing.
fn hides_absent_replicas(version: i16) -> bool {
    version == 0
}

fn empty_means_all(version: i16) -> bool {
    version == 0
}

/// True if the version cannot forbid the creation of topics.
fn always_creates(version: i16) -> bool {
    version < 4
}

/// True if clients of the version know LISTENER_NOT_FOUND.
fn knows_listener_error(version: i16) -> bool {
    version >= 6
}
