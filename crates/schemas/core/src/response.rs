//! Responses, and the format that all errors share.

use ottla_config::state::UnreadableState;

use crate::{
    MissingPermission,
    json::{Members, Object},
};

/// The `Content-Type` of all responses.
pub const CONTENT_TYPE: &str = "application/vnd.schemaregistry.v1+json";

/// An HTTP response of the API.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Response {
    /// The HTTP status code.
    pub status: u16,
    /// JSON, or the bare text of a schema for the paths that end in `/schema`. Empty with status 204.
    pub body: String,
    /// The missing permission, if the status is 403.
    pub denied: Option<MissingPermission>,
}

/// A result whose error is the response to send.
pub(crate) type ApiResult<T> = Result<T, Response>;

/// The values of `error_code`, on which clients depend. The first three digits are the status.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Code {
    BadRequest = 400,
    UnknownPath = 404,
    WrongMethod = 405,
    BodyTooLarge = 413,
    Forbidden = 40301,
    SubjectNotFound = 40401,
    VersionNotFound = 40402,
    SchemaNotFound = 40403,
    SubjectSoftDeleted = 40404,
    SubjectNotSoftDeleted = 40405,
    VersionSoftDeleted = 40406,
    VersionNotSoftDeleted = 40407,
    NoOwnConfig = 40408,
    NoOwnMode = 40409,
    Incompatible = 40901,
    InvalidSchema = 42201,
    InvalidVersion = 42202,
    InvalidConfig = 42203,
    InvalidMode = 42204,
    NotPermitted = 42205,
    Referenced = 42206,
    InvalidSubject = 42208,
    TooLarge = 42209,
    InvalidRuleSet = 42210,
    ContextNotEmpty = 42211,
    Timeout = 50002,
}

impl Code {
    /// Builds the error response with this code and message.
    pub(crate) fn with_message(self, message: impl AsRef<str>) -> Response {
        let code = self as u16;
        Response::error(if code < 1000 { code } else { code / 100 }, code.into(), message.as_ref())
    }

    /// Fails with that response.
    pub(crate) fn fail<T>(self, message: impl AsRef<str>) -> ApiResult<T> {
        Err(self.with_message(message))
    }
}

impl From<UnreadableState> for Response {
    fn from(error: UnreadableState) -> Self {
        Code::NotPermitted.with_message(format!("The schema registry refuses changes, because {error}."))
    }
}

impl Response {
    /// Returns an error in the format of the API: `{"error_code":code,"message":message}`.
    pub fn error(status: u16, code: u32, message: &str) -> Self {
        let body = Object::new().raw("error_code", &code).text("message", message).end();
        Self { status, body, denied: None }
    }

    /// Returns the error for a body beyond [`MAX_BODY_BYTES`](crate::MAX_BODY_BYTES).
    pub fn too_large() -> Self {
        Code::BodyTooLarge
            .with_message("The request's body is larger than 2 MiB. Split the schema with references.")
    }

    /// Returns the message of an error.
    pub(crate) fn message(&self) -> String {
        let members = Members::parse(self.body.as_bytes()).ok();
        members.and_then(|mut members| members.take("message").ok()?).unwrap_or_default()
    }

    pub(crate) fn ok(body: String) -> Self {
        Self { status: 200, body, denied: None }
    }

    /// Returns the error for a missing permission.
    pub fn forbidden(denied: MissingPermission) -> Self {
        let operation = denied.operation;
        let resource =
            denied.topic.as_ref().map_or("the cluster".into(), |name| format!("the topic '{name}'"));
        let error =
            Code::Forbidden.with_message(format!("The user needs an ACL for {operation} on {resource}."));
        Self { denied: Some(denied), ..error }
    }
}
