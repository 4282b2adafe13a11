//! Begins and ends sessions.

use axum::http::StatusCode;
use maud::html;
use tracing::info;

use crate::{
    html::{self, Tone},
    request::{PageError, Reply, Request, Result},
};

pub(crate) async fn log_in(request: &Request) -> Result<Reply> {
    // Browsers read `//host` and `/\host` as the address of another site.
    let is_own = |next: &&str| {
        next.starts_with('/')
            && !next.starts_with("//")
            && next.bytes().all(|it| it.is_ascii_graphic() && it != b'\\')
    };
    let to = request.given("next").filter(is_own).unwrap_or("/").to_owned();
    if request.user.is_some() {
        return Ok(Reply::to(to));
    }
    let fault = match request.is_post.then(|| begin(request)) {
        Some(Ok(session)) => return Ok(Reply::Redirect { to, session: Some(session) }),
        other => other.and_then(Result::err),
    };
    let has_passwords =
        request.shared.config().sasl.listeners.values().any(|listener| !listener.mechanisms.is_empty());
    let body = html! {
        div.login {
            h1 { "Log in" }
            @if let Some(fault) = &fault { (html::alert(Tone::Bad, &html! { (fault.text) })) }
            @if has_passwords {
                form.card method="post" action=(request.here()) {
                    input type="hidden" name="token" value=(request.token);
                    label.field { span { "User" } input name="user" value=(request.text("user")) autocomplete="username" autofocus; }
                    label.field { span { "Password" } input type="password" name="password" autocomplete="current-password" required; }
                    p.hint { "Use the name and password of a Kafka client. With OAuth, leave the user empty, and paste a token as the password." }
                    button.primary { "Log in" }
                }
            } @else {
                (html::empty(
                    "This cluster has ACLs or logins, but this node has no listener with SASL. Add one. For client \
                     certificates, set ottla.console.ssl.enable=true, and give your browser a certificate."
                ))
            }
        }
    };
    Ok(Reply::Page {
        status: fault.map_or(StatusCode::OK, |fault| fault.status),
        title: "Log in".into(),
        body,
    })
}

/// Checks the password. Returns the id of a new session.
fn begin(request: &Request) -> Result<String> {
    let parts = &request.shared.parts;
    let sessions = &request.shared.sessions;
    let from = request.address.ip();
    if !sessions.lock().attempt(from, parts.clock.ticks()) {
        parts.counts.refused.add(1);
        return Err(PageError::busy("Too many logins have failed. Wait a minute."));
    }
    let Some(login) = (parts.log_in)(request.text("user"), request.text("password")) else {
        parts.counts.failed_logins.add(1);
        // The name is not logged, because users type passwords into its field.
        info!("Failed login to the console from {from}");
        return Err(PageError {
            status: StatusCode::FORBIDDEN,
            text: "The name or the password is wrong.".into(),
        });
    };
    info!("{:?} has logged in to the console from {from}", login.0.as_str());
    let id: String = (0..4).map(|_| format!("{:016x}", (parts.random)())).collect();
    sessions.lock().begin(id.clone(), login, from, parts.clock.ticks());
    Ok(id)
}

pub(crate) async fn log_out(request: &Request) -> Result<Reply> {
    if request.is_post {
        request.shared.sessions.lock().end(&request.session);
    }
    Ok(Reply::Redirect { to: "/".into(), session: request.is_post.then(String::new) })
}
