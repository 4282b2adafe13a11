//! Shows one version of a subject, and its diff against another version.

use std::fmt::Write as _;

use axum::http::StatusCode;
use maud::{Html, html};
use ottla_record_text::json::indented;
use ottla_registry_client::{Reference, SchemaDefinition, Version};

use super::{level_name, subject_url, topic_in};
use crate::{
    html::{self, Tone},
    records::show::RenderedBytes,
    registry::Registry,
    request::{Reply, Request, Result},
};

/// Maximum bytes of a schema's text that pages compare or edit. The rest is left out.
pub(super) const MAX_TEXT: usize = 128 << 10;
/// Maximum bytes of HTML for a schema's text. The rest is left out.
const MAX_TEXT_BYTES: usize = 384 << 10;
/// The same limit for its metadata, and for its rules.
const MAX_CONTRACT_BYTES: usize = 128 << 10;
/// Number of the newest versions that the form offers. A link can name an older one.
const MAX_OFFERED: usize = 500;

pub(super) const FORMATS: [(&str, &str); 3] =
    [("AVRO", "Avro"), ("PROTOBUF", "Protobuf"), ("JSON", "JSON Schema")];

pub(super) fn format_name(schema: &SchemaDefinition) -> &str {
    FORMATS.iter().find(|it| it.0 == schema.format()).map_or(schema.format(), |it| it.1)
}

/// Pretty-prints a schema. A long one is truncated slightly beyond [`MAX_TEXT`], so that callers can tell
/// that it is too long.
pub(super) fn pretty(schema: &SchemaDefinition) -> String {
    let text = &schema.text[..schema.text.ceil_char_boundary(MAX_TEXT + 1)];
    if schema.format() == "PROTOBUF" { text.into() } else { indented(&schema.text, MAX_TEXT + 1) }
}

/// Returns the difference between the formats, the references and the texts of two schemas.
pub(super) fn difference(old: &SchemaDefinition, new: &SchemaDefinition) -> Html {
    let texts = [old, new].map(pretty);
    let is_truncated = texts.iter().any(|text| text.len() > MAX_TEXT);
    let lines = |schema: &SchemaDefinition, text: &str| {
        let mut lines = format!("Format: {}\n", schema.format());
        for Reference { name, subject, version } in schema.references() {
            let _ = writeln!(lines, "Reference {name:.200}: version {version} of {subject:.200}");
        }
        lines + text
    };
    html! {
        @if is_truncated { p.hint { "Only the first " (html::size(MAX_TEXT as u64)) " are compared." } }
        (html::difference(&lines(old, &texts[0]), &lines(new, &texts[1])))
    }
}

pub(crate) async fn show(request: &Request) -> Result<Reply> {
    let registry = Registry::required(request)?;
    let subject = registry.authorize_subject(request.text("subject")).await?;
    let shown_version = registry.version(&subject, request.number("version")?).await?;
    let numbers = match registry.versions(&subject, false).await {
        // A record may link to a subject that is soft-deleted.
        Err(error) if error.status == StatusCode::NOT_FOUND => Vec::new(),
        numbers => numbers?,
    };
    let before = numbers.iter().rfind(|number| **number < shown_version.at.version).copied();
    let base = match request.number("base")?.or(before) {
        Some(number) => Some(registry.version(&subject, Some(number)).await?),
        None => None,
    };
    let level = registry.level(&subject).await.unwrap_or_else(|_| html::UNKNOWN.into());
    let name = &subject.name;
    let Version { at, schema, .. } = &shown_version;
    // If the name is an alias, the changes must name the subject that they affect.
    let url = |path| html::url(path, &[("subject", &at.subject)]);
    let actions = html! {
        a.button href=(html::url("/schemas/try", &[("subject", name)])) { "Try a change" }
        @if numbers.is_empty() {
            (html::action(request, "Delete permanently", &(url("/schemas/delete") + "&permanent=on")))
        } @else {
            (html::action(request, "Set compatibility", &url("/schemas/level")))
            (html::action(request, "Delete", &url("/schemas/delete")))
        }
    };
    let body = html! {
        (html::heading(name, &actions))
        (html::tiles(&[
            ("Versions", html::number(numbers.len())),
            ("Format", format_name(schema).into()),
            ("Compatibility", level_name(&level)),
        ]))
        (choices(request, &numbers, at.version))
        @if let Some(base) = &base {
            h2 { "Changes from version " (base.at.version) " to version " (at.version) }
            (difference(&base.schema, schema))
        }
        (version(&shown_version))
    };
    Reply::page(format!("Subject {name}"), body)
}

/// Returns the form that selects the version to show and the version to compare it with.
fn choices(request: &Request, numbers: &[i32], shown: i32) -> Html {
    let select = |label: &str, name: &str, first: Option<&str>, chosen: Option<i32>| {
        let offered = &numbers[numbers.len().saturating_sub(MAX_OFFERED)..];
        let other = chosen.filter(|number| !offered.contains(number));
        html! { label.field { span { (label) } select name=(name) {
            @if let Some(first) = first { option value="" { (first) } }
            @for number in offered.iter().rev().chain(&other) {
                option selected[chosen == Some(*number)] { (number) }
            }
        } } }
    };
    html! {
        form.filter.versions action=(request.path) {
            input type="hidden" name="subject" value=(request.text("subject"));
            (select("Version", "version", None, Some(shown)))
            (select("Compare with", "base", Some("the one before"), request.number("base").ok().flatten()))
            button { "Show" }
        }
    }
}

fn version(Version { at, schema, contract }: &Version) -> Html {
    let RenderedBytes { content, is_truncated, .. } =
        RenderedBytes::of(schema.text.as_bytes(), "", MAX_TEXT_BYTES);
    let references = html! {
        @for Reference { name, subject, version } in schema.references_of(&at.subject) {
            tr {
                td.name { (name) }
                td.name { a href=(subject_url(&subject, Some(version))) { (subject) } }
                td.n { (version) }
            }
        }
    };
    html! {
        h2 { "Version " (at.version) @if at.deleted == Some(true) { " " (html::badge(Tone::Warn, "soft-deleted")) } }
        p {
            "Id " (at.id)
            @if let Some(guid) = &at.guid { " · GUID " code { (guid) } }
            @if let Some(topic) = topic_in(&at.subject) { " · Topic " (html::topic_link(&topic)) }
            @if is_truncated { " · only the beginning" }
        }
        pre.card.data tabindex="0" role="region" aria-label="Schema" { "\n" (content) }
        @if !schema.references().is_empty() {
            h2 { "References" }
            (html::table("References", &["Name", "Subject", "#Version"], &references))
        }
        @for (name, json) in ["Metadata", "Rules"].into_iter().zip(contract) {
            @if let Some(json) = json {
                @let shown = RenderedBytes::of(json.as_bytes(), "", MAX_CONTRACT_BYTES);
                h2 { (name) @if shown.is_truncated { " " span.hint { "only the beginning" } } }
                pre.card.data tabindex="0" role="region" aria-label=(name) { "\n" (shown.content) }
            }
        }
    }
}
