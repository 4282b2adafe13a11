//! Logins, and the limits for attempts.

use std::net::IpAddr;

use ottla_config::{BrokerConfig, ClientAuth, ConsoleConfig, SecurityProtocol, TlsConfig};
use ottla_security_core::Principal;
use ottla_types::Millis;

use crate::ConsoleState;

/// Longest lifetime of a session, in milliseconds.
const LIFETIME_MS: i64 = 8 * 3_600_000;
/// Time without a request after which a session ends, in milliseconds.
const IDLE_MS: i64 = 30 * 60_000;
/// Maximum number of sessions of one user. Beyond it, the oldest session ends.
const MAX_USER_SESSIONS: usize = 16;
/// The same limit for all users together.
const MAX_SESSIONS: usize = 1024;
/// Maximum number of failed logins per minute from one address. Further attempts are refused.
const MAX_ADDRESS_FAILURES: usize = 10;
/// The same limit for all addresses together.
const MAX_FAILURES: usize = 600;

/// Sessions and failed logins, each oldest first.
#[derive(Default)]
pub(crate) struct Sessions {
    open: Vec<Session>,
    failures: Vec<(Millis, IpAddr)>,
}

struct Session {
    id: String,
    user: Principal,
    ends: Millis,
    used: Millis,
}

impl Sessions {
    /// Counts an attempt as failed until [`begin`](Self::begin) follows. False if there were too many.
    pub(crate) fn attempt(&mut self, from: IpAddr, now: Millis) -> bool {
        self.failures.retain(|(at, _)| now < at.plus(60_000));
        let own = self.failures.iter().filter(|(_, address)| *address == from).count();
        let is_allowed = own < MAX_ADDRESS_FAILURES && self.failures.len() < MAX_FAILURES;
        self.failures.extend(is_allowed.then_some((now, from)));
        is_allowed
    }

    /// Begins a session after a successful attempt. A lifetime of 0 stands for no limit of its own.
    pub(crate) fn begin(
        &mut self,
        id: String,
        (user, lifetime_ms): (Principal, i64),
        from: IpAddr,
        now: Millis,
    ) {
        if let Some(attempt) = self.failures.iter().rposition(|(_, address)| *address == from) {
            self.failures.remove(attempt);
        }
        let own: Vec<usize> = (0..self.open.len()).filter(|at| self.open[*at].user == user).collect();
        if own.len() >= MAX_USER_SESSIONS {
            self.open.remove(own[0]);
        } else if self.open.len() >= MAX_SESSIONS {
            self.open.remove(0);
        }
        let ends = now.plus(if lifetime_ms > 0 { lifetime_ms.min(LIFETIME_MS) } else { LIFETIME_MS });
        self.open.push(Session { id, user, ends, used: now });
    }

    /// Returns the user of a session, unless it has ended.
    pub(crate) fn user(&mut self, id: &str, now: Millis) -> Option<Principal> {
        self.open.retain(|session| now < session.ends.min(session.used.plus(IDLE_MS)));
        let session = self.open.iter_mut().find(|session| is_same(&session.id, id))?;
        session.used = now;
        Some(session.user.clone())
    }

    pub(crate) fn end(&mut self, id: &str) {
        self.open.retain(|session| !is_same(&session.id, id));
    }
}

/// Compares secrets. The time does not show where they differ.
pub(crate) fn is_same(one: &str, other: &str) -> bool {
    subtle::ConstantTimeEq::ct_eq(one.as_bytes(), other.as_bytes()).into()
}

impl ConsoleState {
    /// True if the cluster has ACLs, or a listener with logins.
    pub(crate) fn needs_login(&self) -> bool {
        let config = self.config();
        let image = self.parts.image.get();
        let has_logins = |name: &str, protocol: SecurityProtocol| match protocol {
            // A controller does not know whether the brokers ask for certificates.
            SecurityProtocol::Ssl => !config.is_broker || tls(&config, name).client_auth != ClientAuth::None,
            other => other.sasl(),
        };
        let mut own = config.listeners.listeners.iter().map(|listener| &listener.endpoint.name);
        let mut others = image.brokers.values().flat_map(|broker| &broker.listeners);
        let protocols = [SecurityProtocol::Ssl, SecurityProtocol::SaslPlaintext, SecurityProtocol::SaslSsl];
        self.parts.authorizer.is_some()
            || own.any(|name| {
                config.listeners.protocol(name).is_some_and(|protocol| has_logins(name, protocol))
            })
            || others.any(|at| {
                protocols.iter().any(|it| it.id() == at.security_protocol && has_logins(&at.name, *it))
            })
    }

    /// True if a listener for users accepts the same certificates as the console, under the same names.
    pub(crate) fn trusts_certificates(&self) -> bool {
        let config = self.config();
        let console = tls(&config, ConsoleConfig::LISTENER);
        config.listeners.for_users().any(|listener| {
            listener.protocol == SecurityProtocol::Ssl && tls(&config, &listener.endpoint.name) == console
        })
    }
}

fn tls(config: &BrokerConfig, listener: &str) -> TlsConfig {
    config.layers.tls_config(listener, SecurityProtocol::Ssl)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HERE: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);

    #[test]
    fn ends_a_session_when_it_is_idle_or_old() {
        let mut sessions = Sessions::default();
        for (id, lifetime) in [("idle", 0), ("busy", 0), ("short", 5)] {
            sessions.begin(id.into(), (Principal::user("ann"), lifetime), HERE, Millis(0));
        }
        assert!(sessions.user("short", Millis(4)).is_some() && sessions.user("short", Millis(5)).is_none());
        for now in (0..LIFETIME_MS).step_by(IDLE_MS as usize - 1) {
            assert!(sessions.user("busy", Millis(now)).is_some());
            assert_eq!(sessions.open.len(), if now < IDLE_MS { 2 } else { 1 });
        }
        assert_eq!(sessions.user("busy", Millis(LIFETIME_MS)), None);
    }

    #[test]
    fn keeps_other_sessions_when_one_user_has_many() {
        let mut sessions = Sessions::default();
        sessions.begin("bob".into(), (Principal::user("bob"), 0), HERE, Millis(0));
        (0..2000).for_each(|id| sessions.begin(id.to_string(), (Principal::user("ann"), 0), HERE, Millis(0)));
        assert_eq!(
            (sessions.user("bob", Millis(1)), sessions.open.len()),
            (Some(Principal::user("bob")), 17)
        );
    }

    #[test]
    fn refuses_attempts_when_ten_failed_within_a_minute() {
        let mut sessions = Sessions::default();
        assert!((0..10).all(|now| sessions.attempt(HERE, Millis(now))));
        sessions.begin("own".into(), (Principal::user("eve"), 0), HERE, Millis(9));
        assert!(sessions.attempt(HERE, Millis(10)), "a success only takes back its own attempt");
        assert!(!sessions.attempt(HERE, Millis(59_999)));
        assert!(sessions.attempt(IpAddr::from([10, 0, 0, 1]), Millis(59_999)));
        assert!(sessions.attempt(HERE, Millis(60_000)));
    }
}
