//! Pages that list, add and remove ACLs, and that check whether a user has a permission.

use maud::{Html, html};
use ottla_client::Acl;
use ottla_security_core::{
    Principal,
    acl::{AuthorizationReason, Operation, Resource, ResourceKind},
};

use crate::{
    change::Change,
    html::{self, Tone, choice, field},
    request::{PageError, Reply, Request, Result},
};

/// Kafka's wire codes for the filter that matches any value, the operation All, and a prefixed pattern.
const ANY: i8 = 1;
const ALL: i8 = 2;
const PREFIXED: i8 = 4;

/// The kinds of resources, each with its option of `kafka-acls`.
const KINDS: [(ResourceKind, &str); 6] = [
    (ResourceKind::Topic, "--topic"),
    (ResourceKind::Group, "--group"),
    (ResourceKind::Cluster, "--cluster"),
    (ResourceKind::TransactionalId, "--transactional-id"),
    (ResourceKind::DelegationToken, "--delegation-token"),
    (ResourceKind::User, "--user-principal"),
];

/// Reads an ACL from the form or the link. A principal without a type is a user, and a missing one
/// becomes the placeholder `NAME`, so that the empty form can show a command.
fn from_request(request: &Request) -> Result<Acl> {
    let kind = Acl::kind_of(request.number("kind")?.unwrap_or(0));
    let principal = request.param_or("principal", "NAME");
    Ok(Acl {
        principal: Acl::principal_of(principal),
        kind,
        name: request
            .param_or("name", if kind == ResourceKind::Cluster { Resource::CLUSTER.name } else { "" })
            .into(),
        is_prefix: request.is_checked("prefix"),
        operation: request.number("operation")?.unwrap_or(Operation::Read as i8),
        allows: request.text("permission") != "deny",
        host: request.param_or("host", "*").into(),
    })
}

fn command(acl: &Acl, request: &Request, verb: &[&str]) -> String {
    let who = format!("--{}-principal", acl.permission());
    let from = format!("--{}-host", acl.permission());
    let operation = Acl::operation_name(acl.operation);
    let option = KINDS.iter().find(|it| it.0 == acl.kind).map_or("", |it| it.1);
    let mut words =
        [verb, &[&who, &acl.principal, &from, &acl.host, "--operation", &operation, option]].concat();
    words.extend((acl.kind != ResourceKind::Cluster).then_some(acl.name.as_str()));
    if acl.is_prefix {
        words.extend(["--resource-pattern-type", "prefixed"]);
    }
    request.command("kafka-acls", &words)
}

fn removal_url(acl: &Acl) -> String {
    let kind = (acl.kind as i8).to_string();
    let operation = acl.operation.to_string();
    let mut parameters =
        vec![("principal", &*acl.principal), ("kind", &kind), ("name", &acl.name), ("operation", &operation)];
    parameters.extend([("permission", acl.permission()), ("host", &acl.host)]);
    parameters.extend(acl.is_prefix.then_some(("prefix", "on")));
    html::url("/access/remove-acl", &parameters)
}

/// Returns the heading and the tabs of all views about access.
pub(crate) fn head(request: &Request, action: &Html) -> Html {
    let tabs = [
        ("/access", "ACLs"),
        ("/access/check", "Check a permission"),
        ("/access/users", "Users"),
        ("/access/quotas", "Quotas"),
    ];
    html! { (html::heading("Access", action)) (html::tabs(request, &tabs, &[])) }
}

const NO_AUTHORIZER: &str = "This cluster has no authorizer, so each client may do everything. Set authorizer.class.name to use ACLs.";

pub(crate) async fn list(request: &Request) -> Result<Reply> {
    let described = match request.shared.dependencies.authorizer {
        Some(_) => request.client().all_acls().await.map_err(|error| PageError::from(error).text),
        None => Err(NO_AUTHORIZER.to_owned()),
    };
    let mut acls = match described {
        Ok(acls) => acls,
        Err(why) => return Reply::page("ACLs", html! { (head(request, &html! {})) (html::empty(&why)) }),
    };
    let matches = html::matcher(request);
    acls.retain(|acl| matches(&acl.principal) || matches(&acl.name));
    let (page_range, pages) = html::paginate(request, acls.len());
    let rows = html! {
        @for acl in &acls[page_range] {
            tr {
                td.name { (acl.principal) }
                td { (html::badge(if acl.allows { Tone::Good } else { Tone::Bad }, acl.permission())) }
                td { (Acl::operation_name(acl.operation)) }
                td.name { (acl.kind.name()) " " code { (acl.name) } @if acl.is_prefix { " " (html::badge(Tone::Plain, "prefix")) } }
                td.name { (acl.host) }
                td { @if request.may_change() { a href=(removal_url(acl)) aria-label={ "Remove: " (acl.description()) } { "Remove" } } }
            }
        }
    };
    let body = html! {
        (head(request, &html::action(request, "Add an ACL", "/access/add-acl")))
        (html::filter(request, "Principal or resource", &[], &html! {}))
        @if acls.is_empty() { (html::empty("No ACL was found.")) }
        @else { (html::table("ACLs", &["Principal", "Permission", "Operation", "Resource", "Host", "_Action"], &rows)) (pages) }
    };
    Reply::page("ACLs", body)
}

/// Returns the inputs for a principal, an operation and a resource. `has_all` adds the operation All to the
/// choices.
fn fields(request: &Request, has_all: bool) -> Html {
    let options = |label, name, all: Vec<(i8, String)>| {
        let all: Vec<_> = all.into_iter().map(|(code, name)| (code.to_string(), name)).collect();
        let all = Vec::from_iter(all.iter().map(|(code, name)| (code.as_str(), name.as_str())));
        choice(request, label, name, &all)
    };
    let operations = Operation::ALL.map(|it| it as i8).into_iter().chain(has_all.then_some(ALL));
    html! {
        (field("Principal", "principal", request.text("principal"), "A user's name, or a principal such as User:ann."))
        (options("Operation", "operation", operations.map(|code| (code, Acl::operation_name(code))).collect()))
        (options("Kind of resource", "kind", KINDS.map(|(kind, _)| (kind as i8, kind.name().to_owned())).into()))
        (field("Name of the resource", "name", request.text("name"), "Empty for the cluster."))
    }
}

/// Shows whether this node's authorizer would allow an operation, and which ACL or setting decides it.
pub(crate) async fn check(request: &Request) -> Result<Reply> {
    let verdict = match &request.shared.dependencies.authorizer {
        None => html::empty(NO_AUTHORIZER),
        Some(_) if request.text("principal").is_empty() => html! {},
        Some(authorizer) => {
            // The result reveals as much as the ACLs themselves, so the user must be allowed to read them.
            request.client().acls(None).await?;
            let query = from_request(request)?;
            let authorizer = authorizer.load();
            let host = request.param_or("host", "127.0.0.1").trim().parse();
            let host = host.map_err(|_| PageError::invalid("Enter an IP address as the host."))?;
            let operation =
                Operation::ALL.into_iter().find(|it| *it as i8 == query.operation).unwrap_or(Operation::Read);
            let (kind, name) = query.principal.split_once(':').unwrap_or_default();
            let resource = Resource { kind: query.kind, name: &query.name };
            let verdict = authorizer.decide(&Principal::new(kind, name), host, operation, resource);
            let reason = match verdict.rule {
                AuthorizationReason::SuperUser => "The setting super.users names this principal.".to_owned(),
                AuthorizationReason::NotReady => "This node does not know all ACLs yet.".into(),
                AuthorizationReason::Default if verdict.allowed => {
                    "The resource has no ACL, and allow.everyone.if.no.acl.found is true.".into()
                }
                AuthorizationReason::Default => "No ACL allows it.".into(),
                AuthorizationReason::Acl(it) => {
                    let acl = Acl {
                        principal: it.principal.to_string(),
                        kind: query.kind,
                        name: it.resource_name.to_string(),
                        is_prefix: it.pattern_type == PREFIXED,
                        operation: it.operation,
                        allows: verdict.allowed,
                        host: it.host.to_string(),
                    };
                    format!("The rule is: {}.", acl.description())
                }
            };
            let (tone, answer) = if verdict.allowed { (Tone::Good, "Yes.") } else { (Tone::Warn, "No.") };
            html::alert(tone, html! { strong { (answer) } " " (reason) })
        }
    };
    let body = html! {
        (head(request, &html! {}))
        (verdict)
        @if request.shared.dependencies.authorizer.is_some() {
            form.card.narrow action="/access/check" {
                (fields(request, false))
                (field("Host", "host", request.param_or("host", "127.0.0.1"), "The IP address of the client."))
                div.actions { button.primary { "May this user do that?" } }
            }
        }
    };
    Reply::page("Check a permission", body)
}

pub(crate) async fn add(request: &Request) -> Result<Reply> {
    let acl = from_request(request)?;
    let change = Change {
        title: "Add an ACL".into(),
        action: "Add ACL",
        fields: html! {
            (choice(request, "Permission", "permission", &[("allow", "Allow"), ("deny", "Deny")]))
            (fields(request, true))
            (html::check_box(request, "All resources whose names begin like this", "prefix"))
            (field("Host", "host", &acl.host, "The IP address of the client, or * for all."))
        },
        command: command(&acl, request, &["--add"]),
        success_message: format!("Added the ACL: {}.", acl.description()),
        back: "/access".into(),
        ..Change::default()
    };
    let apply = async {
        request.required_text("principal")?;
        Ok(request.client().create_acls(vec![acl.creation()]).await?)
    };
    change.show_or_apply(request, apply).await
}

pub(crate) async fn remove(request: &Request) -> Result<Reply> {
    let acl = from_request(request)?;
    // In a DeleteAcls filter, `ANY` would match the ACLs of all operations.
    if acl.operation <= ANY {
        return Err(PageError::invalid("The link names no operation. Choose the ACL from the list."));
    }
    let change = Change {
        title: "Remove an ACL".into(),
        action: "Remove ACL",
        fields: html! { p { "This removes the ACL: " (acl.description()) "." } },
        command: command(&acl, request, &["--remove", "--force"]),
        confirm: Some(acl.principal.clone()),
        success_message: format!("Removed the ACL: {}.", acl.description()),
        back: "/access".into(),
        ..Change::default()
    };
    let apply = async {
        (request.client().delete_acls(vec![acl.filter()]).await? > 0)
            .then_some(())
            .ok_or_else(|| PageError::missing("There is no such ACL. Look at the list again."))
    };
    change.show_or_apply(request, apply).await
}
