//! FindCoordinator (10), versions 0–6.
//!
//! The coordinator of a group is the leader of the `__consumer_offsets` partition that the group id hashes
//! to. For transactional ids, the topic is `__transaction_state`. The first request creates the topic and
//! waits for it, whereas Kafka returns COORDINATOR_NOT_AVAILABLE and lets the client retry.
//!
//! To avoid sending the client to a dead broker, a response that names another broker waits until that broker
//! has answered a probe. If the broker is lost, the response waits until the controller has elected new
//! leaders (see `PeerHealth`).
//!
//! Only brokers ask for share coordinators. Their topic is `__share_group_state`, and their keys are
//! `group:topicId:partition`.
//!
//! Versions: 1 adds the type of the key; 4 several keys (KIP-699); 6 keys of share partitions (KIP-932).

use ottla_codec::messages::find_coordinator_response::Coordinator;
use ottla_metadata::Partition;
use ottla_share_state::ShareKey;
use ottla_types::{OFFSETS_TOPIC, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC, partition_for_key};

use super::metadata;
use crate::{ControllerForwarder, PeerHealth, access::denied::denied, prelude::*, text::MALFORMED};

/// Key type of a group id.
const GROUP: i8 = 0;
/// Key type of a transactional id.
const TRANSACTION: i8 = 1;
/// Key type of a share partition.
const SHARE: i8 = 2;

pub(crate) struct FindCoordinator {
    pub(crate) image: Arc<ImageCell>,
    pub(crate) controllers: Arc<ControllerForwarder>,
    pub(crate) health: Arc<PeerHealth>,
}

impl Handler for FindCoordinator {
    type Request = FindCoordinatorRequest;
    type Response = FindCoordinatorResponse;
    const VERSIONS: RangeInclusive<i16> = 0..=6;
    const IS_LINEAR: bool = true;

    fn authorize(&self, ctx: &RequestContext, request: &mut Self::Request) -> Authorization<Self::Response> {
        let (resource, code): (fn(&str) -> Resource<'_>, _) = match request.key_type {
            GROUP => (|id| Resource::group(id), ErrorCode::GROUP_AUTHORIZATION_FAILED),
            TRANSACTION => {
                (|id| Resource::transactional_id(id), ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED)
            }
            SHARE if has_share_groups(ctx.api_version) => return authorize_broker(ctx, request),
            _ => return Authorization::Pass,
        };
        if !has_several_keys(ctx.api_version) {
            if ctx.allows(Operation::Describe, resource(&request.key)) {
                return Authorization::Pass;
            }
            let text = if has_none_error_message(ctx.api_version) { message(&denied(code)) } else { None };
            let refused = FindCoordinatorResponse::default().with_error_code(code.0).with_error_message(text);
            return Authorization::refuse(refused.with_node_id(BrokerId(-1)).with_port(-1));
        }
        let keys = &mut request.coordinator_keys;
        let refused = ctx.take_denied(Operation::Describe, keys, |key| resource(key));
        let refused = refused.iter().map(|key| failed(key, code, ""));
        Authorization::without(refused.collect(), |response: &mut FindCoordinatorResponse, refused| {
            response.coordinators.extend(refused);
        })
    }

    fn handle(&self, ctx: &RequestContext, request: Self::Request) -> Reply<Self::Response> {
        if has_several_keys(ctx.api_version) && request.coordinator_keys.is_empty() {
            // A request without keys must not trigger the creation of the internal topic.
            return Reply::Now(FindCoordinatorResponse::default());
        }
        let image = self.image.get();
        let missing_topic = topic_of(request.key_type)
            .filter(|topic| image.topic(topic).is_none() && has_valid_key(ctx.api_version, &request));
        if missing_topic.is_none()
            && !self.health.needs_liveness_check(|broker| names_broker(&image, &request, broker))
        {
            return Reply::Now(response(&image, ctx, &request));
        }
        let image_cell = self.image.clone();
        let controllers = self.controllers.clone();
        let health = self.health.clone();
        let ctx = ctx.clone();
        Reply::later(async move {
            if let Some(topic) = missing_topic {
                controllers.create_internal(topic).await;
            }
            health.wait_for_liveness(|image, broker| names_broker(image, &request, broker)).await;
            response(&image_cell.get(), &ctx, &request)
        })
    }
}

/// Refuses all keys unless the client is a broker.
fn authorize_broker(
    ctx: &RequestContext,
    request: &FindCoordinatorRequest,
) -> Authorization<FindCoordinatorResponse> {
    if request.coordinator_keys.is_empty() || ctx.allows(Operation::ClusterAction, Resource::CLUSTER) {
        return Authorization::Pass;
    }
    let error = denied(ErrorCode::CLUSTER_AUTHORIZATION_FAILED);
    let text = error.message.as_deref().unwrap_or_default();
    let refused = request.coordinator_keys.iter().map(|key| failed(key, error.code, text));
    Authorization::refuse(FindCoordinatorResponse::default().with_coordinators(refused.collect()))
}

/// True if at least one key has the form that its type demands.
fn has_valid_key(version: i16, request: &FindCoordinatorRequest) -> bool {
    request.key_type != SHARE || request.coordinator_keys.iter().any(|key| is_share_key(version, key))
}

fn is_share_key(version: i16, key: &StrBytes) -> bool {
    has_share_groups(version) && ShareKey::parse(key.as_str()).is_some()
}

/// Returns the topic that coordinators of this type of key run on. `None` if this broker refuses such keys.
fn topic_of(key_type: i8) -> Option<&'static str> {
    match key_type {
        GROUP => Some(OFFSETS_TOPIC),
        TRANSACTION => Some(TRANSACTIONS_TOPIC),
        SHARE => Some(SHARE_STATE_TOPIC),
        _ => None,
    }
}

/// True if the response would name the broker.
fn names_broker(image: &Image, request: &FindCoordinatorRequest, broker: NodeId) -> bool {
    let keys = request.coordinator_keys.iter().chain([&request.key]);
    let mut partitions = keys.filter_map(|key| partition_of(image, request.key_type, key));
    partitions.any(|partition| partition.leader == broker)
}

/// Returns the partition with the coordinator of a key.
fn partition_of<'a>(image: &'a Image, key_type: i8, key: &StrBytes) -> Option<&'a Partition> {
    let topic = image.topic(topic_of(key_type)?)?;
    let index = match key_type {
        SHARE => partition_for_key(&ShareKey::parse(key.as_str())?.to_string(), topic.partition_count()),
        _ => partition_for_key(key.as_str(), topic.partition_count()),
    };
    topic.partition(index).map(|partition| &**partition)
}

fn has_several_keys(version: i16) -> bool {
    version >= 4
}

fn has_share_groups(version: i16) -> bool {
    version >= 6
}

/// True if a successful response has the literal error message `NONE`.
fn has_none_error_message(version: i16) -> bool {
    (1..=3).contains(&version)
}

fn response(
    image: &Image,
    ctx: &RequestContext,
    request: &FindCoordinatorRequest,
) -> FindCoordinatorResponse {
    if has_several_keys(ctx.api_version) {
        let coordinator = request.coordinator_keys.iter().map(|key| find(image, ctx, request.key_type, key));
        return FindCoordinatorResponse::default().with_coordinators(coordinator.collect());
    }
    let coordinator = find(image, ctx, request.key_type, &request.key);
    let message = match ErrorCode(coordinator.error_code) {
        _ if !has_none_error_message(ctx.api_version) => None,
        ErrorCode::NONE => Some(wire("NONE")),
        _ => coordinator.error_message,
    };
    FindCoordinatorResponse::default()
        .with_error_code(coordinator.error_code)
        .with_error_message(message)
        .with_node_id(coordinator.node_id)
        .with_host(coordinator.host)
        .with_port(coordinator.port)
}

fn failed(key: &StrBytes, error: ErrorCode, message: &str) -> Coordinator {
    Coordinator::default()
        .with_key(key.clone())
        .with_node_id(BrokerId(-1))
        .with_port(-1)
        .with_error_code(error.0)
        .with_error_message(Some(wire(message)))
}

/// Returns the coordinator of one key, with its address on the client's listener, or an error.
fn find(image: &Image, ctx: &RequestContext, key_type: i8, key: &StrBytes) -> Coordinator {
    match key_type {
        GROUP | TRANSACTION => {}
        SHARE if is_share_key(ctx.api_version, key) => {}
        SHARE if has_several_keys(ctx.api_version) => return failed(key, ErrorCode::INVALID_REQUEST, ""),
        _ => return failed(key, ErrorCode::INVALID_REQUEST, MALFORMED),
    }
    let leader =
        partition_of(image, key_type, key).map(|partition| metadata::leader(image, ctx, partition).0);
    let broker = leader.and_then(|leader| image.broker(leader));
    match broker.and_then(|broker| Some((broker.id, broker.listener(&ctx.listener)?))) {
        Some((id, endpoint)) => Coordinator::default()
            .with_key(key.clone())
            .with_node_id(BrokerId(id))
            .with_host(wire(&endpoint.host))
            .with_port(endpoint.port.into())
            .with_error_message(Some(StrBytes::default())),
        None => failed(key, ErrorCode::COORDINATOR_NOT_AVAILABLE, "The coordinator is not available."),
    }
}
