//! Client quotas (KIP-13, KIP-55, KIP-124, KIP-599): how much each client may use, and how long a client that
//! exceeds its quota is throttled.
//!
//! A node has one [`Quotas`], which gets the configured limits from each metadata image. Clients to which the
//! same limit applies jointly, such as all clients of one user, form a *group* (unrelated to consumer groups)
//! and are charged to one shared [`Usage`].
//!
//! Finding a client's groups takes a lock, so a connection does it once with [`Quotas::client`] and caches
//! the resulting [`ClientQuotas`]. For each request it only compares the cached *generation* with
//! [`Quotas::generation`], an atomic counter. The counter changes when the limits change, and when a group is
//! evicted, because a cached [`Usage`] would then no longer be the one that the group's other clients get.
//!
//! | Module | Responsibility |
//! |---|---|
//! | `limits` | which of the configured quotas applies to a client |
//! | `usage` | the measured usage of a quota, and the resulting throttle time |
//! | `fetch` | how large a consumer's response may be, and when it is sent without records |
//! | `groups` | a bounded map with the state of each group of clients that share a quota |
//! | `mutations` | token buckets for the creation and deletion of partitions |

mod fetch;
mod groups;
mod limits;
mod mutations;
mod usage;

use std::sync::{
    Arc, Mutex, MutexGuard, OnceLock, PoisonError,
    atomic::{AtomicU64, Ordering},
};

use ottla_codec::persisted::metadata::ClientQuotaRecord;
use ottla_types::Millis;

pub use fetch::FetchCharge;
pub use groups::QuotaGroup;
use groups::QuotaGroupMap;
pub use limits::Limits;
pub use mutations::{MutationQuotas, Requester};
pub use usage::Usage;

/// A type of quota that brokers enforce per request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QuotaType {
    /// Bytes per second of Produce requests.
    Produce,
    /// Bytes per second of responses to consumers' Fetch requests.
    Fetch,
    /// Thread time spent on requests, as a percentage of one thread.
    Request,
}

impl QuotaType {
    /// All quota types.
    pub const ALL: [Self; 3] = [Self::Produce, Self::Fetch, Self::Request];

    /// Returns the name of the quota's config.
    #[must_use]
    pub fn key(self) -> &'static str {
        match self {
            Self::Produce => "producer_byte_rate",
            Self::Fetch => "consumer_byte_rate",
            Self::Request => "request_percentage",
        }
    }
}

/// The time over which rates are averaged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Window {
    /// `quota.window.num`.
    pub samples: usize,
    /// `quota.window.size.seconds`, in milliseconds.
    pub sample_ms: i64,
}

impl Default for Window {
    fn default() -> Self {
        Self { samples: 11, sample_ms: 1000 }
    }
}

impl Window {
    /// Creates a window from the configured number of samples and sample length.
    #[must_use]
    pub fn new(samples: usize, sample_seconds: i32) -> Self {
        Self { samples: samples.max(1), sample_ms: i64::from(sample_seconds.max(1)) * 1000 }
    }

    /// Returns the total length in seconds of the complete samples, that is, all but the current one.
    fn seconds_of_complete_samples(&self) -> f64 {
        (self.samples - 1) as f64 * self.sample_ms as f64 / 1000.0
    }
}

/// The quotas of a node and the usage of its clients, shared by all connections.
#[derive(Debug, Default)]
pub struct Quotas {
    window: Window,
    /// `metrics.num.samples` and `metrics.sample.window.ms`.
    throttle_window: Window,
    /// 0 while no quotas are configured. Otherwise, it changes whenever connections must refresh their cached
    /// [`ClientQuotas`] by calling [`client`](Self::client) again.
    generation: AtomicU64,
    state: Mutex<QuotaState>,
    exempt: OnceLock<Usage>,
}

#[derive(Debug, Default)]
struct QuotaState {
    /// Number of times that the cached quotas were invalidated. `generation` is set to this number while any
    /// quota is configured.
    changes: u64,
    /// True if any user or client quota is configured.
    is_used: bool,
    /// One entry for each type in [`QuotaType::ALL`].
    by_type: [QuotaTypeState; QuotaType::ALL.len()],
}

/// The configured limits and the measured usage for one quota type.
#[derive(Debug, Default)]
struct QuotaTypeState {
    limits: Limits,
    groups: QuotaGroupMap<Arc<Usage>>,
}

/// The quotas that apply to one client. A quota type that does not limit the client is `None`.
#[derive(Clone, Debug, Default)]
pub struct ClientQuotas {
    /// The [`Quotas::generation`] for which these quotas are valid.
    pub generation: u64,
    usages: [Option<Arc<Usage>>; QuotaType::ALL.len()],
}

impl ClientQuotas {
    /// Returns the usage tracker for one quota type, or `None` if the client has no such quota.
    #[must_use]
    pub fn of(&self, kind: QuotaType) -> Option<&Usage> {
        self.usages[kind as usize].as_deref()
    }
}

impl Quotas {
    /// Creates an instance without any quotas. Throttle times are averaged over `throttle_window`.
    #[must_use]
    pub fn new(window: Window, throttle_window: Window) -> Self {
        Self { window, throttle_window, ..Self::default() }
    }

    /// Returns 0 if there are no quotas. Otherwise, returns a number that changes when clients must call
    /// [`client`](Self::client) again.
    #[must_use]
    pub fn generation(&self) -> u64 {
        self.generation.load(Ordering::Acquire)
    }

    /// Returns the time over which rates are averaged.
    #[must_use]
    pub fn window(&self) -> Window {
        self.window
    }

    /// Replaces the quotas. The records are those of the metadata image.
    pub fn update<'a>(&self, records: impl Iterator<Item = &'a ClientQuotaRecord> + Clone) {
        let mut state = self.lock();
        for (kind, type_state) in QuotaType::ALL.into_iter().zip(&mut state.by_type) {
            type_state.limits = Limits::of(kind.key(), records.clone());
            for (group, usage) in type_state.groups.iter() {
                usage.set_limit(type_state.limits.of_group(group));
            }
            // Drop the groups that no longer have a limit. In-flight requests may still use them, but are not
            // throttled.
            type_state.groups.retain(|usage| usage.is_limited());
        }
        // The mutation quota is enforced by `MutationQuotas`. Here it only counts toward `is_used`.
        let mutations = Limits::of(mutations::KEY, records);
        state.is_used =
            !mutations.is_empty() || state.by_type.iter().any(|type_state| !type_state.limits.is_empty());
        self.bump_generation(&mut state);
    }

    /// Returns the quotas of a client. As in Kafka, a missing client id is treated as the empty string.
    #[must_use]
    pub fn client(&self, user: &str, client_id: &str, now: Millis) -> ClientQuotas {
        let mut state = self.lock();
        let mut has_evicted = false;
        let usages = state.by_type.each_mut().map(|type_state| {
            if type_state.limits.is_empty() {
                return None;
            }
            let group = type_state.limits.group(user, client_id);
            // A client without a limit does not need an entry in the map.
            let limit = type_state.limits.of_group(&group)?;
            let new = || {
                Arc::new(Usage::new(self.window, Some(limit), now).with_throttle_window(self.throttle_window))
            };
            let (usage, forgot) = type_state.groups.get_or_insert(group, now, new);
            has_evicted |= forgot;
            Some(usage.clone())
        });
        if has_evicted {
            self.bump_generation(&mut state);
        }
        ClientQuotas { generation: self.generation(), usages }
    }

    /// Returns each group of clients that share a quota of this type, with its usage.
    #[must_use]
    pub fn used(&self, kind: QuotaType, now: Millis) -> Vec<(QuotaGroup, Arc<Usage>)> {
        let mut state = self.lock();
        let groups = &mut state.by_type[kind as usize].groups;
        let has_evicted = groups.forget_idle(now);
        let used = groups.iter().map(|(group, usage)| (group.clone(), usage.clone())).collect();
        if has_evicted {
            self.bump_generation(&mut state);
        }
        used
    }

    /// Returns the thread time used by requests that are exempt from quotas, in the unit of
    /// [`QuotaType::Request`].
    pub fn exempt(&self) -> &Usage {
        self.exempt.get_or_init(|| Usage::new(self.window, None, Millis(0)))
    }

    /// Makes all connections refresh their cached [`ClientQuotas`].
    fn bump_generation(&self, state: &mut QuotaState) {
        state.changes += 1;
        self.generation.store(if state.is_used { state.changes } else { 0 }, Ordering::Release);
    }

    fn lock(&self) -> MutexGuard<'_, QuotaState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::{limits::tests::quota, *};

    const NOW: Millis = Millis(1_000_000);

    #[test]
    fn needs_no_look_up_without_quotas() {
        let quotas = Quotas::default();
        assert_eq!(quotas.generation(), 0);
        let own = [quota(Some("ann"), None, QuotaType::Produce.key(), 100.0)];
        quotas.update(own.iter());
        let first = quotas.generation();
        assert!(first > 0);
        quotas.update([].iter());
        assert_eq!(quotas.generation(), 0);
        quotas.update(own.iter());
        assert!(quotas.generation() > first, "a connection must not keep quotas from before");
        let mutations = [quota(Some("ann"), None, mutations::KEY, 1.0)];
        quotas.update(mutations.iter());
        assert!(quotas.generation() > 0);
        assert!(quotas.client("ann", "c", NOW).of(QuotaType::Produce).is_none());
    }

    #[test]
    fn connections_of_a_user_share_its_quota() {
        let quotas = Quotas::default();
        quotas.update([quota(Some("ann"), None, QuotaType::Produce.key(), 100.0)].iter());
        let [one, two] = ["one", "two"].map(|client| quotas.client("ann", client, NOW));
        let charge =
            |client: &ClientQuotas| client.of(QuotaType::Produce).expect("has quotas").charge(NOW, 900.0);
        assert_eq!((charge(&one), charge(&two)), (0, 8000), "1800 bytes in 10 seconds");
        assert!(quotas.client("bob", "one", NOW).of(QuotaType::Produce).is_none());
        assert_eq!(quotas.used(QuotaType::Produce, NOW).len(), 1, "bob has no quota");
        assert!(one.of(QuotaType::Fetch).is_none(), "there is no quota of this kind");
    }

    #[test]
    fn changed_limits_apply_to_what_was_used() {
        let quotas = Quotas::default();
        let limit = |limit| [quota(None, Some("app"), QuotaType::Fetch.key(), limit)];
        quotas.update(limit(1000.0).iter());
        let client = quotas.client("ann", "app", NOW);
        let usage = client.of(QuotaType::Fetch).expect("has quotas");
        assert_eq!(usage.charge(NOW, 5000.0), 0);
        quotas.update(limit(100.0).iter());
        assert_eq!(usage.throttle_ms(NOW), 40_000);
        assert_ne!(client.generation, quotas.generation());
        quotas.update([].iter());
        assert_eq!(usage.throttle_ms(NOW), 0, "a request in flight has no quota any more");
    }

    #[test]
    fn forgets_clients_when_there_are_too_many() {
        let quotas = Quotas::default();
        quotas.update([quota(None, Some("*"), QuotaType::Produce.key(), 1.0)].iter());
        let known = quotas.client("ann", "known", NOW);
        for number in 0..3 * groups::MAX_GROUPS {
            let _ = quotas.client("ann", &format!("client-{number}"), Millis(NOW.0 + number as i64));
        }
        assert!(quotas.used(QuotaType::Produce, NOW).len() <= groups::MAX_GROUPS);
        assert_ne!(known.generation, quotas.generation(), "the connection must look for its quotas again");
    }

    #[test]
    fn remembers_a_client_that_must_wait() {
        let quotas = Quotas::default();
        quotas.update([quota(None, Some("*"), QuotaType::Produce.key(), 1.0)].iter());
        let client = || quotas.client("ann", "waits", NOW);
        let usage = client();
        let usage = usage.of(QuotaType::Produce).expect("has quotas");
        let ms = usage.charge(NOW, 100_000.0);
        usage.record_throttle(NOW, ms);
        for number in 0..3 * groups::MAX_GROUPS {
            let _ = quotas.client("ann", &format!("client-{number}"), Millis(NOW.0 + number as i64));
        }
        assert!(client().of(QuotaType::Produce).expect("has quotas").throttle_ms(NOW) > 0);
    }
}
