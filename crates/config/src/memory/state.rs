//! Limits the memory for state that clients create: producer ids, groups and transactional ids
//! (docs/adr/0054).
//!
//! Any client can create such state, and it stays for days, so without a limit one application could exhaust
//! the memory of a node. All three kinds share one limit, against which each partition accounts its state in
//! a [`StateReservation`].
//!
//! | Total usage | Effect on a large reservation |
//! |---|---|
//! | above three quarters of the limit | idle producers expire early |
//! | above seven eighths of the limit | idle transactional ids expire early, and the broker logs a warning |
//! | above the limit | new state is refused |
//!
//! Small reservations are not affected, because they are not the cause of a shortage. Each reservation has a
//! guaranteed share of the limit up to which it may always grow, and counts as large above half of that
//! share.

use core::net::SocketAddr;
use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};

use ottla_types::{Millis, WarningLimit};

/// Each kind of state may always use the limit divided by this number, split equally among its reservations.
const GUARANTEED_DIVISOR: usize = 4;
/// Time in milliseconds between two equal warnings about a client.
const WARNING_MS: i64 = 60_000;
/// Maximum length in bytes of a name in a warning. Longer names are truncated.
const MAX_NAME: usize = 255;

/// Who is creating new state, for use in warnings.
#[derive(Clone, Copy, Debug)]
pub enum StateCreator<'a> {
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
    /// A mirror, which replicates the groups of another cluster.
    Mirror(&'a str),
}

impl fmt::Display for StateCreator<'_> {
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

/// The decision whether new state may be created.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StateAdmission {
    /// False if the client must get a retriable error.
    pub is_admitted: bool,
    /// A warning that the caller must log.
    pub warning: Option<String>,
}

/// A kind of state that clients create.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum StateKind {
    /// The idempotent producers of a partition.
    Producers,
    /// Groups with their members, offsets and share partitions.
    Groups,
    /// Transactional ids.
    Transactions,
}

/// Tracks the memory that client state uses on a node.
#[derive(Debug)]
pub struct ClientStateMemory {
    limit: usize,
    used: AtomicUsize,
    /// Number of reservations that are not empty, by [`StateKind`].
    reservation_counts: [AtomicUsize; 3],
    warnings: WarningLimit<8, WARNING_MS>,
}

impl ClientStateMemory {
    /// Creates a tracker with a limit of `limit` bytes and no usage.
    pub fn new(limit: usize) -> Arc<Self> {
        let warnings = WarningLimit::default();
        Arc::new(Self { limit, used: AtomicUsize::new(0), reservation_counts: Default::default(), warnings })
    }

    /// Returns the limit in bytes.
    pub fn limit(&self) -> usize {
        self.limit
    }

    /// Returns the bytes of all reservations.
    pub fn used(&self) -> usize {
        self.used.load(Relaxed)
    }

    /// True if usage is high enough that idle state of this kind may expire early. Producers have the lowest
    /// threshold, because their expiry only harms a client that retries for too long.
    pub fn is_under_pressure_for(&self, kind: StateKind) -> bool {
        let eighths = if kind == StateKind::Producers { 6 } else { 7 };
        self.used() > self.limit / 8 * eighths
    }

    /// Returns an empty reservation, for one partition.
    pub fn new_reservation(self: &Arc<Self>, kind: StateKind) -> StateReservation {
        StateReservation { memory: Arc::clone(self), kind, bytes: 0 }
    }

    fn warning(&self, kind: StateKind, creator: &StateCreator<'_>, is_admitted: bool) -> String {
        let (state, remedy) = match kind {
            StateKind::Producers => ("producer ids", "Make the client reuse its producers"),
            StateKind::Groups => ("groups", "Delete unused groups, lower offsets.retention.minutes"),
            StateKind::Transactions => ("transactional ids", "Make the client reuse its transactional ids"),
        };
        let outcome = if is_admitted { "will soon be refused" } else { "are refused" };
        format!(
            "New {state} of {creator} {outcome}. The state of all clients takes {} KiB on this node, and its \
             limit is {} KiB. {remedy}, or give the node more memory (ottla.memory.bytes)",
            self.used() >> 10,
            self.limit >> 10
        )
    }
}

/// One partition's reservation in a [`ClientStateMemory`]. Dropping it releases the reserved bytes.
#[derive(Debug)]
pub struct StateReservation {
    memory: Arc<ClientStateMemory>,
    kind: StateKind,
    bytes: usize,
}

impl StateReservation {
    /// Returns the bytes of this reservation.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Sets the size of this reservation. The shared counters are only touched if the size changes.
    pub fn set(&mut self, bytes: usize) {
        let before = std::mem::replace(&mut self.bytes, bytes);
        if bytes == before {
            return;
        }
        // If the reservation shrinks, the difference wraps around, so that adding it subtracts.
        self.memory.used.fetch_add(bytes.wrapping_sub(before), Relaxed);
        if before == 0 {
            self.reservation_count().fetch_add(1, Relaxed);
        } else if bytes == 0 {
            self.reservation_count().fetch_sub(1, Relaxed);
        }
    }

    fn reservation_count(&self) -> &AtomicUsize {
        &self.memory.reservation_counts[self.kind as usize]
    }

    /// Returns the size in bytes up to which a reservation may always grow.
    fn guaranteed_share(&self) -> usize {
        self.memory.limit / GUARANTEED_DIVISOR / self.reservation_count().load(Relaxed).max(1)
    }

    /// True if this reservation is large enough to be affected by a memory shortage. The threshold is below
    /// its guaranteed share, so that idle state expires before new state is refused.
    pub fn is_large(&self) -> bool {
        self.bytes > self.guaranteed_share() / 2
    }

    /// True if the idle state of this reservation must expire early.
    pub fn must_shrink(&self) -> bool {
        self.memory.is_under_pressure_for(self.kind) && self.is_large()
    }

    /// True if this reservation may grow by `bytes`.
    pub fn has_room_for(&self, bytes: usize) -> bool {
        self.memory.used() + bytes <= self.memory.limit || self.bytes + bytes <= self.guaranteed_share()
    }

    /// Decides whether `creator` may add `bytes` of state. If so, the caller must add them to this
    /// reservation. `now` comes from the monotonic clock.
    pub fn admit(&self, creator: &StateCreator<'_>, bytes: usize, now: Millis) -> StateAdmission {
        let is_admitted = self.has_room_for(bytes);
        let is_near_limit = self.memory.used() > self.memory.limit / 8 * 7 && self.is_large();
        let subject = (self.kind, is_admitted, now.0 / WARNING_MS);
        let should_warn = (is_near_limit || !is_admitted) && self.memory.warnings.admits(subject, now);
        StateAdmission {
            is_admitted,
            warning: should_warn.then(|| self.memory.warning(self.kind, creator, is_admitted)),
        }
    }
}

impl Drop for StateReservation {
    fn drop(&mut self) {
        self.set(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Adds units of ten bytes until one is refused. Returns the warnings.
    fn fill(holding: &mut StateReservation) -> Vec<String> {
        let mut warnings = Vec::new();
        for port in 1.. {
            let address = SocketAddr::from(([10, 0, 0, 1], port));
            let creator = StateCreator::Client { principal: "User:ann", id: &format!("job-{port}"), address };
            let growth = holding.admit(&creator, 10, Millis(0));
            warnings.extend(growth.warning);
            if !growth.is_admitted {
                break;
            }
            holding.set(holding.bytes() + 10);
        }
        warnings
    }

    #[test]
    fn lets_one_kind_use_the_whole_limit_and_warns_before() {
        let memory = ClientStateMemory::new(8000);
        let mut holding = memory.new_reservation(StateKind::Transactions);
        let warnings = fill(&mut holding);
        assert_eq!(memory.used(), 8000);
        let [soon, refused] = &warnings[..] else { panic!("{warnings:?}") };
        assert!(soon.contains(r#""job-702" of "User:ann" at 10.0.0.1:702 will soon be"#), "{soon}");
        assert!(refused.contains("10.0.0.1:801 are refused"), "{refused}");
        drop(holding);
        assert_eq!(memory.used(), 0);
    }

    #[test]
    fn spares_small_holdings_when_another_one_is_flooded() {
        let memory = ClientStateMemory::new(8000);
        let mut flooded = memory.new_reservation(StateKind::Producers);
        fill(&mut flooded);
        assert!(flooded.must_shrink());
        for (kind, share) in [(StateKind::Producers, 1000), (StateKind::Groups, 2000)] {
            let mut other = memory.new_reservation(kind);
            fill(&mut other);
            assert_eq!(other.bytes(), share);
            assert!(other.must_shrink(), "a holding that refuses must also expire");
            other.set(share / 2);
            assert!(!other.must_shrink());
        }
    }
}
