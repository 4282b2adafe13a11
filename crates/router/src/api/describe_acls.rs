//! DescribeAcls (29), versions 1–3 (KIP-140, KIP-290, KIP-373): lists the ACLs that match a filter.
//!
//! Every node answers from its own metadata. Without an authorizer, the error is SECURITY_DISABLED. Version 3
//! adds the resource type of users.

use std::collections::BTreeMap;

use ottla_codec::messages::describe_acls_response::{AclDescription, DescribeAclsResource};
use ottla_metadata::AclFilter;

use crate::{access::denied::denied, prelude::*};

pub(crate) struct DescribeAcls {
    pub(crate) image: Arc<ImageCell>,
}

impl Handler for DescribeAcls {
    type Request = DescribeAclsRequest;
    type Response = DescribeAclsResponse;
    const VERSIONS: RangeInclusive<i16> = 1..=3;

    fn authorize(&self, ctx: &RequestContext, _: &mut Self::Request) -> Authorization<Self::Response> {
        Authorization::require(ctx, Operation::Describe, Resource::CLUSTER, |code| refused(&denied(code)))
    }

    fn handle(&self, ctx: &RequestContext, request: Self::Request) -> Reply<Self::Response> {
        let filter = AclFilter::from(&request);
        if filter.is_malformed() {
            return Reply::Close(crate::text::UNKNOWN_ACL_CODE.into());
        }
        if ctx.authorizer.is_none() {
            let problem = "No Authorizer is configured on the broker";
            return Reply::Now(refused(&ApiError::new(ErrorCode::SECURITY_DISABLED, problem)));
        }
        let image = self.image.load();
        let mut by_pattern: BTreeMap<_, Vec<AclDescription>> = BTreeMap::new();
        for acl in image.security.acls.values().filter(|acl| filter.accepts(acl)) {
            let pattern = (acl.resource_type, acl.resource_name.as_str(), acl.pattern_type);
            by_pattern.entry(pattern).or_default().push(
                AclDescription::default()
                    .with_principal(acl.principal.clone())
                    .with_host(acl.host.clone())
                    .with_operation(acl.operation)
                    .with_permission_type(acl.permission_type),
            );
        }
        let resources = by_pattern.into_iter().map(|((kind, name, pattern), acls)| {
            DescribeAclsResource::default()
                .with_resource_type(kind)
                .with_resource_name(crate::text::wire(name))
                .with_pattern_type(pattern)
                .with_acls(acls)
        });
        let response = DescribeAclsResponse::default().with_error_message(Some(Default::default()));
        Reply::Now(response.with_resources(resources.collect()))
    }
}

fn refused(error: &ApiError) -> DescribeAclsResponse {
    DescribeAclsResponse::default().with_error_code(error.code.0).with_error_message(message(error))
}
