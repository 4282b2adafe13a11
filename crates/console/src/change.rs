//! The flow that every change in the console follows.
//!
//! A page describes its change as a [`Change`]. This module shows the form with a preview and the equivalent
//! shell command, and asks the user to type a name if the change is destructive. It then applies the change,
//! writes the audit log, and shows a notice on the next page.

use std::collections::VecDeque;

use axum::http::StatusCode;
use futures::{FutureExt as _, future::LocalBoxFuture};
use maud::{Html, html};
use ottla_security_core::Principal;
use tracing::info;

use crate::{
    html::{self, Tone},
    request::{PageError, Reply, Request, Result},
};

/// Number of notices that are kept. Beyond it, the oldest one is dropped.
const MAX_NOTICES: usize = 32;
/// Maximum number of characters of a command in a notice. A longer one is left out.
pub(crate) const MAX_COMMAND: usize = 16 << 10;
/// Maximum number of characters of a change in the audit log. Longer descriptions are truncated.
const MAX_LOGGED: usize = 600;

/// A change, as the current values of its form describe it.
#[derive(Default)]
pub(crate) struct Change {
    pub title: String,
    /// Text of the button.
    pub action: &'static str,
    /// Explanations and inputs.
    pub fields: Html,
    /// The effects that the current values would have. The browser script refreshes them after each input.
    pub preview: Html,
    /// The shell command that makes the same change, without secrets.
    pub command: String,
    /// The name that the user must type to confirm a destructive change.
    pub confirm: Option<String>,
    /// True if the current values destroy nothing, in which case the form hides the confirmation field.
    pub is_harmless: bool,
    /// A sentence for the notice and the audit log. It must not contain secrets or record contents.
    pub success_message: String,
    /// The page to return to if the user cancels.
    pub back: String,
    /// The page after the change, if it differs from `back`.
    pub next: Option<String>,
}

/// Success messages of the latest changes, shown on the page to which each change redirects.
/// Each entry has a random id, the user who made the change, and the message.
#[derive(Default)]
pub(crate) struct Notices(VecDeque<(String, Option<Principal>, Html)>);

impl Notices {
    /// Returns the notice that a page's URL names, if it is for this user.
    pub(crate) fn of(&self, request: &Request) -> Option<Html> {
        let found = self.0.iter().find(|(id, user, _)| id == request.text("done") && *user == request.user);
        found.map(|(.., notice)| notice.clone())
    }
}

impl Change {
    /// Shows the form, or runs `apply` if the user has submitted and confirmed it.
    pub(crate) async fn show_or_apply(
        self,
        request: &Request,
        apply: impl Future<Output = Result<()>>,
    ) -> Result<Reply> {
        let done = self.success_message.clone();
        self.show_or_apply_with_message(request, apply.map(|made| made.map(|()| done))).await
    }

    /// Same as [`show_or_apply`](Self::show_or_apply), but `apply` returns the text for `success_message`.
    pub(crate) async fn show_or_apply_with_message(
        self,
        request: &Request,
        apply: impl Future<Output = Result<String>>,
    ) -> Result<Reply> {
        self.handle(request, apply.boxed_local()).await
    }

    /// Handles each step of a change: a GET shows the form, a POST with `preview` returns only the effects,
    /// and any other POST applies the change if it is confirmed. After an error, the form is shown again.
    async fn handle(self, request: &Request, apply: LocalBoxFuture<'_, Result<String>>) -> Result<Reply> {
        if !request.may_change() {
            let text = "This console is read-only. Use the tools, or set ottla.console.mode=on.".into();
            return Err(PageError { status: StatusCode::FORBIDDEN, text });
        }
        if !request.is_post {
            return Ok(self.form(request, None));
        }
        if request.param("preview").is_some() {
            return Ok(Reply::Fragment(self.effects()));
        }
        // An HTML input cannot contain control characters, so they are ignored in the name.
        let is_confirmed = |name: &String| name.replace(char::is_control, "") == request.text("confirm");
        let required_name = if self.is_harmless { None } else { self.confirm.as_ref() };
        let outcome = match required_name.is_none_or(is_confirmed) {
            true => apply.await.inspect_err(|error| {
                // A destructive change is audited even if it fails, because some brokers may already have
                // applied it.
                if required_name.is_some() {
                    audit_failure(request, &self.title, error);
                }
            }),
            false if request.text("confirm").is_empty() => Err(PageError::invalid(
                "This needs a confirmation, so nothing was changed. Read the effect, and type the name.",
            )),
            false => {
                Err(PageError::invalid("The name does not match, so nothing was changed. Type it exactly."))
            }
        };
        Ok(match outcome {
            Ok(success_message) => Self { success_message, ..self }.finish(request),
            Err(error) => self.form(request, Some(error)),
        })
    }

    fn effects(&self) -> Html {
        html! {
            div.harmless[self.is_harmless] { (self.preview) }
            (html::command("Equivalent command", &self.command))
        }
    }

    fn form(self, request: &Request, error: Option<PageError>) -> Reply {
        let body = html! {
            h1 { (self.title) }
            @if let Some(error) = &error { (html::alert(Tone::Bad, &error.text)) }
            form.card.change method="post" action=(request.url()) {
                input type="hidden" name="token" value=(request.token);
                (self.fields)
                div #preview { (self.effects()) }
                @if let Some(name) = &self.confirm {
                    label.field.confirm {
                        span { "Type " code { (name) } " to confirm" }
                        input name="confirm" autocomplete="off" spellcheck="false";
                    }
                }
                div.actions {
                    button.primary.danger[self.confirm.is_some()] { (self.action) }
                    a.button href=(self.back) { "Cancel" }
                }
            }
        };
        Reply::Page { status: error.map_or(StatusCode::OK, |error| error.status), title: self.title, body }
    }

    /// Counts and audits an applied change, stores its notice, and redirects to the page that shows the
    /// notice.
    fn finish(self, request: &Request) -> Reply {
        request.shared.dependencies.counts.changes.add(1);
        audit(request, "console_change", "Changed in the console", &self.success_message);
        let notice = html! {
            p { (self.success_message) }
            @if self.command.len() <= MAX_COMMAND { (html::command("Equivalent command", &self.command)) }
        };
        let id = format!("{:x}", (request.shared.dependencies.random)());
        let mut notices = request.shared.notices.lock();
        notices.0.truncate(MAX_NOTICES - 1);
        notices.0.push_front((id.clone(), request.user.clone(), html::alert(Tone::Good, notice)));
        let next = self.next.unwrap_or(self.back);
        Reply::to(format!("{next}{}done={id}", if next.contains('?') { '&' } else { '?' }))
    }
}

/// False if the form will not be shown. Skipping the preview then keeps an urgent change from waiting for
/// unresponsive brokers.
pub(crate) fn needs_preview(request: &Request, name: &str) -> bool {
    let is_confirmed =
        request.is_post && request.param("preview").is_none() && request.text("confirm") == name;
    request.may_change() && !is_confirmed
}

/// Writes an audit log entry for a change that failed but may still have taken effect.
pub(crate) fn audit_failure(request: &Request, title: &str, error: &PageError) {
    audit(request, "console_change_failed", "Failed in the console", &format!("{title}: {}", error.text));
}

/// Writes an audit log entry. Controllers only log their own decisions, so a purge or an offset reset would
/// otherwise leave no trace.
fn audit(request: &Request, event: &str, outcome: &str, done: &str) {
    let principal = request.user.as_ref().map_or("", Principal::as_str);
    let address = request.remote.address.ip().to_string();
    let done: String = done.chars().take(MAX_LOGGED).collect();
    // The values are quoted, so that a crafted name cannot forge the rest of the line.
    info!(
        target: "ottla.audit",
        event,
        count = 1,
        reason = "requested",
        principal,
        address,
        client_id = "ottla-console",
        "{outcome}: {done:?} Asked by {principal:?} at {address}"
    );
}
