//! Envelope (58), version 0 (KIP-590).
//!
//! A broker forwards a client's request to the active controller, together with the client's principal and
//! address. The controller handles the inner request as if the client had sent it directly. Only requests
//! that Kafka forwards are allowed. If the inner response says that this controller is not active, the
//! envelope's response has NOT_CONTROLLER, because nothing else makes a Kafka broker look for the active one.
//!
//! An envelope can name any principal, and requiring ClusterAction is no protection if there is no authorizer
//! or if it allows everyone by default. Ottla therefore trusts the named principal only in these cases (ADR
//! 0071):
//!
//! - An ACL or `super.users` explicitly grants ClusterAction to the sender.
//! - The envelope is signed, in a tagged field, with a key that only readers of the metadata log know.
//!   Ottla's brokers sign all their envelopes.
//! - The cluster has an unfenced Apache Kafka broker, because those do not sign.

use std::net::IpAddr;

use bytes::{Buf, Bytes, BytesMut};
use ottla_codec::{api, header};
use ottla_net::{Frame, FramePart, NextRequest};
use ottla_security_core::{
    Principal,
    relay::{self, RelaySender},
};
use tracing::{debug, error, warn};

use crate::{DispatchTable, erased::Encoded, prelude::*, quotas::QuotaMeter};

/// APIs that brokers forward.
pub(crate) const FORWARDED: [i16; 21] = [
    api::CREATE_TOPICS,
    api::DELETE_TOPICS,
    api::CREATE_ACLS,
    api::DELETE_ACLS,
    api::ALTER_CONFIGS,
    api::CREATE_PARTITIONS,
    api::CREATE_DELEGATION_TOKEN,
    api::RENEW_DELEGATION_TOKEN,
    api::EXPIRE_DELEGATION_TOKEN,
    api::ELECT_LEADERS,
    api::INCREMENTAL_ALTER_CONFIGS,
    api::ALTER_PARTITION_REASSIGNMENTS,
    api::LIST_PARTITION_REASSIGNMENTS,
    api::ALTER_CLIENT_QUOTAS,
    api::ALTER_USER_SCRAM_CREDENTIALS,
    api::DESCRIBE_QUORUM,
    api::UPDATE_FEATURES,
    api::UNREGISTER_BROKER,
    api::OTTLA_ALTER_MIRROR,
    api::ADD_RAFT_VOTER,
    api::REMOVE_RAFT_VOTER,
];
/// Further APIs that Kafka's controllers accept in an envelope.
const ALSO_FORWARDED: [i16; 2] = [api::ALLOCATE_PRODUCER_IDS, api::UNREGISTER_CONTROLLER];
/// Length in bytes of a frame's length prefix.
const PREFIX: usize = 4;

/// True if an envelope may contain requests of this API.
pub(crate) fn is_forwarded(key: i16) -> bool {
    FORWARDED.contains(&key) || ALSO_FORWARDED.contains(&key)
}

pub(crate) struct Envelope {
    /// Handlers of the forwardable APIs.
    pub(crate) handlers: Arc<DispatchTable>,
    pub(crate) meter: Arc<QuotaMeter>,
    pub(crate) image: Arc<ImageCell>,
}

impl Envelope {
    /// True if the sender is trusted as a cluster node, and may therefore act on behalf of a client (ADR
    /// 0071).
    fn is_from_node(&self, ctx: &RequestContext, request: &EnvelopeRequest) -> bool {
        let image = self.image.get();
        (ctx.authorizer.is_some() && ctx.is_broker())
            // Kafka brokers do not sign their envelopes, and their connections do not identify the node, so
            // any sender is trusted while one of them is unfenced.
            || image.brokers.values().any(|broker| !broker.runs_ottla() && !broker.fenced)
            || relay::is_envelope_from_node(request, &image)
    }

    /// Returns the context of the client on whose behalf the inner request runs.
    fn client_context(
        &self,
        ctx: &RequestContext,
        request: &EnvelopeRequest,
    ) -> Result<RequestContext, ErrorCode> {
        let principal = request.request_principal.clone().and_then(Principal::decode);
        let principal = principal.ok_or(ErrorCode::PRINCIPAL_DESERIALIZATION_FAILURE)?;
        let address = address(&request.client_host_address).ok_or(ErrorCode::INVALID_REQUEST)?;
        if self.is_from_node(ctx, request) {
            // The broker itself may have received the request from a console, on behalf of the user. `relays`
            // lists all these intermediate senders.
            let console =
                request.unknown_tagged_fields.get(&RelaySender::TAG).cloned().and_then(RelaySender::decode);
            let relays = console.into_iter().chain([ctx.as_relay()]).collect();
            return Ok(RequestContext {
                protocol: None,
                peer: (address, 0).into(),
                principal,
                relays,
                ..ctx.clone()
            });
        }
        // The sender may be an older Ottla broker that does not sign. Without an authorizer, an envelope that
        // names the sender's own principal gains nothing, so it runs as the sender's own request. Doing that
        // for other principals would give the broker's clients its delegation tokens or its permissions.
        if principal == ctx.principal && ctx.authorizer.is_none() {
            return Ok(ctx.clone());
        }
        // The sender may be a Kafka broker that is fenced but alive. This error makes it retry until it is
        // unfenced.
        if self.image.get().brokers.values().any(|broker| !broker.runs_ottla()) {
            return Err(ErrorCode::NOT_CONTROLLER);
        }
        warn!(
            "Refused an Envelope of {:?} at {}, because only nodes may act for users. If this is a broker, \
             upgrade it, or give it ClusterAction",
            ctx.principal.as_str(),
            ctx.peer
        );
        Err(ErrorCode::CLUSTER_AUTHORIZATION_FAILED)
    }

    /// Parses the header of the inner request, and runs its handler with the original client's identity and
    /// quotas.
    fn serve_inner_request(
        &self,
        ctx: &RequestContext,
        request: EnvelopeRequest,
    ) -> Result<Reply<Option<Encoded>>, ErrorCode> {
        let client = self.client_context(ctx, &request)?;
        let mut body = request.request_data;
        let inner_header = header::parse(&mut body).map_err(|e| {
            debug!("The request in an envelope cannot be read: {e}");
            ErrorCode::UNSUPPORTED_VERSION
        })?;
        if !is_forwarded(inner_header.key) {
            return Err(ErrorCode::INVALID_REQUEST);
        }
        let entry = self.handlers.get(inner_header.key).ok_or(ErrorCode::UNSUPPORTED_VERSION)?;
        if !entry.served.versions.contains(&inner_header.version) {
            return Err(ErrorCode::UNSUPPORTED_VERSION);
        }
        let client_id = inner_header.client_id.as_deref().unwrap_or_default();
        let charge = if entry.has_quotas {
            self.meter.begin_forwarded_charge(&client.principal, client_id, inner_header.key)
        } else {
            None
        };
        let inner_ctx = RequestContext {
            api_key: inner_header.key,
            api_version: inner_header.version,
            correlation_id: inner_header.correlation_id,
            client_id: inner_header.client_id,
            charge,
            ..client
        };
        let arrived = self.meter.clock.monotonic();
        let reply = entry.serve_inner(&inner_ctx, body).map_err(|e| {
            debug!("The {} request in an envelope cannot be read: {e}", entry.served.name);
            ErrorCode::UNSUPPORTED_VERSION
        });
        if let Some(charge) = &inner_ctx.charge {
            charge.add_time(self.meter.clock.monotonic().saturating_sub(arrived));
        }
        reply
    }
}

impl Handler for Envelope {
    type Request = EnvelopeRequest;
    type Response = EnvelopeResponse;
    const VERSIONS: RangeInclusive<i16> = 0..=0;
    const HAS_QUOTAS: bool = false;

    /// Not `WorkClass::Long` even if the inner request is, because the connection carries the requests of
    /// many clients.
    fn work(&self, _: RawRequest<'_>) -> WorkClass {
        WorkClass::Large
    }

    /// Authorizes the forwarding broker. The inner request is authorized separately, as the original client.
    fn authorize(&self, ctx: &RequestContext, _: &mut Self::Request) -> Authorization<Self::Response> {
        Authorization::require(ctx, Operation::ClusterAction, Resource::CLUSTER, refused)
    }

    fn handle(&self, ctx: &RequestContext, request: Self::Request) -> Reply<Self::Response> {
        match self.serve_inner_request(ctx, request) {
            // This connection carries the requests of many clients, so the next request need not wait for
            // this response. The forwarding broker keeps the order of each client's requests.
            Ok(reply @ (Reply::Now(_) | Reply::Later { .. })) => {
                reply.map(wrap_response).with_next(NextRequest::AtOnce)
            }
            // Unreachable, because every forwarded API always sends a response.
            Ok(Reply::None | Reply::NoneLater(_) | Reply::Close(_)) => {
                Reply::Now(refused(ErrorCode::UNKNOWN_SERVER_ERROR))
            }
            Err(code) => Reply::Now(refused(code)),
        }
    }
}

fn refused(code: ErrorCode) -> EnvelopeResponse {
    EnvelopeResponse::default().with_response_data(None).with_error_code(code.0)
}

/// Puts the inner response into the envelope. `None` stands for one that contains NOT_CONTROLLER.
fn wrap_response(inner_response: Option<Encoded>) -> EnvelopeResponse {
    match inner_response {
        None => refused(ErrorCode::NOT_CONTROLLER),
        Some(Ok(frame)) => match in_memory(frame) {
            Some(bytes) => EnvelopeResponse::default().with_response_data(Some(bytes)),
            None => refused(ErrorCode::UNKNOWN_SERVER_ERROR),
        },
        Some(Err(e)) => {
            error!("The response to a forwarded request cannot be encoded: {e}");
            refused(ErrorCode::UNKNOWN_SERVER_ERROR)
        }
    }
}

/// Returns the bytes of a frame without its length prefix. Returns `None` if part of the frame is a file
/// region, which never happens for forwarded APIs.
fn in_memory(frame: Frame) -> Option<Bytes> {
    let mut parts = frame.0.into_iter().map(|part| match part {
        FramePart::Bytes(bytes) => Some(bytes),
        FramePart::File { .. } => None,
    });
    let mut first = parts.next()??;
    if first.len() < PREFIX {
        return None;
    }
    first.advance(PREFIX);
    let mut whole = BytesMut::from(first);
    for part in parts {
        whole.extend_from_slice(&part?);
    }
    Some(whole.freeze())
}

fn address(bytes: &[u8]) -> Option<IpAddr> {
    <[u8; 4]>::try_from(bytes)
        .map(IpAddr::from)
        .or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from))
        .ok()
}

#[cfg(test)]
mod tests {
    use std::{
        sync::atomic::{AtomicU64, Ordering},
        time::Duration,
    };

    use bytes::BufMut;
    use ottla_codec::{
        Encodable, encode_request,
        messages::{CreateTopicsRequest, CreateTopicsResponse, EnvelopeRequest as Wire, HeartbeatRequest},
        persisted::metadata::RegisterBrokerRecord,
    };
    use ottla_controller_core::{Command, CommandResponse};
    use ottla_metadata::{Image, MetadataEntry};
    use ottla_raft::SubmitError;
    use ottla_security_core::quotas::{QuotaType, Quotas};
    use ottla_types::{Clock, Millis};

    use super::*;
    use crate::{controller_request::OnController, handler::serve, table::ApiRegistration, testing};

    struct Services(Arc<testing::FakeQuorum>);

    fn meter(quotas: Quotas) -> Arc<QuotaMeter> {
        QuotaMeter::new(Arc::new(quotas), Arc::new(testing::FrozenClock))
    }

    /// Returns metadata with one Kafka broker. Unless it is fenced, envelopes need no signature.
    fn with_kafka(is_fenced: bool) -> Arc<ImageCell> {
        let mut image = Image::new();
        image.apply(&MetadataEntry::at_level(
            RegisterBrokerRecord::default().with_fenced(is_fenced),
            i16::MAX,
        ));
        ImageCell::new(image.into()).into()
    }

    fn node(inner_response: Result<CommandResponse, SubmitError>) -> (Envelope, Arc<testing::FakeQuorum>) {
        let quorum = testing::FakeQuorum::new(true);
        quorum.answers.lock().push_back(inner_response);
        let lines =
            vec![ApiRegistration::<Services>::new(|s| OnController::<CreateTopicsRequest>::new(s.0.clone()))];
        (
            Envelope {
                handlers: Arc::new(DispatchTable::of(lines, &Services(quorum.clone()))),
                meter: meter(Quotas::default()),
                image: with_kafka(false),
            },
            quorum,
        )
    }

    /// Records the sender of each request.
    #[derive(Default)]
    struct Senders(parking_lot::Mutex<Vec<Sender>>);
    /// Principal, address, and version of the request.
    type Sender = (Principal, IpAddr, i16);

    impl Handler for Arc<Senders> {
        type Request = CreateTopicsRequest;
        type Response = CreateTopicsResponse;
        const VERSIONS: RangeInclusive<i16> = 7..=7;

        fn authorize(&self, _: &RequestContext, _: &mut Self::Request) -> Authorization<Self::Response> {
            Authorization::Open
        }

        fn handle(&self, ctx: &RequestContext, _: CreateTopicsRequest) -> Reply<CreateTopicsResponse> {
            self.0.lock().push((ctx.principal.clone(), ctx.peer.ip(), ctx.api_version));
            Reply::Now(CreateTopicsResponse::default())
        }
    }

    #[tokio::test]
    async fn serves_the_inner_request_for_its_sender() {
        let senders = Arc::new(Senders::default());
        let lines = vec![ApiRegistration::<Arc<Senders>>::new(Clone::clone)];
        let node = Envelope {
            handlers: Arc::new(DispatchTable::of(lines, &senders)),
            meter: meter(Quotas::default()),
            image: with_kafka(false),
        };
        assert_eq!(testing::ask(&node, 0, envelope(create_topics())).await.error_code, 0);
        let sender = (Principal::user("alice"), IpAddr::from([10, 0, 0, 1]), 7);
        assert_eq!(*senders.0.lock(), [sender]);
    }

    fn envelope(frame: Bytes) -> Wire {
        Wire::default()
            .with_request_data(frame)
            .with_request_principal(Some(Principal::user("alice").encode()))
            .with_client_host_address(Bytes::from_static(&[10, 0, 0, 1]))
    }

    fn create_topics() -> Bytes {
        let request = CreateTopicsRequest::default().with_timeout_ms(1000);
        encode_request(7, 33, Some("admin"), &request).expect("encodes").slice(PREFIX..)
    }

    fn created() -> Result<CommandResponse, SubmitError> {
        Ok(CommandResponse::CreateTopics(CreateTopicsResponse::default().with_throttle_time_ms(9)))
    }

    #[tokio::test]
    async fn returns_the_inner_response_with_its_header() {
        let (node, quorum) = node(created());
        let inner_response = testing::ask(&node, 0, envelope(create_topics())).await;
        assert_eq!(inner_response.error_code, 0);
        let inner_ctx = inner_response.response_data.expect("an answer");
        assert_eq!(
            inner_ctx[..],
            [0, 0, 0, 33, 0, 0, 0, 0, 9, 1, 0],
            "correlation id, tags, throttle, no topics"
        );
        assert!(
            matches!(&quorum.asked.lock()[..], [Command::CreateTopics(asked)] if asked.timeout_ms == 1000)
        );
    }

    #[tokio::test]
    async fn names_the_client_when_a_broker_has_forwarded() {
        let (node, quorum) = node(created());
        assert_eq!(testing::ask(&node, 0, envelope(create_topics())).await.error_code, 0);
        let asker = quorum.askers.lock().pop().expect("a sender");
        assert_eq!((asker.principal.as_str(), asker.client_id.as_str()), ("User:alice", "admin"));
        assert_eq!(asker.address, IpAddr::from([10, 0, 0, 1]));
    }

    #[tokio::test]
    async fn needs_a_proof_when_no_broker_of_kafka_runs() {
        for (image, code) in [
            (with_kafka(true), ErrorCode::NOT_CONTROLLER),
            (Arc::default(), ErrorCode::CLUSTER_AUTHORIZATION_FAILED),
        ] {
            let (node, quorum) = node(created());
            let inner_response =
                testing::ask(&Envelope { image, ..node }, 0, envelope(create_topics())).await;
            assert_eq!((inner_response.error_code, quorum.asked.lock().len()), (code.0, 0));
        }
    }

    /// Sends an envelope to a controller whose only super user is `super_user`. Returns the error and the
    /// command.
    async fn ask_guarded(super_user: &str) -> (ErrorCode, Option<Command>) {
        let (node, quorum) = node(created());
        let mut ctx = testing::context(api::ENVELOPE, 0);
        ctx.authorizer = testing::only(super_user);
        let topic = ottla_codec::messages::create_topics_request::CreatableTopic::default();
        let request = CreateTopicsRequest::default().with_timeout_ms(1000).with_topics(vec![topic]);
        let frame = encode_request(7, 33, None, &request).expect("encodes").slice(PREFIX..);
        let inner_response = testing::answer(serve(&node, &ctx, envelope(frame))).await;
        (ErrorCode(inner_response.error_code), quorum.asked.lock().pop())
    }

    #[tokio::test]
    async fn checks_both_the_sender_and_its_client() {
        let refused = ask_guarded("User:alice").await;
        assert_eq!(refused, (ErrorCode::CLUSTER_AUTHORIZATION_FAILED, None), "the sender is no broker");
        let (code, command) = ask_guarded("User:ANONYMOUS").await;
        let nothing = Command::CreateTopics(CreateTopicsRequest::default().with_timeout_ms(1000));
        assert_eq!((code, command), (ErrorCode::NONE, Some(nothing)), "the client may not create the topic");
    }

    /// A clock that advances by a second whenever it is read.
    #[derive(Debug, Default)]
    struct Advancing(AtomicU64);

    impl Clock for Advancing {
        fn wall(&self) -> Millis {
            Millis(0)
        }

        fn monotonic(&self) -> Duration {
            Duration::from_secs(self.0.fetch_add(1, Ordering::Relaxed))
        }
    }

    #[tokio::test]
    async fn time_of_forwarded_requests_counts_for_the_client() {
        let senders = Arc::new(Senders::default());
        let inner_ctx = DispatchTable::of(vec![ApiRegistration::<Arc<Senders>>::new(Clone::clone)], &senders);
        let quotas = testing::quota_of_all_users(QuotaType::Request, 1.0);
        let meter = QuotaMeter::new(Arc::new(quotas), Arc::<Advancing>::default());
        let node = Envelope { handlers: Arc::new(inner_ctx), meter, image: with_kafka(false) };
        let mut throttled = Vec::new();
        for _ in 0..2 {
            let inner_response = testing::ask(&node, 0, envelope(create_topics())).await;
            let frame = inner_response.response_data.expect("an answer");
            // The throttle time follows the correlation id and the tags.
            throttled.push(i32::from_be_bytes(frame[5..9].try_into().expect("four bytes")));
        }
        assert_eq!(throttled, [0, 1000]);
    }

    #[test]
    fn does_not_hold_the_brokers_connection() {
        let (node, _) = node(created());
        let reply = node.handle(&testing::context(api::ENVELOPE, 0), envelope(create_topics()));
        assert!(matches!(reply, Reply::Later { next: NextRequest::AtOnce, .. }));
    }

    #[tokio::test]
    async fn returns_not_controller_for_the_whole_envelope() {
        let (node, _) = node(Err(SubmitError::NotLeader { leader: Some(2) }));
        let topic = ottla_codec::messages::create_topics_request::CreatableTopic::default();
        let request = CreateTopicsRequest::default().with_timeout_ms(1000).with_topics(vec![topic]);
        let frame = encode_request(7, 33, None, &request).expect("encodes").slice(PREFIX..);
        let inner_response = testing::ask(&node, 0, envelope(frame)).await;
        assert_eq!(
            (inner_response.error_code, inner_response.response_data),
            (ErrorCode::NOT_CONTROLLER.0, None)
        );
    }

    #[tokio::test]
    async fn refuses_malformed_and_unforwardable_requests() {
        let (node, quorum) = node(created());
        let heartbeat = encode_request(4, 1, None, &HeartbeatRequest::default()).expect("encodes");
        let mut nested = BytesMut::new();
        nested.put_slice(&[0, 58, 0, 0, 0, 0, 0, 1, 0xff, 0xff, 0]);
        envelope(create_topics()).encode(&mut nested, 0).expect("encodes");
        let mut bomb = create_topics()[..15].to_vec();
        bomb.extend_from_slice(&[0xff, 0xff, 0xff, 0xff, 0x0f]);
        for (asked, code) in [
            (
                envelope(create_topics()).with_request_principal(None),
                ErrorCode::PRINCIPAL_DESERIALIZATION_FAILURE,
            ),
            (
                envelope(create_topics())
                    .with_request_principal(Some(Principal::user("alice").encode().slice(..6))),
                ErrorCode::PRINCIPAL_DESERIALIZATION_FAILURE,
            ),
            (
                envelope(create_topics()).with_client_host_address(Bytes::from_static(&[1, 2, 3])),
                ErrorCode::INVALID_REQUEST,
            ),
            (envelope(Bytes::from_static(&[0, 19])), ErrorCode::UNSUPPORTED_VERSION),
            (envelope(create_topics().slice(..20)), ErrorCode::UNSUPPORTED_VERSION),
            (envelope(bomb.into()), ErrorCode::UNSUPPORTED_VERSION),
            (envelope(heartbeat.slice(PREFIX..)), ErrorCode::INVALID_REQUEST),
            (envelope(nested.freeze()), ErrorCode::INVALID_REQUEST),
        ] {
            let inner_response = testing::ask(&node, 0, asked).await;
            assert_eq!((inner_response.error_code, inner_response.response_data), (code.0, None));
        }
        assert!(quorum.asked.lock().is_empty());
    }
}
