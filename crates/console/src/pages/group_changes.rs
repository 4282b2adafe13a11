//! Resets or deletes the offsets of a group, or deletes the group.

use std::collections::{BTreeMap, BTreeSet};

use maud::{Html, html};
use ottla_client::{OffsetTarget, by_topic};
use ottla_gatherer::group::{self, Position};
use ottla_types::{CollectTree as _, TopicPartition};

use super::group::GroupDetails;
use crate::{
    change::Change,
    html::{self, ROWS, Tone, count, number},
    request::{PageError, Reply, Request, Result},
};

fn page_of(id: &str) -> String {
    html::url("/groups/show", &[("group", id)])
}

pub(crate) async fn reset(request: &Request) -> Result<Reply> {
    let client = request.client();
    let id = request.text("group");
    let details = GroupDetails::gather(client, id, 0).await?;
    let plan = plan(request, &details).await;
    let topics = BTreeSet::from_iter(details.positions.iter().map(|position| &*position.partition.topic));
    let mut choices = vec![("", "All topics of the group")];
    choices.extend(topics.into_iter().map(|name| (name, name)));
    let targets = [
        ("earliest", "The oldest record"),
        ("latest", "The end: skip all records"),
        ("time", "A time"),
        ("offset", "An offset"),
    ];
    let partitions = count(plan.as_ref().map_or(0, BTreeMap::len), "partition");
    let change = Change {
        title: format!("Reset the offsets of {id}"),
        action: "Reset offsets",
        fields: html! {
            @if details.listed.members > 0 {
                (html::alert(Tone::Warn, html! { "The group has " (count(details.listed.members, "member")) ". A reset needs a group without members." }))
            }
            (html::choice(request, "Topic", "topic", &choices))
            (html::field("Partition", "partition", request.text("partition"), "Empty for all."))
            (html::choice(request, "Continue at", "to", &targets))
            (html::field("Time or offset", "at", request.text("at"), "A time is in UTC, such as 2026-01-31 14:30."))
        },
        preview: plan
            .as_ref()
            .map_or_else(|error| html::alert(Tone::Warn, &error.text), |plan| preview(&details, plan)),
        command: command(request, plan.as_ref().unwrap_or(&BTreeMap::new())),
        confirm: Some(id.into()),
        success_message: format!("The group {id} has new offsets in {partitions}."),
        back: page_of(id),
        ..Change::default()
    };
    let apply = async { Ok(group::reset_offsets(client, &details.listed, &plan?).await?) };
    change.show_or_apply(request, apply).await
}

/// Returns the new offset of each selected partition, clamped to the partition's offset range.
async fn plan(request: &Request, details: &GroupDetails) -> Result<BTreeMap<TopicPartition, i64>> {
    let topic = request.text("topic");
    let partition = request.number::<i32>("partition")?;
    let is_chosen = |it: &&Position| {
        (topic.is_empty() || *it.partition.topic == *topic)
            && partition.is_none_or(|only| only == it.partition.partition)
    };
    let chosen: Vec<&Position> = details.positions.iter().filter(is_chosen).collect();
    if chosen.is_empty() {
        return Err(PageError::invalid("The group has no offset in such a partition. Choose another one."));
    }
    let target = match request.param_or("to", "earliest") {
        "earliest" | "latest" if !request.text("at").trim().is_empty() => {
            return Err(PageError::invalid(
                "Choose a time or an offset under Continue at, or clear the last field.",
            ));
        }
        "earliest" => OffsetTarget::Start,
        "latest" => OffsetTarget::End,
        "time" => OffsetTarget::Time(html::parse_timestamp(request.text("at"))?),
        _ => OffsetTarget::Offset(html::parse_offset(request.text("at"))?),
    };
    // A leader that has not answered before is not asked again, so that the page does not wait twice.
    let leader = |it: &&Position| (it.partition.clone(), if it.offsets.is_some() { it.leader } else { -1 });
    let found = request.client().target_offsets_at(&Vec::from_iter(chosen.iter().map(leader)), &target).await;
    let found = found.map_err(|(at, _)| {
        PageError::invalid(format!(
            "No leader answers for {at}. Start its brokers, or choose other partitions."
        ))
    })?;
    Ok(found.into_iter().map(|(at, one)| (at, one.offset())).collect_tree())
}

/// Shows how many records the group would skip or repeat in each partition.
fn preview(details: &GroupDetails, plan: &BTreeMap<TopicPartition, i64>) -> Html {
    let changes =
        details.positions.iter().filter_map(|position| Some((position, *plan.get(&position.partition)?)));
    let steps = changes.clone().filter_map(|(position, new)| Some(new - position.next_offset?));
    let total = |sign: i64| {
        count(steps.clone().map(|step| (sign * step).max(0)).fold(0, i64::saturating_add), "record")
    };
    let rows = html! {
        @for (position, new) in changes.take(ROWS) {
            tr {
                td.name { (position.partition) }
                td.n { (position.next_offset.map_or(html::UNKNOWN.into(), number)) }
                td.n { (number(new)) }
                td.hint[position.next_offset == Some(new)] { (group::reset_effect(position.next_offset, new)) }
            }
        }
    };
    html! {
        (html::table("Preview", &["Partition", "#Now", "#New", "Effect"], &rows))
        @if plan.len() > ROWS { p { "With " (count(plan.len() - ROWS, "further partition")) ", the group skips " (total(1)) " and repeats " (total(-1)) "." } }
    }
}

fn command(request: &Request, plan: &BTreeMap<TopicPartition, i64>) -> String {
    let at = request.text("at").replace(',', "");
    let time = html::parse_timestamp(&at).map_or("TIME".into(), html::format_timestamp_ms);
    let topics = Vec::from_iter(by_topic(plan.keys()).into_keys().map(|name| format!("--topic={name}")));
    let mut words = vec!["reset-offsets", "--yes"];
    words.extend(topics.iter().map(String::as_str));
    let partition = request.text("partition").trim();
    if !partition.is_empty() {
        words.extend(["--partition", partition]);
    }
    match request.param_or("to", "earliest") {
        "earliest" => words.push("--to-start"),
        "latest" => words.push("--to-end"),
        "time" => words.extend(["--to-time", &time]),
        _ => words.extend(["--to-offset", at.trim()]),
    }
    request.command_on("group", &words, &[request.text("group")])
}

pub(crate) async fn delete(request: &Request) -> Result<Reply> {
    let id = request.text("group");
    let details = GroupDetails::gather(request.client(), id, 0).await?;
    let change = Change {
        title: format!("Delete {id}"),
        action: "Delete group",
        fields: html! { p { "This deletes the group with its offsets in " (count(details.positions.len(), "partition")) ". It must have no members. The records stay." } },
        preview: lost_positions(details.positions.iter()),
        command: request.command_on("group", &["delete", "--yes"], &[id]),
        confirm: Some(id.into()),
        success_message: format!("Deleted the group {id}."),
        back: page_of(id),
        next: Some("/groups".into()),
        ..Change::default()
    };
    change.show_or_apply(request, async { Ok(request.client().delete_group(id).await?) }).await
}

pub(crate) async fn delete_offsets(request: &Request) -> Result<Reply> {
    let client = request.client();
    let id = request.text("group");
    let topic = request.text("topic");
    let details = GroupDetails::gather(client, id, 0).await?;
    let positions = details.positions.iter().filter(|position| *position.partition.topic == *topic);
    let partitions: Vec<_> = positions.clone().map(|position| position.partition.clone()).collect();
    if partitions.is_empty() {
        return Err(PageError::missing(format!("The group has no offsets in {topic}. Check the name.")));
    }
    let change = Change {
        title: format!("Delete the offsets of {id} in {topic}"),
        action: "Delete offsets",
        fields: html! { p { "No member may be reading this topic. The records and the group's other offsets stay." } },
        preview: lost_positions(positions),
        command: request.command_on(
            "group",
            &["delete-offsets", "--yes", &format!("--topic={topic}")],
            &[id],
        ),
        confirm: Some(id.into()),
        success_message: format!("Deleted the offsets of the group {id} in {topic}."),
        back: html::url("/topics/groups", &[("topic", topic)]),
        ..Change::default()
    };
    let delete = async { Ok(group::delete_offsets(client, &details.listed, &partitions).await?) };
    change.show_or_apply(request, delete).await
}

/// Describes how many records a group would reprocess or skip if it lost these offsets.
fn lost_positions<'a>(positions: impl Iterator<Item = &'a Position>) -> Html {
    html::alert(
        Tone::Warn,
        html! { strong { "The group loses its progress." } " " (group::lost_progress(positions)) },
    )
}
