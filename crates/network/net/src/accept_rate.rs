//! Limits the rate of new connections (KIP-612): in total, per listener and per client address.
//!
//! If the total or the listener's rate is exceeded, the listener waits before it serves the connection. If
//! the rate of the client's address is exceeded, the connection is closed, but only after the throttle time,
//! which slows down a client that reconnects immediately.

use std::{collections::HashMap, net::IpAddr, sync::Arc, time::Duration};

use ottla_security_core::quotas::{Usage, Window};
use ottla_types::Millis;
use parking_lot::Mutex;

/// Maximum number of addresses whose rates are tracked. At the limit, addresses without recent connections
/// are dropped, or all addresses if that frees nothing.
const MAX_ADDRESSES: usize = 10_000;

/// Limits of new connections per second.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct AcceptRates {
    /// `max.connection.creation.rate`, for all listeners except
    /// [`ConnectionLimits::exempt`](crate::ConnectionLimits::exempt).
    pub total: Option<f64>,
    /// `max.connection.creation.rate` with a listener's prefix.
    pub per_listener: HashMap<Arc<str>, f64>,
    /// The default `connection_creation_rate`, for addresses without an override.
    pub per_ip: Option<f64>,
    /// `connection_creation_rate` of individual addresses.
    pub per_ip_overrides: HashMap<IpAddr, f64>,
    /// The time over which the rates are averaged.
    pub window: Window,
}

/// Measures the rates of new connections.
#[derive(Debug, Default)]
pub(crate) struct AcceptRateLimiter {
    state: Mutex<AcceptRateState>,
}

#[derive(Debug, Default)]
struct AcceptRateState {
    limits: AcceptRates,
    exempt: Option<Arc<str>>,
    total: Option<Usage>,
    by_listener: HashMap<Arc<str>, Usage>,
    by_ip: HashMap<IpAddr, Usage>,
}

impl AcceptRateLimiter {
    /// Replaces the limits. Connections already counted in the current window count against the new limits.
    pub(crate) fn set_limits(&self, now: Millis, limits: AcceptRates, exempt: Option<Arc<str>>) {
        let mut state = self.state.lock();
        let AcceptRateState { total, by_listener, by_ip, .. } = &mut *state;
        let new = |limit| Usage::new(limits.window, Some(limit), now);
        match (limits.total, &total) {
            (Some(limit), None) => *total = Some(new(limit)),
            (limit, Some(usage)) => usage.set_limit(limit),
            (None, None) => {}
        }
        for (listener, limit) in &limits.per_listener {
            by_listener.entry(Arc::clone(listener)).or_insert_with(|| new(*limit));
        }
        for (listener, usage) in &*by_listener {
            usage.set_limit(limits.per_listener.get(listener).copied());
        }
        for (ip, usage) in &*by_ip {
            usage.set_limit(limits.of_ip(*ip));
        }
        state.limits = limits;
        state.exempt = exempt;
    }

    /// Counts a connection on a listener. Returns the time that the listener must wait.
    pub(crate) fn charge_listener(&self, now: Millis, listener: &Arc<str>) -> Duration {
        let state = self.state.lock();
        let ms = state.of_listener(listener).map(|usage| usage.charge(now, 1.0)).max().unwrap_or(0);
        state.limits.bounded(ms)
    }

    /// Counts a connection from an address. If the address exceeds its rate, returns the delay after which
    /// the connection must be closed.
    pub(crate) fn charge_address(&self, now: Millis, listener: &Arc<str>, ip: IpAddr) -> Option<Duration> {
        let mut state = self.state.lock();
        let limit = state.limits.of_ip(ip)?;
        let window = state.limits.window;
        let by_ip = &mut state.by_ip;
        if by_ip.len() >= MAX_ADDRESSES && !by_ip.contains_key(&ip) {
            by_ip.retain(|_, usage| usage.rate(now) > 0.0);
            if by_ip.len() >= MAX_ADDRESSES {
                by_ip.clear();
            }
        }
        let usage = by_ip.entry(ip).or_insert_with(|| Usage::new(window, Some(limit), now));
        let ms = usage.charge(now, 1.0);
        if ms == 0 {
            return None;
        }
        // The connection is not served, so it does not count.
        usage.add(now, -1.0);
        state.of_listener(listener).for_each(|usage| usage.add(now, -1.0));
        Some(state.limits.bounded(ms))
    }
}

impl AcceptRateState {
    /// Returns the rates that a connection on this listener counts toward.
    fn of_listener(&self, listener: &Arc<str>) -> impl Iterator<Item = &Usage> {
        let total = if self.exempt.as_ref() == Some(listener) { None } else { self.total.as_ref() };
        total.into_iter().chain(self.by_listener.get(listener))
    }
}

impl AcceptRates {
    fn of_ip(&self, ip: IpAddr) -> Option<f64> {
        self.per_ip_overrides.get(&ip).copied().or(self.per_ip)
    }

    /// Returns a throttle time of at most one sample, as in Kafka.
    fn bounded(&self, ms: i32) -> Duration {
        let ms = i64::from(ms).min(self.window.sample_ms);
        Duration::from_millis(ms.unsigned_abs())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SAMPLE: Duration = Duration::from_secs(1);
    const NOW: Millis = Millis(5000);

    fn ip(last: u8) -> IpAddr {
        [10, 0, 0, last].into()
    }

    #[test]
    fn delays_listeners_above_their_rates() {
        let [clients, brokers] = ["CLIENTS", "BROKERS"].map(Arc::<str>::from);
        let limits = AcceptRates { total: Some(1.0), ..AcceptRates::default() };
        let arrivals = AcceptRateLimiter::default();
        arrivals.set_limits(NOW, limits.clone(), Some(brokers.clone()));
        let delay = |listener| arrivals.charge_listener(NOW, listener);
        // The window has ten complete samples.
        assert_eq!([(); 10].map(|()| delay(&clients)), [Duration::ZERO; 10]);
        assert_eq!((delay(&clients), delay(&brokers)), (SAMPLE, Duration::ZERO), "brokers have no limit");
        let own = HashMap::from([(brokers.clone(), 0.05)]);
        arrivals.set_limits(NOW, AcceptRates { per_listener: own, ..limits }, Some(brokers.clone()));
        assert_eq!(delay(&brokers), SAMPLE);
        arrivals.set_limits(NOW, AcceptRates::default(), None);
        assert_eq!((delay(&clients), delay(&brokers)), (Duration::ZERO, Duration::ZERO));
    }

    #[test]
    fn refuses_connections_above_the_rate_of_their_address() {
        let listener = Arc::from("CLIENTS");
        let arrivals = AcceptRateLimiter::default();
        let limits = AcceptRates {
            total: Some(0.9),
            per_ip: Some(0.3),
            per_ip_overrides: HashMap::from([(ip(9), 0.1)]),
            ..AcceptRates::default()
        };
        arrivals.set_limits(NOW, limits, None);
        let refused = |last| {
            arrivals.charge_listener(NOW, &listener);
            arrivals.charge_address(NOW, &listener, ip(last)).is_some()
        };
        assert_eq!([(); 4].map(|()| refused(1)), [false, false, false, true]);
        assert_eq!([refused(9), refused(9)], [false, true]);
        assert_eq!([(); 4].map(|()| refused(2)), [false, false, false, true]);
        // Seven of ten connections were served.
        assert_eq!(
            [(); 3].map(|()| arrivals.charge_listener(NOW, &listener)),
            [Duration::ZERO, Duration::ZERO, SAMPLE]
        );
        assert_eq!(arrivals.charge_address(NOW.plus(12_000), &listener, ip(1)), None, "the window is over");
    }

    #[test]
    fn limits_the_number_of_measured_addresses() {
        let listener = Arc::from("CLIENTS");
        let arrivals = AcceptRateLimiter::default();
        arrivals.set_limits(NOW, AcceptRates { per_ip: Some(1.0), ..AcceptRates::default() }, None);
        for address in 0..2 * MAX_ADDRESSES as u32 + 5 {
            assert_eq!(arrivals.charge_address(NOW, &listener, address.to_be_bytes().into()), None);
        }
        assert!(arrivals.state.lock().by_ip.len() <= MAX_ADDRESSES);
    }
}
