//! The mirrors page: the state and lag of each mirrored partition, and the groups that are not ready.

use std::collections::BTreeMap;

use maud::{Html, html};
use ottla_client::Error;
use ottla_codec::messages::OttlaMirrorRequest;
use ottla_mirror_core::{Action, GroupState, PartitionRow, Query, Status};
use ottla_mirror_state::{from_json, to_json};

use crate::{
    cluster,
    html::{self, ROWS, Tone, UNKNOWN},
    request::{PageError, Reply, Request, Result},
};

pub(crate) async fn list(request: &Request) -> Result<Reply> {
    let json = to_json(&Query { mirror: String::new(), action: Action::Describe });
    let query = |_| OttlaMirrorRequest::default().with_json(json.clone().into());
    let responses = cluster::query_all_brokers(request.client(), query, Some).await?;
    let mut mirrors = BTreeMap::<String, Status>::new();
    for response in responses.all() {
        Error::check(response.error_code, None)?;
        for report in from_json::<Vec<Status>>(&response.report).map_err(PageError::invalid)? {
            mirrors.entry(report.name.clone()).or_default().merge(report);
        }
    }
    let live = html! {
        (responses.warning())
        @if mirrors.is_empty() { (html::empty("This cluster has no mirrors. Create one with kafka-cluster-mirrors.")) }
        @else {
            @for mirror in mirrors.values() { (source(mirror)) }
            (partitions(request, &mirrors))
            (groups(&mirrors))
        }
    };
    Reply::page("Mirrors", html! { h1 { "Mirrors" } (html::live(&live)) })
}

fn source(mirror: &Status) -> Html {
    html! {
        p { "The source of " strong { (mirror.name) } " is cluster " (mirror.cluster_id) " at " (mirror.servers) "." }
        @for note in mirror.notes.iter().take(ROWS) {
            (html::alert(if note.is_error { Tone::Bad } else { Tone::Plain }, &note.text))
        }
    }
}

fn tone(row: &PartitionRow<'_>) -> Tone {
    match row.reason {
        _ if row.state == PartitionRow::FAILED => Tone::Bad,
        Some(_) => Tone::Warn,
        None => Tone::Plain,
    }
}

/// Returns all partitions, those with problems first.
fn partitions(request: &Request, mirrors: &BTreeMap<String, Status>) -> Html {
    let mut all: Vec<_> = mirrors.values().flat_map(|it| it.rows().map(|row| (&it.name, row))).collect();
    all.sort_by_key(|(_, row)| tone(row));
    let (page_range, pages) = html::paginate(request, all.len());
    let rows = html! {
        @for (mirror, row) in &all[page_range] {
            tr {
                td { (mirror) }
                td.name { (html::topic_link(row.topic)) }
                td.n { (row.index) }
                td.n { @if let Some(lag) = row.status.and_then(|it| it.lag) { (lag) } @else { (UNKNOWN) } }
                td.n { @if let Some(ms) = row.status.and_then(|it| it.lag_ms) { (html::duration(ms)) } @else { (UNKNOWN) } }
                td.wide { (html::badge(tone(row), row.state)) @if let Some(reason) = &row.reason { div.hint { (reason) } } }
            }
        }
    };
    html! { (html::table("Partitions", &["Mirror", "Topic", "#Partition", "#Lag", "#Behind for", "State"], &rows)) (pages) }
}

fn groups(mirrors: &BTreeMap<String, Status>) -> Html {
    let all = mirrors.values().flat_map(|mirror| &mirror.groups);
    let waiting: Vec<_> = all.filter(|group| group.state != GroupState::Ready).take(ROWS).collect();
    let rows = html! {
        @for it in &waiting {
            tr {
                td.name { (html::group_link(&it.group)) }
                td.name { (html::topic_link(&it.topic)) }
                td { (html::badge(Tone::Plain, it.state.name())) }
            }
        }
    };
    html! { @if !waiting.is_empty() { h2 { "Groups that are not ready" } (html::table("Groups", &["Group", "Topic", "State"], &rows)) } }
}
