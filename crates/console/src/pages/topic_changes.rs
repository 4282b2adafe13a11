//! Creates, grows, purges and deletes topics.

use maud::{Html, html};
use ottla_client::{Error, OffsetSpec, Topic, new_topic};
use ottla_config::units;
use ottla_gatherer::contents::{OffsetRanges, unfinished_groups};
use ottla_report::section;

use crate::{
    change::{Change, needs_preview},
    cluster,
    html::{self, count, field},
    request::{PageError, Reply, Request, Result},
};

/// Milliseconds that a broker may take for a change.
pub(crate) const TIMEOUT_MS: i32 = 8000;

fn page_of(name: &str) -> String {
    html::url("/topics/show", &[("topic", name)])
}

pub(crate) async fn create(request: &Request) -> Result<Reply> {
    let name = request.text("topic").trim();
    let settings = settings(request.text("settings"));
    let lines: Vec<_> = settings.iter().flatten().map(|(key, value)| format!("{key}={value}")).collect();
    let mut words = vec!["create"];
    for (option, field) in [("--partitions", "partitions"), ("--replication-factor", "replicas")] {
        if !request.text(field).is_empty() {
            words.extend([option, request.text(field)]);
        }
    }
    words.extend(lines.iter().flat_map(|setting| ["--config", setting]));
    let change = Change {
        title: "Create a topic".into(),
        action: "Create topic",
        fields: html! {
            (field("Name", "topic", name, "Letters, digits, dots, dashes and underscores."))
            (field("Partitions", "partitions", request.text("partitions"), "A group can use one consumer per partition. Empty for the cluster's default."))
            (field("Replicas", "replicas", request.text("replicas"), "Copies of each record. Empty for the cluster's default."))
            label.field {
                span { "Settings" }
                textarea name="settings" rows="2" placeholder="retention.ms=7d" { (request.text("settings")) }
                span.hint { "One on each line. You can change them later." }
            }
        },
        preview: html! { @if let Err(error) = &settings { p.hint { (error.text) } } @for (key, value) in settings.iter().flatten() {
            @if let Some(value) = units::with_unit(key, value) { p { code { (key) } ": " strong { (value) } } }
        } },
        command: request.command_on("topic", &words, &[request.param_or("topic", "NAME").trim()]),
        success_message: format!("Created the topic {name}."),
        back: "/topics".into(),
        next: Some(page_of(name)),
        ..Change::default()
    };
    let apply = async {
        let settings = settings?;
        let configs: Vec<_> = settings.iter().map(|(key, value)| (*key, value.as_str())).collect();
        // -1 selects the cluster's default, for both partitions and replicas.
        let partitions = request.number("partitions")?.unwrap_or(-1);
        let topic = new_topic(name, partitions, request.number("replicas")?.unwrap_or(-1), &configs);
        Ok(request.client().create_topic(topic, TIMEOUT_MS).await?)
    };
    change.show_or_apply(request, apply).await
}

/// Parses one `key=value` setting per line, and converts values with units to plain numbers.
fn settings(text: &str) -> Result<Vec<(&str, String)>> {
    let mut settings = Vec::new();
    for line in text.lines().map(str::trim).filter(|line| !line.is_empty()) {
        let (key, value) =
            line.split_once('=').ok_or_else(|| PageError::invalid(format!("Write {line} as key=value.")))?;
        settings.push((key.trim(), units::plain(key.trim(), value.trim()).map_err(PageError::invalid)?));
    }
    Ok(settings)
}

pub(crate) async fn grow(request: &Request) -> Result<Reply> {
    let name = request.text("topic");
    let topic = cluster::topic(request.client(), name).await?;
    let contents = OffsetRanges::of(request.client(), [&topic]).await;
    let old_count = topic.partitions.len();
    let next = (old_count + 1).to_string();
    let new_count = request.param("partitions").unwrap_or(&next);
    let change = Change {
        title: format!("Add partitions to {name}"),
        action: "Add partitions",
        fields: html! {
            p { "The topic has " (count(old_count, "partition")) ". Partitions cannot be removed again." }
            (field("New number of partitions", "partitions", new_count, ""))
        },
        command: request.command_on("topic", &["alter", "--yes", "--partitions", new_count], &[name]),
        preview: html! { @if let Ok(new_count) = new_count.trim().parse() && new_count > old_count && !contents.is_unused() {
            @let [effect, details] = contents.reordering(new_count);
            (html::alert(html::Tone::Warn, html! { strong { (effect) } " " (details) }))
        } },
        confirm: Some(name.into()),
        is_harmless: contents.is_unused(),
        success_message: format!("The topic {name} has {new_count} partitions now."),
        back: page_of(name),
        ..Change::default()
    };
    let apply =
        async { Ok(request.client().grow_topic(name, request.required("partitions")?, TIMEOUT_MS).await?) };
    change.show_or_apply(request, apply).await
}

/// Describes the loss of all records of a topic.
async fn loss(request: &Request, topic: &Topic) -> Result<Html> {
    if !needs_preview(request, &topic.name) {
        return Ok(html! {});
    }
    let client = request.client();
    let (contents, reports) =
        futures::join!(OffsetRanges::of(client, [topic]), cluster::reports(client, section::GROUPS, None));
    let reports = reports?;
    let text = html! {
        strong { "This deletes " (contents.records()) "." }
        @if let Some(groups) = unfinished_groups(reports.all(), &topic.name) { " " (groups) }
    };
    Ok(html! { (html::alert(html::Tone::Warn, text)) (reports.unknown_groups_warning(&topic.name)) })
}

pub(crate) async fn purge(request: &Request) -> Result<Reply> {
    let client = request.client();
    let name = request.text("topic");
    let topic = cluster::topic(client, name).await?;
    let leaders = cluster::leaders([&topic]);
    let change = Change {
        title: format!("Purge {name}"),
        action: "Delete all records",
        fields: html! { p { "This cannot be undone. The topic, its settings and its offsets stay." } },
        preview: loss(request, &topic).await?,
        command: request.command_on("topic", &["trim", "--all", "--yes"], &[name]),
        confirm: Some(name.into()),
        success_message: format!("Deleted all records of the topic {name}."),
        back: page_of(name),
        ..Change::default()
    };
    let apply = async {
        if let Some((at, _)) = leaders.iter().find(|(_, leader)| **leader < 0) {
            return Err(PageError::invalid(format!(
                "{at} has no leader, so nothing was deleted. Start its brokers first."
            )));
        }
        let deleted = client.delete_records(leaders.keys().cloned().collect(), OffsetSpec::LATEST.0);
        Ok(deleted.await.map(drop).map_err(Error::of_record_deletion)?)
    };
    change.show_or_apply(request, apply).await
}

pub(crate) async fn delete(request: &Request) -> Result<Reply> {
    let name = request.text("topic");
    let topic = cluster::topic(request.client(), name).await?;
    let change = Change {
        title: format!("Delete {name}"),
        action: "Delete topic",
        fields: html! {
            p { "This deletes the topic with its " (count(topic.partitions.len(), "partition")) ", its settings, and the offsets of its groups." }
            p { "Only tiered records can be restored, with " code { "ottla remote undelete" } ". The bucket keeps them for " code { "ottla.remote.delete.grace.ms" } "." }
        },
        preview: loss(request, &topic).await?,
        command: request.command_on("topic", &["delete", "--yes"], &[name]),
        confirm: Some(name.into()),
        success_message: format!("Deleted the topic {name}."),
        back: page_of(name),
        next: Some("/topics".into()),
        ..Change::default()
    };
    let apply = async {
        let failed = request.client().delete_topics(&[name.to_owned()]).await?.pop();
        failed.map_or(Ok(()), |(_, error)| Err(error.into()))
    };
    change.show_or_apply(request, apply).await
}
