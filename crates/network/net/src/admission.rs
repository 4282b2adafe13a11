//! Limits the number of connections: in total, per listener and per client address.

use std::{
    collections::HashMap,
    net::IpAddr,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use ottla_metrics::AuthCounts;
use ottla_types::{Millis, WarnEachMinute};
use parking_lot::Mutex;
use tokio::{sync::Notify, time::Instant};

use crate::accept_rate::{AcceptRateLimiter, AcceptRates};

/// One sixteenth of the process's connections is reserved for the exempt listener.
const EXEMPT_SHARE: usize = 16;

/// Connection limits: `max.connections`, also with a listener's prefix, `max.connections.per.ip` and its
/// overrides.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ConnectionLimits {
    /// Maximum number of connections for which the process has file descriptors and memory, on all
    /// listeners. Further clients wait in the listen queue.
    pub process_max: Option<usize>,
    /// `max.connections`: further clients wait in the listen queue.
    pub total: Option<usize>,
    /// Name of the listener to which `total` does not apply: the inter-broker listener, if clients use other
    /// listeners. A share of `process_max` is also reserved for it, so that clients cannot use up the
    /// connections that followers need.
    pub exempt: Option<Arc<str>>,
    /// Maximum number of connections per listener. Further clients wait in its listen queue.
    pub per_listener: HashMap<Arc<str>, usize>,
    /// Maximum number of connections per client address. Further connections are closed at once.
    pub per_ip: Option<usize>,
    /// `max.connections.per.ip.overrides`: limits for single addresses.
    pub per_ip_overrides: HashMap<IpAddr, usize>,
    /// Limits of new connections per second.
    pub rates: AcceptRates,
}

/// Counts the connections of all listeners. Changed limits apply only to new connections.
#[derive(Debug)]
pub struct Admission {
    counts: Mutex<ConnectionCounts>,
    /// Notified when a connection ends or the limits change.
    slot_freed: Notify,
    ids: AtomicU64,
    pub(crate) rate_limiter: AcceptRateLimiter,
    /// Start of the clock for `rate_limiter`.
    since: Instant,
    full_warnings: WarnEachMinute,
}

/// Number of connections of a listener.
#[derive(Clone, Debug, Default)]
pub struct ConnectionCount {
    /// Open connections.
    pub open: usize,
    /// Connections accepted since startup.
    pub accepted: u64,
    /// Authentications of these connections.
    pub auth_counts: Arc<AuthCounts>,
}

#[derive(Debug)]
struct ConnectionCounts {
    limits: ConnectionLimits,
    connections: HashMap<Arc<str>, ConnectionCount>,
    total: usize,
    by_listener: HashMap<Arc<str>, usize>,
    by_ip: HashMap<IpAddr, usize>,
}

/// A slot reserved for one connection before it is accepted. Dropping it frees the slot.
pub(crate) struct ConnectionSlot {
    admission: Arc<Admission>,
    listener: Arc<str>,
    /// True if the slot counts toward the total. On the exempt listener, it counts only once a client has
    /// connected, because the idle reservation would otherwise take a slot from the other listeners.
    in_total: bool,
}

/// An accepted connection. Dropping it frees its slot.
pub(crate) struct AdmittedConnection {
    slot: ConnectionSlot,
    ip: IpAddr,
    pub(crate) id: u64,
    pub(crate) auth_counts: Arc<AuthCounts>,
}

impl Admission {
    /// Creates the counters without any connection.
    pub fn new(limits: ConnectionLimits) -> Arc<Self> {
        let rate_limiter = AcceptRateLimiter::default();
        rate_limiter.set_limits(Millis(0), limits.rates.clone(), limits.exempt.clone());
        Arc::new(Self {
            counts: Mutex::new(ConnectionCounts {
                limits,
                connections: HashMap::new(),
                total: 0,
                by_listener: HashMap::new(),
                by_ip: HashMap::new(),
            }),
            slot_freed: Notify::new(),
            ids: AtomicU64::new(1),
            rate_limiter,
            since: Instant::now(),
            full_warnings: WarnEachMinute::default(),
        })
    }

    /// Replaces the limits.
    pub fn set_limits(&self, limits: ConnectionLimits) {
        self.rate_limiter.set_limits(self.now(), limits.rates.clone(), limits.exempt.clone());
        self.counts.lock().limits = limits;
        self.slot_freed.notify_waiters();
    }

    /// Returns the current time on the clock that measures connection rates.
    pub(crate) fn now(&self) -> Millis {
        self.since.elapsed().into()
    }

    /// Returns the number of connections of each listener.
    pub fn connections(&self) -> Vec<(Arc<str>, ConnectionCount)> {
        let counts = self.counts.lock();
        counts.connections.iter().map(|(listener, count)| (Arc::clone(listener), count.clone())).collect()
    }

    /// Returns the number of connections of all listeners, including reserved slots.
    pub(crate) fn total(&self) -> usize {
        self.counts.lock().total
    }

    /// Waits until the listener may accept one more connection.
    pub(crate) async fn reserve_slot(self: &Arc<Self>, listener: &Arc<str>) -> ConnectionSlot {
        loop {
            let mut slot_freed = pin!(self.slot_freed.notified());
            // Register before the check, so that no notification in between is lost.
            slot_freed.as_mut().enable();
            if let Some(slot) = self.take_slot(listener) {
                return slot;
            }
            slot_freed.await;
        }
    }

    /// Reserves a slot, unless the limit of the process, of all listeners or of this listener is reached.
    fn take_slot(self: &Arc<Self>, listener: &Arc<str>) -> Option<ConnectionSlot> {
        let mut counts = self.counts.lock();
        let exempt = counts.limits.exempt.as_ref() == Some(listener);
        let is_full = |limit: Option<usize>| limit.is_some_and(|most| counts.total >= most);
        let leaves_share = !exempt && counts.limits.exempt.is_some();
        let own_max = |most: usize| if leaves_share { most - most / EXEMPT_SHARE } else { most };
        if is_full(counts.limits.process_max.map(own_max)) {
            let total = counts.total;
            drop(counts);
            self.report_full(listener, total);
            return None;
        }
        if !exempt && is_full(counts.limits.total) {
            return None;
        }
        let on_listener = counts.by_listener.get(listener).copied().unwrap_or(0);
        if counts.limits.per_listener.get(listener).is_some_and(|most| on_listener >= *most) {
            return None;
        }
        counts.total += usize::from(!exempt);
        counts.by_listener.insert(Arc::clone(listener), on_listener + 1);
        Some(ConnectionSlot {
            admission: Arc::clone(self),
            listener: Arc::clone(listener),
            in_total: !exempt,
        })
    }

    fn report_full(&self, listener: &str, total: usize) {
        if self.full_warnings.warns(self.now()) {
            tracing::warn!(
                "New clients of listener {listener} must wait, because this node has reached its capacity of \
                 {total} connections. Raise its open file limit, or give it more memory (ottla.memory.bytes)"
            );
        }
    }

    /// Counts a connection from `ip`. Returns `None` if there are too many from this address.
    pub(crate) fn admit(
        self: &Arc<Self>,
        ip: IpAddr,
        mut slot: ConnectionSlot,
    ) -> Option<AdmittedConnection> {
        let mut counts = self.counts.lock();
        let limit = counts.limits.per_ip_overrides.get(&ip).copied().or(counts.limits.per_ip);
        let count = counts.by_ip.get(&ip).copied().unwrap_or(0);
        if limit.is_some_and(|limit| count >= limit) {
            // The lock is released here, because dropping `slot` takes it again.
            drop(counts);
            return None;
        }
        counts.by_ip.insert(ip, count + 1);
        let connections = counts.connections.entry(Arc::clone(&slot.listener)).or_default();
        connections.open += 1;
        connections.accepted += 1;
        let auth_counts = Arc::clone(&connections.auth_counts);
        counts.total += usize::from(!std::mem::replace(&mut slot.in_total, true));
        let id = self.ids.fetch_add(1, Ordering::Relaxed);
        Some(AdmittedConnection { slot, ip, id, auth_counts })
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        let mut counts = self.admission.counts.lock();
        counts.total -= usize::from(self.in_total);
        if let Some(count) = counts.by_listener.get_mut(&self.listener) {
            *count -= 1;
        }
        drop(counts);
        self.admission.slot_freed.notify_waiters();
    }
}

impl Drop for AdmittedConnection {
    fn drop(&mut self) {
        let mut counts = self.slot.admission.counts.lock();
        if let Some(connections) = counts.connections.get_mut(&self.slot.listener) {
            connections.open -= 1;
        }
        if let Some(count) = counts.by_ip.get_mut(&self.ip) {
            *count -= 1;
            if *count == 0 {
                counts.by_ip.remove(&self.ip);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use futures::FutureExt;

    use super::*;

    fn limits(total: usize, per_ip: usize) -> ConnectionLimits {
        ConnectionLimits { total: Some(total), per_ip: Some(per_ip), ..ConnectionLimits::default() }
    }

    fn ip(last: u8) -> IpAddr {
        Ipv4Addr::new(127, 0, 0, last).into()
    }

    fn open_on(admission: &Arc<Admission>, listener: &str, last: u8) -> Option<AdmittedConnection> {
        let slot = admission.reserve_slot(&listener.into()).now_or_never()?;
        admission.admit(ip(last), slot)
    }

    fn open(admission: &Arc<Admission>, last: u8) -> Option<AdmittedConnection> {
        open_on(admission, "A", last)
    }

    #[test]
    fn limits_each_listener_and_keeps_room_for_brokers() {
        let limits = ConnectionLimits {
            exempt: Some("B".into()),
            per_listener: HashMap::from([("A".into(), 2), ("B".into(), 3)]),
            ..limits(3, 99)
        };
        let admission = Admission::new(limits);
        let a: Vec<_> = (0..3).filter_map(|_| open(&admission, 1)).collect();
        let c: Vec<_> = (0..3).filter_map(|_| open_on(&admission, "C", 1)).collect();
        assert_eq!((a.len(), c.len()), (2, 1));
        let b: Vec<_> = (0..4).filter_map(|_| open_on(&admission, "B", 1)).collect();
        assert_eq!(b.len(), 3);
        drop((a, b));
        // The exempt listener's idle reservation takes no slot from clients.
        let _waiting = admission.reserve_slot(&"B".into()).now_or_never().expect("there is room");
        let more: Vec<_> = (0..3).filter_map(|_| open_on(&admission, "C", 1)).collect();
        assert_eq!(more.len(), 3 - c.len());
        // The process limit applies to brokers, too.
        admission.set_limits(ConnectionLimits {
            process_max: Some(4),
            exempt: Some("B".into()),
            ..self::limits(3, 99)
        });
        assert_eq!(
            (0..4).map(|_| open_on(&admission, "B", 1)).collect::<Vec<_>>().iter().flatten().count(),
            1
        );
    }

    #[test]
    fn keeps_room_for_brokers_at_the_limit_of_the_process() {
        let limits = ConnectionLimits { process_max: Some(160), ..ConnectionLimits::default() };
        let admission = Admission::new(ConnectionLimits { exempt: Some("B".into()), ..limits.clone() });
        let fill = |listener| (0..200).filter_map(|_| open_on(&admission, listener, 1)).collect::<Vec<_>>();
        let clients = fill("A");
        assert_eq!((clients.len(), fill("B").len()), (150, 10));
        admission.set_limits(limits);
        assert_eq!(fill("A").len(), 10, "a single listener gets all");
    }

    #[test]
    fn admits_waiting_client_when_room_is_freed() {
        let admission = Admission::new(limits(1, 9));
        let a = Arc::from("A");
        let first = open(&admission, 1).expect("there is room");
        let mut second = Box::pin(admission.reserve_slot(&a));
        assert!(second.as_mut().now_or_never().is_none());
        admission.set_limits(limits(2, 9));
        let second = second.now_or_never().expect("there is room now");
        let mut third = Box::pin(admission.reserve_slot(&a));
        assert!(third.as_mut().now_or_never().is_none());
        drop(second);
        let third = third.now_or_never().expect("one connection has ended");
        // The limit falls below the number of connections. All of these stay open, and new ones wait until
        // enough have ended.
        admission.set_limits(limits(1, 9));
        drop(first);
        assert!(open(&admission, 1).is_none());
        drop(third);
        assert!(open(&admission, 1).is_some());
    }

    #[test]
    fn applies_changed_limits_per_address() {
        let admission = Admission::new(limits(9, 1));
        let _first = open(&admission, 1).expect("the first");
        assert!(open(&admission, 1).is_none() && open(&admission, 2).is_some());
        let overrides = HashMap::from([(ip(1), 2)]);
        admission.set_limits(ConnectionLimits { per_ip_overrides: overrides, ..limits(9, 0) });
        let second = open(&admission, 1).expect("the override permits two");
        assert!(open(&admission, 1).is_none() && open(&admission, 2).is_none());
        drop(second);
        assert!(open(&admission, 1).is_some(), "counts refused or ended connections");
        assert_eq!(admission.counts.lock().total, 1);
    }
}
