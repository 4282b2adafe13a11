//! Shows one record, and serves its key, value and headers as downloads.

use maud::{Html, html};
use ottla_client::dead_letters::Origin;
use ottla_record_text::KeyOrValue;
use ottla_records::RecordView;
use ottla_types::TopicPartition;

use super::{records::outcome_badge, schemas::schema_link};
use crate::{
    cluster,
    html::{self, Tone},
    records::{Decoded, Decoder, PartitionSource, TransactionOutcome, show::RenderedBytes},
    registry::NO_REGISTRY,
    request::{PageError, Reply, Request, Result},
};

/// Maximum bytes of HTML for a value. The rest is only available in the download.
const MAX_VALUE_BYTES: usize = 384 << 10;
/// The same limit for a key, and for one header.
const MAX_FIELD_BYTES: usize = 64 << 10;
/// Bytes of HTML after which further headers are left out.
const MAX_HEADERS_BYTES: usize = 128 << 10;

/// Returns a partition of the request's topic.
pub(super) async fn source(request: &Request, partition: i32) -> Result<PartitionSource<'_>> {
    source_in(request, request.text("topic"), partition).await
}

pub(super) async fn source_in<'a>(
    request: &'a Request,
    topic: &'a str,
    partition: i32,
) -> Result<PartitionSource<'a>> {
    let at = TopicPartition::new(topic, partition);
    let leaders = cluster::leaders([&cluster::topic(request.client(), topic).await?]);
    let leader = *leaders
        .get(&at)
        .ok_or_else(|| PageError::missing(format!("{at} does not exist. Check the link.")))?;
    Ok(PartitionSource { request, topic, partition, leader, decoder: None })
}

/// Shows the record at an offset, or the next one if that offset has none. With the parameter `inline`, it
/// returns only the key, value and headers, for expanding a row of the list.
pub(crate) async fn show(request: &Request) -> Result<Reply> {
    let decoder = Decoder::of(request);
    let source = source(request, request.required("partition")?).await?;
    let source = PartitionSource { decoder: decoder.as_ref(), ..source };
    let requested_offset = request.required("offset")?;
    let found = source.next(requested_offset, |record, outcome| {
        let page = Page { source, record };
        if request.is_checked("inline") {
            Ok(Reply::Fragment(page.contents()))
        } else {
            page.full_page(requested_offset, outcome)
        }
    });
    found.await?.ok_or_else(|| {
        PageError::missing(format!(
            "{}-{} has no record at offset {requested_offset} or later. Try again when there is one.",
            source.topic, source.partition
        ))
    })?
}

/// Returns the bytes of `part`, which is `key`, `value`, or `header-N`.
pub(crate) async fn download(request: &Request) -> Result<Reply> {
    let source = source(request, request.required("partition")?).await?;
    let offset = request.required("offset")?;
    let part = request.param_or("part", "value");
    let found = source.at(offset, |record| {
        let bytes = match part {
            "key" => record.key,
            "value" => record.value,
            _ => record.headers.clone().nth(part.strip_prefix("header-")?.parse().ok()?)?.value,
        };
        bytes.map(<[u8]>::to_vec)
    });
    let bytes =
        found.await?.ok_or_else(|| PageError::missing("The record has no such part. Check the link."))?;
    Ok(Reply::File { name: format!("{}-{}-{offset}-{part}.bin", source.topic, source.partition), bytes })
}

struct Page<'a> {
    source: PartitionSource<'a>,
    record: &'a RecordView<'a>,
}

impl Page<'_> {
    fn url(&self, path: &str, more: &[(&str, &str)]) -> String {
        let partition = self.source.partition.to_string();
        html::url(path, &[&[("topic", self.source.topic), ("partition", &partition)], more].concat())
    }

    fn full_page(&self, requested_offset: i64, outcome: TransactionOutcome) -> Result<Reply> {
        let PartitionSource { request, topic, partition, .. } = self.source;
        let origin = Origin::of(self.record);
        let title = format!("Offset {} of {topic}-{partition}", self.record.offset);
        let body = html! {
            (html::heading(&title, &self.actions(origin.is_some())))
            @if self.record.offset != requested_offset {
                (html::alert(Tone::Plain, html! { "Offset " (requested_offset) " is a marker, or was compacted. This is the next record." }))
            }
            p {
                "Topic " (html::topic_link(topic)) " · " (html::format_timestamp_ms(self.record.timestamp)) " UTC " (outcome_badge(outcome))
                @if let Some(Origin { topic, partition, offset, .. }) = origin {
                    " · dead letter for " a href=(html::record_url(topic, partition, offset)) { "offset " (offset) " of " (topic) "-" (partition) }
                }
            }
            nav.tabs aria-label="Formats" {
                @for (format, name) in [("auto", "Automatic"), ("json", "JSON"), ("text", "Text"), ("hex", "Hex")] {
                    a href=(request.url_with(&[("as", format)])) aria-current=[(request.param_or("as", "auto") == format).then_some("page")] { (name) }
                }
            }
            (self.contents())
        };
        Reply::page(title, body)
    }

    fn actions(&self, is_dead_letter: bool) -> Html {
        let PartitionSource { request, topic, partition, .. } = self.source;
        let offset = self.record.offset.to_string();
        let next = self.record.offset.saturating_add(1).to_string();
        html! {
            @if is_dead_letter { (html::action(request, "Send again", &self.url("/topics/resend", &[("offset", &offset)]))) }
            @if let Some(group) = request.param("group") {
                @let reset = self.url("/groups/reset", &[("group", group), ("to", "offset"), ("at", &next)]);
                (html::action(request, "Let the group skip this record", &reset))
            }
            (html::action(request, "Write a copy", &html::url("/topics/write", &[("topic", topic), ("copy", &format!("{partition}:{offset}"))])))
            a.button href=(self.url("/topics/export", &[("cursor", &format!("{partition}.{offset}.{next}"))])) { "Export" }
            a.button href=(self.url("/topics/records", &[("from", "offset"), ("at", &offset)])) { "Records from here on" }
        }
    }

    fn contents(&self) -> Html {
        html! {
            (self.field("Key", KeyOrValue::Key, MAX_FIELD_BYTES))
            (self.field("Value", KeyOrValue::Value, MAX_VALUE_BYTES))
            (self.headers())
        }
    }

    fn download(&self, part: &str) -> Html {
        let url =
            self.url("/topics/download", &[("offset", &self.record.offset.to_string()), ("part", part)]);
        html! { a href=(url) aria-label={ "Download " (part) } { "Download" } }
    }

    /// Returns the key or value as JSON if it can be decoded, and a line about its schema.
    fn decoded(&self, part: KeyOrValue) -> (Option<String>, Html) {
        let Some(data) = part.envelope(self.record) else { return (None, html! {}) };
        let Some(decoder) = self.source.decoder else {
            let hint = html! { p.hint { "These bytes may have the schema " (data.id) ". " (NO_REGISTRY) } };
            return (None, hint);
        };
        let link = schema_link(data.id, part, self.source.topic);
        match decoder.decode(part, &data) {
            Ok(Decoded { json, message }) => {
                let hint = html! {
                    p.hint { (link) @if let Some(name) = message { " · message " (name) } }
                    @if let Some(reason) = decoder.mismatch(part, data.id, &json) {
                        (html::alert(Tone::Warn, &reason))
                    }
                };
                (Some(json), hint)
            }
            // Any binary data can begin like a schema's id, so this is no warning.
            Err(reason) => (None, html! { p.hint { "Not decoded. " (reason) " " (link) } }),
        }
    }

    /// Renders the key or the value in at most `max_bytes` bytes of HTML. It is shown decoded with its
    /// schema, unless the user has chosen text or hex.
    fn field(&self, name: &str, part: KeyOrValue, max_bytes: usize) -> Html {
        let Some(bytes) = part.of(self.record) else {
            return html! { h2 { (name) " " span.hint { "null" } } };
        };
        let requested_format = self.source.request.text("as");
        let (json, schema) = self.decoded(part);
        let shown = match &json {
            _ if matches!(requested_format, "text" | "hex") => bytes,
            Some(json) => json.as_bytes(),
            None => self.source.decoder.and_then(|it| it.undecoded(part, self.record)).unwrap_or(bytes),
        };
        let RenderedBytes { format, content, is_truncated } =
            RenderedBytes::of(shown, requested_format, max_bytes);
        html! {
            h2 { (name) " " span.hint {
                (html::size(bytes.len() as u64)) ", as " (format) @if is_truncated { ", only the beginning" }
                " · " (self.download(part.name()))
            } }
            (schema)
            pre.card.data.hex[format == "hex"] tabindex="0" role="region" aria-label=(name) { "\n" (content) }
        }
    }

    fn headers(&self) -> Html {
        let all = self.record.headers;
        let mut rows = String::new();
        let mut count = 0;
        for header in all {
            if rows.len() > MAX_HEADERS_BYTES {
                break;
            }
            let key = RenderedBytes::of(header.key, "text", MAX_FIELD_BYTES / 16);
            let value = header
                .value
                .map(|value| RenderedBytes::of(value, self.source.request.text("as"), MAX_FIELD_BYTES));
            let row = html! { tr {
                td.who { code { (key.content) @if key.is_truncated { "…" } } }
                td.fill { @match value {
                    None => span.hint { "null" },
                    Some(value) => {
                        pre.data { "\n" (value.content) }
                        @if value.is_truncated { span.hint { "Only the beginning · " (self.download(&format!("header-{count}"))) } }
                    }
                } }
            } };
            rows += &row.into_string();
            count += 1;
        }
        html! {
            h2 { "Headers " span.hint {
                @if all.is_empty() { "none" }
                @if count < all.len() { "the first " (html::number(count)) " of " (html::number(all.len())) }
            } }
            @if count > 0 { (html::table("Headers", &["Key", "Value"], &Html::from_already_escaped(rows))) }
        }
    }
}
