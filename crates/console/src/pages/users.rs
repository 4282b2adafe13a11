//! Pages that manage SCRAM users and their passwords (KIP-554).

use maud::html;
use ottla_client::SCRAM_MECHANISMS as MECHANISMS;
use ottla_security_core::sasl::scram::Hash;

use super::acls::head;
use crate::{
    change::Change,
    html,
    request::{PageError, Reply, Request, Result},
};

fn mechanism(request: &Request) -> (&'static str, Hash) {
    MECHANISMS.into_iter().find(|(name, _)| *name == request.text("mechanism")).unwrap_or(MECHANISMS[0])
}

pub(crate) async fn list(request: &Request) -> Result<Reply> {
    let users = request.client().scram_users().await.map_err(PageError::from);
    let all = users.as_deref().unwrap_or_default();
    let (page_range, pages) = html::paginate(request, all.len());
    let rows = html! {
        @for (user, mechanism) in &all[page_range] {
            @let url = |path| html::url(path, &[("user", user), ("mechanism", mechanism)]);
            tr {
                td.name { (user) }
                td { (mechanism) }
                td.n { @if request.may_change() {
                    a href=(url("/access/set-user")) aria-label={ "New password for " (user) } { "New password" } " "
                    a href=(url("/access/delete-user")) aria-label={ "Delete " (user) } { "Delete" }
                } }
            }
        }
    };
    let body = html! {
        (head(request, &html::action(request, "Add a user", "/access/set-user")))
        @if let Err(error) = &users { (html::empty(&error.text)) }
        @else if all.is_empty() { (html::empty("There are no users for SCRAM. Users of PLAIN, OAuth, Kerberos and certificates are kept elsewhere.")) }
        @else { (html::table("Users", &["User", "Mechanism", "_Actions"], &rows)) (pages) }
    };
    Reply::page("Users", body)
}

pub(crate) async fn set(request: &Request) -> Result<Reply> {
    let user = request.text("user");
    let (name, hash) = mechanism(request);
    let setting = format!("{name}=[password=PASSWORD]");
    let change = Change {
        title: "Add a user, or set a password".into(),
        action: "Save user",
        fields: html! {
            (html::field("Name", "user", user, ""))
            label.field { span { "Password" } input type="password" name="password" autocomplete="new-password" required; }
            (html::choice(request, "Mechanism", "mechanism", &MECHANISMS.map(|(name, _)| (name, name))))
        },
        command: request.command(
            "kafka-configs",
            &["--alter", "--user", request.param_or("user", "NAME"), "--add-config", &setting],
        ),
        success_message: format!("Set the password of the user {user} for {name}."),
        back: "/access/users".into(),
        ..Change::default()
    };
    let apply = async {
        let password = request.required_text("password")?;
        let mut random = || (request.shared.dependencies.random)();
        Ok(request.client().set_password(user, hash, password, &mut random).await?)
    };
    change.show_or_apply(request, apply).await
}

pub(crate) async fn delete(request: &Request) -> Result<Reply> {
    let user = request.text("user");
    let (name, hash) = mechanism(request);
    let change = Change {
        title: format!("Delete the user {user}"),
        action: "Delete user",
        fields: html! { p { "The user can no longer authenticate with " (name) ". Open connections, sessions and ACLs stay." } },
        command: request.command("kafka-configs", &["--alter", "--user", user, "--delete-config", name]),
        confirm: Some(user.into()),
        success_message: format!("Deleted the password of the user {user} for {name}."),
        back: "/access/users".into(),
        ..Change::default()
    };
    change.show_or_apply(request, async { Ok(request.client().delete_password(user, hash).await?) }).await
}
