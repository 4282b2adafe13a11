//! StreamsGroupHeartbeat (88), versions 0–1 (KIP-1071).
//!
//! Versions: 1 may ask for the topology's description (KIP-1331), and has the acceptable recovery lag.
//!
//! Not done: regular expressions for source topics, changes of a topology and warm-up tasks. Kafka 4.4 lacks
//! them, too.

mod request;

use std::collections::BTreeMap;

use ottla_codec::messages::{
    StreamsGroupHeartbeatRequest as Request, StreamsGroupHeartbeatResponse as Response,
    streams_group_heartbeat_response::{Endpoint, EndpointToPartitions, Status, TaskIds, TopicPartition},
};
use ottla_coordinator_manager::groups::streams::{Endpoints, Role, StatusCode, StreamsHeartbeatResult};

use crate::{
    controllers::StreamsTopics,
    coordinators::{
        groups::ask_as_client,
        modern::{LARGE_GROUP_RESPONSES, MAX_INLINE_ASSIGNMENT, ModernGroups, flatten, tasks_with},
    },
    prelude::*,
    text::wire_truncated,
};

pub(crate) struct StreamsGroupHeartbeat {
    pub(crate) groups: ModernGroups,
    pub(crate) topics: Arc<StreamsTopics>,
}

impl Handler for StreamsGroupHeartbeat {
    type Request = Request;
    type Response = Response;
    const VERSIONS: RangeInclusive<i16> = 0..=1;
    const IS_LINEAR: bool = true;

    fn authorize(&self, _: &RequestContext, _: &mut Request) -> Authorization<Response> {
        Authorization::InHandler
    }

    fn handle(&self, ctx: &RequestContext, request: Request) -> Reply<Response> {
        let checked = self.groups.check(ctx, Operation::Read, &request.group_id).map_err(ApiError::from);
        let heartbeat = match checked.and_then(|()| request::heartbeat(ctx, &request)) {
            Ok(heartbeat) => heartbeat,
            Err(error) => return Reply::Now(refusal(&error)),
        };
        let responder = Responder {
            client: RequestContext { client_id: ctx.client_id.as_deref().map(wire), ..ctx.clone() },
            group_id: heartbeat.member.group_id.clone(),
            image: self.groups.image.clone(),
            topics: self.topics.clone(),
        };
        let answer = ask_as_client(ctx, &self.groups.coordinators, &request.group_id, heartbeat);
        let answer = answer.map(move |outcome| match flatten(outcome) {
            Ok(answer) if may_be_large(&answer) => LARGE_GROUP_RESPONSES.run(|| responder.respond(&answer)),
            Ok(answer) => responder.respond(&answer),
            Err(error) => refusal(&error),
        });
        // The coordinator and the responder have copies, so the request's frame can be freed.
        answer.holding(0)
    }
}

/// Turns the coordinator's result into a response.
struct Responder {
    client: RequestContext,
    group_id: Arc<str>,
    image: Arc<ImageCell>,
    topics: Arc<StreamsTopics>,
}

impl Responder {
    /// Starts the creation of missing internal topics, and returns the response.
    fn respond(&self, result: &StreamsHeartbeatResult) -> Response {
        let obstacle = self.topics.create(&self.client, &self.group_id, &result.missing_topics);
        let endpoints = result.endpoints.as_ref().map(|all| endpoints(all, &self.image.get()));
        response(result, obstacle.as_deref()).with_partitions_by_user_endpoint(endpoints)
    }
}

/// True if the cost of building the response grows with the group or its topology.
fn may_be_large(result: &StreamsHeartbeatResult) -> bool {
    let tasks = result.member.assignment.as_ref().map_or(0, |current| current.assigned.len());
    tasks > MAX_INLINE_ASSIGNMENT || result.endpoints.is_some() || !result.missing_topics.is_empty()
}

fn refusal(error: &ApiError) -> Response {
    Response::default().with_error_code(error.code.0).with_error_message(message(error))
}

/// Returns the response without endpoints. `obstacle` is the reason why the internal topics could not be
/// created.
fn response(result: &StreamsHeartbeatResult, obstacle: Option<&str>) -> Response {
    let status = result.status.iter().map(|status| {
        let detail = match (status.code, obstacle) {
            (StatusCode::MissingInternalTopics, Some(obstacle)) => {
                wire_truncated(&format!("{}; {obstacle}", status.detail))
            }
            _ => wire_truncated(&status.detail),
        };
        Status::default().with_status_code(status.code as i8).with_status_detail(detail)
    });
    let tasks = |role: Role| -> Option<Vec<TaskIds>> {
        let tasks = tasks_with(role, result.member.assignment.as_ref()?.assigned.keys()).into_iter();
        Some(
            tasks
                .map(|(id, list)| TaskIds::default().with_subtopology_id(wire(id)).with_partitions(list))
                .collect(),
        )
    };
    // As in Kafka 4.4, version 0's separate field for the recovery lag is left at 0.
    Response::default()
        .with_member_id(wire(&result.member.member_id))
        .with_member_epoch(result.member.member_epoch)
        .with_heartbeat_interval_ms(result.member.heartbeat_interval_ms)
        .with_task_offset_interval_ms(result.task_offset_interval_ms)
        .with_acceptable_recovery_lag(result.acceptable_recovery_lag)
        .with_status(Some(status.collect()))
        .with_active_tasks(tasks(Role::Active))
        .with_standby_tasks(tasks(Role::Standby))
        .with_warmup_tasks(tasks(Role::Warmup))
        .with_topology_description_required(result.wants_description)
        .with_endpoint_information_epoch(result.endpoints_epoch)
}

fn endpoints(endpoints: &Endpoints, image: &Image) -> Vec<EndpointToPartitions> {
    let members = endpoints.partitions(image).into_iter().map(|member| {
        let endpoint =
            Endpoint::default().with_host(wire(&member.endpoint.host)).with_port(member.endpoint.port);
        EndpointToPartitions::default()
            .with_user_endpoint(endpoint)
            .with_active_partitions(partitions(member.active))
            .with_standby_partitions(partitions(member.standby))
    });
    members.collect()
}

fn partitions(topics: BTreeMap<Arc<str>, Vec<i32>>) -> Vec<TopicPartition> {
    let topics = topics.into_iter().map(|(name, partitions)| {
        TopicPartition::default().with_topic(TopicName(wire(&name))).with_partitions(partitions)
    });
    topics.collect()
}

#[cfg(test)]
mod tests {
    use ottla_codec::encode_response;
    use ottla_coordinator_manager::groups::{
        modern::{CurrentAssignment, MemberHeartbeatResult},
        streams::{self, Streams, Task},
    };

    use super::*;

    fn answer(assignment: Option<CurrentAssignment<Streams>>) -> StreamsHeartbeatResult {
        let status = |code| streams::Status { code, detail: "Detail".into() };
        StreamsHeartbeatResult {
            member: MemberHeartbeatResult {
                member_id: "m".into(),
                member_epoch: 2,
                heartbeat_interval_ms: 1000,
                assignment: assignment.map(Arc::new),
            },
            status: vec![status(StatusCode::AssignmentDelayed), status(StatusCode::MissingInternalTopics)],
            missing_topics: Vec::new(),
            endpoints_epoch: 0,
            endpoints: None,
            task_offset_interval_ms: 60_000,
            acceptable_recovery_lag: 10_000,
            wants_description: false,
        }
    }

    #[test]
    fn sends_all_three_lists_when_assignment_changes() {
        let task = |role, partition| (Task { role, subtopology: "0".into(), partition }, 0);
        let assigned = [task(Role::Active, 1), task(Role::Standby, 2), task(Role::Active, 0)].into();
        let changed =
            response(&answer(Some(CurrentAssignment { assigned, ..CurrentAssignment::default() })), None);
        let list = |list| Some(vec![TaskIds::default().with_subtopology_id(wire("0")).with_partitions(list)]);
        assert_eq!((&changed.active_tasks, &changed.standby_tasks), (&list(vec![0, 1]), &list(vec![2])));
        assert_eq!(changed.warmup_tasks, Some(Vec::new()));
        for version in StreamsGroupHeartbeat::VERSIONS {
            encode_response(88, version, 1, &changed).expect("the version has every field");
        }
        let same = response(&answer(None), None);
        assert_eq!((same.active_tasks, same.standby_tasks, same.warmup_tasks), (None, None, None));
    }

    #[test]
    fn extends_status_when_topics_cannot_be_created() {
        let status = response(&answer(None), Some("No.")).status.expect("a list");
        let status: Vec<_> = status.iter().map(|one| (one.status_code, one.status_detail.as_str())).collect();
        assert_eq!(status, [(5, "Detail"), (3, "Detail; No.")]);
    }
}
