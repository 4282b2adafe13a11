//! Metrics that clients push to the broker (KIP-714).
//!
//! Operators create client metrics subscriptions. Each client asks the broker which metrics the matching
//! subscriptions request, and then pushes those metrics at regular intervals.
//!
//! | Module | Task |
//! |---|---|
//! | `subscriptions` | finds the subscriptions of a client |
//! | `instances` | checks the order and the intervals of requests |
//! | `otlp` | OpenTelemetry's messages |
//! | `pushed` | keeps the latest metrics of each client, with limits |
//! | `names` | converts names to Prometheus's |
//!
//! This crate is pure: time, random ids and the metadata are arguments.

mod instances;
mod lru;
mod names;
mod otlp;
mod pushed;
mod subscriptions;

use std::sync::Arc;

use instances::Instances;
use ottla_metadata::Configs;
use ottla_records::{Codec, compression::decompress};
use ottla_types::{ErrorCode, Millis};
use parking_lot::Mutex;
use prost::Message;
use pushed::MetricsStore;
pub use pushed::{ClientMetrics, Metric};
pub use subscriptions::{Client, ClientSubscription};
use uuid::Uuid;

/// Client metrics of a broker.
pub struct Telemetry {
    /// `telemetry.max.bytes`: limits a push before and after decompression.
    max_bytes: usize,
    instances: Mutex<Instances>,
    pushed: Mutex<MetricsStore>,
}

/// A PushTelemetry request.
#[derive(Clone, Copy, Debug)]
pub struct Push<'a> {
    /// The subscription id that the client got.
    pub subscription_id: i32,
    /// True for the last push of a client.
    pub terminating: bool,
    /// Code of the compression.
    pub compression: i8,
    /// The metrics: a compressed `MetricsData` message of OpenTelemetry.
    pub metrics: &'a [u8],
}

/// Counters of telemetry requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TelemetryCounts {
    /// Clients that have sent a request recently.
    pub instances: usize,
    /// Pushes with an outdated subscription id.
    pub unknown_subscriptions: u64,
}

impl Telemetry {
    /// Creates the state without any client. `max_bytes` is `telemetry.max.bytes`. `random` returns random
    /// numbers for the ids of clients.
    #[must_use]
    pub fn new(max_bytes: usize, random: Box<dyn FnMut() -> u64 + Send>) -> Arc<Self> {
        let instances = Mutex::new(Instances::new(random));
        Arc::new(Self { max_bytes, instances, pushed: Mutex::default() })
    }

    /// Returns `telemetry.max.bytes`.
    #[must_use]
    pub fn max_bytes(&self) -> usize {
        self.max_bytes
    }

    /// Returns the id of a client and the metrics that it must push. `instance` is nil in the client's first
    /// request.
    ///
    /// # Errors
    /// `THROTTLING_QUOTA_EXCEEDED` if the client asks again before the interval is over.
    pub fn subscribe(
        &self,
        instance: Uuid,
        client: &Client<'_>,
        configs: &Arc<Configs>,
        now: Millis,
    ) -> Result<(Uuid, ClientSubscription), ErrorCode> {
        self.instances.lock().subscribe(instance, client, configs, now)
    }

    /// Keeps the metrics of a push.
    ///
    /// # Errors
    /// - `INVALID_REQUEST`: the id is reserved, or the client has already sent its terminating push.
    /// - `THROTTLING_QUOTA_EXCEEDED`: the interval is not over.
    /// - `UNKNOWN_SUBSCRIPTION_ID`: the subscriptions have changed.
    /// - `UNSUPPORTED_COMPRESSION_TYPE`, `TELEMETRY_TOO_LARGE`
    /// - `INVALID_RECORD`: the metrics cannot be decompressed or decoded. The client then stops pushing
    ///   metrics.
    pub fn push(
        &self,
        instance: Uuid,
        client: &Client<'_>,
        push: &Push<'_>,
        configs: &Arc<Configs>,
        now: Millis,
    ) -> Result<(), ErrorCode> {
        let interval_ms = self.instances.lock().push(instance, client, push, configs, self.max_bytes, now)?;
        if push.metrics.is_empty() {
            return Ok(());
        }
        let kept = self.keep(instance, client, push, interval_ms, now);
        if let Err(error) = kept {
            self.instances.lock().record_error(instance, error);
        }
        kept
    }

    /// Decompresses and decodes the metrics of a push, and stores them.
    fn keep(
        &self,
        instance: Uuid,
        client: &Client<'_>,
        push: &Push<'_>,
        interval_ms: i32,
        now: Millis,
    ) -> Result<(), ErrorCode> {
        let codec = codec(push.compression).ok_or(ErrorCode::UNSUPPORTED_COMPRESSION_TYPE)?;
        let bytes = decompress(codec, push.metrics, self.max_bytes).map_err(|_| ErrorCode::INVALID_RECORD)?;
        // Decode under the lock, so that only one decoded push is in memory at a time. Decoding can expand a
        // push by a factor of 44, because an empty attribute grows from 2 to 88 bytes.
        let mut pushed = self.pushed.lock();
        let data = otlp::MetricsData::decode(&bytes[..]).map_err(|_| ErrorCode::INVALID_RECORD)?;
        pushed.add(instance, client, data, pushed::expiry(interval_ms, push.terminating, now), now);
        Ok(())
    }

    /// Forgets the requests of a client whose connection has closed. Its metrics stay until they expire.
    pub fn disconnected(&self, instance: Uuid) {
        self.instances.lock().remove(instance);
    }

    /// Returns the latest metrics of all clients, and removes expired ones.
    #[must_use]
    pub fn clients(&self, now: Millis) -> Vec<Arc<ClientMetrics>> {
        self.pushed.lock().clients(now)
    }

    /// Returns the counters.
    #[must_use]
    pub fn counts(&self, now: Millis) -> TelemetryCounts {
        self.instances.lock().counts(now)
    }
}

/// Returns the codec with this code, if there is one.
fn codec(compression: i8) -> Option<Codec> {
    Codec::from_code(u8::try_from(compression).ok()?)
}

#[cfg(test)]
mod tests;
