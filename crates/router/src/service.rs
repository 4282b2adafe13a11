//! Dispatches each request to its handler.
//!
//! The network layer passes every request frame to the [`Router`], through the trait [`FrameService`]. A
//! frame goes through these methods in order:
//!
//! 1. `call` closes the connection if the client keeps sending requests that are meant for another broker
//!    (`wrong_broker.rs`), and passes the frames of a SASL exchange to the [`Authenticator`].
//! 2. `route_unless_self_fenced` closes the connections of clients while the broker is *self-fenced*, that
//!    is, while it has found itself isolated from the cluster. This makes them turn to other brokers.
//! 3. `route` parses the header, looks up the API in the [`DispatchTable`], and checks the version.
//! 4. `serve` builds the [`RequestContext`], calls the handler, charges quotas, records metrics, and converts
//!    the handler's [`Reply`] for the network layer.
//!
//! An invalid request closes the connection, and the [`ClosingLog`] logs the reason.

use bytes::Bytes;
use futures::FutureExt;
use ottla_codec::{
    api,
    header::{self, ParsedRequestHeader},
};
use ottla_config::Endpoint;
use ottla_metrics::{Counter, Metrics, SoftwareCounts};
use ottla_net::{CallOutcome, ConnectionInfo, Frame, FrameService, NextRequest, SendMeter};
use ottla_security_core::{Principal, quotas::Quotas, sasl::Stage};
use ottla_service::spawn_job;
use ottla_types::Clock;
use tracing::{debug, error, warn};

use crate::{
    Authenticator, AuthorizerCell, DispatchTable, Session,
    api::api_versions,
    client::CloseCallbackKind,
    closing::{ClosingLog, ClosingRequest, unsupported_version},
    erased::Encoded,
    loopback::LoopbackListeners,
    old_create_topics,
    prelude::*,
    quotas::QuotaMeter,
    request_log::RequestLogEntry,
    self_fenced,
    table::ApiEntry,
    wrong_broker::WrongBrokerDetector,
};

/// Reads request headers and calls the handlers.
pub struct Router {
    table: DispatchTable,
    clock: Arc<dyn Clock>,
    anonymous: Principal,
    software: Arc<SoftwareCounts>,
    loopback: LoopbackListeners,
    authorizer: Option<Arc<AuthorizerCell>>,
    authenticator: Authenticator,
    meter: Arc<QuotaMeter>,
    unsupported_versions: Arc<Counter>,
    closing: Arc<ClosingLog>,
    /// Provides the partition leaders, and whether the broker has fenced itself. `None` on controller
    /// listeners.
    replicas: Option<Arc<ReplicaManager>>,
}

impl Router {
    /// Creates a router for the APIs of a table. Without an authorizer, every client may do everything.
    /// `quotas` limit the clients of its connections.
    #[must_use]
    pub fn new(
        mut table: DispatchTable,
        authenticator: Authenticator,
        clock: Arc<dyn Clock>,
        metrics: &Metrics,
        authorizer: Option<Arc<AuthorizerCell>>,
        quotas: Arc<Quotas>,
    ) -> Self {
        table.count_in(&metrics.requests);
        Self {
            table,
            meter: QuotaMeter::new(quotas, clock.clone()),
            closing: Arc::new(ClosingLog::new(clock.clone())),
            clock,
            anonymous: Principal::anonymous(),
            software: metrics.software.clone(),
            loopback: LoopbackListeners::default(),
            authorizer,
            authenticator,
            unsupported_versions: metrics.unsupported_versions.clone(),
            replicas: None,
        }
    }

    /// Enables the warning about loopback addresses in `advertised.listeners`, which lead remote clients to
    /// their own machines.
    #[must_use]
    pub fn advertising(mut self, advertised: &[Endpoint]) -> Self {
        self.loopback = LoopbackListeners::among(advertised);
        self
    }

    /// Makes the router close client connections while the broker that owns `replicas` is self-fenced (ADR
    /// 0048), and the connections of clients that mistake it for another broker (ADR 0046).
    #[must_use]
    pub fn self_fencing_with(self, replicas: Arc<ReplicaManager>) -> Self {
        Self { replicas: Some(replicas), ..self }
    }

    /// Routes a request, unless the broker is self-fenced and does not serve it in that state.
    fn route_unless_self_fenced(&self, session: &mut Session, frame: Bytes) -> CallOutcome {
        if !self.replicas.as_ref().is_some_and(|replicas| replicas.is_self_fenced()) {
            return self.route(session, frame);
        }
        let key = header::peek(&frame).map_or(-1, |(key, ..)| key);
        // ApiVersions is always handled, because it reveals the client's software, which decides whether the
        // client is served.
        if key == api::API_VERSIONS || self_fenced::is_served(key, &session.client) {
            let outcome = self.route(session, frame);
            if self_fenced::is_served(key, &session.client) {
                return outcome;
            }
        }
        // DEBUG is enough, because all clients are affected alike and the broker has already logged the
        // cause.
        debug!("Closing the connection of {}: this broker is isolated from the cluster", session.peer);
        // End with a TCP reset, because franz-go takes an orderly close before its first response for a
        // misconfiguration, and does not retry.
        ottla_net::reset_own_connection();
        CallOutcome::Close
    }

    /// Closes the connection because of a frame that reaches no handler.
    fn refuse(&self, session: &Session, frame: &Bytes, reason: &str) -> CallOutcome {
        self.closing.report_frame(frame, session.peer, reason);
        CallOutcome::Close
    }

    /// Closes the connection because of a request that cannot be decoded, or that its handler refuses.
    fn refuse_request(&self, ctx: &RequestContext, reason: &str) -> CallOutcome {
        self.closing.report(&ClosingRequest::of(ctx), reason);
        CallOutcome::Close
    }

    /// True if the frame is part of a SASL authentication. A SaslHandshake on an authenticated connection
    /// begins a re-authentication.
    ///
    /// # Errors
    /// The session has expired without the client re-authenticating.
    fn starts_or_continues_sasl(&self, session: &mut Session, frame: &[u8]) -> Result<bool, String> {
        let stage = session.stage();
        let Some(sasl) = &mut session.sasl else { return Ok(false) };
        let key = || header::peek(frame).map_or(-1, |(key, ..)| key);
        match stage {
            Stage::Handshake => Ok(key() != api::API_VERSIONS),
            Stage::Token | Stage::RawToken => Ok(true),
            Stage::Requests => {
                let now = self.clock.ticks();
                let restarts = key() == api::SASL_HANDSHAKE && sasl.begin_reauthentication(now);
                if !restarts && sasl.is_expired(now) {
                    session.auth_counts.expired.add(1);
                    return Err("the session has expired, and the client has not re-authenticated".into());
                }
                Ok(restarts)
            }
        }
    }

    /// True if the client has ClusterAction on the cluster, as nodes do.
    fn is_node(&self, session: &Session) -> bool {
        let principal = session.principal.as_ref().unwrap_or(&self.anonymous);
        let host = session.peer.ip();
        self.authorizer.as_ref().is_none_or(|cell| {
            cell.load().decide(principal, host, Operation::ClusterAction, Resource::CLUSTER).allowed
        })
    }

    /// Checks the header of a request, and passes the request on to its handler.
    fn route(&self, session: &mut Session, frame: Bytes) -> CallOutcome {
        let (key, version, correlation_id) = match header::peek(&frame) {
            Ok(request_header) => request_header,
            Err(error) => return self.refuse(session, &frame, &error.to_string()),
        };
        let Some(entry) = self.table.get(key) else {
            let reason = format!("the listener {} does not serve API key {key}", session.listener);
            return self.refuse(session, &frame, &reason);
        };
        if old_create_topics::is_old(key, version) {
            let outcome = self.route(session, old_create_topics::upgrade(version, &frame));
            return old_create_topics::downgrade(version, outcome);
        }
        if !entry.served.versions.contains(&version) {
            if key == api::API_VERSIONS {
                // KIP-511: clients may send a newer version. The request's body cannot be decoded, and is not
                // needed.
                let answer = api_versions::unsupported(&entry.served.versions);
                let encoded = ottla_codec::encode_response(key, 0, correlation_id, &answer).map(Frame::from);
                return sendable(encoded, entry.served.name).map_or(CallOutcome::Close, CallOutcome::Now);
            }
            self.unsupported_versions.add(1);
            return self.refuse(session, &frame, &unsupported_version(&entry.served, version));
        }
        let frame_bytes = frame.len();
        let mut body = frame.clone();
        let request_header = match header::parse(&mut body) {
            Ok(request_header) => request_header,
            Err(error) => return self.refuse(session, &frame, &error.to_string()),
        };
        // From here on, only the request decides how long the frame stays in memory.
        drop(frame);
        self.serve(session, entry, request_header, body, frame_bytes)
    }

    /// Calls the handler of a request, and records its latency.
    fn serve(
        &self,
        session: &mut Session,
        entry: &ApiEntry,
        request_header: ParsedRequestHeader,
        body: Bytes,
        frame_bytes: usize,
    ) -> CallOutcome {
        let ParsedRequestHeader { key, version, correlation_id, .. } = request_header;
        let arrived = self.clock.monotonic();
        session.cancels_on_disconnect = key == api::LIST_OFFSETS;
        let mut relays = Vec::new();
        // With the private API OttlaActAs, a node's web console has switched this connection to the identity
        // of one of its users. The node is recorded as having relayed the request.
        if let Some(user) = session.client.user.get() {
            session.principal = Some(user.principal.clone());
            session.peer = user.address;
            relays.push(user.node.clone());
        }
        let principal = session.principal.as_ref().unwrap_or(&self.anonymous).clone();
        let client_id = request_header.client_id.as_deref().unwrap_or_default();
        let metered = if entry.has_quotas {
            self.meter.client(&mut session.quotas, &principal, client_id, &session.client)
        } else {
            None
        };
        if metered.is_none() {
            // Without this, the time for sending the response would be charged to the previous request's
            // quotas.
            session.quotas = None;
        }
        let ctx = RequestContext {
            api_key: key,
            api_version: version,
            correlation_id,
            frame_bytes,
            client_id: request_header.client_id,
            listener: session.listener.clone(),
            protocol: Some(session.protocol),
            connection: session.connection,
            peer: session.peer,
            principal,
            relays,
            client: session.client.clone(),
            authorizer: self.authorizer.as_ref().map(|cell| cell.load_full()),
            charge: metered.map(|client| client.begin_charge(key, frame_bytes)),
            now: arrived.into(),
        };
        let reply = match entry.serve(&ctx, body, session.wrong_broker_detector.clone()) {
            Ok(reply) => reply,
            Err(error) => return self.refuse_request(&ctx, &error.to_string()),
        };
        let name = entry.served.name;
        let handled = self.clock.monotonic();
        // As in Kafka's request metrics, local time is spent in the handler, and remote time waiting for the
        // reply.
        let local = handled.saturating_sub(arrived);
        match &ctx.charge {
            Some(charge) => charge.add_time(local),
            None => self.meter.add_exempt_time(local),
        }
        let mut log_entry = RequestLogEntry::new(&ctx, session, name);
        if !matches!(reply, Reply::Later { .. }) {
            entry.metrics.record_response(version, local, Duration::ZERO);
            log_entry.take().into_iter().for_each(|log_entry| log_entry.log(local, Duration::ZERO));
        }
        match reply {
            Reply::Now(encoded) => sendable(encoded, name).map_or(CallOutcome::Close, CallOutcome::Now),
            Reply::Later { answer, holds, next } => {
                let clock = self.clock.clone();
                let metrics = entry.metrics.wait();
                let answer = answer.map(move |encoded| {
                    let remote = clock.monotonic().saturating_sub(handled);
                    metrics.record_response(version, local, remote);
                    log_entry.into_iter().for_each(|log_entry| log_entry.log(local, remote));
                    sendable(encoded, name)
                });
                CallOutcome::Later { answer: answer.boxed(), retained_bytes: holds, next }
            }
            Reply::None => CallOutcome::Silent,
            Reply::NoneLater(done) => {
                let closing = self.closing.clone();
                let request = ClosingRequest::of(&ctx);
                let answer = done.map(move |result| {
                    let stays_open = result.inspect_err(|reason| closing.report(&request, reason)).is_ok();
                    // An empty frame sends nothing.
                    stays_open.then(Frame::default)
                });
                CallOutcome::Later {
                    answer: answer.boxed(),
                    retained_bytes: None,
                    next: NextRequest::WhenDone,
                }
            }
            Reply::Close(reason) => self.refuse_request(&ctx, &reason),
        }
    }
}

/// Returns the frame, or `None` if the response could not be encoded. That is a bug in the handler, so it is
/// logged.
fn sendable(encoded: Encoded, name: &str) -> Option<Frame> {
    encoded.inspect_err(|e| error!("The response to {name} could not be encoded: {e}")).ok()
}

impl FrameService for Router {
    type Session = Session;

    fn open(&self, connection: ConnectionInfo) -> Session {
        let remote_client = self.loopback.observe(&connection).map(Box::new);
        let detector =
            self.replicas.clone().map(|replicas| WrongBrokerDetector::new(replicas, self.clock.clone()));
        Session { remote_client, wrong_broker_detector: detector, ..Session::new(connection, &self.software) }
    }

    fn is_authenticated(&self, session: &Session) -> bool {
        session.principal.is_some()
    }

    fn frame_max_bytes(&self, session: &Session) -> Option<usize> {
        let authenticates = session.stage() != Stage::Requests;
        authenticates.then(|| self.authenticator.frame_max_bytes(&session.listener))
    }

    fn pause(&self, session: &Session) -> Option<Duration> {
        let left = session.client.paused_until()?.since(self.clock.ticks());
        u64::try_from(left).ok().filter(|ms| *ms > 0).map(Duration::from_millis)
    }

    fn send_meter(&self, session: &Session) -> Option<Arc<dyn SendMeter>> {
        Some(session.quotas.clone()?)
    }

    fn stays_open(&self, session: &Session) -> bool {
        session.client.stays_open(self.clock.ticks())
    }

    // Requests on a connection with a share session are canceled too, because a pending ShareFetch of a dead
    // consumer would otherwise acquire records and use up their delivery attempts.
    fn cancels_on_disconnect(&self, session: &Session) -> bool {
        session.cancels_on_disconnect || session.client.has_at_close(CloseCallbackKind::ShareSessions)
    }

    fn work(&self, session: &Session, frame: &Bytes) -> WorkClass {
        if session.sasl.as_ref().is_some_and(|sasl| sasl.reads_files()) {
            return WorkClass::Authentication;
        }
        // Authentication frames are small, and invalid frames are rejected without decoding their bodies, so
        // both are quick.
        let request_header = if session.stage() == Stage::Requests { header::peek(frame).ok() } else { None };
        if request_header.is_some_and(|(key, version, _)| old_create_topics::is_old(key, version)) {
            return WorkClass::Large;
        }
        let served =
            |(key, version, _)| self.table.get(key).filter(|api| api.served.versions.contains(&version));
        let Some(entry) = request_header.and_then(served) else { return WorkClass::Quick };
        match entry.work(frame) {
            // Large requests of other nodes get their own class, so that they never wait behind those of
            // clients. Without an authorizer every client counts as a node, so Produce, which nodes never
            // send, is excluded explicitly.
            WorkClass::Large if entry.served.key != api::PRODUCE && self.is_node(session) => {
                WorkClass::Cluster
            }
            work => work,
        }
    }

    fn call(&self, session: &mut Session, frame: Bytes) -> CallOutcome {
        if session.is_at_wrong_broker() {
            let reason = "the client mistakes this broker for another one. Check advertised.listeners, the \
                          client's DNS, and proxies";
            return self.refuse(session, &frame, reason);
        }
        if let Some(remote_client) = &mut session.remote_client
            && let Ok((key, ..)) = header::peek(&frame)
            && let Some(warning) = remote_client.on_request(key)
        {
            spawn_job(async move {
                if let Some(warning) = warning.await {
                    warn!("{warning}");
                }
            });
        }
        match self.starts_or_continues_sasl(session, &frame) {
            Ok(true) => self.authenticator.serve(session, frame),
            Ok(false) => self.route_unless_self_fenced(session, frame),
            Err(reason) => self.refuse(session, &frame, &reason),
        }
    }
}
