//! Collects the input of the diagnosis from a cluster, with the permissions of one user (ADR 0067).
//!
//! The console and `ottla cluster status` both call [`gather`], and pass the resulting [`ClusterSnapshot`] to
//! `ottla-diagnosis`, which does no I/O. Depending on the requested sections, the steps are:
//!
//! 1. List the registered brokers.
//! 2. Request a report (the private API OttlaReport) from each unfenced broker, with its disks, the groups
//!    that it coordinates and the share partitions that it leads. Also ask all brokers which nodes they can
//!    reach.
//! 3. Request the layout, which lists the abnormal partitions of all topics, from one broker.
//! 4. Get the stored state of share partitions that no leader has reported, or that may have been reset.
//! 5. Send probes, which ask each partition's leader for the next record at a group's offset, and for its
//!    age.
//! 6. Look up the transactional ids of blocking transactions, and count the dead letters of share groups.
//!
//! If a request gets no response, its data is missing from the result, and `ottla-diagnosis` reports that.
//!
//! The public modules describe the effects of changes, for the console and the command line.

pub mod contents;
pub mod group;
pub mod harm;
mod kafka_brokers;
mod logs;
mod queues;

use std::{collections::BTreeMap, time::Duration};

use futures::future::{LocalBoxFuture, join_all};
pub use kafka_brokers::add_kafka_brokers;
use ottla_balancer_manager::{CALL_TIMEOUT, watch_voters};
use ottla_client::{Client, Destination, Error, Node, text};
use ottla_codec::messages::OttlaReportRequest;
use ottla_diagnosis::{Broker, ClusterSnapshot, QuorumState};
use ottla_report::{Report, section};
use ottla_types::{CollectTree as _, ErrorCode, NodeId, SharedSort as _};
use tokio::time::timeout;

/// The report sections needed for findings about nodes, disks and partitions.
pub const CLUSTER: i32 = section::STATES | section::DISKS;
/// The report sections needed for findings about groups.
pub const GROUPS: i32 = section::GROUPS | section::POSITIONS;

/// Timeout for a step that needs a controller or a coordinator. If it expires, the step's data stays unknown.
const STEP_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the registered brokers, and the diagnosis input for the report sections in `sections`. `name`
/// restricts it to one topic or group. The result does not include the [`controllers`].
///
/// # Errors
/// No broker answers.
pub fn gather<'a>(
    client: &'a Client,
    sections: i32,
    name: Option<&'a str>,
) -> LocalBoxFuture<'a, Result<(Vec<Node>, ClusterSnapshot), Error>> {
    Box::pin(async move {
        let mut nodes = client.cluster_with_fenced().await?.nodes;
        nodes.shared_sort_by_key(|node| node.id);
        let wants_layout = sections & section::STATES != 0;
        let (reports, network) = futures::join!(
            reports(client, &nodes, sections & !section::STATES, name),
            client.network(if wants_layout { &nodes[..] } else { &[] }),
        );
        let broker = |it: &Node| Broker {
            id: it.id,
            rack: it.rack.clone(),
            is_fenced: it.fenced,
            is_kafka_only: false,
        };
        let mut snapshot = ClusterSnapshot {
            brokers: nodes.iter().map(broker).collect(),
            reports,
            network,
            ..ClusterSnapshot::default()
        };
        if wants_layout {
            snapshot.layout = layout(client, &snapshot).await;
        }
        if sections & section::POSITIONS != 0 {
            queues::add_stored(client, &mut snapshot).await;
            logs::add(client, &mut snapshot).await;
            // After an offset reset, a leader may still report the old start offset of a share partition. The
            // stored one then takes its place, and needs a new probe.
            if queues::drop_outdated(&mut snapshot) {
                logs::add(client, &mut snapshot).await;
            }
            logs::name_transactions(client, &mut snapshot).await;
            queues::count_dead_letters(client, &mut snapshot).await;
            queues::exclude_other_groups_dead_letters(client, &mut snapshot).await;
        }
        kafka_brokers::mark(&mut snapshot);
        Ok((nodes, snapshot))
    })
}

/// Queries the active controller for the state of the quorum. Call it last, because if there is no active
/// controller, later requests queue up behind this one.
pub async fn controllers(client: &Client) -> QuorumState {
    let first = match timeout(STEP_TIMEOUT, client.quorum()).await {
        Ok(Ok(quorum)) => quorum,
        Ok(Err(error)) if error.code() == ErrorCode::CLUSTER_AUTHORIZATION_FAILED => {
            return QuorumState::Denied;
        }
        _ => return QuorumState::Silent,
    };
    let watched = timeout(CALL_TIMEOUT, watch_voters(client, first)).await;
    watched.ok().and_then(Result::ok).map_or(QuorumState::Silent, QuorumState::Known)
}

/// Requests a report from each unfenced broker, and omits the brokers that do not respond.
async fn reports(
    client: &Client,
    nodes: &[Node],
    sections: i32,
    name: Option<&str>,
) -> BTreeMap<NodeId, Report> {
    let requests = nodes.iter().filter(|node| !node.fenced).map(async |node| {
        let request = OttlaReportRequest { parts: sections, name: name.map(text), ..Default::default() };
        Some((node.id, client.report(Destination::Node(node.id), request, CALL_TIMEOUT).await?))
    });
    join_all(requests).await.into_iter().flatten().collect_tree()
}

/// Requests the states of all topics. It prefers the broker that listed the nodes, so that both responses are
/// based on the same metadata.
async fn layout(client: &Client, snapshot: &ClusterSnapshot) -> Option<Report> {
    let request = OttlaReportRequest { parts: section::STATES, ..Default::default() };
    let ask = |to| client.report(to, request.clone(), CALL_TIMEOUT);
    match ask(Destination::Any).await {
        None => ask(Destination::Node(*snapshot.reports.keys().next()?)).await,
        found => found,
    }
}
