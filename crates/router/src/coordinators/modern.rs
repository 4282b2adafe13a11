//! Steps that the APIs of consumer (KIP-848), Streams (KIP-1071) and share groups (KIP-932) have in common.

use std::collections::{BTreeMap, HashSet};

use ottla_coordinator_manager::{
    CoreRequest,
    groups::{
        Groups,
        streams::{Role, Task},
    },
};
use ottla_metadata::feature;
use ottla_net::blocking::ComputationLimiter;
use ottla_types::{WarnOnce, warn_once};

use crate::{Services, coordinators::groups::ask_all, prelude::*};

/// Maximum number of partitions or tasks in a response that is built on a Tokio worker thread.
pub(crate) const MAX_INLINE_ASSIGNMENT: usize = 4096;

/// Builds responses that grow with a group off the Tokio worker threads. Without it, they would be built on a
/// worker whenever the coordinator's result had to wait for the log.
pub(crate) static LARGE_GROUP_RESPONSES: ComputationLimiter = ComputationLimiter::new();

/// This broker's groups of one type.
pub(crate) struct ModernGroups {
    pub(crate) coordinators: Arc<Coordinators>,
    pub(crate) image: Arc<ImageCell>,
    /// The feature that enables this group type.
    feature: &'static str,
    /// True if `group.coordinator.rebalance.protocols` includes this group type.
    is_configured: bool,
    warnings: WarnOnce,
}

/// A group id from a request, with the group or an error.
pub(crate) type GroupResult<T> = (GroupId, Result<T, ApiError>);

impl ModernGroups {
    /// Returns the consumer groups.
    pub(crate) fn consumer(services: &Services) -> Self {
        Self::new(services, feature::GROUP_VERSION, services.config.groups.serves_consumer_groups)
    }

    /// Returns the Streams groups.
    pub(crate) fn streams(services: &Services) -> Self {
        Self::new(services, feature::STREAMS_VERSION, services.config.groups.serves_streams_groups)
    }

    /// Returns the share groups. As in Kafka, `group.coordinator.rebalance.protocols` has no effect on them.
    pub(crate) fn share(services: &Services) -> Self {
        Self::new(services, feature::SHARE_VERSION, true)
    }

    fn new(services: &Services, feature: &'static str, is_configured: bool) -> Self {
        let coordinators = services.coordinators.clone();
        let image = services.image.clone();
        Self { coordinators, image, feature, is_configured, warnings: WarnOnce::default() }
    }

    /// Checks that the group type is enabled, and then that the client is authorized, in the same order as
    /// Kafka.
    pub(crate) fn check(
        &self,
        ctx: &RequestContext,
        operation: Operation,
        id: &str,
    ) -> Result<(), ErrorCode> {
        if !self.is_configured || self.image.load().feature_level(self.feature) < 1 {
            // Only members cause a warning, because tools also describe groups just to find out their type.
            if operation == Operation::Read {
                let remedy = match self.is_configured {
                    true => format!("Run: kafka-features.sh upgrade --feature {}", highest(self.feature)),
                    false => "Add it to group.coordinator.rebalance.protocols".to_owned(),
                };
                warn_once!(self.warnings, "A client requested a group protocol that is disabled. {remedy}");
            }
            return Err(ErrorCode::UNSUPPORTED_VERSION);
        }
        ctx.check(operation, Resource::group(id))
    }

    /// Queries the coordinator of each distinct group. As in Kafka, rejected groups come first in the result.
    pub(crate) fn describe<Q, T>(
        &self,
        ctx: &RequestContext,
        ids: &[GroupId],
        make_request: fn(Arc<str>) -> Q,
    ) -> Reply<Vec<GroupResult<T>>>
    where
        Q: CoreRequest<Groups, Output = Result<T, ApiError>> + 'static,
        T: Send + 'static,
    {
        let (mut results, accepted) =
            partition_group_ids::<T>(ids, |id| self.check(ctx, Operation::Describe, id));
        let requests = accepted.iter().map(|id| shared(id)).map(|id| (id.clone(), make_request(id)));
        let outcomes = ask_all(&self.coordinators, requests);
        outcomes.map(move |outcomes| {
            results.extend(accepted.into_iter().zip(outcomes.into_iter().map(flatten)));
            results
        })
    }
}

/// True if share groups are enabled in the cluster.
pub(crate) fn serves_share_groups(image: &Image) -> bool {
    image.feature_level(feature::SHARE_VERSION) >= 1
}

/// True if this is a valid id for a share group member. Kafka allows 1 to 36 UTF-16 code units.
pub(crate) fn is_share_member_id(id: &str) -> bool {
    !id.is_empty() && id.encode_utf16().nth(36).is_none()
}

/// Returns a feature with its highest level, such as `share.version=2`.
fn highest(feature: &str) -> String {
    let range = ottla_controller_core::supported_features().into_iter().find(|range| *range.name == *feature);
    format!("{feature}={}", range.map_or(1, |range| range.max))
}

/// Splits the ids into rejected groups and groups to query. Drops duplicates, which could cause a huge
/// response.
fn partition_group_ids<T>(
    ids: &[GroupId],
    check: impl Fn(&str) -> Result<(), ErrorCode>,
) -> (Vec<GroupResult<T>>, Vec<GroupId>) {
    let mut refused = Vec::new();
    let mut accepted = Vec::new();
    let mut seen = HashSet::new();
    let mut has_empty_id = false;
    for id in ids.iter().filter(|id| seen.insert(id.as_str())) {
        match check(id.as_str()) {
            Err(code) => refused.push((id.clone(), Err(ApiError::from(code)))),
            Ok(()) if id.as_str().is_empty() => has_empty_id = true,
            Ok(()) => accepted.push(id.clone()),
        }
    }
    if has_empty_id {
        refused.push((GroupId::default(), Err(ErrorCode::INVALID_GROUP_ID.into())));
    }
    (refused, accepted)
}

/// Copies the fields that both heartbeat requests have. It is a macro, because their types share no trait.
macro_rules! member_heartbeat {
    ($ctx:ident, $request:ident) => {
        ottla_coordinator_manager::groups::modern::MemberHeartbeat {
            group_id: $crate::text::shared(&$request.group_id),
            member_id: $crate::text::shared(&$request.member_id),
            member_epoch: $request.member_epoch,
            instance_id: $request.instance_id.as_ref().map($crate::text::shared),
            rack_id: $request.rack_id.as_ref().map($crate::text::shared),
            rebalance_timeout_ms: Some($request.rebalance_timeout_ms).filter(|ms| *ms != -1),
            client_id: $ctx.client_id().into(),
            client_host: $ctx.client_host().into(),
        }
    };
}
pub(crate) use member_heartbeat;

/// Merges the shard's error, which has no message, with the group's error.
pub(crate) fn flatten<T>(outcome: Outcome<Result<T, ApiError>>) -> Result<T, ApiError> {
    outcome?
}

/// True if the client may describe all the topics. Calls the authorizer once per distinct topic, and stops at
/// the first denial.
pub(crate) fn may_describe<'a>(ctx: &RequestContext, mut topics: impl Iterator<Item = &'a str>) -> bool {
    if ctx.authorizer.is_none() {
        return true;
    }
    let mut seen = HashSet::new();
    topics.all(|topic| !seen.insert(topic) || ctx.allows(Operation::Describe, Resource::topic(topic)))
}

/// Checks that the client may describe the topics in the description of a group.
pub(crate) fn check_described<'a>(
    ctx: &RequestContext,
    topics: impl Iterator<Item = &'a str>,
) -> Result<(), ApiError> {
    let text = "The group has described topic(s) that the client is not authorized to describe.";
    match may_describe(ctx, topics) {
        true => Ok(()),
        false => Err(ApiError::new(ErrorCode::TOPIC_AUTHORIZATION_FAILED, text)),
    }
}

/// Returns the sorted partitions of each topic or subtopology.
pub(crate) fn grouped<K: Ord>(partitions: impl Iterator<Item = (K, i32)>) -> BTreeMap<K, Vec<i32>> {
    let mut grouped: BTreeMap<K, Vec<i32>> = BTreeMap::new();
    for (key, partition) in partitions {
        grouped.entry(key).or_default().push(partition);
    }
    for partitions in grouped.values_mut() {
        partitions.sort_unstable();
    }
    grouped
}

/// Returns the partitions of the tasks with a role, by subtopology.
pub(crate) fn tasks_with<'a>(
    role: Role,
    tasks: impl Iterator<Item = &'a Task>,
) -> BTreeMap<&'a str, Vec<i32>> {
    grouped(tasks.filter(|task| task.role == role).map(|task| (&*task.subtopology, task.partition)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::text::wire;

    #[test]
    fn lists_each_group_once_when_ids_repeat() {
        let ids = ["b", "", "secret", "a", "b", "secret", ""].map(|id| GroupId(wire(id)));
        let denied = ErrorCode::GROUP_AUTHORIZATION_FAILED;
        let (refused, accepted) =
            partition_group_ids::<()>(&ids, |id| if id == "secret" { Err(denied) } else { Ok(()) });
        let refusal =
            |id: &str, code: ErrorCode| -> GroupResult<()> { (GroupId(wire(id)), Err(code.into())) };
        assert_eq!(refused, [refusal("secret", denied), refusal("", ErrorCode::INVALID_GROUP_ID)]);
        assert_eq!(accepted, [GroupId(wire("b")), GroupId(wire("a"))]);
    }
}
