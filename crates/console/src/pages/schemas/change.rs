//! Checks a schema for compatibility with its subject, and then registers it.

use axum::http::StatusCode;
use maud::{Html, html};
use ottla_registry_client::{CompatibilityResult, MAX_MESSAGE, SchemaDefinition, Version, versions_path};

use super::{
    subject::{FORMATS, MAX_TEXT, difference, pretty},
    subject_url,
};
use crate::{
    change::{Change, MAX_COMMAND},
    html::{self, Tone, quoted},
    registry::{Registry, Subject},
    request::{PageError, Reply, Request, Result},
};

/// Maximum number of the registry's messages that a page shows. Further ones are left out.
const MAX_MESSAGES: usize = 40;
/// Maximum bytes of each input besides the schema. A longer one is refused.
const MAX_INPUT: usize = 32 << 10;

/// The values of the form.
#[derive(Default)]
struct Form {
    subject: String,
    format: String,
    text: String,
    references: String,
}

impl Form {
    fn from_request(request: &Request) -> Result<Self> {
        let others = ["subject", "format", "references"].map(|name| request.text(name).len());
        // Browsers send each line break as CRLF.
        let text = request.text("schema").replace("\r\n", "\n");
        if text.len() > MAX_TEXT || others.iter().any(|bytes| *bytes > MAX_INPUT) {
            return Err(too_long());
        }
        Ok(Self {
            subject: request.text("subject").into(),
            format: request.param_or("format", "AVRO").into(),
            text,
            references: request.text("references").trim().into(),
        })
    }

    fn fill(&mut self, schema: &SchemaDefinition) -> Result<()> {
        self.format = schema.format().into();
        self.text = pretty(schema);
        let lines = schema.references().iter().filter_map(|it| serde_json::to_string(it).ok());
        self.references = lines.collect::<Vec<_>>().join("\n");
        if self.text.len() > MAX_TEXT || self.references.len() > MAX_INPUT { Err(too_long()) } else { Ok(()) }
    }

    fn draft(&self) -> Result<SchemaDefinition> {
        let references = serde_json::Deserializer::from_str(&self.references).into_iter();
        let references: Vec<_> = references.collect::<Result<_, _>>().map_err(|error| {
            PageError::invalid(format!("The references are malformed: {error}. Follow the example."))
        })?;
        let references = (!references.is_empty()).then_some(references);
        Ok(SchemaDefinition { format: Some(self.format.clone()), text: self.text.clone(), references })
    }

    fn inputs(&self) -> Html {
        html! {
            (html::field("Subject", "subject", &self.subject, "Such as orders-value, or :.team:orders-value in a context."))
            label.field { span { "Format" } select name="format" {
                @for (value, name) in FORMATS { option value=(value) selected[self.format == value] { (name) } }
            } }
            label.field { span { "Schema" } textarea name="schema" rows="18" spellcheck="false" { "\n" (self.text) } }
            label.field {
                span { "References" }
                textarea name="references" rows="2" spellcheck="false" { "\n" (self.references) }
                span.hint { r#"One on each line: {"name": "Buyer", "subject": "buyer", "version": 1}"# }
            }
        }
    }

    /// Returns the button that registers exactly these values.
    fn offer(&self, request: &Request) -> Html {
        let values = [
            ("token", &request.token),
            ("subject", &self.subject),
            ("format", &self.format),
            ("schema", &self.text),
            ("references", &self.references),
        ];
        html! {
            form.actions method="post" action="/schemas/register" {
                @for (name, value) in values { input type="hidden" name=(name) value=(value); }
                button.primary { "Register the checked schema" }
            }
        }
    }
}

fn too_long() -> PageError {
    PageError::invalid(format!(
        "The console edits schemas of up to {}. Use a client.",
        html::size(MAX_TEXT as u64)
    ))
}

/// Returns the latest version, unless the subject is new.
async fn latest(registry: &Registry<'_>, subject: &Subject) -> Result<Option<Version>> {
    match registry.version(subject, None).await {
        Err(error) if error.status == StatusCode::NOT_FOUND => Ok(None),
        found => found.map(Some),
    }
}

/// Shows the form and the result of the compatibility check. The check changes nothing, so it is also
/// available in a read-only console.
pub(crate) async fn try_out(request: &Request) -> Result<Reply> {
    let registry = Registry::required(request)?;
    let mut form = Form::from_request(request)?;
    let mut outcome = Ok(html! {});
    if request.is_post {
        outcome = check_compatibility(request, &registry, &form).await;
    } else if !form.subject.is_empty()
        && let Some(latest) = latest(&registry, &registry.authorize_subject(&form.subject).await?).await?
    {
        form.fill(&latest.schema)?;
    }
    let status = outcome.as_ref().map_or_else(|error| error.status, |_| StatusCode::OK);
    let body = html! {
        h1 { "Try a schema" }
        div.narrow {
            (outcome.unwrap_or_else(|error| html::alert(Tone::Bad, &error.text)))
            @if request.is_post { h2 { "Try again" } }
            form.card method="post" action="/schemas/try" {
                input type="hidden" name="token" value=(request.token);
                (form.inputs())
                div.actions {
                    button.primary[!request.is_post] { "Try" }
                    a.button href="/schemas" { "Cancel" }
                    span.hint { "This only checks the schema, and changes nothing." }
                }
            }
        }
    };
    Ok(Reply::Page { status, title: "Try a schema".into(), body })
}

/// Runs the compatibility check, and renders its result with the diff against the latest version.
async fn check_compatibility(request: &Request, registry: &Registry<'_>, form: &Form) -> Result<Html> {
    let subject = registry.authorize_subject(&form.subject).await?;
    let draft = form.draft()?;
    let latest = latest(registry, &subject).await?;
    let CompatibilityResult { is_compatible, messages } = registry.check(&subject, &draft).await?;
    let messages = messages.unwrap_or_default();
    let (tone, sentence) = match (is_compatible, &latest) {
        (false, _) => (Tone::Bad, "The registry would refuse this schema."),
        _ if !messages.is_empty() => (Tone::Warn, "The schema is compatible, but read the warnings."),
        (true, None) => (Tone::Good, "The schema would be the first version of its subject."),
        (true, Some(_)) => (Tone::Good, "The schema is compatible."),
    };
    Ok(html! {
        (html::alert(tone, html! {
            strong { (sentence) }
            @if !messages.is_empty() { ul {
                @for message in messages.iter().take(MAX_MESSAGES) { li { (format!("{message:.MAX_MESSAGE$}")) } }
            } }
        }))
        @if let Some(latest) = &latest {
            h2 { "Changes from version " (latest.at.version) }
            (difference(&latest.schema, &draft))
        }
        @if is_compatible && request.may_change() { (form.offer(request)) }
    })
}

pub(crate) async fn register(request: &Request) -> Result<Reply> {
    let registry = Registry::required(request)?;
    let form = Form::from_request(request)?;
    let subject = registry.authorize_subject(&form.subject).await?;
    let name = &subject.name;
    let draft = form.draft();
    let command = match draft.as_ref().map(SchemaDefinition::body) {
        Ok(body) if body.len() <= MAX_COMMAND => {
            format!("curl {} --json {}", quoted(&(registry.url() + &versions_path(name))), quoted(&body))
        }
        _ => "# The schema does not fit into a command line. Use a client.".into(),
    };
    let change = Change {
        title: format!("Register a schema in {name}"),
        action: "Register",
        fields: form.inputs(),
        command,
        back: "/schemas".into(),
        next: Some(subject_url(name, None)),
        ..Change::default()
    };
    let apply = async {
        let id = registry.register(&subject, &draft?).await?;
        Ok(format!("Registered the schema with the id {id} in the subject {name}."))
    };
    change.show_or_apply_with_message(request, apply).await
}
