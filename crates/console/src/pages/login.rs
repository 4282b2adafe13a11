//! The login and logout pages.

use axum::http::StatusCode;
use maud::html;
use ottla_http::AuthError;
use tracing::info;

use crate::{
    html::{self, Tone},
    request::{PageError, Reply, Request, Result},
};

/// Shows the login form, or redirects to the parameter `next` once the user is logged in. The password has
/// already been checked by [`attempt`].
pub(crate) async fn authenticate(request: &Request) -> Result<Reply> {
    // Prevents an open redirect: browsers treat `//host` and `/\host` as addresses of another site.
    let is_own = |next: &&str| {
        next.starts_with('/')
            && !next.starts_with("//")
            && next.bytes().all(|it| it.is_ascii_graphic() && it != b'\\')
    };
    let to = request.param("next").filter(is_own).unwrap_or("/").to_owned();
    if request.user.is_some() {
        return Ok(Reply::to(to));
    }
    let error = match request.login.clone() {
        Some(Ok(session)) => return Ok(Reply::Redirect { to, session: Some(session) }),
        other => other.and_then(Result::err),
    };
    let authenticator = &request.shared.dependencies.authenticator;
    let body = html! {
        div.login {
            h1 { "Log in" }
            @if let Some(error) = &error { (html::alert(Tone::Bad, &error.text)) }
            @if let Err(why) = authenticator.auth_methods() {
                (html::alert(Tone::Warn, html! { "No user can log in on this node. " (why) }))
            } @else if !authenticator.password_listeners(&request.remote).is_empty() {
                form.card method="post" action=(request.url()) {
                    input type="hidden" name="token" value=(request.token);
                    label.field { span { "User" } input name="user" value=(request.text("user")) autocomplete="username" autofocus; }
                    label.field { span { "Password" } input type="password" name="password" autocomplete="current-password" required; }
                    p.hint { "Use the name and password of a Kafka client. With OAuth, leave the user empty, and paste a token as the password." }
                    button.primary { "Log in" }
                }
            } @else {
                (html::empty(
                    "Your browser has sent no valid certificate. Give it the certificate of a Kafka client, and \
                     restart it."
                ))
            }
        }
    };
    let status = error.map_or(StatusCode::OK, |error| error.status);
    Ok(Reply::Page { status, title: "Log in".into(), body })
}

/// Checks the password if the request is a login attempt, and stores the result in `request.login`. This runs
/// before the request takes one of the limited rendering slots, so that queued attempts cannot block other
/// pages. `priority_token` comes from a cookie that an earlier login has set, and lets this attempt bypass
/// the queue of unknown clients.
pub(crate) async fn attempt(request: &mut Request, priority_token: &str) {
    if !request.is_post || request.path != "/login" || request.user.is_some() {
        return;
    }
    let dependencies = &request.shared.dependencies;
    let from = request.remote.address.ip();
    let name = request.text("user").to_owned();
    let password = request.text("password").to_owned();
    let forbidden = |text: &str| Err(PageError { status: StatusCode::FORBIDDEN, text: text.into() });
    let authenticator = dependencies.authenticator.clone();
    request.login =
        Some(match authenticator.authenticate(&request.remote, priority_token, name, password).await {
            Ok(login) => {
                info!("{:?} has logged in to the console from {from}", login.user.as_str());
                let id: String = (0..4).map(|_| format!("{:016x}", (dependencies.random)())).collect();
                request.shared.sessions.lock().begin(id.clone(), login, dependencies.clock.ticks());
                Ok(id)
            }
            Err(AuthError::Wrong) => {
                dependencies.counts.failed_logins.add(1);
                // The user name is not logged, because users sometimes type their password into that field.
                info!("Failed login to the console from {from}");
                forbidden("The name or the password is wrong.")
            }
            Err(AuthError::TooMany) => {
                dependencies.counts.refused.add(1);
                Err(PageError::busy("Too many logins with this name have failed. Wait a minute."))
            }
            Err(AuthError::NoPasswords) => forbidden("The password was not checked."),
        });
}

pub(crate) async fn log_out(request: &Request) -> Result<Reply> {
    if request.is_post {
        request.shared.sessions.lock().end(&request.session);
    }
    Ok(Reply::Redirect { to: "/".into(), session: request.is_post.then(String::new) })
}
