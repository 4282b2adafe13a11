//! Checks the order and the intervals of telemetry requests, with Kafka's rules.

use std::sync::Arc;

use ottla_metadata::Configs;
use ottla_types::{ErrorCode, Millis};
use uuid::Uuid;

use crate::{
    Push, TelemetryCounts, codec,
    lru::LruMap,
    subscriptions::{Client, ClientSubscription, Subscriptions},
};

/// Maximum number of clients. Beyond it, the least recently active client is evicted, and its next request is
/// accepted as if the client were new.
const MAX_INSTANCES: usize = 16_384;
/// Shortest time in milliseconds until an idle client is forgotten. It is at least three push intervals.
const EXPIRY_MS: i64 = 60_000;
/// Kafka reserves the ids 0 and 1.
const RESERVED: [Uuid; 2] = [Uuid::nil(), Uuid::from_u128(1)];

/// The clients that have sent telemetry requests.
pub(crate) struct Instances {
    subscriptions: Subscriptions,
    clients: LruMap<Instance>,
    unknown_subscriptions: u64,
    random: Box<dyn FnMut() -> u64 + Send>,
}

/// The state of one client, which is identified by its client instance id.
struct Instance {
    subscription: ClientSubscription,
    /// Version of the subscriptions that `subscription` was computed from.
    version: u64,
    /// Time of the last accepted GetTelemetrySubscriptions.
    last_subscribe: Option<Millis>,
    /// Time of the last accepted PushTelemetry.
    last_push: Option<Millis>,
    terminating: bool,
    last_error: ErrorCode,
    expires: Millis,
}

impl Instances {
    /// Creates the state without any client. `random` returns random numbers for ids.
    pub(crate) fn new(random: Box<dyn FnMut() -> u64 + Send>) -> Self {
        Self {
            subscriptions: Subscriptions::default(),
            clients: LruMap::default(),
            unknown_subscriptions: 0,
            random,
        }
    }

    /// See [`Telemetry::subscribe`](crate::Telemetry::subscribe).
    pub(crate) fn subscribe(
        &mut self,
        id: Uuid,
        client: &Client<'_>,
        configs: &Arc<Configs>,
        now: Millis,
    ) -> Result<(Uuid, ClientSubscription), ErrorCode> {
        let id = if id.is_nil() { self.new_id() } else { id };
        let instance = self.instance(id, client, configs, now);
        // After these errors, the client must request its subscription again immediately, so it is not
        // throttled.
        let must_ask = [ErrorCode::UNKNOWN_SUBSCRIPTION_ID, ErrorCode::UNSUPPORTED_COMPRESSION_TYPE]
            .contains(&instance.last_error);
        if instance.interval_is_over(now) {
            instance.last_subscribe = Some(now);
        } else if !must_ask {
            return Err(ErrorCode::THROTTLING_QUOTA_EXCEEDED);
        }
        instance.last_error = ErrorCode::NONE;
        Ok((id, instance.subscription.clone()))
    }

    /// Checks a push. Returns the client's push interval in milliseconds.
    pub(crate) fn push(
        &mut self,
        id: Uuid,
        client: &Client<'_>,
        push: &Push<'_>,
        configs: &Arc<Configs>,
        max_bytes: usize,
        now: Millis,
    ) -> Result<i32, ErrorCode> {
        if RESERVED.contains(&id) {
            return Err(ErrorCode::INVALID_REQUEST);
        }
        let instance = self.instance(id, client, configs, now);
        let checked = instance.check(push, max_bytes, now);
        instance.terminating = push.terminating;
        instance.last_error = checked.err().unwrap_or(ErrorCode::NONE);
        let interval_ms = instance.subscription.interval_ms;
        self.unknown_subscriptions += u64::from(checked == Err(ErrorCode::UNKNOWN_SUBSCRIPTION_ID));
        checked.map(|()| interval_ms)
    }

    /// Records the error of a push that passed the checks.
    pub(crate) fn record_error(&mut self, id: Uuid, error: ErrorCode) {
        if let Some(instance) = self.clients.get_mut(id) {
            instance.last_error = error;
        }
    }

    pub(crate) fn remove(&mut self, id: Uuid) {
        self.clients.remove(id);
    }

    pub(crate) fn counts(&self, now: Millis) -> TelemetryCounts {
        let instances = self.clients.values().filter(|instance| now <= instance.expires).count();
        TelemetryCounts { instances, unknown_subscriptions: self.unknown_subscriptions }
    }

    /// Returns the state of a client. Creates it for a new client, and after a change of the subscriptions.
    fn instance(
        &mut self,
        id: Uuid,
        client: &Client<'_>,
        configs: &Arc<Configs>,
        now: Millis,
    ) -> &mut Instance {
        let version = self.subscriptions.refresh(configs);
        let existing = self.clients.remove(id);
        if self.clients.len() >= MAX_INSTANCES {
            self.clients.remove_oldest();
        }
        let existing = existing.filter(|existing| existing.version == version && now <= existing.expires);
        let mut instance = existing.unwrap_or_else(|| Instance {
            subscription: self.subscriptions.for_client(id, client),
            version,
            last_subscribe: None,
            last_push: None,
            terminating: false,
            last_error: ErrorCode::NONE,
            expires: now,
        });
        instance.expires = now.plus(EXPIRY_MS.max(3 * i64::from(instance.subscription.interval_ms)));
        self.clients.insert(id, instance)
    }

    fn new_id(&mut self) -> Uuid {
        loop {
            let high = (self.random)();
            let low = (self.random)();
            let id =
                uuid::Builder::from_random_bytes((u128::from(high) << 64 | u128::from(low)).to_be_bytes());
            if !self.clients.contains(*id.as_uuid()) {
                return id.into_uuid();
            }
        }
    }
}

impl Instance {
    fn interval_is_over(&self, now: Millis) -> bool {
        let last = self.last_subscribe.max(self.last_push);
        last.is_none_or(|last| now.since(last) >= i64::from(self.subscription.interval_ms))
    }

    /// Validates a push, and records its time if it is on schedule. A terminating push is never throttled.
    fn check(&mut self, push: &Push<'_>, max_bytes: usize, now: Millis) -> Result<(), ErrorCode> {
        if self.terminating {
            return Err(ErrorCode::INVALID_REQUEST);
        }
        // The first push may come at any time after the subscription, because clients choose a random delay.
        if self.last_subscribe > self.last_push || self.interval_is_over(now) {
            self.last_push = Some(now);
        } else if !push.terminating {
            return Err(ErrorCode::THROTTLING_QUOTA_EXCEEDED);
        }
        if push.subscription_id != self.subscription.id {
            return Err(ErrorCode::UNKNOWN_SUBSCRIPTION_ID);
        }
        if codec(push.compression).is_none() {
            return Err(ErrorCode::UNSUPPORTED_COMPRESSION_TYPE);
        }
        if push.metrics.len() > max_bytes {
            return Err(ErrorCode::TELEMETRY_TOO_LARGE);
        }
        Ok(())
    }
}
