//! Begins and ends sessions.

use axum::http::StatusCode;
use maud::html;
use tracing::info;

use crate::{
    html::{self, Tone},
    visit::{Fault, Reply, Result, Visit},
};

pub(crate) async fn log_in(visit: &Visit) -> Result<Reply> {
    // Browsers read `//host` and `/\host` as the address of another site.
    let is_own = |next: &&str| {
        next.starts_with('/')
            && !next.starts_with("//")
            && next.bytes().all(|it| it.is_ascii_graphic() && it != b'\\')
    };
    let to = visit.given("next").filter(is_own).unwrap_or("/").to_owned();
    if visit.user.is_some() {
        return Ok(Reply::to(to));
    }
    let fault = match visit.is_post.then(|| begin(visit)) {
        Some(Ok(session)) => return Ok(Reply::Redirect { to, session: Some(session) }),
        other => other.and_then(Result::err),
    };
    let has_passwords = visit.shared.config().listeners.for_users().any(|listener| listener.protocol.sasl());
    let body = html! {
        div.login {
            h1 { "Log in" }
            @if let Some(fault) = &fault { (html::alert(Tone::Bad, &html! { (fault.text) })) }
            @if has_passwords {
                form.card method="post" action=(visit.here()) {
                    input type="hidden" name="token" value=(visit.token);
                    label.field { span { "User" } input name="user" value=(visit.text("user")) autocomplete="username" autofocus; }
                    label.field { span { "Password" } input type="password" name="password" autocomplete="current-password" required; }
                    p.hint { "Use the name and password of a Kafka client. With OAuth, leave the user empty, and paste a token as the password." }
                    button.primary { "Log in" }
                }
            } @else {
                (html::empty(
                    "This cluster has ACLs or logins, but no listener for clients has SASL. Add one. For client \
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
fn begin(visit: &Visit) -> Result<String> {
    let parts = &visit.shared.parts;
    let sessions = &visit.shared.sessions;
    let from = visit.address.ip();
    if !sessions.lock().attempt(from, parts.clock.ticks()) {
        parts.counts.refused.add(1);
        return Err(Fault::busy("Too many logins have failed. Wait a minute."));
    }
    let Some(login) = (parts.log_in)(visit.text("user"), visit.text("password")) else {
        parts.counts.failed_logins.add(1);
        // The name is not logged, because users type passwords into its field.
        info!("Failed login to the console from {from}");
        return Err(Fault {
            status: StatusCode::FORBIDDEN,
            text: "The name or the password is wrong.".into(),
        });
    };
    info!("{:?} has logged in to the console from {from}", login.0.as_str());
    let id: String = (0..4).map(|_| format!("{:016x}", (parts.random)())).collect();
    sessions.lock().begin(id.clone(), login, from, parts.clock.ticks());
    Ok(id)
}

pub(crate) async fn log_out(visit: &Visit) -> Result<Reply> {
    if visit.is_post {
        visit.shared.sessions.lock().end(&visit.session);
    }
    Ok(Reply::Redirect { to: "/".into(), session: visit.is_post.then(String::new) })
}
