//! Quotas of clients (KIP-13, KIP-55, KIP-124, KIP-599): how much each client may use, and how long a client
//! above its quota must wait.
//!
//! | Module | Rules |
//! |---|---|
//! | `limits` | which of the configured quotas applies to a client |
//! | `usage` | what the clients of a quota have used, and the resulting throttle time |
//! | `fetch` | the size of a consumer's response, and when it has no records |
//! | `groups` | a bounded map of clients that share a quota |
//! | `mutations` | budgets for the creation and deletion of partitions |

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
pub use groups::Group;
use groups::Groups;
pub use limits::Limits;
pub use mutations::{Mutations, Requester};
pub use usage::Usage;

/// A quota that brokers enforce on single requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QuotaType {
    /// Bytes per second of Produce requests.
    Produce,
    /// Bytes per second of responses to consumers' Fetch requests.
    Fetch,
    /// Time of this node's threads, in percent of one thread.
    Request,
}

impl QuotaType {
    /// All kinds.
    pub const ALL: [Self; 3] = [Self::Produce, Self::Fetch, Self::Request];

    /// Returns the key of the quota's values.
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
    /// Returns a window for values of the configuration.
    #[must_use]
    pub fn new(samples: usize, sample_seconds: i32) -> Self {
        Self { samples: samples.max(1), sample_ms: i64::from(sample_seconds.max(1)) * 1000 }
    }

    /// Returns the time in seconds of all samples except one.
    fn seconds_of_complete_samples(&self) -> f64 {
        (self.samples - 1) as f64 * self.sample_ms as f64 / 1000.0
    }
}

/// The quotas of a node, and what its clients have used. All connections share this value.
#[derive(Debug, Default)]
pub struct Quotas {
    window: Window,
    /// `metrics.num.samples` and `metrics.sample.window.ms`.
    throttle_window: Window,
    /// 0 while there are no quotas. Otherwise, changes whenever clients must call [`client`](Self::client)
    /// again.
    generation: AtomicU64,
    books: Mutex<Books>,
    exempt: OnceLock<Usage>,
}

#[derive(Debug, Default)]
struct Books {
    /// Number of changes so far.
    changes: u64,
    /// True if there is any quota of users or clients.
    is_used: bool,
    /// One book for each of [`QuotaType::ALL`].
    books: [Book; QuotaType::ALL.len()],
}

/// The quotas of one kind.
#[derive(Debug, Default)]
struct Book {
    limits: Limits,
    groups: Groups<Arc<Usage>>,
}

/// The quotas that apply to one client. `None` for a kind without any quota.
#[derive(Clone, Debug, Default)]
pub struct ClientQuotas {
    /// Value of [`Quotas::generation`] for which this is true.
    pub generation: u64,
    usages: [Option<Arc<Usage>>; QuotaType::ALL.len()],
}

impl ClientQuotas {
    /// Returns the client's use of one quota.
    #[must_use]
    pub fn of(&self, kind: QuotaType) -> Option<&Usage> {
        self.usages[kind as usize].as_deref()
    }
}

impl Quotas {
    /// Creates the state without any quota. Throttle times are averaged over `throttle_window`.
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
        let mut books = self.lock();
        for (kind, book) in QuotaType::ALL.into_iter().zip(&mut books.books) {
            book.limits = Limits::of(kind.key(), records.clone());
            for (group, usage) in book.groups.iter() {
                usage.set_limit(book.limits.of_group(group));
            }
            // Requests in flight still use the deleted groups, which have no limit any more.
            book.groups.keep(|usage| usage.is_limited());
        }
        let mutations = Limits::of(mutations::KEY, records);
        books.is_used = !mutations.is_empty() || books.books.iter().any(|book| !book.limits.is_empty());
        self.renew(&mut books);
    }

    /// Returns the quotas of a client. As in Kafka, a client without client id has the empty one.
    #[must_use]
    pub fn client(&self, user: &str, client_id: &str, now: Millis) -> ClientQuotas {
        let mut books = self.lock();
        let mut has_forgotten = false;
        let usages = books.books.each_mut().map(|book| {
            if book.limits.is_empty() {
                return None;
            }
            let group = book.limits.group(user, client_id);
            // Clients without a limit need no place in the map.
            let limit = book.limits.of_group(&group)?;
            let new = || {
                Arc::new(Usage::new(self.window, Some(limit), now).with_throttle_window(self.throttle_window))
            };
            let (usage, forgot) = book.groups.get_or_insert(group, now, new);
            has_forgotten |= forgot;
            Some(usage.clone())
        });
        if has_forgotten {
            self.renew(&mut books);
        }
        ClientQuotas { generation: self.generation(), usages }
    }

    /// Returns the groups of clients that share a quota of this kind, with what they have used.
    #[must_use]
    pub fn used(&self, kind: QuotaType, now: Millis) -> Vec<(Group, Arc<Usage>)> {
        let mut books = self.lock();
        let groups = &mut books.books[kind as usize].groups;
        let has_forgotten = groups.forget_idle(now);
        let used = groups.iter().map(|(group, usage)| (group.clone(), usage.clone())).collect();
        if has_forgotten {
            self.renew(&mut books);
        }
        used
    }

    /// Returns the time of requests that no quota limits, in the unit of [`QuotaType::Request`].
    pub fn exempt(&self) -> &Usage {
        self.exempt.get_or_init(|| Usage::new(self.window, None, Millis(0)))
    }

    fn renew(&self, books: &mut Books) {
        books.changes += 1;
        self.generation.store(if books.is_used { books.changes } else { 0 }, Ordering::Release);
    }

    fn lock(&self) -> MutexGuard<'_, Books> {
        self.books.lock().unwrap_or_else(PoisonError::into_inner)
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
        usage.throttled(NOW, ms);
        for number in 0..3 * groups::MAX_GROUPS {
            let _ = quotas.client("ann", &format!("client-{number}"), Millis(NOW.0 + number as i64));
        }
        assert!(client().of(QuotaType::Produce).expect("has quotas").throttle_ms(NOW) > 0);
    }
}
