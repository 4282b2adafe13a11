//! CreateAcls (30), versions 1–3 (KIP-140, KIP-290, KIP-373).
//!
//! Without an authorizer, the error is SECURITY_DISABLED. Version 3 adds the resource type of users.

use ottla_codec::messages::create_acls_response::AclCreationResult;
use ottla_config::BrokerConfig;

use crate::{
    access::denied::without_authorizer,
    prelude::*,
    revocations::{Results, Revocation},
    text::UNKNOWN_ACL_CODE,
};

/// Wire value of the ACL permission type DENY.
const DENY: i8 = 2;

impl ControllerRequest for CreateAclsRequest {
    const SUPPORTED: RangeInclusive<i16> = 1..=3;

    fn check_on_arrival(&self, _: &RequestContext) -> Option<Reply<CreateAclsResponse>> {
        let has_unknown = self.creations.iter().any(|acl| {
            [acl.resource_type, acl.resource_pattern_type, acl.operation, acl.permission_type].contains(&0)
        });
        has_unknown.then(|| Reply::Close(UNKNOWN_ACL_CODE.into()))
    }

    fn refuse(&self, _: i16, error: &ApiError) -> CreateAclsResponse {
        let refused =
            AclCreationResult::default().with_error_code(error.code.0).with_error_message(message(error));
        CreateAclsResponse::default().with_results(vec![refused; self.creations.len()])
    }

    fn precheck(&self, ctx: &RequestContext) -> Option<ApiError> {
        without_authorizer(ctx)
    }
}

impl Revocation for CreateAclsRequest {
    /// Even an ALLOW ACL can revoke access, because `allow.everyone.if.no.acl.found` stops applying to a
    /// resource once it has an ACL.
    fn may_revoke(&self, config: &BrokerConfig) -> bool {
        config.authorizer.allows_without_acls || self.creations.iter().any(|acl| acl.permission_type == DENY)
    }

    fn results(response: &mut CreateAclsResponse) -> Results<'_> {
        response.results.iter_mut().map(|one| (&mut one.error_code, &mut one.error_message)).collect()
    }
}
