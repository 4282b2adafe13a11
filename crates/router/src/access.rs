//! Authorization checks for request handlers.
//!
//! Without an authorizer (`authorizer.class.name`), every client may do everything.

pub(crate) mod denied;

use std::fmt;

use arc_swap::ArcSwap;
use ottla_codec::api;
use ottla_security_core::acl::{
    Authorizer,
    Operation::{self, *},
    Operations, Resource, ResourceKind, java_address,
};
use ottla_types::ErrorCode;
use tracing::{debug, info, trace};

use crate::{Reply, RequestContext};

/// The current authorizer. The broker replaces it when ACLs change.
pub type AuthorizerCell = ArcSwap<Authorizer>;

/// The logger of Kafka's authorizer. It reports each denial.
const LOGGER: &str = "kafka.authorizer.logger";

/// Result of checking a request before its handler runs.
pub enum Authorization<R> {
    /// The API needs no permission.
    Open,
    /// The handler checks permissions itself, or forwards the request to a controller that does.
    InHandler,
    /// The client may do everything that is left in the request.
    Pass,
    /// The whole request is denied.
    Refuse(Reply<R>),
    /// Some items were denied and have been removed from the request. The function adds their errors to the
    /// response.
    Partial(Box<dyn FnOnce(R) -> R + Send>),
}

impl<R> Authorization<R> {
    /// Refuses the whole request with this response.
    pub fn refuse(response: R) -> Self {
        Self::Refuse(Reply::Now(response))
    }

    /// Passes if the client may do the operation on the resource. Otherwise, `refusal` gets the error code
    /// for the kind of resource, and its response refuses the whole request.
    pub(crate) fn require(
        ctx: &RequestContext,
        operation: Operation,
        resource: Resource<'_>,
        refusal: impl FnOnce(ErrorCode) -> R,
    ) -> Self {
        ctx.check(operation, resource).map_or_else(|code| Self::refuse(refusal(code)), |()| Self::Pass)
    }

    /// Passes if `denied` is empty. Otherwise, `add` completes the response with the denied parts.
    pub(crate) fn without<T: Send + 'static>(
        denied: Vec<T>,
        add: impl FnOnce(&mut R, Vec<T>) + Send + 'static,
    ) -> Self {
        if denied.is_empty() {
            return Self::Pass;
        }
        Self::then(move |response| add(response, denied))
    }

    /// Lets the request pass, and applies `change` to its response.
    pub(crate) fn then(change: impl FnOnce(&mut R) + Send + 'static) -> Self {
        Self::Partial(Box::new(move |mut response| {
            change(&mut response);
            response
        }))
    }
}

impl RequestContext {
    /// True if the client may do the operation on the resource. Logs a denial.
    #[must_use]
    pub fn allows(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.allows_uses(operation, resource, 1)
    }

    /// Like [`allows`](Self::allows), for a request that refers to the resource `uses` times. The number is
    /// logged as `resourceRefCount`.
    pub(crate) fn allows_uses(&self, operation: Operation, resource: Resource<'_>, uses: usize) -> bool {
        self.decide(operation, resource, uses, true)
    }

    /// Checks like [`allows`](Self::allows). The error is Kafka's code for the kind of resource.
    pub(crate) fn check(&self, operation: Operation, resource: Resource<'_>) -> Result<(), ErrorCode> {
        match resource.kind {
            _ if self.allows(operation, resource) => Ok(()),
            ResourceKind::Topic => Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED),
            ResourceKind::Group => Err(ErrorCode::GROUP_AUTHORIZATION_FAILED),
            ResourceKind::TransactionalId => Err(ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED),
            _ => Err(ErrorCode::CLUSTER_AUTHORIZATION_FAILED),
        }
    }

    /// Like [`allows`](Self::allows), but logs a denial only at TRACE level. It is meant for checks that the
    /// client did not ask for, such as filtering a list of topics.
    #[must_use]
    pub fn would_allow(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.decide(operation, resource, 1, false)
    }

    /// True if the client was granted ClusterAction. `allow.everyone.if.no.acl.found` does not count.
    pub(crate) fn is_broker(&self) -> bool {
        self.authorizer.as_ref().is_none_or(|authorizer| {
            authorizer
                .decide(&self.principal, self.peer.ip(), Operation::ClusterAction, Resource::CLUSTER)
                .is_explicitly_allowed()
        })
    }

    /// Asks the authorizer and logs its decision. `is_asked_for` is false for a check that the client did not
    /// request, which is logged only at TRACE level.
    fn decide(&self, operation: Operation, resource: Resource<'_>, uses: usize, is_asked_for: bool) -> bool {
        let Some(authorizer) = &self.authorizer else { return true };
        let decision = authorizer.decide(&self.principal, self.peer.ip(), operation, resource);
        let line = || self.log_line(decision.allowed, operation, resource, uses, &decision);
        match (decision.allowed, is_asked_for) {
            (false, true) => info!(target: LOGGER, "{}", line()),
            (true, true) => debug!(target: LOGGER, "{}", line()),
            (_, false) => trace!(target: LOGGER, "{}", line()),
        }
        decision.allowed
    }

    /// Returns a log line as Kafka's authorizer writes it.
    fn log_line(
        &self,
        allowed: bool,
        operation: Operation,
        resource: Resource<'_>,
        uses: usize,
        rule: &dyn fmt::Display,
    ) -> String {
        format!(
            "Principal = {} is {} operation = {operation} from host = {} on resource = {}:LITERAL:{} for \
             request = {} with resourceRefCount = {uses} based on rule {rule}",
            self.principal,
            if allowed { "Allowed" } else { "Denied" },
            java_address(&self.peer.ip()),
            resource.kind.name(),
            resource.name,
            api::by_key(self.api_key).map_or("a private request", |api| api.name),
        )
    }

    /// True if the client may do the operation on at least one resource of a type.
    #[must_use]
    pub(crate) fn allows_any(&self, operation: Operation, kind: ResourceKind) -> bool {
        let Some(authorizer) = &self.authorizer else { return true };
        authorizer.allows_any(&self.principal, self.peer.ip(), operation, kind)
    }

    /// Removes the items whose resource the client may not use, and returns them.
    pub(crate) fn take_denied<T>(
        &self,
        operation: Operation,
        items: &mut Vec<T>,
        resource: impl Fn(&T) -> Resource<'_>,
    ) -> Vec<T> {
        items.extract_if(.., |item| !self.allows(operation, resource(item))).collect()
    }

    /// Returns the operations that the client may do on a resource, as responses contain them (KIP-430).
    pub(crate) fn authorized_operations(&self, resource: Resource<'_>) -> i32 {
        let all = match resource.kind {
            ResourceKind::Topic => TOPIC,
            ResourceKind::Group => GROUP,
            _ => CLUSTER,
        };
        if self.authorizer.is_none() {
            return all.bits();
        }
        all.filter(|operation| self.would_allow(operation, resource)).bits()
    }

    /// Returns the operations that the client may do on the cluster, or none if it may not describe the
    /// cluster.
    pub(crate) fn cluster_operations(&self) -> i32 {
        match self.allows(Operation::Describe, Resource::CLUSTER) {
            true => self.authorized_operations(Resource::CLUSTER),
            false => 0,
        }
    }
}

/// Value of the field for authorized operations if the client did not request it.
pub(crate) const OMITTED: i32 = i32::MIN;

// The operations that responses can list as authorized, for each kind of resource.
const TOPIC: Operations =
    Operations::of(&[Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs]);
const CLUSTER: Operations =
    Operations::of(&[Create, Alter, Describe, ClusterAction, DescribeConfigs, AlterConfigs, IdempotentWrite]);
const GROUP: Operations = Operations::of(&[Read, Delete, Describe, DescribeConfigs, AlterConfigs]);

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ottla_codec::persisted::metadata::AccessControlEntryRecord;
    use ottla_security_core::acl::AuthorizerOptions;

    use super::*;
    use crate::testing::context;

    #[test]
    fn lists_the_operations_that_kafka_lists() {
        let mut ctx = context(3, 12);
        let topic = Resource::topic("t");
        let all = (ctx.authorized_operations(topic), ctx.cluster_operations());
        assert_eq!(all, (0b1101_1111_1000, 0b1_1111_1010_0000));
        assert_eq!(ctx.authorized_operations(Resource::group("g")), 0b1101_0100_1000);
        let read = AccessControlEntryRecord::default()
            .with_resource_type(2)
            .with_resource_name("t".into())
            .with_pattern_type(3)
            .with_principal("User:ANONYMOUS".into())
            .with_host("127.0.0.1".into())
            .with_operation(3)
            .with_permission_type(3);
        let authorizer = Authorizer::new(AuthorizerOptions::default(), [read].into_iter());
        ctx.authorizer = Some(Arc::new(authorizer));
        assert_eq!((ctx.authorized_operations(topic), ctx.cluster_operations()), (0b1_0000_1000, 0));
    }

    #[test]
    fn log_line_names_client_resource_and_rule() {
        let ctx = context(0, 9);
        assert_eq!(
            ctx.log_line(false, Operation::Write, Resource::topic("t"), 1, &"DefaultDeny"),
            "Principal = User:ANONYMOUS is Denied operation = WRITE from host = 127.0.0.1 on resource = Topic:LITERAL:t \
             for request = Produce with resourceRefCount = 1 based on rule DefaultDeny"
        );
    }
}
