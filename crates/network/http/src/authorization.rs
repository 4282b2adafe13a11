//! Authenticates API clients, which send an `Authorization` header or a certificate with every request.
//! This is the part of [`SiteAuthenticator`], the access check of an HTTP server (a *site*), that serves
//! programs rather than browsers.
//!
//! A successful authentication is cached only per connection. A shared cache in front of the rate limiter
//! would let an attacker confirm guessed passwords without being rate limited.

use std::{collections::HashMap, sync::Arc};

use axum::http::{HeaderValue, header::AUTHORIZATION, request::Parts};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use ottla_security_core::Principal;
use parking_lot::Mutex;
use sha2::{Digest as _, Sha256};
use tokio::time::Instant;

use crate::{AuthError, Authenticated, CheckPassword, RECHECK, RemoteClient, SiteAuthenticator};

/// Maximum number of cached passwords. When it is reached, the cache is cleared.
const MAX_PASSWORDS: usize = 4096;

/// The cached authentication of a connection, which each of its requests carries in its extensions.
#[derive(Clone, Default)]
pub(crate) struct ConnectionAuthCache(Arc<Mutex<Option<CachedAuthentication>>>);

struct CachedAuthentication {
    header: Option<HeaderValue>,
    /// The identity from the client's TLS certificate, if it has sent a valid one.
    certified: Option<Principal>,
    user: Principal,
    auth: Option<Authenticated>,
    checked: Instant,
}

impl SiteAuthenticator {
    /// Authenticates a request that has Basic or Bearer credentials, a certificate, or no credentials, and
    /// returns its user. A credential that has changed or expired keeps working for at most one second.
    ///
    /// # Errors
    /// The reason for the refusal. It is [`AuthError::NoPasswords`] if the client has no accepted
    /// certificate, and either sends no `Authorization` header or may not use passwords.
    pub async fn user_of(
        self: &Arc<Self>,
        request: &Parts,
        remote: &RemoteClient,
    ) -> Result<Principal, AuthError> {
        let header = request.headers.get(AUTHORIZATION);
        let cache = request.extensions.get::<ConnectionAuthCache>().cloned().unwrap_or_default();
        let is_same =
            |it: &CachedAuthentication| it.header.as_ref() == header && it.certified == remote.certified;
        let before = cache.0.lock().take().filter(is_same);
        let cached = match before {
            Some(cached) if cached.checked.elapsed() < RECHECK => cached,
            Some(cached) if cached.auth.as_ref().is_some_and(|auth| self.is_current(auth, remote)) => {
                CachedAuthentication { checked: Instant::now(), ..cached }
            }
            _ => self.identify(header, remote).await?,
        };
        let user = cached.user.clone();
        *cache.0.lock() = Some(cached);
        Ok(user)
    }

    async fn identify(
        self: &Arc<Self>,
        header: Option<&HeaderValue>,
        remote: &RemoteClient,
    ) -> Result<CachedAuthentication, AuthError> {
        let (user, auth) = match header {
            Some(header) if !self.password_listeners(remote).is_empty() => {
                let (name, password) = credentials(header).ok_or(AuthError::Wrong)?;
                // The empty string is the priority token, a cookie that gives a browser that has logged in
                // before its own queue for password checks. API clients have no such cookie.
                let auth = self.clone().authenticate(remote, "", name, password).await?;
                (auth.user.clone(), Some(auth))
            }
            _ => (self.user_without_password(remote).ok_or(AuthError::NoPasswords)?, None),
        };
        // Copy the bytes, because a clone of the header would keep the connection's whole buffer alive.
        let header = header.and_then(|it| HeaderValue::from_bytes(it.as_bytes()).ok());
        Ok(CachedAuthentication {
            header,
            certified: remote.certified.clone(),
            user,
            auth,
            checked: Instant::now(),
        })
    }
}

/// Returns the user name and password. For a bearer token, the name is empty.
fn credentials(header: &HeaderValue) -> Option<(String, String)> {
    let (scheme, rest) = header.to_str().ok()?.split_once(' ')?;
    if scheme.eq_ignore_ascii_case("bearer") {
        return Some((String::new(), rest.trim().to_owned()));
    }
    let pair = String::from_utf8(STANDARD.decode(rest.trim()).ok()?).ok()?;
    let (name, password) = pair.split_once(':')?;
    scheme.eq_ignore_ascii_case("basic").then(|| (name.to_owned(), password.to_owned()))
}

/// Wraps a password check in a cache, so that a correct password goes through SCRAM's hashing only once,
/// until the user's credentials change.
pub fn with_password_cache(check: CheckPassword) -> CheckPassword {
    let accepted = Mutex::new(HashMap::<(String, String, [u8; 32]), Arc<Authenticated>>::new());
    Box::new(move |listener, name, password| {
        if name.is_empty() {
            return check(listener, name, password);
        }
        let key = (listener.to_owned(), name.to_owned(), Sha256::digest(password).into());
        let cached = accepted.lock().remove(&key).filter(|auth| (auth.has_credential)());
        let auth = cached.or_else(|| check(listener, name, password).map(Arc::new))?;
        let mut accepted = accepted.lock();
        if accepted.len() >= MAX_PASSWORDS {
            accepted.clear();
        }
        accepted.insert(key, auth.clone());
        Some(Authenticated {
            user: auth.user.clone(),
            listener: auth.listener.clone(),
            lifetime_ms: auth.lifetime_ms,
            has_credential: Box::new(move || (auth.has_credential)()),
        })
    })
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

    use super::*;

    #[test]
    fn reads_credentials_only_when_the_scheme_is_known() {
        let read = |text| credentials(&HeaderValue::from_static(text));
        assert_eq!(read("Basic YW5uOmE6Yg=="), Some(("ann".into(), "a:b".into())));
        assert_eq!(read("bearer  a.b.c"), Some((String::new(), "a.b.c".into())));
        for wrong in ["Digest YW5uOmE6Yg==", "Basic YW5u", "Basic !", "Basic", ""] {
            assert_eq!(read(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn checks_a_password_again_when_the_credential_changes() {
        static CHECKS: AtomicUsize = AtomicUsize::new(0);
        static PASSWORD: AtomicUsize = AtomicUsize::new(1);
        let check = with_password_cache(Box::new(|listener, name, password| {
            CHECKS.fetch_add(1, Relaxed);
            let right = PASSWORD.load(Relaxed);
            (password == right.to_string()).then(|| Authenticated {
                user: Principal::user(name),
                listener: listener.into(),
                lifetime_ms: 0,
                has_credential: Box::new(move || PASSWORD.load(Relaxed) == right),
            })
        }));
        let accepts = |password| check("CLIENTS", "ann", password).is_some();
        assert_eq!(["1", "1", "2", "1"].map(accepts), [true, true, false, true]);
        assert_eq!(CHECKS.load(Relaxed), 2);
        PASSWORD.store(2, Relaxed);
        assert_eq!(["1", "2"].map(accepts), [false, true]);
    }
}
