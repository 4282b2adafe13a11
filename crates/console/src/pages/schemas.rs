//! Lists of the schema registry's subjects.

pub(crate) mod change;
pub(crate) mod manage;
pub(crate) mod subject;
mod validation;

use std::collections::BTreeSet;

use axum::http::StatusCode;
use maud::{Html, html};
use ottla_record_text::KeyOrValue;
use ottla_registry_client::SubjectVersion;
use ottla_schema_format::envelope::{SchemaId, parse_guid};
use ottla_schemas_core::{context_of, qualify, split_subject, topic_of};

use super::topics;
use crate::{
    html,
    registry::Registry,
    request::{PageError, Reply, Request, Result},
};

/// Maximum number of contexts in the filter. Further ones are only found by the search.
const MAX_CONTEXTS: usize = 200;

fn subject_url(subject: &str, version: Option<i32>) -> String {
    let version = version.map(|number| number.to_string());
    let mut query = vec![("subject", subject)];
    query.extend(version.as_deref().map(|number| ("version", number)));
    html::url("/schemas/show", &query)
}

fn level_name(level: &str) -> String {
    level.replace('_', " ").to_lowercase()
}

/// Returns a link to the schema of a record in `topic`.
pub(super) fn schema_link(id: SchemaId, part: KeyOrValue, topic: &str) -> Html {
    let id = id.to_string();
    let url = html::url("/schemas/find", &[("id", &id), ("subject", &part.subject(topic))]);
    html! { a href=(url) { "Schema " (id) } }
}

/// Redirects from a schema id or GUID to a version with that schema.
pub(crate) async fn find(request: &Request) -> Result<Reply> {
    let text = request.text("id").trim();
    let id = text.parse().ok().map(SchemaId::Id).or_else(|| parse_guid(text).map(SchemaId::Guid));
    let id = id.ok_or_else(|| PageError::invalid("Enter a schema's id, such as 7, or its GUID."))?;
    let scope = qualify(request.param_or("context", "."), request.text("subject"));
    let SubjectVersion { subject, version } = Registry::required(request)?.find_version(id, &scope).await?;
    Ok(Reply::to(subject_url(&subject, Some(version))))
}

/// Returns the topic that a subject belongs to, judging by the subject's name.
fn topic_in(subject: &str) -> Option<String> {
    Some(topic_of(split_subject(subject).1).into_owned()).filter(|topic| !topic.contains(':'))
}

/// Lists the subjects. If the registry's full list is too large, the search text is sent to the registry as a
/// prefix instead of being matched here.
pub(crate) async fn list(request: &Request) -> Result<Reply> {
    if !request.text("id").trim().is_empty() {
        return find(request).await;
    }
    let registry = Registry::required(request)?;
    let search_text = request.text("q").trim();
    let mut subjects = registry.subjects(None).await;
    let has_too_many = subjects.as_ref().is_err_and(|error| error.status == StatusCode::PAYLOAD_TOO_LARGE);
    if has_too_many {
        subjects =
            if search_text.is_empty() { Ok(Vec::new()) } else { registry.subjects(Some(search_text)).await };
    }
    let mut names = subjects?;
    let contexts = BTreeSet::from_iter(names.iter().map(|name| context_of(name)));
    let mut options = vec![("", "All")];
    options
        .extend(contexts.iter().take(MAX_CONTEXTS).map(|it| (*it, if *it == "." { "Default" } else { *it })));
    let more = html! {
        input type="search" name="id" aria-label="Id or GUID of a schema" placeholder="Id or GUID of a schema";
        @if options.len() > 2 { (html::choice(request, "Context", "context", &options)) }
    };
    let matches = html::matcher(request);
    let context = request.text("context");
    names.retain(|name| matches(name) && (context.is_empty() || context_of(name) == context));
    let body = html! {
        (html::heading("Schemas", &html! { a.button href="/schemas/try" { "Try a new subject" } }))
        (html::filter(request, "Name of a subject", &[], &more))
        @if has_too_many {
            p { "The registry has too many subjects for one list. Search for the beginning of a name." }
        }
        (table(request, &registry, &names).await)
    };
    Reply::page("Schemas", body)
}

/// Shows the subjects that belong to a topic under the topic-based naming strategies, in all contexts,
/// and how its records are validated.
pub(crate) async fn of_topic(request: &Request) -> Result<Reply> {
    let registry = Registry::required(request)?;
    let topic = request.text("topic");
    let prefix = format!("{topic}-");
    let mut names = registry.subjects(Some(&format!(":*:{prefix}"))).await?;
    // A registry without contexts treats the `*` as a part of the name.
    if names.is_empty() {
        names = registry.subjects(Some(&prefix)).await?;
    }
    names.retain(|it| split_subject(it).1.starts_with(&prefix) && topic_in(it).is_none_or(|it| it == topic));
    let new = html::url("/schemas/try", &[("subject", &KeyOrValue::Value.subject(topic))]);
    let body = html! {
        (topics::heading_and_tabs(request, topic))
        (table(request, &registry, &names).await)
        p { a.button href=(new) { "Try a schema for the values" } }
        h2 { "Validation" }
        (validation::describe(request, topic).await.unwrap_or_else(|error| html! { p.hint { (error.text) } }))
    };
    Reply::page(format!("Schemas of {topic}"), body)
}

/// Returns the format, the latest version and the level of a subject, or dashes for those that are unknown.
async fn details(registry: &Registry<'_>, name: &str) -> Html {
    let (latest, level) = match registry.authorize_subject(name).await {
        Ok(subject) => futures::join!(registry.version(&subject, None), registry.level(&subject)),
        Err(error) => (Err(error.clone()), Err(error)),
    };
    html! {
        @match latest {
            Ok(latest) => { td { (format!("{:.40}", subject::format_name(&latest.schema))) } td.n { (latest.at.version) } }
            Err(_) => { td { (html::UNKNOWN) } td.n { (html::UNKNOWN) } }
        }
        td { (level_name(level.as_deref().unwrap_or(html::UNKNOWN))) }
    }
}

/// Returns one page of subjects. The API has no list of levels, so it takes requests for each row of that
/// page, but none for the other subjects.
async fn table(request: &Request, registry: &Registry<'_>, names: &[String]) -> Html {
    let (page_range, pages) = html::paginate(request, names.len());
    let rows = html! {
        @for subject in &names[page_range] {
            @let (context, name) = split_subject(subject);
            tr {
                td.wide { a href=(subject_url(subject, None)) { (name) } }
                (details(registry, subject).await)
                td.who { @if context == "." { span.hint { "default" } } @else { (context) } }
                td.who { @if let Some(topic) = topic_in(subject) { (html::topic_link(&topic)) } }
            }
        }
    };
    html! {
        @if names.is_empty() { (html::empty("No subjects found.")) } @else {
            (html::table("Subjects", &["Subject", "Format", "#Version", "Compatibility", "Context", "Topic"], &rows)) (pages)
        }
    }
}
