//! Lists of records: pages, searches, and the live tail.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use maud::{Markup, html};
use memchr::memmem::Finder;
use ottla_client::Spec;
use ottla_types::{CollectTree as _, SharedSort as _};

use super::topics;
use crate::{
    cluster,
    html::{self, Tone, count, number},
    records::{self, Fate, Reader, Row, Source, Wanted},
    visit::{Fault, Reply, Result, Visit},
};

/// Maximum number of partitions that one list merges. For a larger topic, the user chooses a partition.
const MAX_PARTITIONS: usize = 1000;
const COLUMNS: [&str; 5] = ["#Offset", "#Partition", "Time (UTC)", "Key", "Value"];

/// The chosen partitions of a topic.
struct Chosen<'a> {
    /// Each partition with the offsets that it has.
    spans: BTreeMap<i32, (Source<'a>, Range<i64>)>,
    /// The leaders of all chosen partitions, also of those without an answer.
    leaders: cluster::Leaders,
}

async fn choose(visit: &Visit) -> Result<Chosen<'_>> {
    let client = visit.client();
    let topic = visit.text("topic");
    let only = visit.number::<i32>("partition")?;
    let mut leaders = cluster::leaders([&cluster::topic(client, topic).await?]);
    leaders.retain(|at, _| only.is_none_or(|only| only == at.partition));
    match leaders.len() {
        0 => return Err(Fault::missing("The topic has no such partition. Choose another one.")),
        1..=MAX_PARTITIONS => {}
        _ => {
            return Err(Fault::invalid(format!(
                "The topic has more than {MAX_PARTITIONS} partitions. Choose one."
            )));
        }
    }
    let spans = cluster::ranges(client, &leaders).await.into_iter().filter_map(|(at, range)| {
        Some((
            at.partition,
            (Source { client, topic, partition: at.partition, leader: *leaders.get(&at)? }, range),
        ))
    });
    Ok(Chosen { spans: spans.collect_tree(), leaders })
}

/// Writes the offsets that are left of each partition, as `partition.start.end`, for the link to the next
/// page.
fn write_cursor(left: impl Iterator<Item = (i32, Range<i64>)>) -> String {
    left.map(|(partition, Range { start, end })| format!("{partition}.{start}.{end}"))
        .collect::<Vec<_>>()
        .join("_")
}

fn read_cursor(text: &str) -> impl Iterator<Item = (i32, Range<i64>)> {
    let mut seen = BTreeSet::new();
    let entries = text.split('_').take(MAX_PARTITIONS).filter_map(|entry| {
        let mut numbers = entry.split('.');
        Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?..numbers.next()?.parse().ok()?))
    });
    entries.filter(move |(partition, _): &(i32, _)| seen.insert(*partition))
}

/// Returns the offsets that the form or the cursor selects.
async fn selection(visit: &Visit, chosen: &Chosen<'_>) -> Result<Vec<(i32, Range<i64>)>> {
    let from = |start: i64| chosen.leaders.keys().map(move |at| (at.partition, start..i64::MAX)).collect();
    Ok(match (visit.given("cursor"), visit.text("from")) {
        (Some(cursor), _) => read_cursor(cursor).collect(),
        (_, "offset") => from(
            visit
                .text("at")
                .replace(',', "")
                .trim()
                .parse()
                .map_err(|_| Fault::invalid("Enter an offset."))?,
        ),
        (_, "time") => {
            let starts = cluster::offsets(
                visit.client(),
                &chosen.leaders,
                Spec(html::parse_moment(visit.text("at"))?),
            )
            .await;
            starts
                .into_iter()
                .filter(|(_, start)| *start >= 0)
                .map(|(at, start)| (at.partition, start..i64::MAX))
                .collect()
        }
        _ => from(0),
    })
}

fn readers<'a>(chosen: &Chosen<'a>, wanted: Vec<(i32, Range<i64>)>, is_backward: bool) -> Vec<Reader<'a>> {
    let reader = |(partition, wanted): (i32, Range<i64>)| {
        let (source, has) = chosen.spans.get(&partition)?;
        let offsets = wanted.start.max(has.start)..wanted.end.min(has.end);
        (!offsets.is_empty()).then(|| Reader::new(*source, offsets, is_backward))
    };
    wanted.into_iter().filter_map(reader).collect()
}

fn offsets_left(readers: &[Reader<'_>]) -> i64 {
    readers.iter().map(Reader::left).map(|left| (left.end - left.start).max(0)).fold(0, i64::saturating_add)
}

pub(crate) async fn list(visit: &Visit) -> Result<Reply> {
    let name = visit.text("topic");
    let (status, found) = match results(visit).await {
        Ok(found) => (Default::default(), found),
        Err(fault) => (fault.status, html::alert(Tone::Bad, &html! { (fault.text) })),
    };
    let starts = [
        ("newest", "Newest first"),
        ("oldest", "Oldest first"),
        ("offset", "From an offset"),
        ("time", "From a time"),
    ];
    let body = html! {
        (topics::head(visit, name))
        form.filter role="search" action="/topics/records" {
            input type="hidden" name="topic" value=(name);
            (html::field("Search", "q", visit.text("q"), ""))
            (html::choice(visit, "Match", "match", &[("text", "Text anywhere"), ("key", "Exact key")]))
            (html::choice(visit, "Order", "from", &starts))
            label.field { span { "Offset or time" } input name="at" value=(visit.text("at")) size="16" placeholder=(html::moment(visit.now())); }
            label.field { span { "Partition" } input name="partition" value=(visit.text("partition")) size="4" placeholder="all"; }
            button.primary { "Show" }
        }
        div #results { (found) }
    };
    Ok(Reply::Page { status, title: format!("Records of {name}"), body })
}

async fn results(visit: &Visit) -> Result<Markup> {
    let chosen = choose(visit).await?;
    let text = visit.text("q").as_bytes();
    let is_backward = visit.or("from", "newest") == "newest";
    let selected = selection(visit, &chosen).await?;
    let silent: Vec<_> =
        selected.iter().filter(|(partition, _)| !chosen.spans.contains_key(partition)).cloned().collect();
    let mut readers = readers(&chosen, selected, is_backward);
    let total = visit.number("total")?.unwrap_or_else(|| offsets_left(&readers));
    let found = match visit.text("match") {
        _ if text.is_empty() => records::browse(visit, &mut readers).await,
        "key" => records::search(visit, &mut readers, &Wanted::Key(text)).await?,
        _ => records::search(visit, &mut readers, &Wanted::Text(Box::new(Finder::new(text)))).await?,
    };
    let faults = faults(&chosen, &readers)?;
    // Partitions that cannot be read now stay in the cursor, behind the others.
    readers.retain(|reader| !reader.left().is_empty());
    readers.shared_sort_by_key(|reader| reader.fault.is_some());
    let cursor =
        write_cursor(readers.iter().map(|reader| (reader.source.partition, reader.left())).chain(silent));
    let next =
        (!cursor.is_empty()).then(|| visit.with(&[("cursor", &cursor), ("total", &total.to_string())]));
    let can_go_on = readers.iter().any(|reader| reader.fault.is_none());
    let searched = total.saturating_sub(offsets_left(&readers)).max(0);
    let has_tail = text.is_empty() && is_backward && visit.given("cursor").is_none();
    Ok(html! {
        div #faults { (faults) }
        div #progress .actions role="status" {
            @if !text.is_empty() {
                (html::bar(if total > 0 { searched as f64 / total as f64 } else { 1.0 }, "Progress of the search"))
                span { @if next.is_none() { "Done. " } "Searched " (number(searched)) " of " (count(total, "offset")) "." }
                @if let Some(next) = &next {
                    @if can_go_on { a #more .button href=(next) { "Continue" } } @else { a.button href=(next) { "Try the rest again" } }
                }
            }
            @if has_tail { button #tail hidden data-url=(tail_url(visit, &chosen)) { "Start live tail" } span #skipped .hint {} }
        }
        (html::table("Records", &COLUMNS, &rows(visit, &found)))
        @if found.is_empty() { p #none .hint { "No records found." } }
        @if text.is_empty() && let Some(next) = next {
            nav.pages aria-label="Pages" { a.button href=(next) rel="next" { @if !can_go_on { "Try the rest again" } @else if is_backward { "Older" } @else { "Newer" } } }
        }
    })
}

/// Returns warnings about partitions that cannot be read. Fails if the user may not read at all.
fn faults(chosen: &Chosen<'_>, readers: &[Reader<'_>]) -> Result<Markup> {
    let failed: Vec<_> =
        readers.iter().filter_map(|it| Some((it.source.partition, it.fault.as_ref()?))).collect();
    if let Some((_, denied)) =
        failed.iter().find(|(_, fault)| fault.status == axum::http::StatusCode::FORBIDDEN)
    {
        return Err((*denied).clone());
    }
    let silent: Vec<_> =
        chosen.leaders.keys().map(|at| at.partition).filter(|it| !chosen.spans.contains_key(it)).collect();
    Ok(html! {
        @if !silent.is_empty() {
            (html::alert(Tone::Warn, &html! { "No leader answers for partition " (html::list(&silent)) ". Those records are missing here." }))
        }
        @if let Some((_, fault)) = failed.first() {
            (html::alert(Tone::Warn, &html! { "Partition " (html::list(failed.iter().map(|it| it.0))) " is incomplete here. " (fault.text) }))
        }
    })
}

fn tail_url(visit: &Visit, chosen: &Chosen<'_>) -> String {
    let mut seen: BTreeMap<i32, Range<i64>> = read_cursor(visit.text("cursor")).collect_tree();
    seen.extend(chosen.spans.iter().map(|(partition, (_, has))| (*partition, has.end..has.end)));
    let cursor = write_cursor(seen.into_iter());
    html::url(
        "/topics/tail",
        &[("topic", visit.text("topic")), ("partition", visit.text("partition")), ("cursor", &cursor)],
    )
}

/// Returns the newest records since the cursor, one page at most.
pub(crate) async fn tail(visit: &Visit) -> Result<Reply> {
    let chosen = choose(visit).await?;
    let seen = BTreeMap::from_iter(read_cursor(visit.text("cursor")));
    let wanted = chosen
        .spans
        .keys()
        .map(|partition| (*partition, seen.get(partition).map_or(i64::MAX, |it| it.end)..i64::MAX));
    let mut readers = readers(&chosen, wanted.collect(), true);
    let found = records::browse(visit, &mut readers).await;
    Ok(Reply::Part(html! {
        div #faults { (faults(&chosen, &readers)?) }
        div #tail data-url=(tail_url(visit, &chosen)) data-skipped=(offsets_left(&readers)) {}
        (html::table("Records", &COLUMNS, &rows(visit, &found)))
    }))
}

pub(crate) fn fate(fate: Fate) -> Markup {
    match fate {
        Fate::Committed => html! {},
        Fate::Aborted => html::badge(Tone::Bad, "aborted"),
        Fate::Undecided => html::badge(Tone::Warn, "undecided"),
    }
}

fn rows(visit: &Visit, rows: &[Row]) -> Markup {
    html! {
        @for row in rows {
            tr {
                td.n { a href=(html::record_url(visit.text("topic"), row.partition, row.offset)) { (row.offset) } }
                td.n { (row.partition) }
                td.tight { (html::moment(row.timestamp)) }
                td.name { (row.key) }
                td.wide { (fate(row.fate)) " " (row.value) }
            }
        }
    }
}
