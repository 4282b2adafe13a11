//! OttlaReport: returns the state of this node that Kafka's APIs do not expose, such as its load, its disks
//! and the lag of its groups (ADR 0034 and 0067). This is a private API, which Ottla's web console and
//! diagnostic commands such as `ottla cluster status` use.
//!
//! The request selects sections of the [`Report`] with the bit flags in `parts`, and may name a single group.
//! It may also contain *probes*, each of which asks a partition's leader about the log at a group's offset. A
//! [`Reporter`] collects the data, and this file decides what the client may see of it. Each piece of
//! information requires the same permission as the Kafka request that reveals the most similar one:
//!
//! 1. Before the report is collected, the sections that need a permission on the cluster which the client
//!    lacks are removed from the request ([`denied_parts`]), and probes of topics that it may not describe
//!    are blanked ([`parse_probes`]).
//! 2. Afterwards, the topics, groups and producer ids that the client may not see are removed, along with the
//!    values that were computed from them ([`hide`], [`hide_producers`]). The `hides_*` fields tell the
//!    client that a list is incomplete.
//! 3. The report is sent as JSON.
//!
//! In a report, `queues` are the share partitions that this broker leads, `states` summarize the health of
//! each topic, and `decisions` are the latest lines of the controller's audit log.

use std::collections::HashSet;

use bytes::Bytes;
use futures::future::BoxFuture;
use ottla_codec::{EncodeError, ErrorCodes, encode_response};
use ottla_net::Frame;
use ottla_report::{
    PartitionCondition, Report,
    progress::{MAX_PROBE_BYTES, MAX_PROBES, NextRecord, Probe},
    section,
};
use ottla_service::TaskThread;

use crate::{IntoFrame, Throttled, prelude::*};

/// A report with at least this many probes counts as large.
const MANY_PROBES: usize = 500;

/// Collects the requested parts of this node's report.
pub type Reporter = Arc<dyn Fn(OttlaReportRequest, Vec<Probe>) -> BoxFuture<'static, Report> + Send + Sync>;

pub(crate) struct OttlaReport {
    reporter: Reporter,
    /// The one thread that collects and encodes all large reports. They take megabytes, and on different
    /// threads each would leave its memory in another arena of the allocator (ADR 0071).
    thread: Arc<TaskThread>,
}

impl OttlaReport {
    pub(crate) fn new(reporter: Reporter) -> Self {
        Self { reporter, thread: Arc::new(TaskThread::new("group-reports")) }
    }
}

/// The response. A report is encoded on the thread that built it, so that no other thread allocates a copy.
pub(crate) enum ReportReply {
    Refused(ErrorCode),
    Encoded(Bytes),
}

impl ErrorCodes for ReportReply {
    fn error_codes(&self, _: i16, each: &mut dyn FnMut(i16)) {
        each(if let Self::Refused(code) = self { code.0 } else { 0 });
    }
}

impl Throttled for ReportReply {}

impl IntoFrame for ReportReply {
    fn into_frame(self, key: i16, version: i16, correlation_id: i32) -> Result<Frame, EncodeError> {
        match self {
            Self::Refused(code) => OttlaReportResponse::default().with_error_code(code.0).into_frame(
                key,
                version,
                correlation_id,
            ),
            Self::Encoded(frame) => Ok(frame.into()),
        }
    }
}

impl Handler for OttlaReport {
    type Request = OttlaReportRequest;
    type Response = ReportReply;
    const VERSIONS: RangeInclusive<i16> = 0..=0;

    fn authorize(&self, _: &RequestContext, _: &mut Self::Request) -> Authorization<Self::Response> {
        Authorization::InHandler
    }

    fn handle(&self, ctx: &RequestContext, mut request: Self::Request) -> Reply<Self::Response> {
        // A report is expensive, so it is restricted to the console, brokers, and clients with Describe on
        // the cluster, such as `ottla cluster status`.
        let is_console_or_broker = ctx.client.user.get().is_some() || ctx.is_broker();
        if !is_console_or_broker && !ctx.would_allow(Operation::Describe, Resource::CLUSTER) {
            return Reply::Now(ReportReply::Refused(ErrorCode::CLUSTER_AUTHORIZATION_FAILED));
        }
        let denied = request.parts & denied_parts(ctx);
        request.parts &= !denied;
        let name = request.name.clone();
        let Some(probes) = parse_probes(ctx, &request.probes) else {
            return Reply::Now(ReportReply::Refused(ErrorCode::INVALID_REQUEST));
        };
        let has_all_groups = request.parts & section::GROUPS != 0 && name.is_none();
        let is_large = has_all_groups || probes.len() >= MANY_PROBES;
        let thread = self.thread.clone();
        let report = (self.reporter)(request, probes.clone());
        let ctx = ctx.clone();
        let encode = move |report| {
            let mut report = Report { denied, ..report };
            hide(&ctx, name.as_deref(), &mut report);
            hide_producers(&ctx, &probes, &mut report);
            let json = serde_json::to_vec(&report).ok()?;
            drop(report);
            let response = OttlaReportResponse::default().with_report(json.into());
            encode_response(ctx.api_key, ctx.api_version, ctx.correlation_id, &response).ok()
        };
        let reply = Reply::later(async move {
            let encoded = if is_large {
                thread.run(async move || encode(report.await)).await
            } else {
                let report = report.await;
                tokio::task::spawn_blocking(move || encode(report)).await.ok()
            };
            encoded
                .flatten()
                .map_or(ReportReply::Refused(ErrorCode::UNKNOWN_SERVER_ERROR), ReportReply::Encoded)
        });
        reply.before_next_request()
    }
}

/// Parses the probes, and clears the topic name of those that the client may not describe. Describe is
/// enough, because it also reveals timestamps through ListOffsets.
fn parse_probes(ctx: &RequestContext, json: &[u8]) -> Option<Vec<Probe>> {
    let mut probes: Vec<Probe> = match json.len() {
        0 => Vec::new(),
        1..=MAX_PROBE_BYTES => {
            serde_json::from_slice(json).ok().filter(|all: &Vec<_>| all.len() <= MAX_PROBES)?
        }
        _ => return None,
    };
    for (topic, ..) in &mut probes {
        if !ctx.would_allow(Operation::Describe, Resource::topic(topic)) {
            topic.clear();
        }
    }
    Some(probes)
}

/// Removes the producer ids that DescribeProducers would not reveal to this client.
fn hide_producers(ctx: &RequestContext, probes: &[Probe], report: &mut Report) {
    for ((topic, ..), log) in probes.iter().zip(&mut report.logs) {
        if let Some(NextRecord::Record { producer, .. }) = log.as_mut().map(|log| &mut log.next) {
            producer.take_if(|_| !ctx.would_allow(Operation::Read, Resource::topic(topic)));
        }
    }
}

/// Returns the parts that the client may not see at all.
fn denied_parts(ctx: &RequestContext) -> i32 {
    let unless = |operation, parts| if ctx.would_allow(operation, Resource::CLUSTER) { 0 } else { parts };
    // The controller's decisions and the metrics can mention any topic, config and user. They require Alter,
    // with which a client could grant itself the ACLs to see all of these.
    unless(Operation::Describe, section::SAMPLES | section::TOPICS | section::DISKS)
        | unless(Operation::Alter, section::DECISIONS | section::METRICS)
}

/// Removes the topics and groups that the client may not describe.
fn hide(ctx: &RequestContext, name: Option<&str>, report: &mut Report) {
    let sees_topic = |name: &str| ctx.would_allow(Operation::Describe, Resource::topic(name));
    let sees_group = |id: &str| ctx.would_allow(Operation::Describe, Resource::group(id));
    // The lag history is a sum over all topics of the named group, so the client must be allowed to see all
    // of them.
    let sees_groups =
        report.groups.iter().all(|it| sees_group(&it.id) && it.topics.iter().all(|it| sees_topic(&it.0)));
    let sees_share_partitions = report.queues.iter().all(|it| sees_group(&it.group) && sees_topic(&it.topic));
    // If the group has moved to another coordinator, this broker no longer knows its topics. Describe on the
    // group and the cluster is enough then, because the cluster's charts show such sums too.
    let has_moved = report.groups.is_empty() && report.queues.is_empty();
    let may_see_history =
        name.is_some_and(sees_group) && ctx.would_allow(Operation::Describe, Resource::CLUSTER);
    if !sees_groups || !sees_share_partitions || (has_moved && !may_see_history) {
        report.lag_history.clear();
        report.lag_gaps.clear();
    }
    hide_states(ctx, report);
    report.topics.retain(|topic| sees_topic(&topic.name));
    report.leaderless.retain(|wait| sees_topic(&wait.topic));
    report.blocked_leaders.retain(|(topic, _)| sees_topic(topic));
    report.other_dead_letter_topics.retain(|topic| sees_topic(topic));
    report.open_transactions.retain(|(topic, _)| sees_topic(topic));
    // `grows` says that a group's lag keeps growing. It is computed over all topics of the group, so clear it
    // if any of them is hidden.
    let hidden = report.queues.extract_if(.., |share_partition| {
        !sees_group(&share_partition.group) || !sees_topic(&share_partition.topic)
    });
    let partial: HashSet<_> = hidden.map(|share_partition| share_partition.group).collect();
    report
        .queues
        .iter_mut()
        .for_each(|share_partition| share_partition.grows &= !partial.contains(&share_partition.group));
    for share_partition in &mut report.queues {
        if share_partition.dead_letter_topic.take_if(|topic| !sees_topic(topic)).is_some() {
            share_partition.hides_dead_letters = true;
            let hidden = "Writing to the dead letter topic fails. See the broker's log for the reason";
            share_partition.dead_letter_error =
                share_partition.dead_letter_error.as_ref().map(|_| hidden.to_owned());
        }
    }
    report.hides_groups = remove_hidden(&mut report.groups, |group| !sees_group(&group.id));
    for group in &mut report.groups {
        group.hides_topics = remove_hidden(&mut group.topics, |(topic, _)| !sees_topic(topic));
        group.hides_topics |= remove_hidden(&mut group.positions, |(topic, _)| !sees_topic(topic));
        group.grows &= !group.hides_topics;
    }
}

/// Removes the topic states and partition conditions that the client may not see.
fn hide_states(ctx: &RequestContext, report: &mut Report) {
    let denies = |operation, topic: &str| !ctx.would_allow(operation, Resource::topic(topic));
    if !ctx.would_allow(Operation::Describe, Resource::CLUSTER) {
        report.replica_counts.clear();
        report.hides_replica_counts = true;
        report.has_throttle = false;
        report.states.iter_mut().for_each(|topic| _ = topic.conditions.remove(&PartitionCondition::Moving));
    }
    report.hides_topics = remove_hidden(&mut report.states, |topic| denies(Operation::Describe, &topic.name));
    for topic in &mut report.states {
        // `NeedsRack` and `BelowMinimum` reveal `min.insync.replicas`, which requires DescribeConfigs. Drop
        // the first, and report the second as `OutOfSync`.
        if !topic.conditions.is_empty() && denies(Operation::DescribeConfigs, &topic.name) {
            report.hides_topics |= topic.conditions.remove(&PartitionCondition::NeedsRack).is_some();
            let blocked = topic.conditions.remove(&PartitionCondition::BelowMinimum).unwrap_or_default();
            let behind = topic.conditions.entry(PartitionCondition::OutOfSync).or_default();
            behind.extend(blocked);
            behind.sort_unstable();
        }
    }
}

/// Removes the hidden items. True if there were any.
fn remove_hidden<T>(items: &mut Vec<T>, is_hidden: impl Fn(&T) -> bool) -> bool {
    items.extract_if(.., |item| is_hidden(item)).count() > 0
}
