//! The console's form that resends or discards the dead letters of a share group.
//!
//! A dead letter is a record in the group's dead letter topic, which stands for a record that the group has
//! rejected or that has reached its delivery count limit. Its headers name the group and the original topic,
//! partition and offset, and it may contain a *copy* of the original key and value. Resending produces the
//! record to its original partition again, whereas discarding only marks the dead letter as handled. A dead
//! letter is *waiting* until one of the two has happened. The client's `DeadLetters` does this work and
//! tracks the progress, and this file is its user interface:
//!
//! 1. The form counts the selected dead letters and lists the first ones. It stores the end offsets of the
//!    dead letter topic in the hidden field `ends`, so that the user's confirmation does not extend to dead
//!    letters that arrive later.
//! 2. The submission starts a *run*, which resends or discards the selection. A run has a time limit, so the
//!    resulting message says how to continue if dead letters are left.

use maud::{Html, html};
use ottla_client::dead_letters::{
    DeadLetterCounts, DeadLetterFilter, DeadLetters, Origin, ReadContext, ResendError, ResendOutcome,
};
use ottla_record_text::KeyOrValue;

use super::record;
use crate::{
    change::Change,
    html,
    records::show::Preview,
    registry,
    request::{PageError, Reply, Request, Result},
};

/// Maximum bytes of dead letters that a page reads to count them. If there are more, it says "at least".
const COUNTED_BYTES: usize = 8 << 20;
/// Time limit for counting, in milliseconds.
const COUNT_MS: i64 = 3000;
/// Time limit for resending, in milliseconds, so that the response is sent before the connection times out.
const SEND_MS: i64 = 15_000;
/// Number of dead letters that the form lists.
const LISTED: usize = 20;

impl From<ResendError> for PageError {
    fn from(error: ResendError) -> Self {
        let text = html::sentence(&error.to_string());
        match error {
            ResendError::Failed { cause, .. } => Self { text, ..cause.into() },
            _ => Self::invalid(text),
        }
    }
}

fn amount(count: &DeadLetterCounts) -> String {
    let bound = if count.is_complete { "" } else { "At least " };
    format!("{bound}{}", html::count(count.total(), "dead letter"))
}

/// Shows the form with the first dead letters and their number. Once it is confirmed, resends the selected
/// dead letters to their original topics, or discards them.
pub(crate) async fn show(request: &Request) -> Result<Reply> {
    let (group, linked) = linked(request).await?;
    let picked: Vec<_> = (0..LISTED).filter_map(|row| request.param(&format!("pick{row}"))).collect();
    let typed = request.param("only").unwrap_or(&linked).trim();
    let only = if picked.is_empty() { typed.to_owned() } else { picked.join(",") };
    let filter = parse_filter(request, &group, &only)?;
    let DeadLetterSummary { topic, ends, count, rows } = summarize(request, filter.clone()).await?;
    // If the user comes from a record's page, the group was read from that record's headers. Any producer can
    // name any group there, so the record only counts as a dead letter if it is in that group's dead letter
    // topic.
    if request.param_or("topic", &topic) != topic {
        let text = format!("The dead letters of group {group} are in {topic}, so this record may be forged.");
        return Err(PageError::invalid(text + " If you trust it, write a copy."));
    }
    let discards = request.is_checked("discard");
    let change = Change {
        title: format!("Dead letters of {group}"),
        action: button(discards),
        fields: html! {
            input type="hidden" name="ends" value=(ends);
            @if !rows.is_empty() { (table(&topic, &rows, &picked)) }
            (html::field("Only these", "only", typed, "Partitions and offsets, such as 0:5,0:10-19. Empty for all. Checked rows replace this."))
            (html::check_box(request, "Include dead letters that were sent or discarded before", "again"))
            (html::check_box(request, "Trust the offsets of dead letters without a copy. If their topic was recreated or has lost records, this can send other records", "trust"))
            (html::check_box(request, "Discard them instead", "discard"))
        },
        preview: effects(&topic, &count, discards),
        command: command(request, &group, &only),
        confirm: Some(group.clone()),
        back: html::url("/groups/show", &[("group", &group)]),
        ..Change::default()
    };
    let which = format!("of group {group} from {topic}{}{only}", if only.is_empty() { "" } else { " at " });
    let apply = async {
        // Runs are serialized, so that after a double click the second run sees the progress of the first.
        let _resend_guard = request.shared.resend_lock.lock().await;
        let should_stop = stop_condition(request, SEND_MS);
        let mut letters = Box::pin(DeadLetters::open(read_context(request, &should_stop), filter)).await?;
        if discards {
            letters.discard().await?;
            return Ok(format!("Discarded {} {which}.", amount(&count).to_lowercase()));
        }
        let outcome = letters.send(&*request.shared.dependencies.clock, &mut |_| {}).await;
        request.shared.dependencies.counts.resent.add(outcome.sent as u64);
        outcome_message(outcome, &which, request.is_checked("again"))
    };
    change.show_or_apply_with_message(request, apply).await
}

/// Parses the form. Its hidden field `ends` excludes dead letters that arrived after the user saw the form.
fn parse_filter(request: &Request, group: &str, only: &str) -> Result<DeadLetterFilter> {
    let only = if only.is_empty() { Ok(Default::default()) } else { only.parse() };
    Ok(DeadLetterFilter {
        group: group.into(),
        topic: None,
        only: only.map_err(|why| PageError::invalid(html::sentence(why)))?,
        include_handled: request.is_checked("again"),
        trusts_offsets: request.is_checked("trust"),
        ends: request.param("ends").map(|ends| ends.split('_').map(|end| end.parse().unwrap_or(0)).collect()),
    })
}

fn command(request: &Request, group: &str, only: &str) -> String {
    let mut words = vec!["resend-dead-letters", "--yes"];
    if !only.is_empty() {
        words.extend(["--only", only]);
    }
    words.extend(request.is_checked("again").then_some("--again"));
    words.extend(request.is_checked("trust").then_some("--trust-offsets"));
    words.extend(request.is_checked("discard").then_some("--discard"));
    request.command_on("cluster", &words, &[group])
}

fn button(discards: bool) -> &'static str {
    if discards { "Discard" } else { "Send again" }
}

/// Returns the group and the selected dead letters that the URL specifies. The link on a record's page
/// selects that one record, as `partition:offset`, and the group is read from its headers. Otherwise the URL
/// names the group, and the selection is empty, which means all.
async fn linked(request: &Request) -> Result<(String, String)> {
    let Some(offset) = request.number("offset")? else {
        return Ok((request.text("group").into(), String::new()));
    };
    let source = record::source(request, request.required("partition")?).await?;
    let group = source.at(offset, |record| Origin::of(record).map(|origin| origin.group.to_owned())).await?;
    let group = group.filter(|group| !group.is_empty());
    let group =
        group.ok_or_else(|| PageError::invalid("This record is not a group's dead letter. Write a copy."))?;
    Ok((group, format!("{}:{offset}", source.partition)))
}

struct DeadLetterSummary {
    topic: String,
    ends: String,
    count: DeadLetterCounts,
    /// The first dead letters.
    rows: Vec<Row>,
}

struct Row {
    partition: i32,
    offset: i64,
    target: String,
    /// The key and the value or, if the dead letter has no copy of them, the record's offset in the target
    /// partition.
    content: Result<[Preview; 2], i64>,
    has_schema: bool,
}

/// Counts the selected dead letters within the limits on time and bytes, and keeps the first ones for the
/// form.
async fn summarize(request: &Request, filter: DeadLetterFilter) -> Result<DeadLetterSummary> {
    let should_stop = stop_condition(request, COUNT_MS);
    let mut letters = Box::pin(DeadLetters::open(read_context(request, &should_stop), filter)).await?;
    let mut rows = Vec::new();
    let count = letters
        .count(COUNTED_BYTES, &mut |partition, letter, origin| {
            if rows.len() < LISTED {
                let content = origin.copy.as_ref().map(|_| [letter.key, letter.value].map(Preview::of));
                rows.push(Row {
                    partition,
                    offset: letter.offset,
                    target: format!("{}-{}", origin.topic, origin.partition),
                    content: content.ok_or(origin.offset),
                    has_schema: KeyOrValue::BOTH.iter().any(|part| part.envelope(letter).is_some()),
                });
            }
        })
        .await?;
    if !request.is_post && registry::exists(&request.shared.dependencies) {
        decode(request, letters.topic(), &mut rows).await;
    }
    let ends = letters.ends().iter().map(i64::to_string).collect::<Vec<_>>().join("_");
    Ok(DeadLetterSummary { topic: letters.topic().into(), ends, count, rows })
}

/// Replaces the raw bytes of the rows that have schemas with their decoded form. These records are fetched a
/// second time, because the callback that counts them cannot wait for the schema registry. Rows that are not
/// reached in time keep their raw bytes.
async fn decode(request: &Request, topic: &str, rows: &mut [Row]) {
    let should_stop = stop_condition(request, COUNT_MS);
    for row in rows.iter_mut().filter(|row| row.has_schema && row.content.is_ok()) {
        if !should_stop()
            && let Ok(source) = record::source_in(request, topic, row.partition).await
            && let Ok(content) = source.previews(row.offset).await
        {
            row.content = Ok(content);
        }
    }
}

/// Returns a function that is true once `ms` milliseconds have passed or the request is abandoned.
fn stop_condition(request: &Request, ms: i64) -> impl Fn() -> bool {
    let clock = &request.shared.dependencies.clock;
    let end = clock.ticks().plus(ms);
    move || request.is_abandoned() || clock.ticks() >= end
}

fn read_context<'a>(request: &'a Request, should_stop: &'a dyn Fn() -> bool) -> ReadContext<'a> {
    let record_limit = request.shared.memory.record_limit;
    ReadContext { client: request.client(), fetcher: request.fetcher(), record_limit, should_stop }
}

fn table(topic: &str, rows: &[Row], picked: &[&str]) -> Html {
    let lines = html! {
        @for (row, Row { partition, offset, target, content, .. }) in rows.iter().enumerate() {
            @let id = format!("{partition}:{offset}");
            tr {
                td { input type="checkbox" name={ "pick" (row) } value=(id) checked[picked.contains(&&*id)] aria-label={ "Select " (id) }; }
                td { a href=(html::record_url(topic, *partition, *offset)) { (id) } }
                td.tight { (target) }
                @match content {
                    Ok([key, value]) => { td.short { (key) } td.long { (value) } }
                    Err(offset) => { td.hint colspan="2" { "from offset " (offset) " there" } }
                }
            }
        }
    };
    html! {
        @if rows.len() == LISTED { p.hint { "The first " (LISTED) " dead letters:" } }
        div.records { (html::table("Dead letters", &["_Select", "Dead letter", "Goes to", "Key", "Value"], &lines)) }
    }
}

fn effects(topic: &str, count: &DeadLetterCounts, discards: bool) -> Html {
    let targets =
        count.by_topic.iter().map(|(topic, count)| format!("{} to {topic}", html::count(count, "record")));
    let text = html! {
        strong data-button=(button(discards)) { (amount(count)) } " in " (html::topic_link(topic)) ". "
        @if discards { "They no longer count as waiting, and stay in their topic." }
        @else {
            @if !count.by_topic.is_empty() {
                "This writes " @if !count.is_complete { "at least " } (html::list(targets)) ", with keys and headers. "
                "All groups there receive them again, after the newer records of their keys. "
            }
            @if count.not_resendable > 0 { "Too large, or for topics that the group does not read: " (html::number(count.not_resendable)) "." }
        }
    };
    html::alert(html::Tone::Warn, text)
}

/// Returns the notice that summarizes a run. `again` is true if the run included dead letters that were
/// already handled, in which case repeating it would start over, so the notice names the remaining selection.
fn outcome_message(outcome: ResendOutcome, which: &str, again: bool) -> Result<String> {
    let ResendOutcome { sent, skipped, skipped_by_reason, rest, may_repeat, error } = outcome;
    let mut text = format!("Sent {} {which}.", html::count(sent, "dead letter"));
    text.extend(skipped_by_reason.iter().map(|(why, letters)| format!(" Cannot send {letters}: {why}.")));
    if may_repeat {
        text += " The last ones may still count as waiting. Another run then sends them twice.";
    }
    match &rest {
        Some(rest) if again => text += &format!(" To continue, include sent ones again, and select {rest}."),
        Some(_) => text += " More are waiting. Send again to continue, or use the command.",
        None => {}
    }
    match error.map(PageError::from) {
        Some(error) => Err(PageError { text: format!("{text} {}", error.text), ..error }),
        None if rest.is_none() && sent == 0 && skipped > 0 => Err(PageError::invalid(text)),
        None => Ok(text),
    }
}
