//! OttlaReport: facts for the console that Kafka's requests do not show (ADR 0034). This is a private API.
//!
//! Each part needs the permission of the Kafka request that tells the most similar facts.

use std::{ops::RangeInclusive, sync::Arc};

use futures::future::BoxFuture;
use ottla_codec::messages::{OttlaConsoleResponse, OttlaReportRequest};
use ottla_report::{Report, part};
use ottla_security_core::acl::{Operation, Resource};
use ottla_types::ErrorCode;

use super::ottla_act_as::answer;
use crate::{Authorization, Handler, Reply, RequestContext};

/// Collects the wanted parts of this node's report.
pub type Reporter = Arc<dyn Fn(OttlaReportRequest) -> BoxFuture<'static, Report> + Send + Sync>;

pub(crate) struct OttlaReport {
    pub(crate) reporter: Reporter,
}

impl Handler for OttlaReport {
    type Request = OttlaReportRequest;
    type Response = OttlaConsoleResponse;
    const VERSIONS: RangeInclusive<i16> = 0..=0;

    fn authorize(&self, _: &RequestContext, _: &mut Self::Request) -> Authorization<Self::Response> {
        Authorization::InHandler
    }

    fn handle(&self, ctx: &RequestContext, mut request: Self::Request) -> Reply<Self::Response> {
        // Only a console sends this request to a broker. Brokers send it to controllers.
        if ctx.client.user.get().is_none() && !ctx.is_broker() {
            return Reply::Now(answer(ErrorCode::CLUSTER_AUTHORIZATION_FAILED));
        }
        let denied = request.parts & denied_parts(ctx);
        request.parts &= !denied;
        let report = (self.reporter)(request);
        let ctx = ctx.clone();
        let reply = Reply::later(async move {
            let mut report = Report { denied, ..report.await };
            let encoded = tokio::task::spawn_blocking(move || {
                hide(&ctx, &mut report);
                serde_json::to_vec(&report).ok()
            });
            match encoded.await.ok().flatten() {
                Some(json) => OttlaConsoleResponse { error_code: 0, report: json.into() },
                None => answer(ErrorCode::UNKNOWN_SERVER_ERROR),
            }
        });
        reply.before_next_request()
    }
}

/// Returns the parts that the client may not see at all.
fn denied_parts(ctx: &RequestContext) -> i32 {
    let unless = |operation, parts| if ctx.would_allow(operation, Resource::CLUSTER) { 0 } else { parts };
    // Decisions name any topic, config and user. A client with Alter could give itself the ACLs to see them.
    unless(Operation::Describe, part::SAMPLES | part::TOPICS | part::DISKS)
        | unless(Operation::Alter, part::DECISIONS)
}

/// Removes the topics and groups that the client may not describe.
fn hide(ctx: &RequestContext, report: &mut Report) {
    let sees_topic = |name: &str| ctx.would_allow(Operation::Describe, Resource::topic(name));
    let sees_group = |id: &str| ctx.would_allow(Operation::Describe, Resource::group(id));
    // The history is the sum of all topics of the named group.
    let sees_groups =
        report.groups.iter().all(|it| sees_group(&it.id) && it.topics.iter().all(|it| sees_topic(&it.0)));
    let sees_queues = report.queues.iter().all(|it| sees_group(&it.group) && sees_topic(&it.topic));
    if !sees_groups || !sees_queues || (report.groups.is_empty() && report.queues.is_empty()) {
        report.lag_history.clear();
    }
    if !ctx.would_allow(Operation::Describe, Resource::CLUSTER) {
        report.shares.clear();
    }
    report.states.retain(|topic| sees_topic(&topic.name));
    for topic in report.states.iter_mut().filter(|topic| topic.blocked > 0) {
        // The difference shows `min.insync.replicas`.
        if !ctx.would_allow(Operation::DescribeConfigs, Resource::topic(&topic.name)) {
            topic.behind += std::mem::take(&mut topic.blocked);
        }
    }
    report.topics.retain(|topic| sees_topic(&topic.name));
    report.undecided.retain(|(topic, _)| sees_topic(topic));
    report.queues.retain(|queue| sees_group(&queue.group) && sees_topic(&queue.topic));
    report.groups.retain(|group| sees_group(&group.id));
    for group in &mut report.groups {
        let all = group.topics.len();
        group.topics.retain(|(topic, _)| sees_topic(topic));
        if all == 0 || group.topics.len() < all {
            group.grows_since = None;
        }
    }
}
