//! OttlaActAs: lets a node's console switch its connection to the identity of a console user (ADR 0034). This
//! is a private API.
//!
//! The console is Ottla's web UI. It runs inside a node, and reaches brokers as a Kafka client with that
//! node's credentials, but a user must get only their own permissions. The console therefore sends this
//! request with the user's principal and the browser's address. From then on, ACLs, quotas and the audit log
//! treat the connection as a client of that user, and the audit log also records the sending node (ADR 0065).
//! A connection can switch only once.
//!
//! Only nodes may send the request. A principal does not show whether the sender is a node, so the request
//! carries a signature whose key only readers of the metadata log know (`relay::is_from_node`).

use std::net::SocketAddr;

use ottla_security_core::{
    Principal,
    relay::{self, RelaySender},
};
use tracing::warn;

use crate::prelude::*;

pub(crate) struct OttlaActAs {
    /// Name of the inter-broker listener. The request is refused on other listeners.
    pub(crate) listener: String,
    pub(crate) image: Arc<ImageCell>,
}

/// The user that a connection acts for.
pub(crate) struct ConsoleUser {
    pub(crate) principal: Principal,
    /// Address of the browser.
    pub(crate) address: SocketAddr,
    /// The node that has opened the connection.
    pub(crate) node: RelaySender,
}

fn response(code: ErrorCode) -> OttlaActAsResponse {
    OttlaActAsResponse::default().with_error_code(code.0)
}

impl Handler for OttlaActAs {
    type Request = OttlaActAsRequest;
    type Response = OttlaActAsResponse;
    const VERSIONS: RangeInclusive<i16> = 0..=0;
    const HAS_QUOTAS: bool = false;

    fn authorize(&self, ctx: &RequestContext, _: &mut Self::Request) -> Authorization<Self::Response> {
        // A sender with Alter could grant itself any ACL, so this request gives it no additional privileges.
        if ctx.allows(Operation::Alter, Resource::CLUSTER) && ctx.is_broker() {
            return Authorization::Pass;
        }
        Authorization::refuse(response(ErrorCode::CLUSTER_AUTHORIZATION_FAILED))
    }

    fn handle(&self, ctx: &RequestContext, request: Self::Request) -> Reply<Self::Response> {
        // This check cannot be in `authorize`, which runs only on nodes with an authorizer.
        if !relay::is_from_node(&request, &self.image.load()) {
            warn!(
                "Refused OttlaActAs of {:?} at {}, because only nodes may act for users. If this is a node, \
                 upgrade it, and check its connection to the controllers",
                ctx.principal.as_str(),
                ctx.peer
            );
            return Reply::Now(response(ErrorCode::CLUSTER_AUTHORIZATION_FAILED));
        }
        let user = Principal::decode(request.principal).zip(request.address.parse().ok());
        let user = user.map(|(principal, address)| ConsoleUser { principal, address, node: ctx.as_relay() });
        // The holder of a delegation token must not become a user who may create further tokens.
        let may_act = *ctx.listener == *self.listener && !ctx.principal.has_token;
        let is_set = may_act && user.is_some_and(|user| ctx.client.user.set(Box::new(user)).is_ok());
        Reply::Now(response(if is_set { ErrorCode::NONE } else { ErrorCode::INVALID_REQUEST }))
    }
}

#[cfg(test)]
mod tests {
    use ottla_codec::persisted::metadata::{AccessControlEntryRecord, RegisterBrokerRecord};
    use ottla_metadata::{Image, MetadataEntry};
    use ottla_security_core::acl::{Authorizer, AuthorizerOptions};

    use super::*;
    use crate::{handler::serve, testing::context};

    fn act(ctx: &RequestContext, listener: &str) -> ErrorCode {
        let mut image = Image::new();
        let key = uuid::Builder::from_custom_bytes([7; 16]).into_uuid();
        let record = RegisterBrokerRecord::default().with_broker_id(1).with_incarnation_id(key);
        image.apply(&MetadataEntry::at_level(record, i16::MAX));
        let principal = Principal::user("ann").encode();
        let request = OttlaActAsRequest { principal, address: "10.0.0.1:9".into(), ..Default::default() };
        let request = relay::sign(request, &image, &[1]);
        let handler = OttlaActAs { listener: listener.into(), image: ImageCell::new(image.into()).into() };
        let Reply::Now(answer) = serve(&handler, ctx, request) else {
            panic!("the answer is ready");
        };
        ErrorCode(answer.error_code)
    }

    #[test]
    fn changes_the_user_only_once_on_its_listener() {
        let ctx = context(30_001, 0);
        assert_eq!(act(&ctx, "OTHER"), ErrorCode::INVALID_REQUEST);
        assert_eq!(act(&ctx, &ctx.listener), ErrorCode::NONE);
        assert_eq!(ctx.client.user.get().map(|user| user.principal.name()), Some("ann"));
        assert_eq!(act(&ctx, &ctx.listener), ErrorCode::INVALID_REQUEST);
    }

    #[test]
    fn refuses_when_sender_lacks_one_of_two_permissions() {
        use Operation::{Alter, ClusterAction};
        let denied = ErrorCode::CLUSTER_AUTHORIZATION_FAILED;
        for (granted, code) in [
            (&[][..], denied),
            (&[Alter], denied),
            (&[ClusterAction], denied),
            (&[Alter, ClusterAction], ErrorCode::NONE),
        ] {
            let acl = |operation: &Operation| {
                AccessControlEntryRecord::default()
                    .with_resource_type(4)
                    .with_resource_name("kafka-cluster".into())
                    .with_pattern_type(3)
                    .with_principal("User:ANONYMOUS".into())
                    .with_host("*".into())
                    .with_operation(*operation as i8)
                    .with_permission_type(3)
            };
            let options = AuthorizerOptions { allows_without_acls: true, ..AuthorizerOptions::default() };
            let mut ctx = context(30_001, 0);
            ctx.authorizer = Some(Arc::new(Authorizer::new(options, granted.iter().map(acl))));
            assert_eq!(act(&ctx, &ctx.listener), code, "{granted:?}");
        }
    }
}
