//! DeleteAcls (31), versions 1–3 (KIP-140, KIP-290, KIP-373): deletes the ACLs that match the filters.
//!
//! Without an authorizer, the error is SECURITY_DISABLED. Version 3 adds the resource type of users.

use std::ops::RangeInclusive;

use ottla_codec::messages::{
    DeleteAclsRequest, DeleteAclsResponse, delete_acls_response::DeleteAclsFilterResult,
};
use ottla_metadata::AclFilter;
use ottla_types::ApiError;

use crate::{
    RequestContext,
    access::denied::without_authorizer,
    controller_request::{CommandRequest, ControllerRequest, OnController},
    revocations::{Results, Revocation},
    text::{UNKNOWN_ACL_CODE, message},
};

/// Serves the API on a controller.
pub(crate) type DeleteAcls = OnController<DeleteAclsRequest>;

impl ControllerRequest for DeleteAclsRequest {
    fn malformed(&self) -> Option<&'static str> {
        self.filters.iter().any(|filter| AclFilter::from(filter).is_malformed()).then_some(UNKNOWN_ACL_CODE)
    }

    fn refuse(&self, _: i16, error: &ApiError) -> DeleteAclsResponse {
        let refused = DeleteAclsFilterResult::default()
            .with_error_code(error.code.0)
            .with_error_message(message(error));
        DeleteAclsResponse::default().with_filter_results(vec![refused; self.filters.len()])
    }
}

impl CommandRequest for DeleteAclsRequest {
    const SUPPORTED: RangeInclusive<i16> = 1..=3;

    fn precheck(&self, ctx: &RequestContext) -> Option<ApiError> {
        without_authorizer(ctx)
    }
}

impl Revocation for DeleteAclsRequest {
    fn results(response: &mut DeleteAclsResponse) -> Results<'_> {
        response.filter_results.iter_mut().map(|one| (&mut one.error_code, &mut one.error_message)).collect()
    }
}
