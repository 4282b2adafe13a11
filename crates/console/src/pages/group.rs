//! One group: the reason for its lag, its partitions and its members.

mod details;
mod queue;

use std::collections::HashMap;

pub(crate) use details::GroupDetails;
use maud::{Html, html};
use ottla_gatherer::group::Position;

use super::findings;
use crate::{
    html::{self, ROWS, Tone, UNKNOWN, number},
    request::{Reply, Request, Result},
};

/// Returns the heading and the tabs of a group's views.
pub(crate) fn head(request: &Request, id: &str) -> Html {
    let action = |text, path| html::action(request, text, &html::url(path, &[("group", id)]));
    html! {
        (html::heading(if id.is_empty() { "(empty id)" } else { id }, &html! { (action("Reset offsets", "/groups/reset")) (action("Delete", "/groups/delete")) }))
        (html::tabs(request, &[("/groups/show", "Progress"), ("/groups/configs", "Settings")], &[("group", id)]))
    }
}

pub(crate) async fn show(request: &Request) -> Result<Reply> {
    let id = request.text("group");
    let details = GroupDetails::gather(request.client(), id, ottla_report::section::SAMPLES).await?;
    let group = &details.diagnosis;
    let (page_range, pages) = html::paginate(request, details.positions.len());
    // A share group cannot skip a single record.
    let skipping_group = (!details.is_share_group()).then_some(id);
    let live = html! {
        (details.reports.warning())
        (findings::all(request, group.findings(), skipping_group))
        (html::tiles(&[
            ("Lag in records", group.lag_text()), ("Lag in time", group.age.to_string()),
            ("Members", number(group.members)), ("Type", group.kind.clone()),
        ]))
        @if details.is_share_group() { (queue::show(request, &details).await) }
        (super::charts::of_group(request, &details.reports, details.is_share_group(), group.is_lag_complete.then_some(group.lag)))
        h2 { "Partitions" }
        @if page_range.is_empty() { (html::empty("The group has no offsets and no partitions.")) }
        @else { (partitions(&details, &details.positions[page_range], skipping_group)) (pages) }
        h2 { "Members " (html::badge(Tone::Plain, &details.listed.state)) }
        (members(&details))
    };
    Reply::page(format!("Group {id}"), html! { (head(request, id)) (html::live(&live)) })
}

fn partitions(details: &GroupDetails, positions: &[Position], skipping_group: Option<&str>) -> Html {
    let owners: HashMap<_, _> =
        details.members.iter().flat_map(|it| it.partitions.iter().map(move |at| (at, it))).collect();
    let number_or_unknown = |value: Option<i64>| value.map_or(UNKNOWN.into(), number);
    let rows = html! {
        @for position in positions {
            @let at = &position.partition;
            tr {
                td.name { (html::topic_link(&at.topic)) "-" (at.partition) }
                td.n { (number_or_unknown(position.lag)) }
                td.n { (position.age) }
                td.n { (number_or_unknown(position.next_offset)) }
                td.n { (number_or_unknown(position.offsets.as_ref().map(|offsets| offsets.end))) }
                td.name { @match owners.get(at) { Some(member) => (member.client_id), None => span.hint { "none" } } }
                td.tight { @if let Some(offset) = position.waiting_offset {
                    a href=(findings::record_url(&at.topic, at.partition, offset, skipping_group)) aria-label={ "Next record of " (at) } { "Next record" }
                } }
            }
        }
    };
    html::table(
        "Partitions",
        &["Partition", "#Lag", "#Lag in time", "#Position", "#End", "Member", "_Link"],
        &rows,
    )
}

fn members(details: &GroupDetails) -> Html {
    let rows = html! {
        @for member in details.members.iter().take(ROWS) {
            tr { td.name { (member.client_id) div.hint { (member.id) } } td { (member.host) } td.wide { (html::list(&member.partitions)) } }
        }
    };
    html! {
        @if details.members.is_empty() { (html::empty("No member reads a partition.")) }
        @else { (html::table("Members", &["Client", "Host", "Partitions"], &rows)) }
        @if details.members.len() > ROWS { p.hint { "These are the first " (ROWS) ". " code { "ottla group describe" } " lists all." } }
    }
}
