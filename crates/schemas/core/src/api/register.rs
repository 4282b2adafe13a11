//! Registers a schema, or imports it with its id and version (`POST /subjects/NAME/versions`). Nothing is
//! written here: the result is a response, or an [`Append`] that the caller writes to `_schemas`.
//!
//! 1. The schema in the request (the [`Draft`]) is compared with the subject's live versions. If one is
//!    equal, it is returned.
//! 2. Otherwise, `add` checks compatibility and chooses the version number and the id. In IMPORT mode,
//!    `import` takes the client's id instead, and checks that no other schema has or had it.
//! 3. `store` builds the records. For a new id it also raises the context's reservation in the cluster
//!    metadata, which is written first (see `state/reservations.rs`).

use std::sync::Arc;

use ottla_schema_format::Form;

use super::{
    RequestContext,
    draft::{Draft, invalid_schema},
    respond,
};
use crate::{
    Append, Decision, IdReservations, Response,
    config::{Config, IMPORT},
    content::{PROTOBUF, SchemaContent},
    json::Object,
    key::{Key, Kind, TENANT},
    response::{ApiResult, Code},
    subject::{self, DEFAULT_CONTEXT, MAX_CONTEXTS},
    version::Version,
};

/// Returns the next version number. A soft-deleted version still occupies its number.
fn next_number(versions: &[Arc<Version>]) -> ApiResult<i32> {
    let last = versions.last().map_or(0, |version| version.number.max(0));
    last.checked_add(1)
        .ok_or_else(|| Code::NotPermitted.with_message("The subject has no version number left."))
}

impl RequestContext<'_> {
    /// Handles `POST /subjects/NAME/versions`: returns the live version that already has this schema, or else
    /// adds or imports one, depending on the subject's mode.
    pub(super) fn register(
        &self,
        subject: &str,
        versions: &[Arc<Version>],
        reservations: &IdReservations,
    ) -> ApiResult<Decision> {
        let config = self.config(subject);
        let mut draft = self.draft(subject, versions, &config)?;
        let is_import_mode = self.mode(subject) == IMPORT;
        if is_import_mode && draft.id.is_some() {
            // An import copies a version unchanged, regardless of the config and of earlier versions.
            draft = self.draft(subject, &[], &Config::default())?;
        } else {
            draft.id = draft.id.filter(|id| *id > 0);
        }
        let count = if draft.must_be_latest && !is_import_mode { 1 } else { usize::MAX };
        let candidates = versions.iter().rev().filter(|it| !it.is_deleted).take(count).filter(|version| {
            draft.id.is_none_or(|id| id == version.id) && draft.version.is_none_or(|it| it == version.number)
        });
        // Registering an existing schema succeeds in every mode, because serializers do it whenever they
        // start.
        if let Some(existing) = self.find_equal_version(&draft, candidates.collect())? {
            return Ok(respond(existing.registration_response()));
        }
        if subject::is_context_or_global(subject) {
            return Code::InvalidSubject.fail("The subject's name is empty.");
        }
        subject::check_scope(subject)?;
        self.check_writable(subject)?;
        Ok(Decision::Append(match (is_import_mode, draft.id) {
            (false, None) => self.add(subject, versions, draft, &config, reservations)?,
            (true, Some(id)) => self.import(subject, versions, &draft, id, reservations)?,
            (false, Some(_)) => {
                return Code::NotPermitted.fail(format!(
                    "Subject '{subject}' accepts an 'id' only in IMPORT mode. Set that mode with PUT /mode."
                ));
            }
            (true, None) => {
                return Code::NotPermitted.fail(format!(
                    "Subject '{subject}' is in IMPORT mode, so a new version needs an 'id'. To end the \
                     import, set the mode READWRITE with PUT /mode."
                ));
            }
        }))
    }

    /// Checks the draft's compatibility, and stores it as the subject's next version.
    fn add(
        &self,
        subject: &str,
        versions: &[Arc<Version>],
        draft: Draft<'_>,
        config: &Config,
        reservations: &IdReservations,
    ) -> ApiResult<Append> {
        if config.validates_rules == Some(true) && draft.contract.rule_set.is_some() {
            return Code::NotPermitted
                .fail("This registry cannot validate rules. Set validateRules to false.");
        }
        let number = next_number(versions)?;
        if draft.version.is_some_and(|requested| requested != number) {
            let message =
                format!("The next version of '{subject}' is {number}. Only IMPORT mode takes another.");
            return Code::InvalidSchema.fail(message);
        }
        let sent = &draft.sent;
        self.check_live(draft.context, &sent.references).map_err(invalid_schema)?;
        let comparison = self.compare(&draft, versions, config)?;
        if !comparison.problems.is_empty() {
            return Code::Incompatible.fail(format!(
                "The schema is incompatible with an earlier schema of '{subject}' under {}. {}",
                config.level(),
                comparison.problems.join(" ")
            ));
        }
        let mut contract = draft.contract.with_canonical_rules();
        if sent.contract.metadata.is_none() {
            // The inherited metadata may have the number of the previous version.
            contract = contract.without_version();
        }
        let text = self.print_draft(&draft)?;
        let content = Arc::new(SchemaContent::new(&sent.format, text, sent.references.to_vec(), contract));
        let context = draft.context;
        if content != *sent {
            // Printing and inherited metadata can take a schema beyond the limits of parsing. The draft is
            // dropped first, so that only one of the two parsed schemas is in memory.
            drop(draft);
            self.work.reset();
            self.parse_new(context, &content)?;
        }
        let id = self.id_for(context, &content, reservations)?;
        let mut append = self.store(&Version::new(subject, number, id, content), false, reservations)?;
        let named = |warning| format!("Subject {subject:?}, version {number}. {warning}");
        append.warnings = comparison.warnings.iter().map(named).collect();
        Ok(append)
    }

    /// Returns the id that this schema already has in its context, or else a new one.
    fn id_for(
        &self,
        context: &str,
        content: &SchemaContent,
        reservations: &IdReservations,
    ) -> ApiResult<i32> {
        let state = self.registry.state();
        let existing_id = state.versions.ids(content.guid, context).find(|id| {
            state.versions.versions_with_id(context, *id).next().is_some_and(|it| *it.content == *content)
        });
        existing_id.or_else(|| state.next_id(reservations, context)).ok_or_else(|| {
            Code::NotPermitted
                .with_message(format!("The context '{context}' has no id left. Use another one."))
        })
    }

    /// Stores the draft under the id that the client has chosen, without a compatibility check. Fails if that
    /// id belongs to another schema. Without `force`, also fails if this registry may have assigned it.
    /// An id that came from an import can be imported again, because its source defines what it means.
    fn import(
        &self,
        subject: &str,
        versions: &[Arc<Version>],
        draft: &Draft<'_>,
        id: i32,
        reservations: &IdReservations,
    ) -> ApiResult<Append> {
        self.require_cluster()?;
        let number = draft.version.map_or_else(|| next_number(versions), Ok)?;
        if versions.iter().any(|version| version.number == number && version.id != id) {
            return Code::NotPermitted.fail(format!(
                "Version {number} of subject '{subject}' has another id. Leave out 'version' to add the \
                 schema as the next version."
            ));
        }
        let holder = self.registry.state().versions.versions_with_id(draft.context, id).next().cloned();
        let assigned = self.registry.state().reservation(reservations, draft.context).assigned;
        let may_be_reused = holder.is_none() && (1..=assigned).contains(&id);
        let content = match &holder {
            Some(holder) if self.find_equal_version(draft, vec![holder])?.is_some() => holder.content.clone(),
            Some(_) => return Code::NotPermitted.fail(format!("The id {id} belongs to another schema.")),
            None if may_be_reused && !self.query.force => {
                return Code::NotPermitted.fail(format!(
                    "A deleted or lost schema may have had the id {id}, and old records would get the wrong \
                     schema. If no record has this id for another schema, add ?force=true to the URL."
                ));
            }
            None => self.imported_content(draft)?,
        };
        let mut append = self.store(&Version::new(subject, number, id, content), true, reservations)?;
        if may_be_reused {
            append.audit.push_str(" by force, although a deleted or lost schema may have had this id");
        }
        if let Err(error) = self.parse_draft(draft) {
            append.warnings.push(format!("The schema cannot be parsed: {:?}", error.message()));
        }
        Ok(append)
    }

    /// Returns the content to store for an import. The text is kept as it was sent if possible, even if it
    /// cannot be parsed, because existing records may carry the GUID that is computed from it.
    fn imported_content(&self, draft: &Draft<'_>) -> ApiResult<Arc<SchemaContent>> {
        let sent = &draft.sent;
        // A base64-encoded descriptor is converted to `.proto` text.
        let is_descriptor = sent.format == PROTOBUF && !sent.text.contains([';', '{']);
        if draft.form == Form::Stored && !is_descriptor {
            return Ok(sent.clone());
        }
        let text = self.print_draft(draft)?;
        Ok(Arc::new(SchemaContent::new(&sent.format, text, sent.references.to_vec(), sent.contract.clone())))
    }

    /// Returns the append that stores a version, and that reserves its id if necessary.
    fn store(&self, version: &Version, is_import: bool, reservations: &IdReservations) -> ApiResult<Append> {
        let Version { subject, number, id, .. } = version;
        let context = version.context();
        let mut records = Vec::new();
        let state = self.registry.state();
        let is_new = context != DEFAULT_CONTEXT && state.versions.context(context).is_none();
        let reserved_contexts = reservations.contexts().into_iter().filter(|it| *it != context).count();
        if is_new && state.versions.contexts().len().max(reserved_contexts) >= MAX_CONTEXTS {
            return Code::NotPermitted
                .fail(format!("The registry has {MAX_CONTEXTS} contexts. Use one of them."));
        }
        let new_id = (!is_import && state.is_free(context, *id)).then(|| (context.to_owned(), *id));
        let reservations = Vec::from_iter(state.reserve(reservations, context, *id, new_id.is_some()));
        if context != DEFAULT_CONTEXT && state.value(Kind::Context, context).is_none() {
            let value = Object::new().text("tenant", TENANT).text("context", context);
            records.push(Key::new(Kind::Context, context).record(value.end()));
        }
        drop(state);
        records.push(version.record(false));
        self.check_capacity(&records)?;
        let verb = if is_import { "import" } else { "register" };
        let audit = format!("{verb} version {number} of subject {subject:?} with id {id}");
        let append = self.append(records, Some(Response::ok(version.registration_response())), audit)?;
        Ok(Append { reservations, new_id, ..append })
    }
}
