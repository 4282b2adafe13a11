//! OttlaAlterMirror: changes a mirror of another cluster, or its topics (ADR 0079). This is a private API.
//!
//! It needs Alter on the cluster, because a mirror writes ACLs.

use std::ops::RangeInclusive;

use ottla_codec::messages::{OttlaAlterMirrorRequest, OttlaAlterMirrorResponse};
use ottla_types::{ApiError, ErrorCode};

use super::ottla_mirror::MAX_JSON;
use crate::{
    RequestContext,
    controller_request::{CommandRequest, ControllerRequest, OnController},
};

pub(crate) type OttlaAlterMirror = OnController<OttlaAlterMirrorRequest>;

impl ControllerRequest for OttlaAlterMirrorRequest {
    fn refuse(&self, _: i16, error: &ApiError) -> OttlaAlterMirrorResponse {
        let message = error.message.as_deref().unwrap_or_default().to_owned();
        OttlaAlterMirrorResponse::default().with_error_code(error.code.0).with_error_message(message.into())
    }
}

impl CommandRequest for OttlaAlterMirrorRequest {
    const SUPPORTED: RangeInclusive<i16> = 0..=0;

    fn precheck(&self, _: &RequestContext) -> Option<ApiError> {
        (self.json.len() > MAX_JSON).then(|| ErrorCode::MESSAGE_TOO_LARGE.into())
    }
}
