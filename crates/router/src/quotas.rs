//! Enforces quotas: measures the requests of each client, and makes clients above their quota wait (KIP-13,
//! KIP-124, KIP-219).
//!
//! A client that exceeds its quota gets its response immediately, together with a throttle time, and no
//! further requests are read from its connection until that time has passed. The rules are in
//! [`ottla_security_core::quotas`]. This file applies them to each request:
//!
//! 1. The router gets the quotas for the request's user and client id from the [`QuotaMeter`], as a
//!    [`MeteredClient`] that is cached per connection.
//! 2. It creates a [`Charge`] for the request, which handlers find in the `RequestContext`. The size of a
//!    Produce request is charged at this point.
//! 3. The handlers of Fetch and ShareFetch charge the bytes that they return, and the router charges the time
//!    spent in the handler to the request quota.
//! 4. [`Charge::throttle`] writes the longest of the resulting throttle times into the response, and pauses
//!    the connection.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use ottla_codec::api;
use ottla_net::SendMeter;
use ottla_security_core::{
    Principal,
    quotas::{ClientQuotas, QuotaType, Quotas, Requester},
};
use ottla_types::{Clock, Millis};

use crate::{ClientState, RequestContext, throttled::Throttled};

/// Converts seconds of thread time into the unit of the request quota, which is percent of one thread.
const PERCENT: f64 = 100.0;

/// Finds the quotas of clients.
pub(crate) struct QuotaMeter {
    quotas: Arc<Quotas>,
    pub(crate) clock: Arc<dyn Clock>,
}

/// The quotas of one client on one connection. Requests with the same client id share this value.
#[derive(Debug)]
pub(crate) struct MeteredClient {
    quotas: ClientQuotas,
    meter: Arc<QuotaMeter>,
    user: Principal,
    client_id: Box<str>,
    /// The connection to pause when the client is throttled. `None` for a request in an Envelope, because
    /// that connection belongs to a broker.
    connection: Option<Arc<ClientState>>,
    /// True if the client is a follower that fetches from this broker. Followers are exempt from the request
    /// quota.
    is_follower: AtomicBool,
}

/// Charges one request to its client's quotas.
#[derive(Clone, Debug)]
pub struct Charge {
    client: Arc<MeteredClient>,
    /// Throttle time for the size of the request, in milliseconds.
    owed_ms: i32,
}

impl std::fmt::Debug for QuotaMeter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("QuotaMeter").field(&self.quotas).finish()
    }
}

impl QuotaMeter {
    pub(crate) fn new(quotas: Arc<Quotas>, clock: Arc<dyn Clock>) -> Arc<Self> {
        Arc::new(Self { quotas, clock })
    }

    /// Returns the quotas of a connection's client, or `None` if there are no quotas. `cached` caches the
    /// result from the previous request.
    pub(crate) fn client(
        self: &Arc<Self>,
        cached: &mut Option<Arc<MeteredClient>>,
        user: &Principal,
        client_id: &str,
        connection: &Arc<ClientState>,
    ) -> Option<Arc<MeteredClient>> {
        // The generation is 0 without quotas, and changes whenever cached quotas become stale.
        let generation = self.quotas.generation();
        if generation == 0 {
            return None;
        }
        if let Some(cached) = cached
            && cached.quotas.generation == generation
            && *cached.client_id == *client_id
            && cached.user == *user
        {
            return Some(cached.clone());
        }
        let client = self.find(user, client_id, Some(connection.clone()));
        *cached = Some(client.clone());
        Some(client)
    }

    /// Begins the charge for a request in an Envelope, or returns `None` if there are no quotas. The
    /// controller does not pause the connection, which belongs to the forwarding broker. That broker
    /// throttles its client.
    pub(crate) fn begin_forwarded_charge(
        self: &Arc<Self>,
        user: &Principal,
        client_id: &str,
        api_key: i16,
    ) -> Option<Charge> {
        let has_quotas = self.quotas.generation() > 0;
        has_quotas.then(|| self.find(user, client_id, None).begin_charge(api_key, 0))
    }

    /// Counts the time of a request that no quota limits. A node without quotas measures nothing.
    pub(crate) fn add_exempt_time(&self, time: Duration) {
        if self.quotas.generation() > 0 {
            self.quotas.exempt().add(self.clock.ticks(), time.as_secs_f64() * PERCENT);
        }
    }

    fn find(
        self: &Arc<Self>,
        user: &Principal,
        client_id: &str,
        connection: Option<Arc<ClientState>>,
    ) -> Arc<MeteredClient> {
        let quotas = self.quotas.client(user.name(), client_id, self.clock.ticks());
        Arc::new(MeteredClient {
            quotas,
            meter: self.clone(),
            user: user.clone(),
            client_id: client_id.into(),
            connection,
            is_follower: AtomicBool::new(false),
        })
    }
}

impl MeteredClient {
    /// Begins the charge for a request. The bytes of a Produce request are charged immediately, so that the
    /// next request is delayed even if this one has no response yet.
    pub(crate) fn begin_charge(self: Arc<Self>, api_key: i16, frame_bytes: usize) -> Charge {
        let mut charge = Charge { client: self, owed_ms: 0 };
        if api_key == api::PRODUCE {
            let now = charge.client.now();
            charge.owed_ms = charge.client.charge(QuotaType::Produce, now, frame_bytes as f64);
            charge.client.throttle(QuotaType::Produce, now, charge.owed_ms);
        }
        charge
    }

    fn now(&self) -> Millis {
        self.meter.clock.ticks()
    }

    fn charge(&self, kind: QuotaType, now: Millis, amount: f64) -> i32 {
        self.quotas.of(kind).map_or(0, |usage| usage.charge(now, amount))
    }

    /// Records the throttle time, and pauses the connection for that long.
    fn throttle(&self, kind: QuotaType, now: Millis, ms: i32) {
        if ms <= 0 {
            return;
        }
        let Self { client_id, user, .. } = self;
        tracing::debug!("Client {client_id:?} of {user} exceeds its {kind:?} quota, and waits {ms} ms");
        if let Some(usage) = self.quotas.of(kind) {
            usage.record_throttle(now, ms);
        }
        self.pause(now, ms);
    }

    fn pause(&self, now: Millis, ms: i32) {
        if let Some(connection) = &self.connection
            && ms > 0
        {
            connection.pause_until(now.plus(ms.into()));
        }
    }

    /// Returns the throttle time under the request quota, based on the thread time of earlier requests. As in
    /// Kafka, it is capped at one sample of the quota window.
    fn request_throttle_ms(&self, now: Millis) -> i32 {
        if self.is_follower.load(Ordering::Relaxed) {
            return 0;
        }
        let throttle_ms = self.quotas.of(QuotaType::Request).map_or(0, |usage| usage.throttle_ms(now));
        throttle_ms.min(i32::try_from(self.meter.quotas.window().sample_ms).unwrap_or(i32::MAX))
    }
}

impl SendMeter for MeteredClient {
    fn add_time(&self, time: Duration) {
        if self.is_follower.load(Ordering::Relaxed) {
            self.meter.add_exempt_time(time);
        } else if let Some(usage) = self.quotas.of(QuotaType::Request) {
            usage.add(self.now(), time.as_secs_f64() * PERCENT);
        }
    }
}

impl Charge {
    /// Counts the time that a thread has spent on the request. It has an effect from the client's next
    /// request on.
    pub(crate) fn add_time(&self, time: Duration) {
        self.client.add_time(time);
    }

    /// Writes the throttle time into the response, and pauses the connection. If the response already has a
    /// throttle time, from the active controller or from [`add_fetch`](Self::add_fetch), the longer one
    /// applies.
    pub(crate) fn throttle(&self, response: &mut dyn Throttled) {
        let now = self.client.now();
        let mut field = response.throttle_time_ms();
        let existing_ms = field.as_ref().map_or(0, |field| **field).max(self.owed_ms);
        let request_quota_ms = self.client.request_throttle_ms(now);
        if request_quota_ms > existing_ms {
            self.client.throttle(QuotaType::Request, now, request_quota_ms);
        }
        if let Some(field) = &mut field {
            **field = request_quota_ms.max(existing_ms);
            self.client.pause(now, **field);
        }
    }

    /// Declares that the client is a follower, which is never delayed.
    pub(crate) fn exempt_follower(&self) {
        self.client.is_follower.store(true, Ordering::Relaxed);
    }

    /// Returns the maximum bytes of records that a consumer's quota allows now.
    pub(crate) fn fetch_max_bytes(&self) -> usize {
        self.client.quotas.fetch_max_bytes(self.client.now())
    }

    /// Counts the bytes of a consumer's Fetch response. Returns the throttle time in milliseconds, and true
    /// if the client gets no records, because it is above a quota.
    pub(crate) fn add_fetch(&self, bytes: usize) -> (i32, bool) {
        let now = self.client.now();
        let charge = self.client.quotas.charge_fetch(now, bytes, self.client.request_throttle_ms(now));
        self.client.throttle(charge.kind, now, charge.throttle_ms);
        (charge.throttle_ms, charge.is_refused)
    }

    /// Charges records that are sent to a consumer regardless of its quota. Returns the throttle time in
    /// milliseconds.
    pub(crate) fn add_sent(&self, bytes: usize) -> i32 {
        let now = self.client.now();
        let throttle_ms = self.client.quotas.charge_sent(now, bytes);
        self.client.throttle(QuotaType::Fetch, now, throttle_ms);
        throttle_ms
    }
}

impl RequestContext {
    /// Identifies the client for the controller mutation quota, or returns `None` if there are no quotas.
    /// `supports_quota_error` is true if the client understands THROTTLING_QUOTA_EXCEEDED.
    pub(crate) fn requester(&self, supports_quota_error: bool) -> Option<Requester> {
        self.charge.as_ref().map(|_| Requester {
            user: self.principal.name().to_owned(),
            client_id: self.client_id().to_owned(),
            supports_quota_error,
        })
    }
}

#[cfg(test)]
mod tests {
    use ottla_codec::messages::{
        CreateTopicsResponse, HeartbeatResponse, ProduceResponse, SaslHandshakeResponse,
    };

    use super::*;
    use crate::{
        api::fetch::FetchReply,
        testing::{FrozenClock, quota_of_all_users},
    };

    /// Returns a meter with one quota for all users, and the connection of a client.
    fn limited(kind: QuotaType, limit: f64) -> (Arc<QuotaMeter>, Arc<ClientState>) {
        (QuotaMeter::new(Arc::new(quota_of_all_users(kind, limit)), Arc::new(FrozenClock)), Arc::default())
    }

    fn client(meter: &Arc<QuotaMeter>, connection: &Arc<ClientState>) -> Arc<MeteredClient> {
        meter.client(&mut None, &Principal::anonymous(), "c", connection).expect("there are quotas")
    }

    #[test]
    fn repeats_no_look_up_for_a_known_client() {
        let (meter, connection) = limited(QuotaType::Produce, 10.0);
        let mut known = None;
        let mut find = |user: &Principal, client_id| {
            meter.client(&mut known, user, client_id, &connection).expect("there are quotas")
        };
        let first = find(&Principal::anonymous(), "c");
        assert!(Arc::ptr_eq(&first, &find(&Principal::anonymous(), "c")));
        assert!(!Arc::ptr_eq(&first, &find(&Principal::anonymous(), "d")));
        assert!(!Arc::ptr_eq(&first, &find(&Principal::user("ann"), "d")));
        meter.quotas.update([].iter());
        assert!(meter.client(&mut known, &Principal::anonymous(), "c", &connection).is_none());
    }

    #[test]
    fn large_request_delays_the_next_one_at_once() {
        let (meter, connection) = limited(QuotaType::Produce, 10.0);
        let charge = client(&meter, &connection).begin_charge(api::PRODUCE, 200);
        assert_eq!(connection.paused_until(), Some(FrozenClock.ticks().plus(10_000)));
        let mut response = ProduceResponse::default();
        charge.throttle(&mut response);
        assert_eq!(response.throttle_time_ms, 10_000);
        // Other requests of the client have no such quota.
        let mut response = HeartbeatResponse::default();
        client(&meter, &connection).begin_charge(api::HEARTBEAT, 200).throttle(&mut response);
        assert_eq!(response.throttle_time_ms, 0);
    }

    #[test]
    fn time_of_one_request_delays_the_next_one() {
        let (meter, connection) = limited(QuotaType::Request, 1.0);
        let ask = |key| {
            let charge = client(&meter, &connection).begin_charge(key, 1);
            let mut response = HeartbeatResponse::default();
            charge.throttle(&mut response);
            // Two percent of the window.
            charge.add_time(Duration::from_millis(200));
            response.throttle_time_ms
        };
        assert_eq!([ask(api::HEARTBEAT), ask(api::HEARTBEAT)], [0, 1000], "at most one sample");
        let charge = client(&meter, &connection).begin_charge(api::FETCH, 1);
        let mut refused = FetchReply::empty(0);
        charge.throttle(&mut refused);
        assert_eq!(refused.throttle_time_ms, 1000, "a request that fails early");
        assert_eq!(charge.add_fetch(1), (1000, true));
        charge.exempt_follower();
        assert_eq!(charge.add_fetch(1), (0, false));
    }

    #[test]
    fn counts_time_as_exempt_when_client_is_a_follower() {
        let (meter, connection) = limited(QuotaType::Request, 1.0);
        let charge = client(&meter, &connection).begin_charge(api::FETCH, 1);
        charge.add_time(Duration::from_secs(3));
        charge.exempt_follower();
        charge.add_time(Duration::from_secs(1));
        assert_eq!(meter.quotas.exempt().rate(meter.clock.ticks()), 10.0, "one second of ten");
    }

    #[test]
    fn refused_fetch_costs_nothing() {
        let (meter, connection) = limited(QuotaType::Fetch, 10.0);
        let charge = client(&meter, &connection).begin_charge(api::FETCH, 1);
        assert_eq!(charge.fetch_max_bytes(), 100);
        assert_eq!(charge.add_fetch(50), (0, false));
        assert_eq!(charge.fetch_max_bytes(), 50, "the rest of the quota");
        assert_eq!([charge.add_fetch(90), charge.add_fetch(90)], [(4_000, true); 2]);
        assert_eq!(charge.add_fetch(50), (0, false));
        assert_eq!(charge.fetch_max_bytes(), 1);
    }

    #[test]
    fn consumer_gets_a_batch_larger_than_its_quota() {
        let (meter, connection) = limited(QuotaType::Fetch, 10.0);
        let charge = client(&meter, &connection).begin_charge(api::FETCH, 1);
        // Another consumer shares the quota.
        assert_eq!(charge.add_fetch(50), (0, false));
        assert_eq!(charge.add_fetch(200), (15_000, false));
        assert_eq!(connection.paused_until(), Some(FrozenClock.ticks().plus(15_000)));
        assert_eq!(charge.add_fetch(200), (35_000, true));
    }

    #[test]
    fn longest_throttle_time_counts() {
        let (meter, connection) = limited(QuotaType::Produce, 10.0);
        let mut response = CreateTopicsResponse::default().with_throttle_time_ms(700);
        let charge = client(&meter, &connection).begin_charge(api::CREATE_TOPICS, 1);
        let forwarded = meter.begin_forwarded_charge(&Principal::user("ann"), "c", api::CREATE_TOPICS);
        forwarded.expect("there are quotas").throttle(&mut response);
        assert_eq!(connection.paused_until(), None, "the connection belongs to a broker");
        charge.throttle(&mut response);
        assert_eq!(response.throttle_time_ms, 700);
        assert_eq!(connection.paused_until(), Some(FrozenClock.ticks().plus(700)));
        charge.throttle(&mut SaslHandshakeResponse::default());
    }
}
