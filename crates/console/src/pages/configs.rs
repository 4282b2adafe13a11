//! The console's pages that list the settings of a topic, a group or a broker, and change one of them.
//!
//! The list is the result of DescribeConfigs, with help texts from Ottla's table of keys. Some changes delete
//! records, such as a lower `retention.ms`, and so can the removal of a value, if the inherited one is lower.
//! The form for a change therefore works out the effect first:
//!
//! 1. [`present_values`] finds the values that are in effect now.
//! 2. The new value is the entered one or, for a removal, the one that [`inherited`] finds among the
//!    synonyms.
//! 3. [`harm::of`] compares the two and returns the harmful effects, each with an estimate of how much
//!    data it would delete. If there are any, the user must confirm the change by typing a name.

use futures::future::join_all;
use maud::{Html, html};
use ottla_client::{ConfigScope, Resource, text};
use ottla_codec::messages::describe_configs_response::DescribeConfigsResourceResult as Entry;
use ottla_config::{ConfigSource, Key, Scope, Unit, UpdateMode, java_trim, table, units};
use ottla_gatherer::harm::{self, inherited, topic_key};
use ottla_types::SharedSort as _;

use super::{group, topics};
use crate::{
    change::{Change, needs_preview},
    html::{self, Tone},
    request::{PageError, Reply, Request, Result},
};

const TOPIC: i8 = ConfigSource::DynamicTopic as i8;
const GROUP: i8 = ConfigSource::Group as i8;
const ONE_BROKER: i8 = ConfigSource::DynamicBroker as i8;
const ALL_BROKERS: i8 = ConfigSource::DynamicDefaultBroker as i8;
const FILE: i8 = ConfigSource::StaticBroker as i8;
const DEFAULT: i8 = ConfigSource::Default as i8;

/// The topic, group or broker whose settings a page shows.
struct ConfigResource<'a> {
    resource: Resource,
    scope: Scope,
    /// The name of the URL parameter, and of the `kafka-configs` option, that selects the resource.
    noun: &'a str,
    /// Kafka's config source code for a value that was set on this resource itself.
    source: i8,
}

pub(crate) async fn of_topic(request: &Request) -> Result<Reply> {
    let name = request.text("topic");
    let resource = Resource::new(ConfigScope::Topic, name);
    let target = ConfigResource { resource, scope: Scope::Topic, noun: "topic", source: TOPIC };
    show(request, &target, topics::heading_and_tabs(request, name)).await
}

pub(crate) async fn of_group(request: &Request) -> Result<Reply> {
    let id = request.text("group");
    let resource = Resource::new(ConfigScope::Group, id);
    let target = ConfigResource { resource, scope: Scope::Group, noun: "group", source: GROUP };
    show(request, &target, group::head(request, id)).await
}

pub(crate) async fn of_broker(request: &Request) -> Result<Reply> {
    let id = request.required::<i32>("broker")?.to_string();
    let head = html::heading(&format!("Settings of broker {id}"), &html! {});
    let resource = Resource::new(ConfigScope::Broker, id);
    let target = ConfigResource { resource, scope: Scope::Broker, noun: "broker", source: ONE_BROKER };
    show(request, &target, head).await
}

impl ConfigResource<'_> {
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

/// Lists the settings of a resource, with those set on the resource itself first and the defaults last. With
/// the parameter `key`, it shows the form for that setting instead.
async fn show(request: &Request, target: &ConfigResource<'_>, head: Html) -> Result<Reply> {
    // `true` also requests the synonyms, from which `inherited` takes the value that applies after a removal.
    let config = request.client().configs(std::slice::from_ref(&target.resource), true).await?.pop();
    let mut entries = config.unwrap_or_default().0;
    add_ottla_keys(&mut entries, target.scope);
    if let Some(key) = request.param("key") {
        let entry = entries.iter().find(|entry| entry.name.as_str() == key);
        let entry =
            entry.ok_or_else(|| PageError::missing("There is no such key. Choose one from the list."));
        return change(request, target, entry?).await;
    }
    let matches = html::matcher(request);
    entries.retain(|entry| matches(&entry.name) || target.key(entry).is_some_and(|key| matches(key.doc)));
    entries.shared_sort_by_key(|entry| {
        (entry.config_source != target.source, entry.config_source == DEFAULT, entry.name.to_string())
    });
    let (shown, pages) = html::paginate(request, entries.len());
    let rows = html! {
        @for entry in &entries[shown] {
            tr {
                td.fill { code { (entry.name.as_str()) } div.hint { (target.key(entry).map_or("", |key| key.doc)) } }
                td.who {
                    @let value = html! { code { (entry.value.as_deref().unwrap_or_default()) } };
                    @if entry.is_sensitive { span.hint { "hidden" } }
                    @else if let Some(shown) = with_unit(entry) { (shown) div.hint { (value) } }
                    @else { (value) }
                }
                td { div { (source(entry, target)) } @if request.may_change() && !entry.read_only {
                    a href=(target.url(request, Some(&entry.name))) aria-label={ "Change " (entry.name.as_str()) } { "Change" }
                } }
            }
        }
    };
    let body = html! {
        (head)
        (html::filter(request, "Name or description", &[target.noun], &html! {}))
        @if entries.is_empty() { (html::empty("No key matches the search.")) }
        @else { (html::table("Settings", &["Key", "Value", "Source"], &rows)) (pages) }
    };
    Reply::page(format!("Settings of {} {}", target.noun, target.resource.name), body)
}

/// Adds the settings that Kafka does not have, because DescribeConfigs only returns them once they are set.
fn add_ottla_keys(entries: &mut Vec<Entry>, scope: Scope) {
    for key in table::of(scope).filter(|key| key.is_missing_in_kafka() && key.is_dynamic()) {
        if entries.iter().all(|entry| entry.name.as_str() != key.name) {
            let entry = Entry::default().with_name(text(key.name)).with_config_source(DEFAULT);
            entries.push(
                entry.with_value(key.default_text().map(text)).with_is_sensitive(key.kind.is_sensitive()),
            );
        }
    }
}

fn source(entry: &Entry, target: &ConfigResource<'_>) -> Html {
    match entry.config_source {
        own if own == target.source => html::badge(Tone::Good, "set here"),
        ONE_BROKER => html::badge(Tone::Plain, "broker"),
        ALL_BROKERS => html::badge(Tone::Plain, "all brokers"),
        FILE => html::badge(Tone::Plain, "broker's file"),
        _ => html! { span.hint { "default" } },
    }
}

/// Sets or removes one setting. The user must only confirm the change if it has a [`harm::Harm`], which is an
/// effect that can lose records or break their order.
async fn change(request: &Request, target: &ConfigResource<'_>, entry: &Entry) -> Result<Reply> {
    let name = entry.name.as_str();
    let typed = java_trim(request.param("value").or(entry.value.as_deref()).unwrap_or_default().trim());
    let removes = request.is_checked("remove");
    let value =
        if removes { Ok(None) } else { units::plain(name, typed).map(Some).map_err(PageError::invalid) };
    let for_all = target.scope == Scope::Broker && request.is_checked("all");
    let resource = if for_all { Resource::new(ConfigScope::Broker, "") } else { target.resource.clone() };
    let subject =
        if for_all { "all brokers".to_owned() } else { format!("{} {}", target.noun, resource.name) };
    let source = if for_all { ALL_BROKERS } else { target.source };
    let new = value.clone().map(|value| value.unwrap_or_else(|| inherited(entry, source)));
    let key = topic_key(name);
    let old = present_values(request, entry, for_all).await;
    let harms = new.iter().flat_map(|new| old.iter().map(|old| harm::of(key, old.as_deref(), new)));
    // If the brokers have different current values, show the case with the most harmful effects.
    let harms = harms.max_by_key(Vec::len).unwrap_or_default();
    let confirm = if target.scope == Scope::Broker { name } else { &resource.name };
    let displayed_value = if entry.is_sensitive { "SECRET" } else { new.as_deref().unwrap_or("VALUE") };
    let change = Change {
        title: format!("Change {name} of {} {}", target.noun, target.resource.name),
        action: "Save",
        fields: fields(request, target, entry, typed),
        preview: html! {
            @if let Err(error) = &new { p.hint { (error.text) } }
            @else if let Some(new) = units::with_unit(name, displayed_value) { p { "New value: " strong { (new) } } }
            @if old.contains(&None) && !harms.is_empty() { p { "The current value of a broker is unknown. The change may have this effect:" } }
            @if needs_preview(request, confirm) { @for one in &harms {
                (html::alert(Tone::Warn, html! { strong { (one.effect()) } " " (one.amount(request.client(), &resource, key, request.now()).await) }))
            } }
        },
        command: command(request, target, for_all, name, (!removes).then_some(displayed_value)),
        confirm: Some(confirm.into()),
        is_harmless: harms.is_empty(),
        success_message: format!("{} {name} of {subject}.", if removes { "Removed" } else { "Set" }),
        back: target.url(request, None),
        ..Change::default()
    };
    let alter = async { Ok(request.client().alter_configs(&resource, &[(name.to_owned(), value?)]).await?) };
    change.show_or_apply(request, alter).await
}

/// Returns the values that a change replaces. There can be several, because each broker's configuration file
/// can have a different one. `None` stands for an unknown value.
async fn present_values(request: &Request, entry: &Entry, for_all: bool) -> Vec<Option<String>> {
    // `log.retention.ms` has no value while only `log.retention.hours` is set.
    // No config source has the code -1, so `inherited` returns the first synonym that has a value.
    let value = |entry: &Entry| entry.value.as_deref().map_or_else(|| inherited(entry, -1), str::to_owned);
    if !for_all {
        return vec![Some(value(entry))];
    }
    let Ok(cluster) = request.client().cluster_with_fenced().await else { return vec![None] };
    let lookups = cluster.nodes.iter().map(async |node| {
        let broker = (!node.fenced).then(|| Resource::new(ConfigScope::Broker, node.id.to_string()))?;
        let configs = request.client().describe_configs(&[broker], Some(&[&entry.name]), true).await;
        let mut entries = configs.ok()?.pop()?.ok()?.0;
        add_ottla_keys(&mut entries, Scope::Broker);
        entries.iter().find(|it| it.name == entry.name).map(value)
    });
    join_all(lookups).await
}

fn fields(request: &Request, target: &ConfigResource<'_>, entry: &Entry, value: &str) -> Html {
    let key = target.key(entry);
    html! {
        @if let Some(key) = key { p { (key.doc) } }
        @if let Some(now) = with_unit(entry) { p { "Current value: " strong { (now) } } }
        @if entry.is_sensitive { label.field { span { "Value" } input type="password" name="value" autocomplete="off"; } }
        @else { (html::field("Value", "value", value, &key.map(help).unwrap_or_default())) }
        (html::check_box(request, "Remove the value, and use the default", "remove"))
        @if target.scope == Scope::Broker && key.is_some_and(|key| key.update == UpdateMode::ClusterWide) {
            (html::check_box(request, "For all brokers", "all"))
        }
    }
}

fn with_unit(entry: &Entry) -> Option<String> {
    units::with_unit(&entry.name, entry.value.as_deref()?)
}

/// Returns the command that sets a value, or removes it.
fn command(
    request: &Request,
    target: &ConfigResource<'_>,
    for_all: bool,
    name: &str,
    value: Option<&str>,
) -> String {
    let (action, setting) = match value {
        None => ("--delete-config", name.to_owned()),
        Some(list) if list.contains([',', '=']) || list.is_empty() => {
            ("--add-config", format!("{name}=[{list}]"))
        }
        Some(value) => ("--add-config", format!("{name}={value}")),
    };
    let option = format!("--{}", target.noun);
    let whose =
        if for_all { vec!["--broker-defaults"] } else { vec![&option, target.resource.name.as_str()] };
    request.command("kafka-configs", &[&["--alter"], &whose[..], &[action, &setting]].concat())
}

fn help(key: &Key) -> String {
    let default = key.default_text().unwrap_or_default();
    let parts = [
        ("With a unit", Unit::of(key.name).map_or("", Unit::examples).into()),
        ("Type", key.kind.name().to_lowercase()),
        ("Valid", key.valid_values()),
        ("Default", units::with_unit(key.name, default).unwrap_or(default.into())),
    ];
    let known = parts.iter().filter(|(_, text)| !text.is_empty());
    known.map(|(name, text)| format!("{name}: {text}. ")).collect()
}
