//! Finds the handler of a request.
//!
//! Checks whether the client has authenticated, and the request's version. Anything invalid closes the
//! connection.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::FutureExt;
use ottla_codec::{api, header};
use ottla_config::Endpoint;
use ottla_metrics::{Metrics, SoftwareCounts};
use ottla_net::{ConnectionInfo, Frame, FrameService, Next, Outcome, SendMeter, Work};
use ottla_replica_manager::ReplicaManager;
use ottla_security_core::{
    Principal,
    acl::{Operation, Resource},
    quotas::Quotas,
    sasl::Stage,
};
use ottla_service::spawn_job;
use ottla_types::Clock;
use tracing::{debug, error, warn};

use crate::{
    Authenticator, AuthorizerCell, RequestContext, Session, Table, api::api_versions, aside, client::Purpose,
    erased::Encoded, handler::Reply, loopback::LoopbackListeners, quotas::Meter, request_log::Logged,
    unsupported::UnsupportedVersions, wrong_broker::Refusals,
};

/// Reads request headers and calls the handlers.
pub struct Router {
    table: Table,
    clock: Arc<dyn Clock>,
    anonymous: Principal,
    software: Arc<SoftwareCounts>,
    loopback: LoopbackListeners,
    authorizer: Option<Arc<AuthorizerCell>>,
    authenticator: Authenticator,
    meter: Arc<Meter>,
    unsupported: UnsupportedVersions,
    /// Tells the leaders, and whether the broker has stepped aside. `None` on the listeners of a controller.
    replicas: Option<Arc<ReplicaManager>>,
}

impl Router {
    /// Creates a router for the APIs of a table. Without an authorizer, every client may do everything.
    /// `quotas` limit the clients of its connections.
    #[must_use]
    pub fn new(
        mut table: Table,
        authenticator: Authenticator,
        clock: Arc<dyn Clock>,
        metrics: &Metrics,
        authorizer: Option<Arc<AuthorizerCell>>,
        quotas: Arc<Quotas>,
    ) -> Self {
        table.count_in(&metrics.requests);
        Self {
            table,
            meter: Meter::new(quotas, clock.clone()),
            clock,
            anonymous: Principal::anonymous(),
            software: metrics.software.clone(),
            loopback: LoopbackListeners::default(),
            authorizer,
            authenticator,
            unsupported: UnsupportedVersions::new(metrics.unsupported_versions.clone()),
            replicas: None,
        }
    }

    /// Warns if clients cannot use the addresses in `advertised.listeners`, because these lead to the
    /// clients' own machines.
    #[must_use]
    pub fn advertising(mut self, advertised: &[Endpoint]) -> Self {
        self.loopback = LoopbackListeners::among(advertised);
        self
    }

    /// Closes the connections of clients while the broker of these replicas has stepped aside (ADR 0048).
    /// Also closes those of clients that take it for another broker (ADR 0046).
    #[must_use]
    pub fn stepping_aside_with(self, replicas: Arc<ReplicaManager>) -> Self {
        Self { replicas: Some(replicas), ..self }
    }

    /// Routes a request, unless the broker has stepped aside and refuses it.
    fn route_unless_aside(&self, session: &mut Session, frame: Bytes) -> Result<Outcome, String> {
        if !self.replicas.as_ref().is_some_and(|replicas| replicas.is_aside()) {
            return self.route(session, frame);
        }
        let (key, ..) = header::peek(&frame).map_err(|e| e.to_string())?;
        // The handler of ApiVersions learns the client's software.
        if key == api::API_VERSIONS || aside::is_served(key, &session.client) {
            let outcome = self.route(session, frame);
            if aside::is_served(key, &session.client) {
                return outcome;
            }
        }
        Err("this broker is cut off from the cluster, and has stepped aside".into())
    }

    /// True if the frame belongs to the authentication of a listener with SASL.
    ///
    /// # Errors
    /// The client should have authenticated again.
    fn authenticates(&self, session: &mut Session, frame: &[u8]) -> Result<bool, String> {
        let stage = session.stage();
        let Some(sasl) = &mut session.sasl else { return Ok(false) };
        let key = || header::peek(frame).map_or(-1, |(key, ..)| key);
        match stage {
            Stage::Handshake => Ok(key() != api::API_VERSIONS),
            Stage::Token | Stage::RawToken => Ok(true),
            Stage::Requests => {
                let now = self.clock.ticks();
                let restarts = key() == api::SASL_HANDSHAKE && sasl.restart(now);
                if !restarts && sasl.is_expired(now) {
                    session.logins.expired.add(1);
                    return Err("the session has expired, and the client has not authenticated again".into());
                }
                Ok(restarts)
            }
        }
    }

    /// True if the client has the permission of a node.
    fn is_node(&self, session: &Session) -> bool {
        let principal = session.principal.as_ref().unwrap_or(&self.anonymous);
        let host = session.peer.ip();
        self.authorizer.as_ref().is_none_or(|cell| {
            cell.load().decide(principal, host, Operation::ClusterAction, Resource::CLUSTER).allowed
        })
    }

    fn route(&self, session: &mut Session, mut frame: Bytes) -> Result<Outcome, String> {
        let frame_bytes = frame.len();
        let arrived = self.clock.monotonic();
        let (key, version, correlation_id) = header::peek(&frame).map_err(|e| e.to_string())?;
        let entry = self.table.get(key).ok_or_else(|| format!("API key {key} is not served"))?;
        if !entry.served.versions.contains(&version) {
            if key == api::API_VERSIONS {
                // KIP-511: clients may send a newer version. The request's body cannot be decoded, and is not
                // needed.
                let answer = api_versions::unsupported(&entry.served.versions);
                let frame = ottla_codec::encode_response(key, 0, correlation_id, &answer);
                return Ok(Outcome::Now(frame.map_err(|e| e.to_string())?.into()));
            }
            self.unsupported.report(&entry.served, version, &frame, session.peer.ip(), arrived);
            return Err(format!("{} has no version {version}", entry.served.name));
        }
        let head = header::parse(&mut frame).map_err(|e| e.to_string())?;
        session.is_querying = key == api::LIST_OFFSETS;
        let mut relays = Vec::new();
        if let Some(user) = session.client.user.get() {
            session.principal = Some(user.principal.clone());
            session.peer = user.address;
            relays.push(user.node.clone());
        }
        let principal = session.principal.as_ref().unwrap_or(&self.anonymous).clone();
        let client_id = head.client_id.as_deref().unwrap_or_default();
        let client = || self.meter.client(&mut session.quotas, &principal, client_id, &session.client);
        let metered = entry.has_quotas.then(client).flatten();
        if metered.is_none() {
            // The time for sending the response does not count either.
            session.quotas = None;
        }
        let ctx = RequestContext {
            api_key: key,
            api_version: version,
            correlation_id,
            frame_bytes,
            client_id: head.client_id,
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
        let reply = entry.serve(&ctx, frame, session.refusals.clone());
        let reply = reply.map_err(|e| format!("{} version {version}: {e}", entry.served.name))?;
        let name = entry.served.name;
        let handled = self.clock.monotonic();
        let local = handled.saturating_sub(arrived);
        match &ctx.charge {
            Some(charge) => charge.add_time(local),
            None => self.meter.add_exempt_time(local),
        }
        let mut logged = Logged::new(&ctx, session, name);
        if !matches!(reply, Reply::Later { .. }) {
            entry.metrics.answered(version, local, Duration::ZERO);
            logged.take().into_iter().for_each(|logged| logged.answered(local, Duration::ZERO));
        }
        Ok(match reply {
            Reply::Now(encoded) => sendable(encoded, name).map_or(Outcome::Close, Outcome::Now),
            Reply::Later { answer, holds, next } => {
                let clock = self.clock.clone();
                let metrics = entry.metrics.wait();
                let answer = answer.map(move |encoded| {
                    let remote = clock.monotonic().saturating_sub(handled);
                    metrics.answered(version, local, remote);
                    logged.into_iter().for_each(|logged| logged.answered(local, remote));
                    sendable(encoded, name)
                });
                Outcome::Later { answer: answer.boxed(), holds, next }
            }
            Reply::None => Outcome::Silent,
            Reply::NoneLater(done) => {
                // An empty frame sends nothing.
                let answer = done.map(|stays_open| stays_open.then(Frame::default)).boxed();
                Outcome::Later { answer, holds: None, next: Next::WhenAnswered }
            }
            Reply::Close => Outcome::Close,
        })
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
        let refusals = self.replicas.clone().map(|replicas| Refusals::new(replicas, self.clock.clone()));
        Session { remote_client, refusals, ..Session::new(connection, &self.anonymous, &self.software) }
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

    // The fetch of a dead consumer would acquire records, and use up their deliveries.
    fn ends_with_peer(&self, session: &Session) -> bool {
        session.is_querying || session.client.has_at_close(Purpose::ShareSessions)
    }

    fn work(&self, session: &Session, frame: &Bytes) -> Work {
        if session.sasl.as_ref().is_some_and(|sasl| sasl.reads_files()) {
            return Work::Login;
        }
        // Frames of a login are small, and invalid ones are refused without a look at their bodies.
        let head = if session.stage() == Stage::Requests { header::peek(frame).ok() } else { None };
        let served =
            |(key, version, _)| self.table.get(key).filter(|api| api.served.versions.contains(&version));
        let Some(entry) = head.and_then(served) else { return Work::Quick };
        match entry.work(frame) {
            // Without an authorizer, every client counts as a node. But nodes never produce.
            Work::Large if entry.served.key != api::PRODUCE && self.is_node(session) => Work::Cluster,
            work => work,
        }
    }

    fn call(&self, session: &mut Session, frame: Bytes) -> Outcome {
        if session.is_at_wrong_broker() {
            warn!(
                "Closing the connection of {}, because the client takes this broker for another one. If this \
                 repeats, check advertised.listeners, the client's DNS, and proxies",
                session.peer
            );
            return Outcome::Close;
        }
        if let Some(remote_client) = &mut session.remote_client
            && let Ok((key, ..)) = header::peek(&frame)
            && let Some(warning) = remote_client.request(key)
        {
            spawn_job(async move {
                if let Some(warning) = warning.await {
                    warn!("{warning}");
                }
            });
        }
        let outcome = match self.authenticates(session, &frame) {
            Ok(true) => Ok(self.authenticator.serve(session, frame)),
            Ok(false) => self.route_unless_aside(session, frame),
            Err(why) => Err(why),
        };
        outcome.unwrap_or_else(|why| {
            debug!("Closing the connection of {}: {why}", session.peer);
            Outcome::Close
        })
    }
}
