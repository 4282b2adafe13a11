//! The REST API, implemented as a function of the registry's state. This file contains the dispatch to the
//! handlers and the helpers that they share.

mod authorization;
mod compatibility;
mod delete;
mod draft;
mod ids;
mod lists;
mod references;
mod register;
mod settings;
mod versions;
mod work;

use std::{cell::RefCell, sync::Arc};

use self::{authorization::ReadableVersions, work::WorkBudget};
use crate::{
    Append, Decision, IdReservations, MAX_APPEND_BYTES, Operation, Permissions, Record, Registry, Request,
    Response,
    append::batch_bytes,
    content::FORMATS,
    json::{Members, Object, array, quoted},
    parse_limit::ParsePermit,
    query::Query,
    request::{Action, Route, StaticRoute, Verb},
    response::{ApiResult, Code},
    version::Version,
};

/// The working state of one request while it is being handled.
pub(crate) struct RequestContext<'a> {
    registry: &'a Registry,
    route: &'a Route,
    query: &'a Query,
    body: &'a [u8],
    permissions: &'a dyn Permissions,
    /// The log end offset before the request first read the state.
    expected_offset: i64,
    work: WorkBudget,
    parse_permit: ParsePermit<'a>,
    readable_versions: RefCell<ReadableVersions>,
}

impl<'a> RequestContext<'a> {
    pub(crate) fn new(
        registry: &'a Registry,
        request: &'a Request,
        permissions: &'a dyn Permissions,
    ) -> Self {
        let Request { route, query, body } = request;
        let expected_offset = registry.end_offset();
        Self {
            registry,
            route,
            query,
            body,
            permissions,
            expected_offset,
            work: WorkBudget::default(),
            parse_permit: ParsePermit::default(),
            readable_versions: RefCell::default(),
        }
    }

    pub(crate) fn try_fast_path(&self) -> Option<Response> {
        match *self.route {
            Route::Fixed(fixed) => Some(Response::ok(self.static_response(fixed))),
            Route::Schema(selector, response_format) => {
                self.schema_on_fast_path(selector, response_format).map(Response::ok)
            }
            _ => None,
        }
    }

    /// Dispatches to the route's handler. Handlers that only read return a response body, whereas those that
    /// may write return a [`Decision`].
    pub(crate) fn decide(&self, reservations: &IdReservations) -> ApiResult<Decision> {
        Ok(respond(match self.route {
            Route::Fixed(fixed) => self.static_response(*fixed),
            Route::Contexts => self.list_contexts(),
            Route::DeleteContext(context) => return self.delete_context(context),
            Route::Subjects => self.list_subjects(),
            Route::Schemas => self.list_schemas()?,
            Route::Schema(selector, response_format) => self.schema(*selector, *response_format)?,
            Route::SubjectsOfId(id) => self.subjects_of_id(*id)?,
            Route::VersionsOfId(id) => self.versions_of_id(*id)?,
            Route::IdsOfGuid(guid) => self.ids_of_guid(*guid)?,
            Route::Subject(subject, action) => return self.on_subject(subject, *action, reservations),
            Route::Config(scope, Verb::Get) => self.get_config(scope)?,
            Route::Config(scope, Verb::Put) => return self.put_config(scope),
            Route::Config(scope, Verb::Delete) => return self.delete_config(scope),
            Route::Mode(scope, Verb::Get) => self.get_mode(scope)?,
            Route::Mode(scope, Verb::Put) => return self.put_mode(scope),
            Route::Mode(scope, Verb::Delete) => return self.delete_mode(scope),
        }))
    }

    /// Authorizes and handles a request for one subject, or for its target if `name` is an alias.
    fn on_subject(&self, name: &str, action: Action, reservations: &IdReservations) -> ApiResult<Decision> {
        let operation = match action {
            Action::Register => Operation::Write,
            Action::Delete | Action::DeleteVersion(_) => Operation::Delete,
            _ => Operation::Describe,
        };
        let subject = &match self.authorize_and_resolve_alias(name, operation) {
            Ok(subject) => subject,
            Err(forbidden) => {
                return self.serve_readable_version(name, action, reservations).ok_or(forbidden);
            }
        };
        let versions = &self.versions(subject);
        Ok(respond(match action {
            Action::List => self.list_versions(subject, versions)?,
            Action::Get(selector, response_format) => self
                .render(versions::select(subject, versions, selector, self.query.deleted)?, response_format),
            Action::ReferencedBy(selector) => {
                self.referenced_by(versions::select(subject, versions, selector, true)?)
            }
            Action::WithMetadata => self.with_metadata(subject, versions)?,
            Action::LookUp => self.look_up(subject, versions)?,
            Action::Check(selector) => self.check_compatibility(subject, versions, selector)?,
            Action::Register => return self.register(subject, versions, reservations),
            Action::Delete => return self.delete_subject(subject, versions),
            Action::DeleteVersion(selector) => return self.delete_version(subject, versions, selector),
        }))
    }

    fn static_response(&self, fixed: StaticRoute) -> String {
        let settings = &self.registry.settings;
        match fixed {
            StaticRoute::Text(text) => text.into(),
            StaticRoute::Types => array(FORMATS.map(quoted)),
            StaticRoute::ServerVersion => {
                Object::new().text("version", &settings.version).text("commitId", "").end()
            }
            StaticRoute::ClusterId => {
                let clusters = Object::new()
                    .text("kafka-cluster", &settings.cluster_id)
                    .text("schema-registry-cluster", "schema-registry");
                let scope = Object::new().raw("path", &"[]").raw("clusters", &clusters.end());
                Object::new().raw("scope", &scope.end()).text("id", "").end()
            }
        }
    }

    /// Returns the versions of a subject, including the soft-deleted ones.
    fn versions(&self, subject: &str) -> Vec<Arc<Version>> {
        self.registry.state().versions.of(subject).to_vec()
    }

    /// Parses the request body as a JSON object.
    fn body_members(&self) -> ApiResult<Members<'a>> {
        Members::parse(self.body).map_err(|error| {
            Code::BadRequest
                .with_message(format!("The body must be a JSON object: {:.200}.", error.to_string()))
        })
    }

    /// Checks that the state stays within its memory limit if these records are added.
    fn check_capacity(&self, records: &[Record]) -> ApiResult<()> {
        let max = self.registry.settings.max_state_bytes;
        if self.registry.stats().bytes + batch_bytes(records) > max {
            return Code::NotPermitted.fail(format!(
                "The registry has reached its limit of {max} bytes. Delete unused subjects permanently, or \
                 give it more memory."
            ));
        }
        Ok(())
    }

    /// Builds an append that is conditional on the log still ending where it did when this request began.
    /// Fails if the records do not fit into one batch.
    fn append(&self, records: Vec<Record>, response: Option<Response>, audit: String) -> ApiResult<Append> {
        debug_assert!(!records.is_empty(), "a change has at least one record");
        if batch_bytes(&records) > MAX_APPEND_BYTES {
            return Code::TooLarge.fail(format!(
                "This change needs more than {MAX_APPEND_BYTES} bytes in the topic. Make it smaller."
            ));
        }
        Ok(Append { expected_offset: self.expected_offset, records, response, audit, ..Append::default() })
    }

    /// Returns the decision to append `records` and then respond with `body`.
    fn change(&self, records: Vec<Record>, body: String, audit: String) -> ApiResult<Decision> {
        self.append(records, Some(Response::ok(body)), audit).map(Decision::Append)
    }
}

fn respond(body: String) -> Decision {
    Decision::Respond(Response::ok(body))
}
