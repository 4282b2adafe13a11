//! Resolves host names with the system's resolver, and caches the results.
//!
//! So that slow or failing DNS does not prevent connections, a lookup continues even if the connection
//! attempt that started it ends, and the last good addresses stay in use while a lookup is running or after
//! it has failed.

use std::{
    collections::HashMap,
    io,
    net::{SocketAddr, ToSocketAddrs},
    sync::Arc,
    time::Duration,
};

use ottla_service::{Thread, spawn_job};
use parking_lot::Mutex;
use tokio::{
    sync::{Semaphore, watch},
    time::{Instant, timeout},
};

/// Minimum time between the end of a lookup and the next lookup of that name.
pub(super) const LOOKUP_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum age of cached addresses that a new connection uses immediately. If they are older, it first waits
/// up to [`QUICK_LOOKUP`] for a fresh result.
const FRESH: Duration = Duration::from_secs(30);
/// Longest wait for a lookup if old addresses are known. After this time, the old addresses are tried.
const QUICK_LOOKUP: Duration = Duration::from_millis(10);
/// Maximum number of threads that wait for the resolver. Further lookups wait for a thread.
const MAX_THREADS: usize = 32;
/// Maximum number of addresses of one name. Further ones are ignored.
const MAX_ADDRESSES: usize = 16;
/// Maximum number of cached names. At the limit, all names without a running lookup are evicted.
const MAX_NAMES: usize = 4096;

/// Returns the addresses of a host, with any port. Blocks.
pub(super) type Resolver = Arc<dyn Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync>;

/// The cache entry of one name.
#[derive(Default)]
pub(super) struct DnsEntry {
    /// The last good addresses, in the resolver's order. Their ports have no meaning.
    pub(super) addresses: Vec<SocketAddr>,
    /// The resolver's error, if the last lookup has failed.
    pub(super) error: Option<String>,
    ended: Option<Instant>,
    is_running: bool,
}

impl DnsEntry {
    /// Marks a lookup as running if one is due. Returns true if the caller must start it.
    fn begin(&mut self, now: Instant) -> bool {
        let is_due = !self.is_running && self.ended.is_none_or(|ended| now >= ended + LOOKUP_INTERVAL);
        self.is_running |= is_due;
        is_due
    }

    fn end(&mut self, result: io::Result<Vec<SocketAddr>>, now: Instant) {
        self.is_running = false;
        self.ended = Some(now);
        self.error = match result {
            Ok(addresses) if addresses.is_empty() => Some("the name has no address".to_owned()),
            Ok(addresses) => {
                self.addresses = addresses;
                None
            }
            Err(error) => Some(error.to_string()),
        };
    }
}

/// The DNS cache of a process.
pub(super) struct DnsCache {
    resolver: Resolver,
    threads: Arc<Semaphore>,
    entries: Mutex<HashMap<Arc<str>, watch::Sender<DnsEntry>>>,
}

impl Default for DnsCache {
    fn default() -> Self {
        Self::new(Arc::new(|host| Ok((host, 0).to_socket_addrs()?.take(MAX_ADDRESSES).collect())))
    }
}

impl DnsCache {
    pub(super) fn new(resolver: Resolver) -> Self {
        Self { resolver, threads: Arc::new(Semaphore::new(MAX_THREADS)), entries: Mutex::default() }
    }

    /// Waits until a name has addresses, for `limit` at most. The receiver also gets later results.
    ///
    /// # Errors
    /// `NotFound` if no lookup of the name has succeeded so far.
    pub(super) async fn find(
        &self,
        host: &Arc<str>,
        limit: Duration,
    ) -> io::Result<watch::Receiver<DnsEntry>> {
        let mut results = self.refresh(host);
        let wait = match &*results.borrow() {
            entry if entry.addresses.is_empty() => Some(limit),
            entry if entry.ended.is_some_and(|ended| ended.elapsed() > FRESH) => Some(QUICK_LOOKUP),
            _ => None,
        };
        if let Some(wait) = wait {
            drop(timeout(wait, results.wait_for(|entry| !entry.is_running)).await);
        }
        if !results.borrow().addresses.is_empty() {
            return Ok(results);
        }
        let cause = results.borrow().error.clone().unwrap_or_else(|| "DNS has not answered yet".to_owned());
        Err(io::Error::new(io::ErrorKind::NotFound, cause))
    }

    /// Waits for a current lookup, and returns its error.
    pub(super) async fn error(&self, host: &Arc<str>) -> Option<String> {
        self.refresh(host).wait_for(|entry| !entry.is_running).await.ok()?.error.clone()
    }

    /// Starts a lookup, unless one is running or has just ended.
    pub(super) fn refresh(&self, host: &Arc<str>) -> watch::Receiver<DnsEntry> {
        let mut entries = self.entries.lock();
        if entries.len() >= MAX_NAMES {
            entries.retain(|_, entry| entry.borrow().is_running);
        }
        let entry = entries.entry(host.clone()).or_default();
        if entry.send_if_modified(|entry| entry.begin(Instant::now())) {
            spawn_job(look_up(host.clone(), entry.clone(), self.resolver.clone(), self.threads.clone()));
        }
        entry.subscribe()
    }
}

/// Calls the resolver on a dedicated thread, because a hanging lookup on one of the runtime's blocking
/// threads would delay shutdown.
async fn look_up(
    host: Arc<str>,
    entry: watch::Sender<DnsEntry>,
    resolver: Resolver,
    threads: Arc<Semaphore>,
) {
    let permit = threads.acquire_owned().await;
    let results = entry.clone();
    let started = Thread::start("name-lookup", move || {
        let result = resolver(&host);
        results.send_modify(|entry| entry.end(result, Instant::now()));
        drop(permit);
    });
    if let Err(error) = started {
        entry.send_modify(|entry| entry.end(Err(error), Instant::now()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn begins_no_lookup_when_one_runs_or_has_just_ended() {
        let start = Instant::now();
        let later = start + 9 * LOOKUP_INTERVAL;
        let mut entry = DnsEntry::default();
        assert!(entry.begin(start));
        assert!(!entry.begin(later));
        entry.end(Err(io::Error::other("no server")), later);
        assert!(!entry.begin(later + LOOKUP_INTERVAL / 2));
        assert!(entry.begin(later + LOOKUP_INTERVAL));
    }

    #[test]
    fn keeps_the_addresses_when_a_lookup_fails() {
        let addresses = vec![SocketAddr::from(([10, 0, 0, 1], 0))];
        let mut entry = DnsEntry::default();
        for failure in [Err(io::Error::other("no server")), Ok(Vec::new())] {
            entry.end(Ok(addresses.clone()), Instant::now());
            assert_eq!(entry.error, None);
            entry.end(failure, Instant::now());
            assert!(entry.addresses == addresses && entry.error.is_some());
        }
    }
}
