//! The login sessions of browsers.

use std::sync::Arc;

use ottla_http::{Authenticated, RemoteClient};
use ottla_security_core::Principal;
use ottla_types::Millis;
use tracing::info;

use crate::ConsoleState;

/// Longest lifetime of a session, in milliseconds.
const LIFETIME_MS: i64 = 8 * 3_600_000;
/// Time without a request after which a session ends, in milliseconds.
const IDLE_MS: i64 = 30 * 60_000;
/// Maximum number of sessions of one user. Beyond it, the oldest session ends.
const MAX_USER_SESSIONS: usize = 16;
/// The same limit for all users together.
const MAX_SESSIONS: usize = 1024;

/// The sessions, oldest first.
#[derive(Default)]
pub(crate) struct Sessions {
    open: Vec<Session>,
}

struct Session {
    id: String,
    login: Arc<Authenticated>,
    expires_at: Millis,
    last_used: Millis,
}

impl Sessions {
    pub(crate) fn begin(&mut self, id: String, login: Authenticated, now: Millis) {
        let Authenticated { ref user, lifetime_ms, .. } = login;
        let own: Vec<usize> = (0..self.open.len()).filter(|at| self.open[*at].login.user == *user).collect();
        if own.len() >= MAX_USER_SESSIONS {
            self.open.remove(own[0]);
        } else if self.open.len() >= MAX_SESSIONS {
            self.open.remove(0);
        }
        let expires_at = now.plus(if lifetime_ms > 0 { lifetime_ms.min(LIFETIME_MS) } else { LIFETIME_MS });
        self.open.push(Session { id, login: login.into(), expires_at, last_used: now });
    }

    /// Returns the login of a session, unless it has ended.
    fn login(&mut self, id: &str, now: Millis) -> Option<Arc<Authenticated>> {
        self.open.retain(|session| now < session.expires_at.min(session.last_used.plus(IDLE_MS)));
        let session = self.open.iter_mut().find(|session| constant_time_eq(&session.id, id))?;
        session.last_used = now;
        Some(session.login.clone())
    }

    pub(crate) fn end(&mut self, id: &str) {
        self.open.retain(|session| !constant_time_eq(&session.id, id));
    }
}

/// Compares secrets in constant time, so that timing does not reveal where they differ.
pub(crate) fn constant_time_eq(one: &str, other: &str) -> bool {
    subtle::ConstantTimeEq::ct_eq(one.as_bytes(), other.as_bytes()).into()
}

impl ConsoleState {
    /// Returns the user of a request. Ends the session if its credential has changed.
    pub(crate) fn user(&self, session: &str, remote: &RemoteClient) -> Option<Principal> {
        let authenticator = &self.dependencies.authenticator;
        let login = self.sessions.lock().login(session, self.dependencies.clock.ticks());
        if let Some(login) = login {
            if authenticator.is_current(&login, remote) {
                return Some(login.user.clone());
            }
            self.sessions.lock().end(session);
            info!(
                "Logged {:?} out of the console, because the login is no longer valid",
                login.user.as_str()
            );
        }
        authenticator.user_without_password(remote)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn login(name: &str, lifetime_ms: i64) -> Authenticated {
        let has_credential = Box::new(|| true);
        Authenticated { user: Principal::user(name), listener: String::new(), lifetime_ms, has_credential }
    }

    #[test]
    fn ends_a_session_when_it_is_idle_or_old() {
        let mut sessions = Sessions::default();
        for (id, lifetime) in [("idle", 0), ("busy", 0), ("short", 5)] {
            sessions.begin(id.into(), login("ann", lifetime), Millis(0));
        }
        assert!(sessions.login("short", Millis(4)).is_some() && sessions.login("short", Millis(5)).is_none());
        for now in (0..LIFETIME_MS).step_by(IDLE_MS as usize - 1) {
            assert!(sessions.login("busy", Millis(now)).is_some());
            assert_eq!(sessions.open.len(), if now < IDLE_MS { 2 } else { 1 });
        }
        assert!(sessions.login("busy", Millis(LIFETIME_MS)).is_none());
    }

    #[test]
    fn keeps_other_sessions_when_one_user_has_many() {
        let mut sessions = Sessions::default();
        sessions.begin("bob".into(), login("bob", 0), Millis(0));
        (0..2000).for_each(|id| sessions.begin(id.to_string(), login("ann", 0), Millis(0)));
        assert_eq!(
            (sessions.login("bob", Millis(1)).map(|it| it.user.clone()), sessions.open.len()),
            (Some(Principal::user("bob")), 17)
        );
    }
}
