//! Parses the method and path of a request into a route.

use ottla_schema_format::envelope::{SchemaId, parse_guid};
use percent_encoding::percent_decode_str;

use crate::{
    Response,
    content::Guid,
    query::Query,
    response::{ApiResult, Code},
    subject::{self, DEFAULT_CONTEXT},
};

/// Maximum bytes of a request's body. The driver stops reading there, and sends [`Response::too_large`].
pub const MAX_BODY_BYTES: usize = 2 << 20;

const METHODS: [&str; 4] = ["GET", "POST", "PUT", "DELETE"];

/// A request with its route. Its body is not parsed yet.
#[derive(Debug)]
pub struct Request {
    pub(crate) route: Route,
    pub(crate) query: Query,
    pub(crate) body: Vec<u8>,
}

#[derive(Debug)]
pub(crate) enum Route {
    Fixed(StaticRoute),
    Contexts,
    DeleteContext(String),
    Subjects,
    Schemas,
    Schema(SchemaId, ResponseFormat),
    SubjectsOfId(i32),
    VersionsOfId(i32),
    IdsOfGuid(Guid),
    Subject(String, Action),
    Config(String, Verb),
    Mode(String, Verb),
}

/// A request that does not depend on the state.
#[derive(Clone, Copy, Debug)]
pub(crate) enum StaticRoute {
    /// The response is this text.
    Text(&'static str),
    Types,
    ClusterId,
    ServerVersion,
}

/// Whether a response contains a version object or only the schema's text.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ResponseFormat {
    Object,
    Text,
}

/// The version that a path selects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum VersionSelector {
    Latest,
    Number(i32),
}

/// An operation on a subject.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Action {
    List,
    Get(VersionSelector, ResponseFormat),
    ReferencedBy(VersionSelector),
    WithMetadata,
    Register,
    LookUp,
    Check(Option<VersionSelector>),
    Delete,
    DeleteVersion(VersionSelector),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verb {
    Get,
    Put,
    Delete,
}

impl Request {
    /// Routes a request. `path` and `query` are still percent-encoded, and `query` excludes the `?`.
    ///
    /// # Errors
    /// The error response for an unknown path, a wrong method, an invalid version or parameter, or a body
    /// that is too large.
    pub fn new(method: &str, path: &str, query: &str, body: Vec<u8>) -> Result<Self, Response> {
        if body.len() > MAX_BODY_BYTES {
            return Err(Response::too_large());
        }
        let decode = |segment| percent_decode_str(segment).decode_utf8_lossy();
        // No route has that many segments, so the rest of a longer path stays in the last one.
        let segments: Vec<_> = path.trim_matches('/').splitn(9, '/').map(decode).collect();
        let segments: Vec<&str> = segments.iter().map(AsRef::as_ref).collect();
        let (context, segments) = match &segments[..] {
            ["contexts", context, rest @ ..] if !rest.is_empty() => (Some(context_name(context)?), rest),
            all => (None, all),
        };
        let find = |method| route(method, segments, context.as_deref().unwrap_or(DEFAULT_CONTEXT));
        let Some(route) = find(if method == "HEAD" { "GET" } else { method })? else {
            return Err(if METHODS.into_iter().any(|other| !matches!(find(other), Ok(None))) {
                Code::WrongMethod.with_message(format!("This path does not take the method {method:.20}."))
            } else {
                Code::UnknownPath
                    .with_message("The schema registry has no such path. In a subject, write / as %2F.")
            });
        };
        Ok(Self { route, query: Query::parse(query, context.as_deref())?, body })
    }

    /// True if a node that cannot catch up with the log may answer from its copy, provided that the response
    /// has status 200. Serializers register their schema whenever they start, which usually changes nothing.
    /// A compatibility check is excluded, because it could approve a schema against outdated versions.
    pub fn accepts_stale_copy(&self) -> bool {
        match self.route {
            Route::Subject(_, Action::Check(_)) => false,
            Route::Subject(_, Action::Register) => true,
            _ => !self.may_write(),
        }
    }

    /// True if the decision may be an [`Append`](crate::Append).
    pub fn may_write(&self) -> bool {
        match self.route {
            Route::Subject(_, action) => {
                matches!(action, Action::Register | Action::Delete | Action::DeleteVersion(_))
            }
            Route::Config(_, verb) | Route::Mode(_, verb) => verb != Verb::Get,
            Route::DeleteContext(_) => true,
            _ => false,
        }
    }
}

fn route(method: &str, path: &[&str], context: &str) -> ApiResult<Option<Route>> {
    let on = |name: &str, action| Route::Subject(subject::qualify(context, name), action);
    Ok(Some(match (method, path) {
        ("GET" | "POST", [""]) => Route::Fixed(StaticRoute::Text("{}")),
        ("GET", ["schemas", "types"]) => Route::Fixed(StaticRoute::Types),
        ("GET", ["v1", "metadata", "id"]) => Route::Fixed(StaticRoute::ClusterId),
        ("GET", ["v1", "metadata", "version"]) => Route::Fixed(StaticRoute::ServerVersion),
        ("GET", ["v1", "metadata", "deployment"]) => Route::Fixed(StaticRoute::Text(r#"{"attributes":[]}"#)),
        ("GET", ["associations", "resources" | "subjects", _, ..]) => Route::Fixed(StaticRoute::Text("[]")),
        ("GET", ["contexts"]) => Route::Contexts,
        ("DELETE", ["contexts", name]) => Route::DeleteContext(context_name(name)?),
        ("GET", ["subjects"]) => Route::Subjects,
        ("GET", ["schemas"]) => Route::Schemas,
        ("GET", ["schemas", "ids", n]) => Route::Schema(SchemaId::Id(id(n)?), ResponseFormat::Object),
        ("GET", ["schemas", "ids", n, "schema"]) => Route::Schema(SchemaId::Id(id(n)?), ResponseFormat::Text),
        ("GET", ["schemas", "ids", n, "subjects"]) => Route::SubjectsOfId(id(n)?),
        ("GET", ["schemas", "ids", n, "versions"]) => Route::VersionsOfId(id(n)?),
        ("GET", ["schemas", "guids", g]) => Route::Schema(SchemaId::Guid(guid(g)?), ResponseFormat::Object),
        ("GET", ["schemas", "guids", g, "ids"]) => Route::IdsOfGuid(guid(g)?),
        ("POST", ["subjects", s]) => on(s, Action::LookUp),
        ("DELETE", ["subjects", s]) => on(s, Action::Delete),
        ("GET", ["subjects", s, "metadata"]) => on(s, Action::WithMetadata),
        ("GET", ["subjects", s, "versions"]) => on(s, Action::List),
        ("POST", ["subjects", s, "versions"]) => on(s, Action::Register),
        ("GET", ["subjects", s, "versions", v]) => {
            on(s, Action::Get(version_selector(v)?, ResponseFormat::Object))
        }
        ("DELETE", ["subjects", s, "versions", v]) => on(s, Action::DeleteVersion(version_selector(v)?)),
        ("GET", ["subjects", s, "versions", v, "schema"]) => {
            on(s, Action::Get(version_selector(v)?, ResponseFormat::Text))
        }
        ("GET", ["subjects", s, "versions", v, "referencedby"]) => {
            on(s, Action::ReferencedBy(version_selector(v)?))
        }
        ("POST", ["compatibility", "subjects", s, "versions"]) => on(s, Action::Check(None)),
        ("POST", ["compatibility", "subjects", s, "versions", v]) => {
            on(s, Action::Check(Some(version_selector(v)?)))
        }
        (_, [setting @ ("config" | "mode"), scope @ ..]) if scope.len() <= 1 => {
            let verb = match method {
                "GET" => Verb::Get,
                "PUT" => Verb::Put,
                "DELETE" => Verb::Delete,
                _ => return Ok(None),
            };
            let scope = subject::qualify(context, scope.first().unwrap_or(&""));
            if *setting == "config" { Route::Config(scope, verb) } else { Route::Mode(scope, verb) }
        }
        _ => return Ok(None),
    }))
}

/// Accepts `.team`, `team` and `:.team:`.
fn context_name(text: &str) -> ApiResult<String> {
    let name = text.trim_matches(':');
    if name.contains(':') {
        return Code::InvalidSubject.fail("A context name must not contain a colon.");
    }
    Ok(format!(".{}", name.strip_prefix('.').unwrap_or(name)))
}

fn version_selector(text: &str) -> ApiResult<VersionSelector> {
    match text.parse() {
        Ok(number @ 1..) => Ok(VersionSelector::Number(number)),
        Ok(-1) => Ok(VersionSelector::Latest),
        _ if text.eq_ignore_ascii_case("latest") => Ok(VersionSelector::Latest),
        _ => Code::InvalidVersion
            .fail(format!("The version '{text:.40}' is not valid. Use 1 to {}, or 'latest'.", i32::MAX)),
    }
}

fn id(text: &str) -> ApiResult<i32> {
    text.parse()
        .map_err(|_| Code::SchemaNotFound.with_message("Schema not found. An id must be a 32-bit integer."))
}

fn guid(text: &str) -> ApiResult<Guid> {
    parse_guid(text)
        .ok_or_else(|| Code::SchemaNotFound.with_message("Schema not found. A GUID has the form of a UUID."))
}
