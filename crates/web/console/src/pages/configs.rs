//! The settings of topics, groups and brokers, with the help of each key.

use maud::{Markup, html};
use ottla_client::{ConfigScope, Resource};
use ottla_codec::messages::describe_configs_response::DescribeConfigsResourceResult as Entry;
use ottla_config::{Key, Scope, Update, table};
use ottla_types::SharedSort as _;

use super::{group, topics};
use crate::{
    change::Change,
    html::{self, Tone},
    request::{PageError, Reply, Request, Result},
};

/// The owner of some settings.
struct Owner<'a> {
    resource: Resource,
    scope: Scope,
    /// The name of the parameter, and of the option of `kafka-configs`.
    noun: &'a str,
    /// Kafka's number for the source of a value that was set for this owner.
    source: i8,
}

pub(crate) async fn of_topic(request: &Request) -> Result<Reply> {
    let name = request.text("topic");
    let owner = Owner {
        resource: Resource::new(ConfigScope::Topic, name),
        scope: Scope::Topic,
        noun: "topic",
        source: 1,
    };
    show(request, &owner, topics::head(request, name)).await
}

pub(crate) async fn of_group(request: &Request) -> Result<Reply> {
    let id = request.text("group");
    let owner = Owner {
        resource: Resource::new(ConfigScope::Group, id),
        scope: Scope::Group,
        noun: "group",
        source: 8,
    };
    show(request, &owner, group::head(request, id)).await
}

pub(crate) async fn of_broker(request: &Request) -> Result<Reply> {
    let id = request.required::<i32>("broker")?.to_string();
    let head = html::heading(&format!("Settings of broker {id}"), &html! {});
    let owner = Owner {
        resource: Resource::new(ConfigScope::Broker, id),
        scope: Scope::Broker,
        noun: "broker",
        source: 2,
    };
    show(request, &owner, head).await
}

impl Owner<'_> {
    fn key(&self, entry: &Entry) -> Option<&'static Key> {
        if self.scope == Scope::Broker {
            table::find_broker(&entry.name)
        } else {
            table::find(self.scope, &entry.name)
        }
    }

    fn url(&self, request: &Request, key: Option<&str>) -> String {
        let parameters =
            [(self.noun, self.resource.name.as_str())].into_iter().chain(key.map(|key| ("key", key)));
        html::url(&request.path, &parameters.collect::<Vec<_>>())
    }
}

async fn show(request: &Request, owner: &Owner<'_>, head: Markup) -> Result<Reply> {
    let config = request.client().configs(std::slice::from_ref(&owner.resource), false).await?.pop();
    let mut entries = config.unwrap_or_default().0;
    if let Some(key) = request.given("key") {
        let entry = entries.iter().find(|entry| entry.name.as_str() == key);
        return change(
            request,
            owner,
            entry.ok_or_else(|| PageError::missing("There is no such key. Choose one from the list."))?,
        )
        .await;
    }
    let matches = html::matcher(request);
    entries.retain(|entry| matches(&entry.name) || owner.key(entry).is_some_and(|key| matches(key.doc)));
    entries.shared_sort_by_key(|entry| {
        (entry.config_source != owner.source, entry.config_source == 5, entry.name.to_string())
    });
    let (shown, pages) = html::pages(request, entries.len());
    let rows = html! {
        @for entry in &entries[shown] {
            tr {
                td.wide { code { (entry.name.as_str()) } div.hint { (owner.key(entry).map_or("", |key| key.doc)) } }
                td.name { @if entry.is_sensitive { span.hint { "hidden" } } @else { code { (entry.value.as_deref().unwrap_or_default()) } } }
                td { (source(entry, owner)) }
                td { @if request.may_change() && !entry.read_only {
                    a href=(owner.url(request, Some(&entry.name))) aria-label={ "Change " (entry.name.as_str()) } { "Change" }
                } }
            }
        }
    };
    Reply::page(
        format!("Settings of {} {}", owner.noun, owner.resource.name),
        html! {
            (head)
            (html::filter(request, "Key, or words of its help", &[owner.noun], &html! {}))
            @if entries.is_empty() { (html::empty("No key matches the search.")) }
            @else { (html::table("Settings", &["Key", "Value", "Source", "_Action"], &rows)) (pages) }
        },
    )
}

fn source(entry: &Entry, owner: &Owner<'_>) -> Markup {
    match entry.config_source {
        own if own == owner.source => html::badge(Tone::Good, "set here"),
        2 => html::badge(Tone::Plain, "broker"),
        3 => html::badge(Tone::Plain, "all brokers"),
        4 => html::badge(Tone::Plain, "broker's file"),
        _ => html! { span.hint { "default" } },
    }
}

async fn change(request: &Request, owner: &Owner<'_>, entry: &Entry) -> Result<Reply> {
    let name = entry.name.as_str();
    let key = owner.key(entry);
    let value = request.given("value").or(entry.value.as_deref()).unwrap_or_default().trim();
    let removes = request.is_checked("remove");
    let for_all = owner.scope == Scope::Broker && request.is_checked("all");
    let resource = if for_all { Resource::new(ConfigScope::Broker, "") } else { owner.resource.clone() };
    let shown = if entry.is_sensitive { "SECRET" } else { value };
    let setting = if shown.contains([',', '=']) || shown.is_empty() {
        format!("{name}=[{shown}]")
    } else {
        format!("{name}={shown}")
    };
    let option = format!("--{}", owner.noun);
    let whose = if for_all { vec!["--broker-defaults"] } else { vec![&option, resource.name.as_str()] };
    let what = if removes { ["--delete-config", name] } else { ["--add-config", &setting] };
    let subject =
        if for_all { "all brokers".to_owned() } else { format!("{} {}", owner.noun, resource.name) };
    let change = Change {
        title: format!("Change {name} of {} {}", owner.noun, owner.resource.name),
        action: "Save",
        fields: html! {
            @if let Some(key) = key { p { (key.doc) } }
            @if entry.is_sensitive { label.field { span { "Value" } input type="password" name="value" autocomplete="off"; } }
            @else { (html::field("Value", "value", value, &key.map(help).unwrap_or_default())) }
            (html::check_box(request, "Remove the value, and use the default", "remove"))
            @if owner.scope == Scope::Broker && key.is_some_and(|key| key.update == Update::ClusterWide) {
                (html::check_box(request, "For all brokers", "all"))
            }
        },
        command: request.command("kafka-configs", &[&["--alter"], &whose[..], &what].concat()),
        done: format!("{} {name} of {subject}.", if removes { "Removed" } else { "Set" }),
        back: owner.url(request, None),
        ..Change::default()
    };
    change
        .offer(request, async {
            Ok(request
                .client()
                .alter_configs(&resource, &[(name.to_owned(), (!removes).then(|| value.to_owned()))])
                .await?)
        })
        .await
}

fn help(key: &Key) -> String {
    let parts = [
        ("Type", key.kind.name().to_lowercase()),
        ("Valid", key.valid_values()),
        ("Default", key.default_text().unwrap_or_default().into()),
    ];
    parts
        .iter()
        .filter(|(_, text)| !text.is_empty())
        .map(|(name, text)| format!("{name}: {text}. "))
        .collect()
}
