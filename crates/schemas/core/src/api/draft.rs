//! Reads the schema in a request (a *draft*), and searches a subject's stored versions for an equal one.
//! Registrations, lookups and compatibility checks all begin with a draft, and the first two use the search.
//!
//! Equal schemas can differ in their text, and parsing every version is expensive. Among the versions with
//! the same type, references and *contract* (metadata and rule set), the search therefore tries in order:
//!
//! 1. The text as it was sent, unless the request asks for normalization.
//! 2. The text that results from parsing the draft and printing it as Ottla would store it.
//! 3. The versions that print to that same text. Each version caches hashes of its printed forms
//!    (*fingerprints*), so that later searches parse it only if the hash matches.

use std::{
    cell::OnceCell,
    hash::{DefaultHasher, Hasher as _},
    sync::Arc,
};

use ottla_schema_format::{Form, Invalid, limits::MAX_SCHEMA_BYTES};

use super::{RequestContext, versions::visible};
use crate::{
    Response,
    config::Config,
    content::{AVRO, FORMATS, Reference, SchemaContent},
    contract::Contract,
    parsed::ParsedSchema,
    request::ResponseFormat,
    response::{ApiResult, Code},
    subject,
    version::{Fingerprints, Version},
};

/// A draft and its references may be at most `max_state_bytes` divided by this number. A larger one is
/// rejected, because parsing can allocate about 100 times the size of the text, outside the memory budget.
const SOURCES_PER_STATE: usize = 32;
/// The size in bytes of a draft and its references that every node accepts, however little memory it has.
const MIN_SOURCE_LIMIT: usize = 128 << 10;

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
    parsed: OnceCell<ParsedSchema>,
}

pub(super) fn invalid_schema(reason: Invalid) -> Response {
    Code::InvalidSchema.with_message(&format!("Invalid schema. {reason}"))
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

fn fingerprint(text: &str) -> u32 {
    let mut hasher = DefaultHasher::new();
    hasher.write(text.as_bytes());
    hasher.finish() as u32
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
            return Err(
                Code::TooLarge.with_message("The schema is larger than 1 MiB. Split it with references.")
            );
        }
        self.resolve_reference_versions(context, &mut references).map_err(invalid_schema)?;
        let normalizes = self.query.normalize || config.normalize == Some(true);
        if normalizes {
            references.sort();
        }
        let inherited =
            latest.map_or_else(|| sent_contract.clone(), |latest| sent_contract.or(&latest.contract));
        Ok(Draft {
            context,
            contract: config.defaults.overridden_by(&inherited).overridden_by(&config.overrides),
            sent: Arc::new(SchemaContent::new(format, text, references, sent_contract)),
            form: if normalizes { Form::Normalized } else { Form::Stored },
            id: members.take("id").map_err(invalid)?.filter(|id| *id >= 0),
            version: members.take("version").map_err(invalid)?.filter(|version| *version > 0),
            parsed: OnceCell::new(),
        })
    }

    /// Parses a draft at most once. The result is not put into the shared cache, so that requests cannot
    /// evict stored schemas from it.
    pub(super) fn parse_draft<'d>(&self, draft: &'d Draft<'_>) -> ApiResult<&'d ParsedSchema> {
        if let Some(parsed) = draft.parsed.get() {
            return Ok(parsed);
        }
        let source = self.source(draft.context, &draft.sent).map_err(invalid_schema)?;
        let max = MIN_SOURCE_LIMIT.max(self.registry.settings.max_state_bytes / SOURCES_PER_STATE);
        if source.bytes() > max {
            return Err(Code::TooLarge.with_message(&format!(
                "The schema and its references exceed this node's limit of {max} bytes. Make them smaller, \
                 or give the node more memory."
            )));
        }
        let parsed = source.parse().map_err(|reason| invalid_schema(with_hint(reason, &draft.sent)))?;
        Ok(draft.parsed.get_or_init(|| parsed))
    }

    /// Handles `POST /subjects/NAME`: returns the version that has the schema in the request, preferring a
    /// live one.
    pub(super) fn look_up(&self, subject: &str, versions: &[Arc<Version>]) -> ApiResult<String> {
        let mut candidates = visible(subject, versions, self.query.deleted)?;
        candidates.sort_by_key(|version| version.is_deleted);
        let draft = self.draft(subject, versions, &self.config(subject))?;
        let found = self.find_equal_version(&draft, candidates)?;
        let not_found =
            || Code::SchemaNotFound.with_message(&format!("Schema not found in subject '{subject}'."));
        Ok(self.render(found.ok_or_else(not_found)?, ResponseFormat::Object))
    }

    /// Returns the first candidate that has the same schema as the draft.
    ///
    /// A stored text may have been formatted by another registry implementation. If no text matches exactly,
    /// the candidates are therefore parsed, printed in our own format, and compared in that form.
    pub(super) fn find_equal_version<'v>(
        &self,
        draft: &Draft<'_>,
        mut candidates: Vec<&'v Arc<Version>>,
    ) -> ApiResult<Option<&'v Arc<Version>>> {
        let sent = &draft.sent;
        let references = sorted(&sent.references);
        candidates.retain(|version| {
            let content = &version.content;
            content.format == sent.format
                && (content.contract == sent.contract || content.contract == draft.contract)
                && content.references.len() == references.len()
                && sorted(&content.references) == references
        });
        // Prefer a version with the contract that was sent to one with the inherited and merged contract.
        candidates.sort_by_key(|version| version.content.contract != sent.contract);
        let with_text =
            |text: &str| candidates.iter().copied().find(|version| *version.content.text == *text);
        // An exact match of the text finds even a schema that we cannot parse.
        if let (Form::Stored, Some(found)) = (draft.form, with_text(&sent.text)) {
            return Ok(Some(found));
        }
        let printed = self.parse_draft(draft)?.print(draft.form);
        if let Some(found) = with_text(&printed) {
            return Ok(Some(found));
        }
        let draft_fingerprint = fingerprint(&printed);
        for version in candidates {
            let Some(fingerprints) = self.fingerprints(version)? else { continue };
            let version_fingerprint =
                if draft.form == Form::Stored { fingerprints.stored } else { fingerprints.normalized };
            if version_fingerprint == draft_fingerprint
                && self.parse_in_search(version)?.is_some_and(|it| it.print(draft.form) == printed)
            {
                return Ok(Some(version));
            }
        }
        Ok(None)
    }

    /// Returns the hashes of a version's printed forms, computing them on first use. `None` if the version
    /// cannot be parsed.
    fn fingerprints(&self, version: &Version) -> ApiResult<Option<Fingerprints>> {
        if let Some(cached) = version.fingerprints.get() {
            return Ok(*cached);
        }
        let fingerprints = self.parse_in_search(version)?.map(|parsed| Fingerprints {
            stored: fingerprint(&parsed.print(Form::Stored)),
            normalized: fingerprint(&parsed.print(Form::Normalized)),
        });
        // Do not cache a failure that may be due to a missing reference, which could still be imported.
        if fingerprints.is_some() || version.content.references.is_empty() {
            version.fingerprints.get_or_init(|| fingerprints);
        }
        Ok(fingerprints)
    }

    /// Parses a candidate, or returns `None` if it cannot be parsed. Fails when the work limit is reached;
    /// because fingerprints are cached, a retry resumes where the search stopped.
    fn parse_in_search(&self, version: &Version) -> ApiResult<Option<Arc<ParsedSchema>>> {
        let parsed = self.parse(version).ok();
        if self.work.is_exhausted() {
            return Err(
                Code::Timeout.with_message("The subject has too many versions for one search. Try again.")
            );
        }
        Ok(parsed)
    }
}
