//! Counters, rates and histograms, and Prometheus's text format.
//!
//! [`Metrics`] holds the counters of a node. The node creates it once and passes it to every component that
//! counts something. Counting takes a few atomic additions and allocates nothing. Most metrics have no
//! counter here, because the exporter computes them from the state of partitions, topics and groups.

mod auth;
mod decisions;
mod histogram;
mod memory;
mod rates;
mod recent;
mod requests;
mod samples;
mod software;
mod text;
mod traffic;

use std::{
    sync::{
        Arc,
        atomic::{AtomicI64, AtomicU64, Ordering},
    },
    time::Duration,
};

pub use auth::{AuthCounts, AuthenticationCounts};
pub use decisions::{AuditEntry, RecentAuditEntries};
pub use histogram::{Histogram, QUANTILES};
pub use memory::MemoryUse;
pub use rates::Rates;
pub use recent::RecentTimes;
pub use requests::{ApiMetrics, RequestLatencies, RequestMetrics, WaitingRequestGuard};
pub use samples::SlidingWindow;
pub use software::{ClientSoftware, ClientSoftwareGuard, SoftwareCounts};
pub use text::{Family, Labels, MetricsWriter};
pub use traffic::{TopicCounter, Traffic};

/// The counters of a node.
#[derive(Debug, Default)]
pub struct Metrics {
    /// Requests by API.
    pub requests: RequestMetrics,
    /// Requests with a version that this node does not serve. Each one closed its connection.
    pub unsupported_versions: Arc<Counter>,
    /// Open connections by the software of their clients.
    pub software: Arc<SoftwareCounts>,
    /// Number of times that a leader on this broker shrank its ISR.
    pub isr_shrinks: Counter,
    /// Number of times that a leader on this broker expanded its ISR.
    pub isr_expands: Counter,
    /// Leaders that were elected from outside the ISR.
    pub unclean_elections: Counter,
    /// Commit latencies of commands while this controller led the metadata quorum.
    pub commits: RecentTimes,
    /// Election latencies: how long this controller was without a quorum leader.
    pub elections: RecentTimes,
    /// Number of new leaders of the metadata quorum that this controller has discovered.
    pub new_leaders: Counter,
    /// Records of the metadata log that this node cannot read.
    pub metadata_errors: Arc<Counter>,
    /// Forwarded changes that were acknowledged before this node's metadata image reflected them, because the
    /// wait for the image timed out.
    pub catch_up_timeouts: Counter,
    /// Number and latencies of syncs of partition logs.
    pub log_flushes: Arc<Timings>,
    /// Fetch sessions of this broker.
    pub fetch_sessions: Arc<FetchSessionCounts>,
    /// Use of the memory budget.
    pub memory: MemoryUse,
    /// Large responses that are not sent yet.
    pub responses: Arc<ResponseCounts>,
    /// State of the listeners' certificate revocation lists.
    pub revocation_lists: RevocationState,
    /// Connections to other controllers.
    pub quorum_channel: Arc<ChannelCounts>,
    /// The latest decisions of this controller.
    pub decisions: RecentAuditEntries,
}

/// The metrics of one feature. They are defined in the feature's own crate, so that adding a counter rebuilds
/// few crates.
pub trait MetricsSource: Send + Sync {
    /// Writes the metrics. A slow client can block writes to `writer`, so do not hold a lock while writing.
    fn write(&self, writer: &mut MetricsWriter);
}

/// Counters of connections to other nodes.
#[derive(Debug, Default)]
pub struct ChannelCounts {
    /// Sent requests.
    pub requests: Counter,
    /// Bytes of sent requests.
    pub bytes_out: Counter,
    /// Received responses.
    pub responses: Counter,
    /// Bytes of received responses.
    pub bytes_in: Counter,
}

/// Counters of fetch sessions (KIP-227).
#[derive(Debug, Default)]
pub struct FetchSessionCounts {
    /// Sessions.
    pub sessions: Gauge,
    /// Partitions of all sessions.
    pub partitions: Gauge,
    /// Sessions that were evicted in favor of new ones.
    pub evictions: Counter,
}

/// Counters of large responses that are not sent yet.
#[derive(Debug, Default)]
pub struct ResponseCounts {
    /// Their bytes in memory.
    pub bytes: Gauge,
    /// Connections that were closed because the client did not read its responses while memory was low.
    pub closed: Counter,
}

/// State of the certificate revocation lists of all listeners.
#[derive(Debug, Default)]
pub struct RevocationState {
    /// Time at which the first list expires, in seconds since 1970. 0 if none expires.
    pub expiry: Gauge,
    /// Listeners that still use their previous lists, because the current files are unusable.
    pub unusable: Gauge,
}

/// Count and durations of a frequent event.
#[derive(Debug, Default)]
pub struct Timings {
    /// Number of events.
    pub count: Counter,
    /// Durations in microseconds.
    pub times: Histogram,
}

impl Timings {
    /// Adds an event.
    pub fn add(&self, time: Duration) {
        self.count.add(1);
        self.times.record(u64::try_from(time.as_micros()).unwrap_or(u64::MAX));
    }
}

/// A value that can go up and down.
#[derive(Debug, Default)]
pub struct Gauge(AtomicI64);

impl Gauge {
    /// Adds `change`, which may be negative.
    pub fn add(&self, change: i64) {
        self.0.fetch_add(change, Ordering::Relaxed);
    }

    /// Replaces the number.
    pub fn set(&self, number: i64) {
        self.0.store(number, Ordering::Relaxed);
    }

    /// Returns the number.
    #[must_use]
    pub fn get(&self) -> i64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// A value that only increases.
#[derive(Debug, Default)]
pub struct Counter(AtomicU64);

impl Counter {
    /// Adds `count`.
    pub fn add(&self, count: u64) {
        self.0.fetch_add(count, Ordering::Relaxed);
    }

    /// Returns the sum.
    #[must_use]
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}
