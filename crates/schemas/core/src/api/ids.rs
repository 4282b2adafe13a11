//! Looks up schemas by id and by GUID, as deserializers do. A schema that the user may not read is reported
//! as not found.
//!
//! An id is unique only within a *context*, a namespace of subjects, which the query parameter `subject`
//! selects. Several versions of different subjects can share an id, and the user needs permission for only
//! one of them.
//!
//! A lookup first tries the *fast path*, which answers from this node's copy of `_schemas` as it is, with a
//! small, bounded amount of work. It never reports an error, because the copy may be stale. If it has no
//! answer, the node catches up with the topic and takes the *slow path* (`schema`), which searches all
//! versions and can convert the schema to another format.

use std::sync::Arc;

use ottla_schema_format::envelope::SchemaId;

use super::RequestContext;
use crate::{
    Registry, Request, Response,
    content::Guid,
    json::{Object, array, quoted},
    request::{ResponseFormat, Route},
    response::{ApiResult, Code},
    state::State,
    subject::{self, DEFAULT_CONTEXT},
    version::Version,
};

/// Maximum number of versions that the fast path tries in search of one that the user may read. If it finds
/// none, the lookup takes the slow path.
const MAX_FAST_PATH_VERSIONS: usize = 8;
/// Maximum size in bytes of a schema that is served on the fast path.
const MAX_FAST_PATH_BYTES: usize = 64 << 10;

fn not_found(name: SchemaId) -> Response {
    Code::SchemaNotFound.with_message(format!("Schema {name} not found."))
}

/// Returns the version of `subject` that has this id, preferring one that is not soft-deleted.
fn version_of_subject_with_id(state: &State, subject: &str, id: i32) -> Option<Arc<Version>> {
    let versions = state.versions.context(subject::context_of(subject))?.versions_with_id(id, subject);
    let own = versions.take_while(|version| *version.subject == *subject).take(MAX_FAST_PATH_VERSIONS);
    own.min_by_key(|version| version.is_deleted).cloned()
}

/// True if a lookup by id with this subject also searches the other contexts.
fn searches_all_contexts(subject: &str) -> bool {
    matches!(subject::split(subject), (DEFAULT_CONTEXT, name) if !name.is_empty())
}

/// Returns the version of `subject` that has this id, or else those of its namesakes in other contexts.
fn versions_of_name_with_id(state: &State, subject: &str, id: i32) -> Vec<Arc<Version>> {
    let mut own = Vec::from_iter(version_of_subject_with_id(state, subject, id));
    if own.is_empty() && searches_all_contexts(subject) {
        let namesakes = state.versions.contexts().keys().map(|context| subject::join(context, subject));
        own.extend(namesakes.filter_map(|namesake| version_of_subject_with_id(state, &namesake, id)));
    }
    own
}

/// Returns at most `max` versions that have this GUID.
fn versions_with_guid(state: &State, guid: Guid, max: usize) -> Vec<Arc<Version>> {
    let versions = state
        .versions
        .ids_with_guid(guid)
        .flat_map(|(context, id)| state.versions.versions_with_id(context, id));
    versions.take(max).filter(|version| version.content.guid == guid).cloned().collect()
}

impl Registry {
    /// True if a lookup by id falls back to the default context, although the subject may have this id in
    /// another one. A stale copy must not answer it, because a consumer would cache the wrong schema.
    pub fn is_ambiguous(&self, request: &Request) -> bool {
        let Route::Schema(SchemaId::Id(id), _) = request.route else { return false };
        let state = self.state();
        searches_all_contexts(&request.query.subject)
            && state.versions.contexts().len() > 1
            && versions_of_name_with_id(&state, &request.query.subject, id).is_empty()
    }
}

impl RequestContext<'_> {
    /// Serves a lookup on the fast path, which neither catches up with the log nor parses a schema. Returns
    /// `None` if the lookup must take the slow path.
    pub(super) fn schema_on_fast_path(
        &self,
        selector: SchemaId,
        response_format: ResponseFormat,
    ) -> Option<String> {
        let state = self.registry.state();
        let subject = &self.query.subject;
        let mut versions = match selector {
            SchemaId::Guid(guid) => versions_with_guid(&state, guid, MAX_FAST_PATH_VERSIONS),
            SchemaId::Id(id) => match version_of_subject_with_id(&state, subject, id) {
                Some(own) => vec![own],
                // The subject may have this id in another context, in a record that this node has not read
                // yet.
                None if searches_all_contexts(subject) => return None,
                None => {
                    let versions = state.versions.versions_with_id(subject::context_of(subject), id);
                    versions.take(MAX_FAST_PATH_VERSIONS).cloned().collect()
                }
            },
        };
        drop(state);
        versions.sort_by_key(|user| user.is_deleted);
        let version = versions.iter().find(|user| self.may_read(&user.subject))?;
        let is_light =
            version.content.bytes() <= MAX_FAST_PATH_BYTES && self.requested_form(version).is_none();
        is_light.then(|| self.render(version, response_format))
    }

    pub(super) fn schema(&self, selector: SchemaId, response_format: ResponseFormat) -> ApiResult<String> {
        let version = match selector {
            SchemaId::Id(id) => self.find_id(id)?,
            SchemaId::Guid(guid) => {
                let versions = versions_with_guid(&self.registry.state(), guid, usize::MAX);
                self.first_readable(versions).ok_or_else(|| not_found(SchemaId::Guid(guid)))?
            }
        };
        Ok(self.render(&version, response_format))
    }

    pub(super) fn subjects_of_id(&self, id: i32) -> ApiResult<String> {
        let mut versions = self.listed_versions(id)?;
        versions.dedup_by(|a, b| a.subject == b.subject);
        Ok(array(self.query.page(versions).map(|version| quoted(&version.subject))))
    }

    pub(super) fn versions_of_id(&self, id: i32) -> ApiResult<String> {
        let versions = self.query.page(self.listed_versions(id)?);
        Ok(array(
            versions.map(|it| Object::new().text("subject", &it.subject).raw("version", &it.number).end()),
        ))
    }

    pub(super) fn ids_of_guid(&self, guid: Guid) -> ApiResult<String> {
        let mut versions = versions_with_guid(&self.registry.state(), guid, usize::MAX);
        versions.retain(|version| self.may_read(&version.subject));
        versions.dedup_by(|a, b| a.id == b.id && a.context() == b.context());
        if versions.is_empty() {
            return Err(not_found(SchemaId::Guid(guid)));
        }
        let versions = self.query.page(versions);
        Ok(array(versions.map(|it| Object::new().text("context", it.context()).raw("id", &it.id).end())))
    }

    /// Returns a version that has this id and that the user may read.
    ///
    /// If the query names a subject without a context prefix, and only other contexts have that subject with
    /// this id, the first of them is used, so that consumers find schemas that were copied into a context.
    /// Only subjects that the user may read count, because otherwise the users of any context could hide or
    /// replace the schemas of the default context. A reference does not suffice, since they can create one.
    fn find_id(&self, id: i32) -> ApiResult<Arc<Version>> {
        let context = subject::context_of(&self.query.subject);
        let mut own = versions_of_name_with_id(&self.registry.state(), &self.query.subject, id);
        own.retain(|version| self.may_read(&version.subject));
        let found =
            self.first_readable(own).or_else(|| self.first_readable(self.versions_with_id(context, id)));
        found.ok_or_else(|| not_found(SchemaId::Id(id)))
    }

    fn versions_with_id(&self, context: &str, id: i32) -> Vec<Arc<Version>> {
        self.registry.state().versions.versions_with_id(context, id).cloned().collect()
    }

    /// Returns the versions with this id that the query selects and the user may read.
    fn listed_versions(&self, id: i32) -> ApiResult<Vec<Arc<Version>>> {
        let mut versions = self.versions_with_id(self.find_id(id)?.context(), id);
        versions
            .retain(|version| self.query.should_list(version.is_deleted) && self.may_read(&version.subject));
        Ok(versions)
    }

    /// Returns a version whose subject the user may read, preferring a live one. If there is none, returns
    /// one that is referenced by a schema that the user may read.
    fn first_readable(&self, mut versions: Vec<Arc<Version>>) -> Option<Arc<Version>> {
        versions.sort_by_key(|version| version.is_deleted);
        let direct = versions.iter().find(|version| self.may_read(&version.subject));
        direct.or_else(|| versions.iter().find(|version| self.may_read_version(version))).cloned()
    }
}
