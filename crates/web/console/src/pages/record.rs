//! One record.

use maud::{Markup, html};
use ottla_types::TopicPartition;

use super::records::fate;
use crate::{
    cluster,
    html::{self, Tone},
    records::{Fate, Source, show},
    request::{PageError, Reply, Request, Result},
};

/// Bytes of a key or value that the page shows. The rest is cut.
const MAX_SHOWN: usize = 128 << 10;
/// Number of headers that a record may have here. Further ones are left out.
const MAX_HEADERS: usize = 1000;

/// A record that owns its bytes.
#[derive(Default)]
pub(crate) struct Record {
    pub offset: i64,
    pub timestamp: i64,
    pub key: Option<Vec<u8>>,
    pub value: Option<Vec<u8>>,
    pub headers: Vec<(Vec<u8>, Option<Vec<u8>>)>,
    /// True if there are too many headers.
    pub is_cut: bool,
}

impl Record {
    /// Returns the last header with this key.
    pub(crate) fn header(&self, key: &str) -> Option<&str> {
        str::from_utf8(self.headers.iter().rfind(|(known, _)| known == key.as_bytes())?.1.as_ref()?).ok()
    }

    /// Returns the partition and the offset of the record that this dead letter stands for (KIP-1191).
    pub(crate) fn origin(&self) -> Option<(TopicPartition, i64)> {
        let at = TopicPartition::new(
            self.header("__dlq.errors.topic")?,
            self.header("__dlq.errors.partition")?.parse().ok()?,
        );
        Some((at, self.header("__dlq.errors.offset")?.parse().ok()?))
    }
}

/// Reads the first record from an offset on.
pub(crate) async fn read(request: &Request, at: &TopicPartition, offset: i64) -> Result<(Record, Fate)> {
    let leaders = cluster::leaders([&cluster::topic(request.client(), &at.topic).await?]);
    let leader = *leaders
        .get(at)
        .ok_or_else(|| PageError::missing(format!("{at} does not exist. Check the link.")))?;
    let source = Source { request, topic: &at.topic, partition: at.partition, leader };
    let found = source.first(offset, |record, fate| {
        let headers =
            record.headers.take(MAX_HEADERS).map(|it| (it.key.to_vec(), it.value.map(<[u8]>::to_vec)));
        (
            Record {
                offset: record.offset,
                timestamp: record.timestamp,
                key: record.key.map(<[u8]>::to_vec),
                value: record.value.map(<[u8]>::to_vec),
                headers: headers.collect(),
                is_cut: record.headers.len() > MAX_HEADERS,
            },
            fate,
        )
    });
    found.await?.ok_or_else(|| {
        PageError::missing(format!(
            "{at} has no record at offset {offset} or later. Try again when there is one."
        ))
    })
}

pub(crate) async fn show(request: &Request) -> Result<Reply> {
    let name = request.text("topic");
    let partition = request.required("partition")?;
    let wanted = request.required("offset")?;
    let (record, outcome) = read(request, &TopicPartition::new(name, partition), wanted).await?;
    let index = partition.to_string();
    let offset = record.offset.to_string();
    let actions = html! {
        @if record.origin().is_some() {
            (html::action(request, "Send again", &html::url("/topics/resend", &[("topic", name), ("partition", &index), ("offset", &offset)])))
        }
        @if let Some(group) = request.given("group") {
            @let next = record.offset.saturating_add(1).to_string();
            @let reset = [("group", group), ("topic", name), ("partition", &index), ("to", "offset"), ("at", &next)];
            (html::action(request, "Let the group skip this record", &html::url("/groups/reset", &reset)))
        }
        a.button href=(html::url("/topics/records", &[("topic", name), ("partition", &index), ("from", "offset"), ("at", &offset)])) { "Records from here on" }
    };
    let headers = html! {
        @for (key, value) in &record.headers {
            tr { td.name { (show::Preview::of(Some(key))) } td.wide { (show::Preview::of(value.as_deref())) } }
        }
    };
    let title = format!("Offset {offset} of {name}-{partition}");
    Reply::page(
        &title,
        html! {
            (html::heading(&title, &actions))
            @if record.offset != wanted {
                (html::alert(Tone::Plain, &html! { "Offset " (wanted) " is a marker, or was compacted. This is the next record." }))
            }
            p {
                "Topic " (html::topic_link(name)) " · " (html::moment(record.timestamp)) " UTC " (fate(outcome))
                @if let Some((at, offset)) = record.origin() {
                    " · dead letter for " a href=(html::record_url(&at.topic, at.partition, offset)) { "offset " (offset) " of " (at) }
                }
            }
            nav.tabs aria-label="Formats" {
                @for (format, name) in [("auto", "Automatic"), ("json", "JSON"), ("text", "Text"), ("hex", "Hex")] {
                    a href=(request.with(&[("as", format)])) aria-current=[(request.or("as", "auto") == format).then_some("page")] { (name) }
                }
            }
            (bytes("Key", record.key.as_deref(), request.text("as")))
            (bytes("Value", record.value.as_deref(), request.text("as")))
            h2 { "Headers" @if record.is_cut { " " span.hint { "the first " (MAX_HEADERS) } } }
            @if record.headers.is_empty() { p.hint { "None" } } @else { (html::table("Headers", &["Key", "Value"], &headers)) }
        },
    )
}

fn bytes(name: &str, bytes: Option<&[u8]>, format: &str) -> Markup {
    let Some(all) = bytes else { return html! { h2 { (name) } p.hint { "null" } } };
    let shown = &all[..all.len().min(MAX_SHOWN)];
    let is_cut = all.len() > MAX_SHOWN;
    let json = if is_cut { None } else { show::as_json(shown) };
    let text = show::as_text(shown, is_cut);
    let (kind, content) = match (format, json, text) {
        ("hex", ..) => ("hex", show::as_hex(shown)),
        ("text", ..) => ("text", String::from_utf8_lossy(shown).into_owned()),
        (_, Some(json), _) => ("JSON", json),
        (_, _, Some(text)) => ("text", text.to_owned()),
        _ => ("hex", show::as_hex(shown)),
    };
    html! {
        h2 { (name) " " span.hint { (html::size(all.len() as u64)) ", as " (kind) @if is_cut { ", only the beginning" } } }
        pre.card.hex[kind == "hex"] tabindex="0" role="region" aria-label=(name) { "\n" (content) }
    }
}
