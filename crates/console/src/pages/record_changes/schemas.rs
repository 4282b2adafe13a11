//! Lets the console's form for writing a record take a key or value as JSON, and encodes it with a schema
//! from the registry.
//!
//! The form writes a new record or an edited copy of an *original* one, and has an [`InitialValues`] for each
//! of the key and the value:
//!
//! 1. [`InitialValues::of`] decodes the original's bytes to the JSON that the user edits.
//! 2. [`InitialValues::preselect_schema`] suggests a subject and a version, which [`InitialValues::inputs`]
//!    shows. A new record starts with the skeleton of that schema.
//! 3. [`InitialValues::encode`] encodes the submitted JSON with the selected schema, and identifies the
//!    schema as a serializer would: by an id before the payload, or by a GUID in a record header.

use maud::{Html, html};
use ottla_record_text::{KeyOrValue, OwnedRecord, json::indented};
use ottla_records::RecordView;
use ottla_schema_format::envelope::{SchemaId, encode_prefix, parse_guid};

use super::MAX_EDITED;
use crate::{
    html,
    records::Decoder,
    registry::Registry,
    request::{PageError, Request, Result},
};

/// Maximum number of characters of an input that selects a schema. Longer input is truncated.
const MAX_INPUT: usize = 4096;

/// The inputs that choose the schema of a key or value. An empty subject stands for plain text.
#[derive(Clone, Default, PartialEq)]
pub(super) struct SchemaSelection {
    subject: String,
    version: String,
    message: String,
    is_in_header: bool,
}

/// The initial form values for a key or value.
#[derive(Default)]
pub(super) struct InitialValues {
    /// The key or value of the original record as JSON, or the skeleton for a new record.
    pub json: Option<String>,
    id: Option<SchemaId>,
    selection: SchemaSelection,
}

impl InitialValues {
    /// Takes the key or value of the original record, if it can be decoded and fits into the form.
    pub(super) fn of(
        decoder: Option<&Decoder<'_>>,
        part: KeyOrValue,
        record: &RecordView<'_>,
    ) -> Option<Self> {
        let data = part.envelope(record)?;
        let decoded = decoder?.decode(part, &data).ok()?;
        let json = editable_json(part, decoded.json)?;
        let message = decoded.message.unwrap_or_default();
        let selection =
            SchemaSelection { message, is_in_header: data.in_header.is_some(), ..SchemaSelection::default() };
        Some(Self { json: Some(json), id: Some(data.id), selection })
    }

    /// Preselects the subject and version of the original record's schema or, for a new record, the topic's
    /// default subject if it exists, with the skeleton of its latest version.
    pub(super) async fn preselect_schema(
        &mut self,
        request: &Request,
        registry: &Registry<'_>,
        part: KeyOrValue,
    ) {
        let default_subject = part.subject(request.text("topic"));
        if let Some(id) = self.id {
            match registry.find_version(id, &default_subject).await {
                Ok(found) => {
                    self.selection.subject = found.subject;
                    self.selection.version = found.version.to_string();
                }
                // Without a subject, the JSON could not be encoded again, so treat the original as plain
                // bytes.
                Err(_) => *self = Self::default(),
            }
        } else if !request.is_post
            && request.param("copy").is_none()
            && let Ok(subject) = registry.authorize_subject(&default_subject).await
            && let Ok(latest) = registry.version(&subject, None).await
        {
            let skeleton = registry.parse(&latest).await.ok().and_then(|schema| schema.skeleton(""));
            self.json = skeleton.and_then(|json| editable_json(part, json));
            self.selection.subject = default_subject;
        }
    }

    pub(super) fn has_subject(&self) -> bool {
        !self.selection.subject.is_empty()
    }

    /// Returns the inputs for the schema.
    pub(super) fn inputs(&self, request: &Request, part: KeyOrValue) -> Html {
        let sent = SchemaSelection::from_request(request, part);
        let SchemaSelection { subject, version, message, is_in_header } =
            sent.as_ref().unwrap_or(&self.selection);
        let input = |label: &str, end: &str, value: &str, hint: &str| {
            html! { label.field {
                span { (label) }
                input name=(name(part, end)) value=(value) placeholder=(hint) size="12" autocomplete="off" spellcheck="false";
            } }
        };
        html! {
            details.schema open[!subject.is_empty()] {
                summary { "Schema of the " (part.name()) }
                div.filter {
                    (input("Subject", "subject", subject, "none"))
                    (input("Version", "version", version, "latest"))
                    (input("Protobuf message", "message", message, "the first"))
                }
                (html::check_box_with("Put the GUID into a header, instead of the id before the bytes", &name(part, "header"), *is_in_header))
                p.hint {
                    "With a subject, enter the " (part.name()) " as JSON. "
                    r#"In Avro, a union names its branch: {"string": "text"}, or null."#
                }
            }
        }
    }

    /// Replaces the entered JSON of a key or value with its encoded bytes. If the user has changed nothing,
    /// the `original` bytes are kept.
    pub(super) async fn encode(
        &self,
        request: &Request,
        registry: &Registry<'_>,
        part: KeyOrValue,
        original: Option<Vec<u8>>,
        record: &mut OwnedRecord,
    ) -> Result<()> {
        let typed = if part == KeyOrValue::Key { &mut record.key } else { &mut record.value };
        let selection = SchemaSelection::from_request(request, part).unwrap_or_default();
        // The form has not submitted this key or value, so its bytes stay as they are.
        if request.param(part.name()).is_none() {
            return Ok(());
        }
        // Keep the original bytes, because a round trip through JSON loses the fields that a Protobuf schema
        // does not know.
        if self.json.is_some()
            && typed.as_deref() == self.json.as_deref().map(str::as_bytes)
            && selection == self.selection
        {
            *typed = original;
            return Ok(());
        }
        // A schema id in a header takes precedence over one in the prefix, so the original record's header
        // must be removed.
        if self.json.is_some() || !selection.subject.is_empty() {
            record.headers.retain(|(name, _)| name != part.header());
        }
        let (Some(bytes), false) = (typed, selection.subject.is_empty()) else { return Ok(()) };
        let (id, payload) =
            selection.encode(registry, &String::from_utf8_lossy(bytes)).await.map_err(|error| PageError {
                text: format!("The {} cannot be written. {}", part.name(), error.text),
                ..error
            })?;
        if selection.is_in_header {
            record.headers.push((part.header().into(), Some(id)));
            *bytes = payload;
        } else {
            *bytes = [id, payload].concat();
        }
        Ok(())
    }
}

/// Lays out JSON for its input, unless it is too long for the form.
fn editable_json(part: KeyOrValue, json: String) -> Option<String> {
    let json = if part == KeyOrValue::Key { json } else { indented(&json, MAX_EDITED + 1) };
    (json.len() <= MAX_EDITED).then_some(json)
}

fn name(part: KeyOrValue, end: &str) -> String {
    format!("{}_{end}", part.name())
}

impl SchemaSelection {
    /// Returns `None` if the request has no such inputs.
    fn from_request(request: &Request, part: KeyOrValue) -> Option<Self> {
        let text = |end| Some(format!("{:.MAX_INPUT$}", request.param(&name(part, end))?));
        Some(Self {
            subject: text("subject")?,
            version: text("version").unwrap_or_default(),
            message: text("message").unwrap_or_default(),
            is_in_header: request.is_checked(&name(part, "header")),
        })
    }

    /// Returns the bytes that identify the schema, and the encoded payload.
    async fn encode(&self, registry: &Registry<'_>, json: &str) -> Result<(Vec<u8>, Vec<u8>)> {
        let number = match self.version.trim() {
            "" | "latest" => None,
            text => Some(text.parse().map_err(|_| PageError::invalid("Enter a number as the version."))?),
        };
        let version = registry.version(&registry.authorize_subject(&self.subject).await?, number).await?;
        let id = match self.is_in_header {
            true => version.at.guid.as_deref().and_then(parse_guid).map(SchemaId::Guid),
            false => Some(SchemaId::Id(version.at.id)),
        };
        let id =
            id.ok_or_else(|| PageError::invalid("This registry has no GUIDs. Uncheck the header box."))?;
        let schema = registry.parse(&version).await?;
        // The preview shows this error, so a user who selects another schema gets its skeleton too.
        if json.trim().is_empty()
            && let Some(skeleton) = schema.skeleton(self.message.trim()).filter(|it| it.len() <= MAX_EDITED)
        {
            return Err(PageError::invalid(format!("Enter JSON, such as {skeleton}")));
        }
        let encoded = schema.encode(self.message.trim(), json);
        let (indexes, payload) = encoded.map_err(|why| PageError::invalid(why.0))?;
        Ok((encode_prefix(id, &indexes), payload))
    }
}
