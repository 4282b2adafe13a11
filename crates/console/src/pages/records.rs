//! The console's page that lists the records of a topic: paging, search, and the live tail.
//!
//! The server keeps no state between requests. Instead, each link carries a *cursor*, which lists the range
//! of offsets that is still to be read in each partition. A request looks up the partitions' current offset
//! ranges, intersects them with the cursor or with the start that the user has chosen, reads some records,
//! and returns the remaining ranges as the next cursor. How much it reads depends on the mode:
//!
//! - Without a filter, it reads one page of rows, and the user follows the link to the next page.
//! - A search may have to scan the whole topic, so each request runs one short *step*, and the browser script
//!   follows the link to the next step and collects the matches.
//! - For the live tail, the script polls [`tail`]. Its cursor holds the end offsets of the previous poll,
//!   after which the new records begin.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use maud::{Html, html};
use ottla_client::OffsetSpec;
use ottla_types::{CollectTree as _, SharedSort as _, TopicPartition};

use super::topics;
use crate::{
    cluster,
    html::{self, Tone, count, number},
    records::{self, Decoder, PartitionSource, Reader, Row, TransactionOutcome},
    request::{PageError, Reply, Request, Result},
};

/// Maximum number of partitions that one list merges. For a larger topic, the user chooses a partition.
const MAX_PARTITIONS: usize = 1000;
const COLUMNS: [&str; 5] = ["#Offset", "#Partition", "Time (UTC)", "Key", "Value"];

/// The chosen partitions of a topic.
pub(super) struct SelectedPartitions<'a> {
    /// Each partition with its offset range.
    spans: BTreeMap<i32, (PartitionSource<'a>, Range<i64>)>,
    /// The leaders of all selected partitions, including those that did not respond.
    leaders: cluster::Leaders,
}

impl SelectedPartitions<'_> {
    /// Returns the partitions whose leaders do not answer.
    pub(super) fn unreachable(&self) -> impl Iterator<Item = i32> {
        self.leaders.keys().map(|at| at.partition).filter(|it| !self.spans.contains_key(it))
    }
}

/// Looks up the leaders and the offset ranges of the topic's partitions, or of the one that the request
/// names.
pub(super) async fn select_partitions<'a>(
    request: &'a Request,
    decoder: Option<&'a Decoder<'a>>,
) -> Result<SelectedPartitions<'a>> {
    let client = request.client();
    let topic = request.text("topic");
    let only = request.number::<i32>("partition")?;
    let mut leaders = cluster::leaders([&cluster::topic(client, topic).await?]);
    leaders.retain(|at, _| only.is_none_or(|only| only == at.partition));
    match leaders.len() {
        0 => return Err(PageError::missing("The topic has no such partition. Choose another one.")),
        1..=MAX_PARTITIONS => {}
        _ => {
            return Err(PageError::invalid(format!(
                "The topic has more than {MAX_PARTITIONS} partitions. Choose one."
            )));
        }
    }
    let spans = cluster::ranges(client, &leaders).await.into_iter().map(|(at, range)| {
        let source =
            PartitionSource { request, topic, partition: at.partition, leader: leaders[&at], decoder };
        (at.partition, (source, range))
    });
    Ok(SelectedPartitions { spans: spans.collect_tree(), leaders })
}

/// Encodes the unread offsets of each partition as `partition.start.end`, for the link to the next page.
pub(super) fn write_cursor(left: impl Iterator<Item = (i32, Range<i64>)>) -> String {
    left.map(|(partition, Range { start, end })| format!("{partition}.{start}.{end}"))
        .collect::<Vec<_>>()
        .join("_")
}

/// Parses the text of [`write_cursor`], skipping malformed entries and repeated partitions.
fn read_cursor(text: &str) -> impl Iterator<Item = (i32, Range<i64>)> {
    let mut seen = BTreeSet::new();
    let entries = text.split('_').take(MAX_PARTITIONS).filter_map(|entry| {
        let mut numbers = entry.split('.');
        Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?..numbers.next()?.parse().ok()?))
    });
    entries.filter(move |(partition, _): &(i32, _)| seen.insert(*partition))
}

/// Returns the offsets that the form or the cursor selects.
pub(super) async fn select_offsets(
    request: &Request,
    partitions: &SelectedPartitions<'_>,
) -> Result<Vec<(i32, Range<i64>)>> {
    let from =
        |start: i64| partitions.leaders.keys().map(move |at| (at.partition, start..i64::MAX)).collect();
    Ok(match (request.param("cursor"), request.text("from")) {
        (Some(cursor), _) => read_cursor(cursor).collect(),
        (_, "offset") => from(html::parse_offset(request.text("at"))?),
        (_, "time") => {
            let time = OffsetSpec(html::parse_timestamp(request.text("at"))?);
            let starts = cluster::offsets(request.client(), &partitions.leaders, time).await;
            let is_missing = |at: &&TopicPartition| {
                partitions.spans.contains_key(&at.partition) && !starts.contains_key(at)
            };
            if let Some(at) = partitions.leaders.keys().find(is_missing) {
                return Err(PageError::busy(format!(
                    "The leader of {at} has not found that time yet. Try again."
                )));
            }
            let found = starts.into_iter().filter(|(_, start)| *start >= 0);
            found.map(|(at, start)| (at.partition, start..i64::MAX)).collect()
        }
        _ => from(0),
    })
}

/// Returns a reader for each partition that is reachable and has offsets in its `requested` range.
pub(super) fn readers<'a>(
    partitions: &SelectedPartitions<'a>,
    requested: Vec<(i32, Range<i64>)>,
    is_backward: bool,
) -> Vec<Reader<'a>> {
    let reader = |(partition, requested): (i32, Range<i64>)| {
        let (source, log_range) = partitions.spans.get(&partition)?;
        let offsets = requested.start.max(log_range.start)..requested.end.min(log_range.end);
        (!offsets.is_empty()).then(|| Reader::new(*source, offsets, is_backward))
    };
    requested.into_iter().filter_map(reader).collect()
}

fn offsets_left(readers: &[Reader<'_>]) -> i64 {
    let left = readers.iter().map(Reader::remaining_offsets);
    left.map(|left| (left.end - left.start).max(0)).fold(0, i64::saturating_add)
}

pub(crate) async fn list(request: &Request) -> Result<Reply> {
    let name = request.text("topic");
    let (status, content) = match results(request).await {
        Ok(content) => (Default::default(), content),
        Err(error) => (error.status, html::alert(Tone::Bad, &error.text)),
    };
    let starts = [
        ("newest", "Newest first"),
        ("oldest", "Oldest first"),
        ("offset", "From an offset"),
        ("time", "From a time"),
    ];
    let body = html! {
        (topics::heading_and_tabs(request, name))
        form.filter role="search" action="/topics/records" {
            input type="hidden" name="topic" value=(name);
            (html::field("Search", "q", request.text("q"), ""))
            (html::choice(request, "Match", "match", &[("text", "Text anywhere"), ("key", "Exact key")]))
            label.field { span { "JSON fields" } input name="where" value=(request.text("where")) size="15" spellcheck="false" placeholder="state = FAILED"; }
            (html::choice(request, "Order", "from", &starts))
            label.field { span { "Offset or time" } input name="at" value=(request.text("at")) size="16" placeholder=(html::format_timestamp(request.now())); }
            label.field { span { "Partition" } input name="partition" value=(request.text("partition")) size="4" placeholder="all"; }
            button.primary { "Show" }
        }
        div #results .records { (content) }
    };
    Ok(Reply::Page { status, title: format!("Records of {name}"), body })
}

/// Reads one page of records, or runs one step of a search, and renders the rows with a link that continues
/// from there. The link also carries the `total` number of offsets, so that the progress covers all steps.
async fn results(request: &Request) -> Result<Html> {
    let decoder = Decoder::of(request);
    let partitions = select_partitions(request, decoder.as_ref()).await?;
    let filter = records::filter_of(request)?;
    let is_search = !filter.matches_everything();
    let is_backward = request.param_or("from", "newest") == "newest";
    let selected = select_offsets(request, &partitions).await?;
    let unreachable: Vec<_> =
        selected.iter().filter(|(partition, _)| !partitions.spans.contains_key(partition)).cloned().collect();
    let mut readers = readers(&partitions, selected, is_backward);
    let total = request.number("total")?.unwrap_or_else(|| offsets_left(&readers));
    let found_rows = match is_search {
        true => records::search(request, &mut readers, &filter).await?,
        false => records::browse(request, &mut readers, &filter).await,
    };
    let warnings = read_warnings(&partitions, &readers, decoder.as_ref()).await?;
    // Partitions that cannot be read right now stay in the cursor, but move to its end.
    readers.retain(|reader| !reader.remaining_offsets().is_empty());
    readers.shared_sort_by_key(|reader| reader.error.is_some());
    let cursor = write_cursor(
        readers.iter().map(|reader| (reader.source.partition, reader.remaining_offsets())).chain(unreachable),
    );
    let next =
        (!cursor.is_empty()).then(|| request.url_with(&[("cursor", &cursor), ("total", &total.to_string())]));
    let can_continue = readers.iter().any(|reader| reader.error.is_none());
    let searched = total.saturating_sub(offsets_left(&readers)).max(0);
    let has_tail = is_backward && request.param("cursor").is_none();
    Ok(html! {
        div #warnings { (warnings) }
        div #tools .actions {
            a.button href=(url_with_selection(request, "/topics/export", &[])) { "Export" }
            @if has_tail { button #tail hidden data-url=(tail_url(request, &partitions)) { "Start live tail" } span #skipped .hint {} }
        }
        div #progress .actions role="status" {
            @if is_search {
                (html::bar(if total > 0 { searched as f64 / total as f64 } else { 1.0 }, "Progress of the search"))
                span { @if next.is_none() { "Done. " } "Searched " (number(searched)) " of " (count(total, "offset")) "." }
                @if let Some(next) = &next {
                    @if can_continue { a #more .button href=(next) { "Continue" } } @else { a.button href=(next) { "Try the rest again" } }
                }
            }
        }
        (html::table("Records", &COLUMNS, &rows(request, &found_rows)))
        @if found_rows.is_empty() { p #none .hint { "No records found." } }
        @if !is_search && let Some(next) = next {
            nav.pages aria-label="Pages" { a.button href=(next) rel="next" { @if !can_continue { "Try the rest again" } @else if is_backward { "Older" } @else { "Newer" } } }
        }
    })
}

/// Returns warnings about unread partitions and undecoded records. Fails if the user may not read at all.
async fn read_warnings(
    partitions: &SelectedPartitions<'_>,
    readers: &[Reader<'_>],
    decoder: Option<&Decoder<'_>>,
) -> Result<Html> {
    let failed: Vec<_> =
        readers.iter().filter_map(|it| Some((it.source.partition, it.error.as_ref()?))).collect();
    if let Some((_, denied)) =
        failed.iter().find(|(_, error)| error.status == axum::http::StatusCode::FORBIDDEN)
    {
        return Err((*denied).clone());
    }
    let unreachable: Vec<_> = partitions.unreachable().collect();
    Ok(html! {
        @if !unreachable.is_empty() {
            (html::alert(Tone::Warn, html! { "No leader answers for partition " (html::list(&unreachable)) ". Those records are missing here." }))
        }
        @if let Some((_, error)) = failed.first() {
            (html::alert(Tone::Warn, html! { "Partition " (html::list(failed.iter().map(|it| it.0))) " is incomplete here. " (error.text) }))
        }
        @for (part, reason) in Decoder::decode_errors(decoder).await {
            (html::alert(Tone::Warn, html! { "Some " (part.name()) "s are not decoded, so lists and searches see only their bytes. " (reason) }))
        }
    })
}

/// Returns the URL for the next poll of the live tail. Its cursor holds the current end offsets, and an
/// unreachable partition keeps its previous entry.
fn tail_url(request: &Request, partitions: &SelectedPartitions<'_>) -> String {
    let mut seen: BTreeMap<i32, Range<i64>> = read_cursor(request.text("cursor")).collect_tree();
    seen.extend(
        partitions.spans.iter().map(|(partition, (_, log_range))| (*partition, log_range.end..log_range.end)),
    );
    let cursor = write_cursor(seen.into_iter());
    url_with_selection(request, "/topics/tail", &[("cursor", &cursor)])
}

/// Returns the URL of another page for the same records.
fn url_with_selection(request: &Request, path: &str, more: &[(&str, &str)]) -> String {
    let names = ["topic", "partition", "q", "match", "where", "from", "at"];
    let kept =
        names.into_iter().map(|name| (name, request.text(name))).filter(|(_, value)| !value.is_empty());
    html::url(path, &kept.chain(more.iter().copied()).collect::<Vec<_>>())
}

/// Returns the newest records since the cursor, one page at most.
pub(crate) async fn tail(request: &Request) -> Result<Reply> {
    let decoder = Decoder::of(request);
    let partitions = select_partitions(request, decoder.as_ref()).await?;
    let seen = BTreeMap::from_iter(read_cursor(request.text("cursor")));
    let start = |partition| seen.get(partition).map_or(i64::MAX, |it| it.end);
    let new_offsets = partitions.spans.keys().map(|partition| (*partition, start(partition)..i64::MAX));
    // `true` reads backward, so that the newest records are shown if more have arrived than fit on a page.
    let mut readers = readers(&partitions, new_offsets.collect(), true);
    let found_rows = records::browse(request, &mut readers, &records::filter_of(request)?).await;
    Ok(Reply::Fragment(html! {
        div #warnings { (read_warnings(&partitions, &readers, decoder.as_ref()).await?) }
        div #tail data-url=(tail_url(request, &partitions)) data-skipped=(offsets_left(&readers)) {}
        (html::table("Records", &COLUMNS, &rows(request, &found_rows)))
    }))
}

pub(crate) fn outcome_badge(outcome: TransactionOutcome) -> Html {
    match outcome {
        TransactionOutcome::Committed => html! {},
        TransactionOutcome::Aborted => html::badge(Tone::Bad, "aborted"),
        TransactionOutcome::Undecided => html::badge(Tone::Warn, "undecided"),
    }
}

fn rows(request: &Request, rows: &[Row]) -> Html {
    html! {
        @for row in rows {
            @let url = html::record_url(request.text("topic"), row.partition, row.offset);
            tr {
                td.n { a href=(url) { (row.offset) } }
                td.n { (row.partition) }
                td.tight { (html::format_timestamp_ms(row.timestamp)) }
                @if let Some([key, value]) = &row.content {
                    td.short { (key) }
                    td.long { details data-url={ (url) "&inline=1" } {
                        summary { (outcome_badge(row.outcome)) " " (value) }
                        div { a href=(url) { "Open the record" } }
                    } }
                } @else {
                    td {}
                    td.long { (html::badge(Tone::Warn, "too large to read")) }
                }
            }
        }
    }
}
