//! Typed calls of the schema registry's REST API, for the web console's pages.
//!
//! An external registry sees only the console's credentials, so the console checks the user's ACLs itself
//! (`enforces_acls`). A [`Subject`] argument shows that the user may read that subject. A schema that is
//! looked up by id has no subject yet, so `by_id` first searches for a readable subject that uses it.
//!
//! As in Confluent Schema Registry, a *context* is a separate namespace of subjects and schema ids. It is
//! written as a prefix of the subject, such as `:.staging:orders-value`, and the default context is `.`. A
//! numeric id is only unique within its context, whereas a GUID identifies a schema in all of them.

use axum::http::StatusCode;
use ottla_schema_format::envelope::SchemaId;
use ottla_schemas_core::{context_of, qualify};
use serde::{Deserialize, Serialize};

use super::{
    Registry, Subject,
    authorization::{MAX_NAME, segment},
    id_text, malformed, parse, too_large,
};
use crate::{
    change::audit_failure,
    html::url,
    request::{PageError, Result},
};

/// Maximum number of references of a schema, including indirect ones.
pub(super) const MAX_REFERENCES: usize = 200;
/// Number of contexts in which the subjects of a GUID are searched. Further ones are left out.
const MAX_CONTEXTS: usize = 8;
/// Bytes that each item of a list is charged against the response size limit, which caps the length of a
/// list.
const ITEM_BYTES: usize = 16;

/// A reference to a version of another subject.
#[derive(Clone, PartialEq, Deserialize, Serialize)]
pub(crate) struct Reference {
    pub name: String,
    /// Without a prefix, the subject is in the context of the schema that uses it.
    pub subject: String,
    pub version: i32,
}

/// A schema in the form that a registration request contains.
#[derive(Clone, Default, Deserialize, Serialize)]
pub(crate) struct SchemaDefinition {
    #[serde(rename = "schemaType")]
    pub format: Option<String>,
    #[serde(rename = "schema")]
    pub text: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub references: Option<Vec<Reference>>,
}

impl SchemaDefinition {
    pub(crate) fn format(&self) -> &str {
        self.format.as_deref().unwrap_or("AVRO")
    }

    pub(crate) fn references(&self) -> &[Reference] {
        self.references.as_deref().unwrap_or_default()
    }

    /// Returns the references with the full names of their subjects, if this schema belongs to `subject`.
    pub(crate) fn references_of(&self, subject: &str) -> Vec<Reference> {
        let full = |it: &Reference| qualify(context_of(subject), &it.subject);
        self.references().iter().map(|it| Reference { subject: full(it), ..it.clone() }).collect()
    }

    pub(crate) fn body(&self) -> String {
        serde_json::to_string(self).expect("texts and numbers have a form in JSON")
    }
}

/// The identifiers of a stored schema. An older registry returns none of them for a lookup by id.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct SchemaIdentifiers {
    pub subject: String,
    pub version: i32,
    pub id: i32,
    pub guid: Option<String>,
    pub deleted: Option<bool>,
}

/// A stored schema.
pub(crate) struct Version {
    pub at: SchemaIdentifiers,
    pub schema: SchemaDefinition,
}

/// A subject and version that use a given schema id.
#[derive(Deserialize)]
pub(crate) struct SubjectVersion {
    pub subject: String,
    pub version: i32,
}

/// The result of a compatibility check. Ottla's registry begins each warning with `Warning: `.
#[derive(Deserialize)]
pub(crate) struct CompatibilityResult {
    pub is_compatible: bool,
    pub messages: Option<Vec<String>>,
}

impl Subject {
    pub(crate) fn versions_path(&self) -> String {
        format!("/subjects/{}/versions", segment(&self.name))
    }
}

impl Registry<'_> {
    fn max_items(&self) -> usize {
        self.max_bytes() / ITEM_BYTES
    }

    /// Rejects a JSON body that may list too many strings, judging by its number of commas. The limit on the
    /// body's size is not enough, because an empty string takes eight times as much memory once it is parsed.
    fn check_item_count(&self, body: Vec<u8>) -> Result<Vec<u8>> {
        match memchr::memchr_iter(b',', &body).nth(self.max_items() - 1) {
            Some(_) => Err(too_large(self.max_bytes())),
            None => Ok(body),
        }
    }

    /// Returns the subjects that the user may read, those of the default context first. Without a prefix, it
    /// lists all contexts.
    pub(crate) async fn subjects(&self, prefix: Option<&str>) -> Result<Vec<String>> {
        let limit = (self.max_items() + 1).to_string();
        let mut query = vec![("limit", limit.as_str())];
        query.extend(prefix.map(|prefix| ("subjectPrefix", prefix)));
        let body = self.check_item_count(self.send(&url("/subjects", &query), None).await?)?;
        let mut names: Vec<String> = parse(&body)?;
        names.retain(|name| name.len() <= MAX_NAME && self.may_read(name));
        let order = |name: &str| context_of(name) != ".";
        names.sort_unstable_by(|a, b| (order(a), a).cmp(&(order(b), b)));
        Ok(names)
    }

    /// Returns the numbers of the live versions, in ascending order.
    pub(crate) async fn versions(&self, subject: &Subject) -> Result<Vec<i32>> {
        let mut numbers: Vec<i32> = self.get(&subject.versions_path()).await?;
        numbers.sort_unstable();
        Ok(numbers)
    }

    /// Returns the version with the given number, even if it is soft-deleted, or else the latest live
    /// version.
    pub(crate) async fn version(&self, subject: &Subject, number: Option<i32>) -> Result<Version> {
        self.any_version(&subject.name, number).await
    }

    /// Like [`version`](Self::version), but without a permission check. It is meant for the references of a
    /// schema that the user may read.
    pub(super) async fn any_version(&self, subject: &str, number: Option<i32>) -> Result<Version> {
        let which = number.map_or("latest".into(), |number| format!("{number}?deleted=true"));
        let mut version = self.stored(&format!("/subjects/{}/versions/{which}", segment(subject))).await?;
        if version.at.subject.is_empty() {
            version.at.subject = subject.into();
        }
        Ok(version)
    }

    /// Fetches a stored schema, and rejects one with too many references or overlong names.
    async fn stored(&self, path: &str) -> Result<Version> {
        let body = self.send(path, None).await?;
        let version = Version { at: parse(&body)?, schema: parse(&body)? };
        let references = version.schema.references();
        let names = references.iter().flat_map(|it| [&it.name, &it.subject]);
        let names = names.chain([&version.at.subject]).chain(&version.at.guid).chain(&version.schema.format);
        let longest = names.map(String::len).max();
        if references.len() > MAX_REFERENCES || longest > Some(MAX_NAME) {
            return Err(malformed());
        }
        Ok(version)
    }

    /// Returns the schema of a record. `subject` selects the context of an id, as in the deserializers.
    pub(crate) async fn by_id(&self, id: SchemaId, subject: &str) -> Result<Version> {
        let readable_subject =
            if self.enforces_acls() { Some(self.find_version(id, subject).await?.subject) } else { None };
        let path = match id {
            SchemaId::Id(id) => url(
                &format!("/schemas/ids/{id}"),
                &[("subject", readable_subject.as_deref().unwrap_or(subject))],
            ),
            SchemaId::Guid(_) => format!("/schemas/guids/{}", id_text(id)),
        };
        let mut version = self.stored(&path).await?;
        // The subject is needed because references are resolved in its context.
        if let Some(readable_subject) = readable_subject {
            version.at.subject = readable_subject;
        } else if version.at.subject.is_empty() && !version.schema.references().is_empty() {
            version.at.subject = self.find_version(id, subject).await?.subject;
        }
        Ok(version)
    }

    /// Returns a version with this schema that the user may read, preferring one of `subject`.
    pub(crate) async fn find_version(&self, id: SchemaId, subject: &str) -> Result<SubjectVersion> {
        #[derive(Deserialize)]
        struct InContext {
            context: String,
            id: i32,
        }
        // A hidden schema must look like an unknown one.
        let unknown = || PageError::missing(format!("Schema {} not found.", id_text(id)));
        let hide = |error: PageError| if error.status == StatusCode::NOT_FOUND { unknown() } else { error };
        let ids_with_scopes = match id {
            SchemaId::Id(id) => vec![(id, subject.to_owned())],
            SchemaId::Guid(_) => {
                let path = format!("/schemas/guids/{}/ids", id_text(id));
                let all: Vec<InContext> = self.get(&path).await.map_err(hide)?;
                all.iter().take(MAX_CONTEXTS).map(|it| (it.id, format!(":{}:", it.context))).collect()
            }
        };
        for (id, scope) in ids_with_scopes {
            let path =
                url(&format!("/schemas/ids/{id}/versions"), &[("subject", &scope), ("deleted", "true")]);
            let mut uses: Vec<SubjectVersion> = self.get(&path).await.map_err(hide)?;
            uses.retain(|it| it.subject.len() <= MAX_NAME && self.may_read(&it.subject));
            if let Some(found) = uses.into_iter().max_by_key(|it| (it.subject == subject, it.version)) {
                return Ok(found);
            }
        }
        Err(unknown())
    }

    /// Returns the compatibility level that is in effect for a subject.
    pub(crate) async fn level(&self, subject: &Subject) -> Result<String> {
        #[derive(Deserialize)]
        struct Config {
            #[serde(rename = "compatibilityLevel")]
            level: String,
        }
        let path = format!("/config/{}?defaultToGlobal=true", segment(&subject.name));
        self.get(&path).await.map(|Config { level }| format!("{level:.40}"))
    }

    /// Checks that the user may read a draft's references. References that the latest version already has
    /// need no permission.
    async fn check_references(&self, subject: &Subject, draft: &SchemaDefinition) -> Result<()> {
        if !self.enforces_acls() || draft.references().is_empty() {
            return Ok(());
        }
        let latest = self.version(subject, None).await;
        let existing = latest.map_or_else(|_| Vec::new(), |it| it.schema.references_of(&it.at.subject));
        for new in draft.references_of(subject.target.as_ref().unwrap_or(&subject.name)) {
            if !existing.iter().any(|old| old.subject == new.subject && old.version == new.version) {
                self.authorize_subject(&new.subject).await?;
            }
        }
        Ok(())
    }

    /// Checks whether a schema is compatible with the subject, without changing anything.
    pub(crate) async fn check(
        &self,
        subject: &Subject,
        draft: &SchemaDefinition,
    ) -> Result<CompatibilityResult> {
        self.check_references(subject, draft).await?;
        let path = format!("/compatibility{}?verbose=true", subject.versions_path());
        parse(&self.check_item_count(self.send(&path, Some(draft.body())).await?)?)
    }

    /// Registers a schema, and returns its id.
    pub(crate) async fn register(&self, subject: &Subject, draft: &SchemaDefinition) -> Result<i32> {
        #[derive(Deserialize)]
        struct Registered {
            id: i32,
        }
        self.require_writing(subject)?;
        self.check_references(subject, draft).await?;
        let response = self.send(&subject.versions_path(), Some(draft.body())).await;
        response.and_then(|body| parse(&body)).map(|Registered { id }| id).map_err(|mut error| {
            if error.status.is_server_error() || error.status == StatusCode::PAYLOAD_TOO_LARGE {
                error.text += " The schema may or may not be registered.";
                audit_failure(self.request, &format!("Register a schema in {}", subject.name), &error);
            }
            error
        })
    }
}
