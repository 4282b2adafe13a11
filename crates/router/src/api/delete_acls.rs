//! DeleteAcls (31), versions 1–3 (KIP-140, KIP-290, KIP-373): deletes the ACLs that match the filters.
//!
//! Without an authorizer, the error is SECURITY_DISABLED. Version 3 adds the resource type of users.

use ottla_codec::messages::delete_acls_response::DeleteAclsFilterResult;
use ottla_metadata::AclFilter;

use crate::{
    access::denied::without_authorizer,
    prelude::*,
    revocations::{Results, Revocation},
    text::UNKNOWN_ACL_CODE,
};

impl ControllerRequest for DeleteAclsRequest {
    const SUPPORTED: RangeInclusive<i16> = 1..=3;

    fn check_on_arrival(&self, _: &RequestContext) -> Option<Reply<DeleteAclsResponse>> {
        let has_unknown = self.filters.iter().any(|filter| AclFilter::from(filter).is_malformed());
        has_unknown.then(|| Reply::Close(UNKNOWN_ACL_CODE.into()))
    }

    fn refuse(&self, _: i16, error: &ApiError) -> DeleteAclsResponse {
        let refused = DeleteAclsFilterResult::default()
            .with_error_code(error.code.0)
            .with_error_message(message(error));
        DeleteAclsResponse::default().with_filter_results(vec![refused; self.filters.len()])
    }

    fn precheck(&self, ctx: &RequestContext) -> Option<ApiError> {
        without_authorizer(ctx)
    }
}

impl Revocation for DeleteAclsRequest {
    fn results(response: &mut DeleteAclsResponse) -> Results<'_> {
        response.filter_results.iter_mut().map(|one| (&mut one.error_code, &mut one.error_message)).collect()
    }
}
