//! Brokers with their share of the load, their disks, and the quorum.

use std::collections::BTreeMap;

use maud::{Html, html};
use ottla_balancer_core::{Load, Quorum};
use ottla_client::Node;
use ottla_diagnosis::{BrokerState, ClusterSnapshot, Diagnosis, QuorumState, disk_finding};
use ottla_gatherer::{CLUSTER, controllers, gather};
use ottla_report::{network::NodeView, section};
use ottla_types::NodeId;

use super::{balance, findings};
use crate::{
    html::{self, Tone, UNKNOWN, bar, count, number},
    request::{Reply, Request, Result},
};

pub(crate) async fn list(request: &Request) -> Result<Reply> {
    let (nodes, mut snapshot) = gather(request.client(), CLUSTER | section::TOPICS, None).await?;
    snapshot.controllers = controllers(request.client()).await;
    let is_denied = snapshot.reports.values().any(|report| report.denied != 0);
    let views = &snapshot.network;
    let live = html! {
        (findings::all(request, &Diagnosis::of(&snapshot).cluster, None))
        @if !is_denied && !snapshot.reports.is_empty() { (balance::progress(request)) }
        (brokers(request, &nodes, &snapshot))
        h2 { "Disks" }
        @if is_denied { (html::empty("Disks need the permission Describe on the cluster.")) } @else { (disks(&snapshot)) }
        h2 { "Metadata quorum" }
        @match &snapshot.controllers {
            QuorumState::Known(quorum) => (voters(quorum)),
            QuorumState::Denied => (html::empty("The quorum needs the permission Describe on the cluster.")),
            QuorumState::Silent => (html::empty("The quorum is unknown without an active controller.")),
        }
        @if views.len() > 1 || views.iter().any(|view| !view.unreachable.is_empty()) {
            h2 { "Network and clocks" }
            (network(views))
        }
    };
    Reply::page(
        "Brokers",
        html! { (html::heading("Brokers", &html::action(request, "Balance", "/brokers/balance"))) (html::live(&live)) },
    )
}

/// Returns the load of each broker. Replicas and leaders are counted from the cluster metadata, whereas size
/// and traffic come from the broker's own report.
fn loads(snapshot: &ClusterSnapshot) -> BTreeMap<NodeId, Load> {
    let mut loads = BTreeMap::new();
    for &(id, replicas, leaders) in snapshot.layout.iter().flat_map(|layout| &layout.replica_counts) {
        loads.insert(id, Load { replicas, leaders, ..Load::default() });
    }
    for (id, report) in &snapshot.reports {
        let load = loads.entry(*id).or_default();
        load.bytes = report.topics.iter().map(|topic| topic.bytes).sum();
        load.traffic = report.topics.iter().map(|topic| topic.bytes_in).sum::<f32>() as u64;
    }
    loads
}

fn brokers(request: &Request, nodes: &[Node], snapshot: &ClusterSnapshot) -> Html {
    let loads = loads(snapshot);
    type Column = (fn(&Load) -> u64, fn(u64) -> String);
    let columns: [Column; 4] = [
        (|it| it.replicas as u64, number),
        (|it| it.leaders as u64, number),
        (|it| it.bytes, html::size),
        (|it| it.traffic, |bytes| html::rate(bytes as f32)),
    ];
    let rows = html! {
        @for node in nodes {
            @let id = node.id.to_string();
            @let load = loads.get(&node.id).copied().unwrap_or_default();
            @let has_report = snapshot.reports.contains_key(&node.id);
            @let state = BrokerState::of(snapshot, node.id);
            @let replicas = snapshot.replicas_on(node.id);
            tr {
                td.tight {
                    "Broker " (id)
                    div.hint { (html::address(&node.address.0, node.address.1)) @if let Some(rack) = &node.rack { " · rack " (rack) } }
                }
                td { (html::badge(findings::tone(state.severity()), state.name())) }
                // The first two columns are known even if the broker does not respond. The others need its
                // report, and their percentages need the reports of all brokers.
                @for (at, (value, show)) in columns.iter().enumerate() {
                    td.n {
                        @if (at < 2 || has_report) && replicas.is_some() {
                            @let total: u64 = loads.values().map(value).sum();
                            (show(value(&load)))
                            @if value(&load) > 0 && nodes.len() > 1 && (at < 2 || snapshot.reports.len() == nodes.len()) {
                                div.hint { (format!("{:.0} % of all", value(&load) as f64 * 100.0 / total as f64)) }
                            }
                        } @else { (UNKNOWN) }
                    }
                }
                td.tight {
                    @if has_report { a href=(html::url("/brokers/configs", &[("broker", &id)])) aria-label={ "Settings of broker " (id) } { "Settings" } " " }
                    @if request.may_change() && state == BrokerState::Down && replicas == Some(0) {
                        a href=(html::url("/brokers/unregister", &[("broker", &id)])) aria-label={ "Unregister broker " (id) } { "Unregister" }
                    } @else if request.may_change() { a href=(html::url("/brokers/balance", &[("drain", &id)])) aria-label={ "Drain broker " (id) } { "Drain" } }
                }
            }
        }
    };
    html::table("Brokers", &["Broker", "State", "#Replicas", "#Leaders", "#Size", "#In", "_Actions"], &rows)
}

fn disks(snapshot: &ClusterSnapshot) -> Html {
    let rows = html! {
        @for (id, report) in &snapshot.reports {
            @for disk in &report.disks {
                tr {
                    td.name { "Broker " (id) div.hint { (disk.path) } }
                    td { (disk_finding(*id, disk).map_or_else(|| html::badge(Tone::Good, "healthy"), |it| findings::badge(&it))) }
                    td.tight { @match disk.used().zip(disk.space) {
                        Some((used, (total, _))) => { div { (format!("{:.0} % of ", used * 100.0)) (html::size(total)) } (bar(used, "Used space")) },
                        None => (UNKNOWN),
                    } }
                    td.tight { (format!("{:.0} % verified", disk.scrub_progress * 100.0)) }
                    td {
                        @if disk.corruption_found == 0 { span.hint { "none found" } }
                        @else { (count(disk.corruption_found, "range")) " found, " (number(disk.corruption_repaired)) " repaired" }
                    }
                }
            }
        }
    };
    html::table("Disks", &["Log directory", "State", "Used", "Scrub", "Corruption"], &rows)
}

fn network(views: &[NodeView]) -> Html {
    let rows = html! {
        @for view in views {
            tr {
                td.tight { "Node " (view.id) }
                td.wide {
                    @if view.unreachable.is_empty() { span.hint { "none" } }
                    @for peer in &view.unreachable {
                        div { (peer.role) @if let Some(id) = peer.id { " " (id) } " at " (peer.address) }
                        div.hint { "for " (peer.seconds) " s: " (peer.cause) }
                    }
                }
                td.n {
                    @if view.is_skewed { (html::badge(Tone::Warn, "wrong")) " " }
                    (format!("{:.1} s", (view.skew_ms / 100) as f64 / 10.0))
                }
            }
        }
    };
    html::table("Network", &["Node", "Unreachable peers", "#Clock skew"], &rows)
}

fn voters(quorum: &Quorum) -> Html {
    let rows = html! {
        @for voter in &quorum.voters {
            tr {
                td.tight { "Node " (voter.id) }
                td {
                    @if voter.id == quorum.leader { (html::badge(Tone::Good, "active controller")) }
                    @else if voter.current { (html::badge(Tone::Plain, "follower")) }
                    @else { (html::badge(Tone::Warn, "not caught up")) }
                }
                td.n { (number(voter.lag)) }
            }
        }
    };
    html::table("Voters", &["Voter", "State", "#Records behind"], &rows)
}
