//! Divides a part of the budget among the clients whose state fills it (docs/adr/0054).
//!
//! | Use of the part | New state |
//! |---|---|
//! | up to a half | is admitted, and no client is counted |
//! | up to three quarters | is admitted, and counted by client |
//! | up to the limit | is refused to clients that have added much of the recent state |
//! | above the limit | is refused to all clients |

use core::net::SocketAddr;
use std::{
    collections::HashMap,
    fmt,
    hash::{DefaultHasher, Hash, Hasher},
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
};

use ottla_types::{Millis, WarningLimit};

use super::MemoryPart;

/// Maximum number of clients that are counted. A further one replaces the client with the lowest count.
const MAX_CLIENTS: usize = 256;
/// A client is heavy if it has recently added the limit divided by this number.
const HEAVY: usize = 8;
/// Multiple of the limit above which a holder must give up state that it could not refuse.
const EXCESS: usize = 2;
/// Time in milliseconds between two equal warnings about a client.
const WARNING_MS: i64 = 60_000;
/// Maximum length in bytes of a name in a warning. The rest is cut off.
const MAX_NAME: usize = 255;

/// The cause of new state.
#[derive(Clone, Copy, Debug)]
pub enum Creator<'a> {
    /// A client's request.
    Client {
        /// The principal, such as `User:ann`.
        principal: &'a str,
        /// The client id.
        id: &'a str,
        /// The address of the connection.
        address: SocketAddr,
    },
    /// A share group, whose coordinator may be another broker.
    ShareGroup(&'a str),
    /// A mirror, which copies the groups of another cluster.
    Mirror(&'a str),
}

impl Creator<'_> {
    /// Returns the same number for all instances of an application on one host. Clients number their ids, as
    /// in `producer-17`, so digits do not count.
    fn key(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        let name = match self {
            Self::Client { principal, id, address } => {
                (principal, address.ip()).hash(&mut hasher);
                id
            }
            Self::ShareGroup(id) | Self::Mirror(id) => id,
        };
        short(name).bytes().filter(|byte| !byte.is_ascii_digit()).for_each(|byte| hasher.write_u8(byte));
        hasher.finish()
    }
}

impl fmt::Display for Creator<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Client { principal, id, address } => {
                write!(f, "client {:?} of {:?} at {address}", short(id), short(principal))
            }
            Self::ShareGroup(id) => write!(f, "share group {:?}", short(id)),
            Self::Mirror(name) => write!(f, "mirror {name}"),
        }
    }
}

fn short(name: &str) -> &str {
    &name[..name.floor_char_boundary(MAX_NAME)]
}

/// Decision about new state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Growth {
    /// False if the client must get a retriable error.
    pub is_admitted: bool,
    /// A line that the caller must log.
    pub warning: Option<String>,
}

/// The bytes that clients have added recently.
#[derive(Debug, Default)]
struct Added {
    by_client: HashMap<u64, usize>,
    total: usize,
}

impl Added {
    /// Counts new state. Halves all counts when their sum reaches `limit`, so that old additions fade.
    fn count(&mut self, client: u64, bytes: usize, limit: usize) {
        if self.by_client.len() >= MAX_CLIENTS && !self.by_client.contains_key(&client) {
            let lowest = self.by_client.iter().map(|(key, bytes)| (*bytes, *key)).min();
            self.by_client.remove(&lowest.unwrap_or_default().1);
        }
        *self.by_client.entry(client).or_default() += bytes;
        self.total += bytes;
        if self.total >= limit {
            self.total /= 2;
            self.by_client.values_mut().for_each(|bytes| *bytes /= 2);
        }
    }
}

/// The memory for one kind of clients' state on a node.
#[derive(Debug)]
pub struct StateMemory {
    part: MemoryPart,
    limit: usize,
    used: AtomicUsize,
    /// Number of holdings that are not empty.
    holders: AtomicUsize,
    /// True if `added` has counts.
    is_counting: AtomicBool,
    added: Mutex<Added>,
    warnings: WarningLimit<8, WARNING_MS>,
}

impl StateMemory {
    /// Returns unused memory of `limit` bytes.
    pub fn new(part: MemoryPart, limit: usize) -> Arc<Self> {
        Arc::new(Self {
            part,
            limit,
            used: AtomicUsize::new(0),
            holders: AtomicUsize::new(0),
            is_counting: AtomicBool::new(false),
            added: Mutex::default(),
            warnings: WarningLimit::default(),
        })
    }

    /// Returns the limit in bytes.
    pub fn limit(&self) -> usize {
        self.limit
    }

    /// Returns the bytes of all holdings.
    pub fn used(&self) -> usize {
        self.used.load(Relaxed)
    }

    /// True if more than half of the memory is used.
    pub fn is_filling(&self) -> bool {
        self.used() > self.limit / 2
    }

    /// Returns an empty holding, for one partition.
    pub fn holding(self: &Arc<Self>) -> Holding {
        Holding { memory: Arc::clone(self), bytes: 0 }
    }

    /// Decides whether `creator` may add `bytes` of state. The caller then adds them to its holding. `now` is
    /// monotonic.
    pub fn admit(&self, creator: &Creator<'_>, bytes: usize, now: Millis) -> Growth {
        let wanted = self.used().saturating_add(bytes);
        let lock = || self.added.lock().unwrap_or_else(PoisonError::into_inner);
        if wanted <= self.limit / 2 {
            if self.is_counting.load(Relaxed) && self.is_counting.swap(false, Relaxed) {
                *lock() = Added::default();
            }
            return Growth { is_admitted: true, warning: None };
        }
        self.is_counting.store(true, Relaxed);
        let client = creator.key();
        let mut added = lock();
        let own = added.by_client.get(&client).copied().unwrap_or(0);
        let is_heavy = own >= self.limit / HEAVY;
        let is_admitted = wanted <= if is_heavy { self.limit / 4 * 3 } else { self.limit };
        if is_admitted {
            added.count(client, bytes, self.limit);
        }
        drop(added);
        let subject = (client, is_admitted, now.0 / WARNING_MS);
        let warns = (is_heavy || !is_admitted) && self.warnings.admits(subject, now);
        Growth { is_admitted, warning: warns.then(|| self.warning(creator, own, is_admitted)) }
    }

    fn warning(&self, creator: &Creator<'_>, own: usize, is_admitted: bool) -> String {
        let (state, remedy) = match self.part {
            MemoryPart::Producers => ("producer ids", "Let the client reuse its producers"),
            MemoryPart::Transactions => {
                ("transactional ids", "Reuse transactional ids, lower transactional.id.expiration.ms")
            }
            _ => ("groups, members and offsets", "Delete unused groups"),
        };
        let verdict = if is_admitted { "will soon be refused" } else { "are refused" };
        format!(
            "New {state} of {creator} {verdict}. This node holds {} KiB of them, and its limit is {} KiB. \
             The client has recently added {} KiB. {remedy}, or give the node more memory (ottla.memory.bytes)",
            self.used() >> 10,
            self.limit >> 10,
            own >> 10
        )
    }
}

/// The bytes that one partition holds of a [`StateMemory`]. Dropping this value frees them.
#[derive(Debug)]
pub struct Holding {
    memory: Arc<StateMemory>,
    bytes: usize,
}

impl Holding {
    /// Returns the memory that this holding is a part of.
    pub fn memory(&self) -> &StateMemory {
        &self.memory
    }

    /// Returns the bytes of this holding.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Sets the bytes of this holding. Touches no shared counter if they stay the same.
    pub fn set(&mut self, bytes: usize) {
        let before = std::mem::replace(&mut self.bytes, bytes);
        if bytes == before {
            return;
        }
        self.memory.used.fetch_add(bytes.wrapping_sub(before), Relaxed);
        if before == 0 {
            self.memory.holders.fetch_add(1, Relaxed);
        } else if bytes == 0 {
            self.memory.holders.fetch_sub(1, Relaxed);
        }
    }

    /// True if the node is far above its limit, and this holding has more than an equal share of that.
    pub fn is_excessive(&self) -> bool {
        let ceiling = self.memory.limit.saturating_mul(EXCESS);
        self.memory.used() > ceiling && self.bytes > ceiling / self.memory.holders.load(Relaxed).max(1)
    }
}

impl Drop for Holding {
    fn drop(&mut self) {
        self.set(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Adds units of ten bytes until one is refused. Returns the warnings.
    fn fill(holding: &mut Holding, host: u8, id: impl Fn(u16) -> String) -> Vec<String> {
        let mut warnings = Vec::new();
        for port in 1.. {
            let address = SocketAddr::from(([10, 0, 0, host], port));
            let creator = Creator::Client { principal: "User:ann", id: &id(port), address };
            let growth = holding.memory().admit(&creator, 10, Millis(0));
            warnings.extend(growth.warning);
            if !growth.is_admitted {
                break;
            }
            holding.set(holding.bytes() + 10);
        }
        warnings
    }

    #[test]
    fn keeps_a_quarter_for_others_when_one_client_floods() {
        let memory = StateMemory::new(MemoryPart::Producers, 8000);
        let mut holding = memory.holding();
        let warnings = fill(&mut holding, 1, |number| format!("producer-{number}"));
        assert_eq!(memory.used(), 6000);
        let [soon, refused] = &warnings[..] else { panic!("{warnings:?}") };
        assert!(soon.contains(r#""producer-501" of "User:ann" at 10.0.0.1:501 will soon be"#), "{soon}");
        assert!(refused.contains("10.0.0.1:601 are refused"), "{refused}");
        fill(&mut holding, 1, |_| "billing".to_owned());
        assert_eq!(memory.used(), 7000, "another application has its own count");
        fill(&mut holding, 2, |number| format!("producer-{number}"));
        assert_eq!(memory.used(), 8000, "so has another host");
        fill(&mut holding, 3, |_| String::new());
        assert_eq!(memory.used(), 8000);
        holding.set(0);
        fill(&mut holding, 1, |_| "billing".to_owned());
        assert_eq!(memory.used(), 6000, "the counts begin anew");
    }

    #[test]
    fn stops_at_the_limit_when_a_client_changes_its_id() {
        let memory = StateMemory::new(MemoryPart::Groups, 80_000);
        let mut holding = memory.holding();
        fill(&mut holding, 1, |number| format!("{number:016b}").replace('0', "a").replace('1', "b"));
        assert_eq!(memory.used(), 80_000);
        assert_eq!(memory.added.lock().expect("not poisoned").by_client.len(), MAX_CLIENTS);
    }

    #[test]
    fn blames_only_large_holdings_for_an_excess() {
        let memory = StateMemory::new(MemoryPart::Producers, 100);
        let [mut small, mut large] = [memory.holding(), memory.holding()];
        small.set(50);
        large.set(150);
        assert!(!large.is_excessive());
        large.set(151);
        assert!(large.is_excessive() && !small.is_excessive());
        drop(large);
        assert_eq!(memory.used(), 50);
    }
}
