//! OttlaAlterMirror: changes a mirror of another cluster, or its topics (ADR 0079). This is a private API.
//!
//! It needs Alter on the cluster, because a mirror writes ACLs.

use super::ottla_mirror::MAX_JSON;
use crate::prelude::*;

impl ControllerRequest for OttlaAlterMirrorRequest {
    const SUPPORTED: RangeInclusive<i16> = 0..=0;

    fn refuse(&self, _: i16, error: &ApiError) -> OttlaAlterMirrorResponse {
        let message = error.message.as_deref().unwrap_or_default().to_owned();
        OttlaAlterMirrorResponse::default().with_error_code(error.code.0).with_error_message(message.into())
    }

    fn precheck(&self, _: &RequestContext) -> Option<ApiError> {
        (self.json.len() > MAX_JSON).then(|| ErrorCode::MESSAGE_TOO_LARGE.into())
    }
}
