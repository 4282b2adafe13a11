//! Reads the schema in a request (a *draft*), and searches a subject's stored versions for an equal one.
//! Registrations, lookups and compatibility checks all begin with a draft, and the first two use the search.
//!
//! Equal schemas can differ in their text, and parsing every version is expensive. The search therefore tries
//! in order (ADR 0087):
//!
//! 1. The text as it was sent, unless the request asks for normalization.
//! 2. The text that results from parsing the draft and printing it as Ottla would store it.
//! 3. The meaning. Each version caches a key of its meaning, so that only the first search parses it.
//!
//! The first two steps need the same references and the same *contract* (metadata and rule set).

use std::{cell::OnceCell, sync::Arc};

use ottla_schema_format::{Form, Invalid, limits::MAX_SCHEMA_BYTES};
use sha2::{Digest as _, Sha256};

use super::{RequestContext, versions::visible};
use crate::{
    Response,
    config::Config,
    content::{AVRO, FORMATS, Reference, SchemaContent},
    contract::{Contract, VERSION_PROPERTY},
    parsed::ParsedSchema,
    request::ResponseFormat,
    response::{ApiResult, Code},
    subject,
    version::{MeaningKey, Version},
};

/// Explains the one case in which a client does not find the file that it was generated from.
const SHIFTED_HINT: &str = " It has a nested message after a map, so its message indexes differ from those \
                            of a text with `map`. Register the schema as this client sends it.";
/// Serializers name the subject of an import after its path, so they miss a version that uses another name.
const REFERENCES_HINT: &str = " A version matches only if it references the same subjects and versions.";

/// The schema in a request.
pub(super) struct Draft<'a> {
    pub(super) context: &'a str,
    /// The schema as it was sent, except that references to the latest version are resolved to a number.
    pub(super) sent: Arc<SchemaContent>,
    /// The metadata and rule set that a new version would get: those sent, or else those of the latest
    /// version, merged with the config's defaults and overrides.
    pub(super) contract: Contract,
    /// The form in which the schema is stored and compared.
    pub(super) form: Form,
    pub(super) id: Option<i32>,
    pub(super) version: Option<i32>,
    /// True for `"version": -1`, which asks for a new version unless the latest one has this schema.
    pub(super) must_be_latest: bool,
    parsed: OnceCell<ParsedSchema>,
}

pub(super) fn invalid_schema(reason: Invalid) -> Response {
    Code::InvalidSchema.with_message(format!("Invalid schema. {reason}"))
}

/// Adds a hint if the sender has probably left `schemaType` out by mistake.
fn with_hint(reason: Invalid, sent: &SchemaContent) -> Invalid {
    let has_other_format = ["syntax", "message ", r#""object""#].iter().any(|word| sent.text.contains(word));
    match sent.format == AVRO && has_other_format {
        true => {
            Invalid(format!("{reason} It was read as Avro. Otherwise set schemaType to PROTOBUF or JSON."))
        }
        false => reason,
    }
}

fn sorted(references: &[Reference]) -> Vec<&Reference> {
    let mut sorted = Vec::from_iter(references);
    sorted.sort();
    sorted
}

fn meaning_key(meaning: &str, contract: &Contract) -> MeaningKey {
    let contract = contract.with_canonical_rules().without_version();
    let hash = Sha256::new().chain_update(format!("{contract:?}")).chain_update(meaning).finalize();
    std::array::from_fn(|index| hash[index])
}

impl RequestContext<'_> {
    /// Reads the body of a request. If it has only metadata or a rule set, the schema is taken from the
    /// latest version.
    pub(super) fn draft<'s>(
        &self,
        subject: &'s str,
        versions: &[Arc<Version>],
        config: &Config,
    ) -> ApiResult<Draft<'s>> {
        let invalid = |reason: String| invalid_schema(Invalid(reason));
        let context = subject::context_of(subject);
        let latest = versions.iter().rfind(|version| !version.is_deleted).map(|version| &version.content);
        let mut members = self.body_members()?;
        let sent_contract = Contract::from_request(&mut members, "metadata", "ruleSet")?;
        let mut format = members.take::<String>("schemaType").map_err(invalid)?.unwrap_or_default();
        let mut text = members.take::<String>("schema").map_err(invalid)?.unwrap_or_default();
        let mut references: Vec<Reference> = members.take("references").map_err(invalid)?.unwrap_or_default();
        if text.trim().is_empty() {
            let (Some(latest), false) = (latest, sent_contract == Contract::default()) else {
                return Err(invalid("The field 'schema' is empty.".into()));
            };
            format = latest.format.to_string();
            text = latest.text.to_string();
            references = latest.references.to_vec();
        }
        let format = if format.is_empty() { AVRO } else { &format };
        if !FORMATS.contains(&format) {
            return Err(invalid(format!(
                "The schemaType '{format:.40}' is not one of {}.",
                FORMATS.join(", ")
            )));
        }
        if text.len() > MAX_SCHEMA_BYTES {
            return Code::TooLarge.fail("The schema is larger than 1 MiB. Split it with references.");
        }
        self.resolve_reference_versions(context, &mut references).map_err(invalid_schema)?;
        let normalizes = self.query.normalize || config.normalize == Some(true);
        if normalizes {
            references.sort();
        }
        let version = members.take("version").map_err(invalid)?;
        // Tags can mark fields for encryption, so they must not be dropped.
        let propagates_tags = members.take("propagateSchemaTags").map_err(invalid)? == Some(true);
        if propagates_tags || members.names_with_values().any(|name| name.starts_with("schemaTagsTo")) {
            return Err(invalid("This registry cannot change tags. Write them into the schema.".into()));
        }
        let inherited =
            latest.map_or_else(|| sent_contract.clone(), |latest| sent_contract.or(&latest.contract));
        Ok(Draft {
            context,
            contract: config.defaults.overridden_by(&inherited).overridden_by(&config.overrides),
            sent: Arc::new(SchemaContent::new(format, text, references, sent_contract)),
            form: if normalizes { Form::Normalized } else { Form::Stored },
            id: members.take("id").map_err(invalid)?.filter(|id| *id >= 0),
            version: version.filter(|version| *version > 0),
            must_be_latest: version == Some(-1),
            parsed: OnceCell::new(),
        })
    }

    /// Parses a draft at most once.
    pub(super) fn parse_draft<'d>(&self, draft: &'d Draft<'_>) -> ApiResult<&'d ParsedSchema> {
        if let Some(parsed) = draft.parsed.get() {
            return Ok(parsed);
        }
        let parsed = self.parse_new(draft.context, &draft.sent)?;
        Ok(draft.parsed.get_or_init(|| parsed))
    }

    /// Parses a schema that is not stored. The result is not put into the shared cache, so that requests
    /// cannot evict stored schemas from it.
    pub(super) fn parse_new(&self, context: &str, content: &Arc<SchemaContent>) -> ApiResult<ParsedSchema> {
        let source = self.source(context, content).map_err(invalid_schema)?;
        let limit = &self.registry.cache.limit;
        limit.check_size(&source).map_err(|reason| Code::TooLarge.with_message(reason.0))?;
        limit.parse(&source, &self.parse_permit).map_err(|reason| invalid_schema(with_hint(reason, content)))
    }

    /// Handles `POST /subjects/NAME`: returns the version that has the schema in the request, preferring a
    /// live one.
    pub(super) fn look_up(&self, subject: &str, versions: &[Arc<Version>]) -> ApiResult<String> {
        let mut candidates = visible(subject, versions, self.query.deleted)?;
        candidates.sort_by_key(|version| version.is_deleted);
        let draft = self.draft(subject, versions, &self.config(subject))?;
        let found = self.find_equal_version(&draft, candidates)?;
        let is_shifted = draft.parsed.get().is_some_and(|it| it.has_shifted_indexes(self.query.normalize));
        let hint = if draft.sent.references.is_empty() { "" } else { REFERENCES_HINT };
        let hint = if is_shifted { SHIFTED_HINT } else { hint };
        let not_found =
            || Code::SchemaNotFound.with_message(format!("Schema not found in subject '{subject}'.{hint}"));
        Ok(self.render(found.ok_or_else(not_found)?, ResponseFormat::Object))
    }

    /// Returns the text to store for a draft. It is not normalized if that could make the sender's records
    /// select another Protobuf message.
    pub(super) fn print_draft(&self, draft: &Draft<'_>) -> ApiResult<String> {
        let parsed = self.parse_draft(draft)?;
        let is_shifted = parsed.has_shifted_indexes(self.query.normalize);
        Ok(parsed.print(if is_shifted { Form::Stored } else { draft.form }))
    }

    /// Returns the candidate that has the same schema as the draft. Of several, it prefers the one that
    /// resembles the draft most, and then the first.
    pub(super) fn find_equal_version<'v>(
        &self,
        draft: &Draft<'_>,
        mut candidates: Vec<&'v Arc<Version>>,
    ) -> ApiResult<Option<&'v Arc<Version>>> {
        let sent = &draft.sent;
        let references = sorted(&sent.references);
        let has_references = |it: &SchemaContent| {
            it.references.len() == references.len() && sorted(&it.references) == references
        };
        // The schema of a generated Avro class defines the referenced types in place.
        let may_inline = sent.format == AVRO && references.is_empty();
        candidates
            .retain(|it| it.content.format == sent.format && (may_inline || has_references(&it.content)));
        // Prefer the contract that was sent to the inherited and merged one, and both to an equivalent one.
        let contracts = [&sent.contract, &draft.contract];
        let rank =
            |it: &SchemaContent| contracts.iter().position(|one| **one == it.contract && has_references(it));
        candidates.sort_by_cached_key(|version| rank(&version.content).unwrap_or(usize::MAX));
        let with_text = |text: &str| {
            candidates.iter().copied().find(|it| *it.content.text == *text && rank(&it.content).is_some())
        };
        // An exact match of the text finds even a schema that we cannot parse.
        if let (Form::Stored, Some(found)) = (draft.form, with_text(&sent.text)) {
            return Ok(Some(found));
        }
        let printed = match self.print_draft(draft) {
            // An import need not be parsable, because another registry may have accepted it.
            Err(_) if draft.id.is_some() => return Ok(None),
            printed => printed?,
        };
        if let Some(found) = with_text(&printed) {
            return Ok(Some(found));
        }
        // A draft that names a version in its metadata does not mean any other version.
        if let Some(number) = sent.contract.properties().remove(VERSION_PROPERTY) {
            let number = number.as_str().and_then(|number| number.parse().ok());
            let metadata = &sent.contract.metadata;
            candidates.retain(|it| number == Some(it.number) || it.content.contract.metadata == *metadata);
        }
        for meaning in self.parse_draft(draft)?.meanings(self.query.normalize) {
            let keys = contracts.map(|contract| Some(meaning_key(&meaning, contract)));
            let mut first = None;
            for &version in &candidates {
                let key = self.meaning_of(version);
                if first.is_some() && self.work.is_exhausted() {
                    break;
                }
                if keys.contains(&key?) {
                    // Another registry may have stored several spellings. Prefer the client's own.
                    if self.parse(version).is_ok_and(|parsed| parsed.print(draft.form) == printed) {
                        return Ok(Some(version));
                    }
                    first = first.or(Some(version));
                }
            }
            if first.is_some() {
                return Ok(first);
            }
        }
        Ok(None)
    }

    /// Returns the key of a version's meaning, or `None` if it cannot be parsed. Fails when the work limit is
    /// reached; because the keys are cached, a retry resumes where the search stopped.
    fn meaning_of(&self, version: &Version) -> ApiResult<Option<MeaningKey>> {
        if let Some(cached) = version.meaning.get() {
            return Ok(*cached);
        }
        let parsed = self.parse(version).ok();
        if self.work.is_exhausted() {
            return Code::Timeout.fail("The subject has too many versions for one search. Try again.");
        }
        let key = parsed.map(|parsed| meaning_key(&parsed.meanings(false)[0], &version.content.contract));
        // Do not cache a failure that may be due to a missing reference, which could still be imported.
        if key.is_some() || version.content.references.is_empty() {
            version.meaning.get_or_init(|| key);
        }
        Ok(key)
    }
}
