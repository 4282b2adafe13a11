//! Registers a schema, or imports it with its id and version (`POST /subjects/NAME/versions`). Nothing is
//! written here: the result is a response, or an [`Append`] that the caller writes to `_schemas`.
//!
//! 1. The schema in the request (the [`Draft`]) is compared with the subject's live versions. If one is
//!    equal, it is returned.
//! 2. Otherwise, `add` checks compatibility and chooses the version number and the id. In IMPORT mode,
//!    `import` takes the client's id instead, and checks that no other schema has or had it.
//! 3. `store` builds the records. For a new id it adds a [reservation], an entry in the
//!    cluster metadata that is written first, so that a loss of the record can be detected.
//!
//! An id that is reserved but missing from the topic may be known to a client, so it must not go to another
//! schema. In that case, step 3 instead returns an *id marker*, a record that retires all unused ids up to
//! its own, and the caller runs the request again after writing it.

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
    reservation,
    response::{ApiResult, Code},
    subject::{self, DEFAULT_CONTEXT, MAX_CONTEXTS},
    version::Version,
};

fn not_permitted(message: &str) -> Response {
    Code::NotPermitted.with_message(message)
}

/// Returns the next version number. A soft-deleted version still occupies its number.
fn next_number(versions: &[Arc<Version>]) -> ApiResult<i32> {
    let last = versions.last().map_or(0, |version| version.number.max(0));
    last.checked_add(1).ok_or_else(|| not_permitted("The subject has no version number left."))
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
        let candidates = versions.iter().rev().filter(|version| {
            !version.is_deleted
                && draft.id.is_none_or(|id| id == version.id)
                && draft.version.is_none_or(|number| number == version.number)
        });
        // Registering an existing schema succeeds in every mode, because serializers do it whenever they
        // start.
        if let Some(existing) = self.find_equal_version(&draft, candidates.collect())? {
            return Ok(respond(existing.registration_response()));
        }
        if subject::is_context_or_global(subject) {
            return Err(Code::InvalidSubject.with_message("The subject's name is empty."));
        }
        subject::check_scope(subject)?;
        self.check_writable(subject)?;
        Ok(Decision::Append(match (is_import_mode, draft.id) {
            (false, None) => self.add(subject, versions, &draft, &config, reservations)?,
            (true, Some(id)) => self.import(subject, versions, &draft, id, reservations)?,
            (false, Some(_)) => {
                return Err(not_permitted(&format!(
                    "Subject '{subject}' takes an 'id' only in IMPORT mode. Set that with PUT /mode."
                )));
            }
            (true, None) => {
                return Err(not_permitted(&format!(
                    "Subject '{subject}' is in IMPORT mode, which needs an 'id'."
                )));
            }
        }))
    }

    /// Checks the draft's compatibility, and stores it as the subject's next version.
    fn add(
        &self,
        subject: &str,
        versions: &[Arc<Version>],
        draft: &Draft<'_>,
        config: &Config,
        reservations: &IdReservations,
    ) -> ApiResult<Append> {
        if let Some(check) = config.unsupported_check() {
            return Err(not_permitted(&format!(
                "The config of subject '{subject}' has the check '{check}', which this registry lacks. \
                 Set it to false."
            )));
        }
        let number = next_number(versions)?;
        if draft.version.is_some_and(|requested| requested != number) {
            let message =
                format!("The next version of '{subject}' is {number}. Only IMPORT mode takes another.");
            return Err(Code::InvalidSchema.with_message(&message));
        }
        let sent = &draft.sent;
        self.check_live(draft.context, &sent.references).map_err(invalid_schema)?;
        let comparison = self.compare(draft, versions, config)?;
        if !comparison.problems.is_empty() {
            return Err(Code::Incompatible.with_message(&format!(
                "The schema is incompatible with an earlier schema of '{subject}' under {}. {}",
                config.level(),
                comparison.problems.join(" ")
            )));
        }
        let text = self.parse_draft(draft)?.print(draft.form);
        let content =
            SchemaContent::new(&sent.format, text, sent.references.to_vec(), draft.contract.clone());
        let id = self.id_for(draft.context, &content, reservations)?;
        let mut append =
            self.store(&Version::new(subject, number, id, Arc::new(content)), "register", reservations)?;
        if append.response.is_some() {
            let named = |warning| format!("Subject {subject:?}, version {number}. {warning}");
            append.warnings = comparison.warnings.iter().map(named).collect();
        }
        Ok(append)
    }

    /// Returns the id that this schema already has, or has reserved, in its context. Otherwise returns the
    /// next free id.
    fn id_for(
        &self,
        context: &str,
        content: &SchemaContent,
        reservations: &IdReservations,
    ) -> ApiResult<i32> {
        let state = self.registry.state();
        let mut ids =
            state.versions.ids_with_guid(content.guid).filter(|entry| **entry.0 == *context).map(|it| it.1);
        let existing_id = ids.find(|id| {
            state.versions.versions_with_id(context, *id).next().is_some_and(|it| *it.content == *content)
        });
        let existing_id = existing_id.or_else(|| state.reserved_id(reservations, context, content));
        existing_id.or_else(|| state.versions.highest_id(context).checked_add(1)).ok_or_else(|| {
            not_permitted(&format!("The context '{context}' has no id left. Use another one."))
        })
    }

    /// Stores the draft under the id that the client has chosen, without a compatibility check. Fails if that
    /// id belongs to another schema, or may have in the past.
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
            return Err(not_permitted(&format!(
                "Version {number} of subject '{subject}' has another id. Delete it permanently first."
            )));
        }
        let holder = self.registry.state().versions.versions_with_id(draft.context, id).next().cloned();
        let content = match &holder {
            Some(holder) if self.find_equal_version(draft, vec![holder])?.is_some() => holder.content.clone(),
            Some(_) => return Err(not_permitted(&format!("The id {id} belongs to another schema."))),
            None if self.registry.state().versions.may_be_retired(draft.context, id) => {
                return Err(not_permitted(&format!(
                    "A deleted or lost schema may have had the id {id}, and old records would get the wrong \
                     schema. Import into another context."
                )));
            }
            None => self.imported_content(draft)?,
        };
        let append = self.store(&Version::new(subject, number, id, content), "import", reservations)?;
        let Some(awaited) = append.awaited_id else { return Ok(append) };
        // The last reserved id is missing from the topic, so `append` is an id marker that skips it. The
        // marker would rule out importing any lower id, which would make it impossible to finish a migration.
        // Keep only the wait for the missing record, and refuse this import if the record does not arrive.
        let refusal = not_permitted(&format!(
            "The schema with the id {awaited} is missing, because its write has failed or is lost. Send that \
             schema again first. To abandon it, register a new schema in this context without IMPORT mode."
        ));
        Ok(Append { records: Vec::new(), warnings: Vec::new(), response: Some(refusal), ..append })
    }

    /// Returns the content to store for an import. The text is kept as it was sent if possible, because
    /// existing records may carry the GUID that is computed from it.
    fn imported_content(&self, draft: &Draft<'_>) -> ApiResult<Arc<SchemaContent>> {
        let parsed = self.parse_draft(draft)?;
        let sent = &draft.sent;
        // A base64-encoded descriptor is converted to `.proto` text.
        let is_descriptor = sent.format == PROTOBUF && !sent.text.contains([';', '{']);
        if draft.form == Form::Stored && !is_descriptor {
            return Ok(sent.clone());
        }
        let text = parsed.print(draft.form);
        Ok(Arc::new(SchemaContent::new(&sent.format, text, sent.references.to_vec(), sent.contract.clone())))
    }

    /// Returns the append that stores a version. If the topic is missing reserved ids, returns the append
    /// that skips them instead.
    fn store(&self, version: &Version, verb: &str, reservations: &IdReservations) -> ApiResult<Append> {
        let Version { subject, number, id, .. } = version;
        let context = version.context();
        let mut records = Vec::new();
        let state = self.registry.state();
        let is_new = context != DEFAULT_CONTEXT && state.versions.context(context).is_none();
        let reserved_contexts = reservation::contexts(reservations).filter(|other| *other != context).count();
        if is_new && state.versions.contexts().len().max(reserved_contexts) >= MAX_CONTEXTS {
            return Err(not_permitted(&format!(
                "The registry has {MAX_CONTEXTS} contexts. Use one of them."
            )));
        }
        let reservation_write = match state.reserve(reservations, context, *id, &version.content) {
            Ok(new) => new.map(|new| reservation::write(reservations, context, new)).transpose()?,
            Err(skip) => return Ok(*skip),
        };
        if context != DEFAULT_CONTEXT && state.value(Kind::Context, context).is_none() {
            let value = Object::new().text("tenant", TENANT).text("context", context);
            records.push(Key::new(Kind::Context, context).record(value.end()));
        }
        drop(state);
        records.push(version.record(false));
        self.check_capacity(&records)?;
        let audit = format!("{verb} version {number} of subject {subject:?} with id {id}");
        let append = self.append(records, Some(Response::ok(version.registration_response())), audit)?;
        Ok(Append { reservations: Vec::from_iter(reservation_write), ..append })
    }
}
