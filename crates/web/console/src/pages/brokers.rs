//! Brokers with their share of the load, their disks, and the quorum.

use std::{collections::BTreeMap, time::Duration};

use maud::{Markup, html};
use ottla_balancer_core::Load;
use ottla_client::{Client, Error, Quorum};
use ottla_report::{Report, network::NodeView, part};
use ottla_types::{CollectTree as _, NodeId, SharedSort as _};

use super::{balance, problems};
use crate::{
    cluster::{self, Answers},
    html::{self, Tone, UNKNOWN, bar, count, number},
    request::{PageError, Reply, Request, Result},
};

/// Longest wait for the active controller. A page must also come while there is none.
const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the quorum. `None` if no active controller answers in time.
pub(crate) async fn quorum(client: &Client) -> Option<Result<Quorum, Error>> {
    tokio::time::timeout(CONTROLLER_TIMEOUT, client.quorum()).await.ok()
}

pub(crate) async fn list(request: &Request) -> Result<Reply> {
    let client = request.client();
    // Answers of one connection come in order, so the question that may hang comes last.
    let (any, reports) = futures::join!(
        cluster::any_report(client, part::STATES),
        cluster::reports(client, part::TOPICS | part::DISKS, None)
    );
    let any = any?;
    let reports = reports?;
    let (views, quorum) = futures::join!(client.network(&reports.nodes), quorum(client));
    let live = html! {
        (reports.warning())
        @if !reports.denies(part::DISKS) { (balance::progress(request)) }
        (brokers(request, &reports, &loads(&any, &reports)))
        h2 { "Disks" }
        @if reports.denies(part::DISKS) { (html::empty("Disks need the permission Describe on the cluster.")) } @else { (disks(&reports)) }
        h2 { "Metadata quorum" }
        @match quorum {
            Some(Ok(quorum)) => (voters(&quorum)),
            Some(Err(error)) => (html::empty(&PageError::from(error).text)),
            None => (html::alert(Tone::Bad, &html! { "No active controller answers. Start a majority of the controllers." })),
        }
        @if views.len() > 1 || views.iter().any(|view| !view.unreachable.is_empty()) {
            h2 { "Network and clocks" }
            (network(&views))
        }
    };
    Reply::page(
        "Brokers",
        html! { (html::heading("Brokers", &html::action(request, "Balance", "/brokers/balance"))) (html::live(&live)) },
    )
}

fn loads(any: &Report, reports: &Answers<Report>) -> BTreeMap<NodeId, Load> {
    let shares =
        any.shares.iter().map(|&(id, replicas, leaders)| (id, Load { replicas, leaders, ..Load::default() }));
    let mut loads: BTreeMap<NodeId, Load> = shares.collect_tree();
    for (id, report) in &reports.by_node {
        let load = loads.entry(*id).or_default();
        load.bytes = report.topics.iter().map(|topic| topic.bytes).sum();
        load.traffic = report.topics.iter().map(|topic| topic.bytes_in).sum::<f32>() as u64;
    }
    loads
}

fn brokers(request: &Request, reports: &Answers<Report>, loads: &BTreeMap<NodeId, Load>) -> Markup {
    type Column = (fn(&Load) -> u64, fn(u64) -> String);
    let columns: [Column; 4] = [
        (|it| it.replicas as u64, number),
        (|it| it.leaders as u64, number),
        (|it| it.bytes, html::size),
        (|it| it.traffic, |bytes| html::rate(bytes as f32)),
    ];
    let rows = html! {
        @for node in &reports.nodes {
            @let id = node.id.to_string();
            @let load = loads.get(&node.id).copied().unwrap_or_default();
            @let answers = reports.by_node.contains_key(&node.id);
            tr {
                td.tight {
                    "Broker " (id)
                    div.hint { (html::address(&node.address.0, node.address.1)) @if let Some(rack) = &node.rack { " · " (rack) } }
                }
                td { (if answers { html::badge(Tone::Good, "running") } else { html::badge(Tone::Bad, if node.fenced { "down" } else { "no answer" }) }) }
                @for (at, (value, show)) in columns.iter().enumerate() {
                    td.tight {
                        @if (at < 2 || answers) && !reports.denies(part::TOPICS) {
                            div { (show(value(&load))) }
                            (bar(value(&load) as f64 / loads.values().map(value).max().unwrap_or(0) as f64, "Compared with the highest"))
                        } @else { (UNKNOWN) }
                    }
                }
                td.tight {
                    @if answers { a href=(html::url("/brokers/configs", &[("broker", &id)])) aria-label={ "Settings of broker " (id) } { "Settings" } " " }
                    @if request.may_change() { a href=(html::url("/brokers/balance", &[("drain", &id)])) aria-label={ "Drain broker " (id) } { "Drain" } }
                }
            }
        }
    };
    html::table("Brokers", &["Broker", "State", "Replicas", "Leaders", "On disks", "In", "_Actions"], &rows)
}

fn disks(reports: &Answers<Report>) -> Markup {
    let rows = html! {
        @for (id, report) in &reports.by_node {
            @for disk in &report.disks {
                tr {
                    td.name { "Broker " (id) div.hint { (disk.path) } }
                    td { (problems::disk_state(disk).map_or_else(|| html::badge(Tone::Good, "healthy"), |(tone, state, _)| html::badge(tone, state))) }
                    td.tight { @match problems::used(disk).zip(disk.space) {
                        Some((used, (total, _))) => { div { (format!("{:.0} % of ", used * 100.0)) (html::size(total)) } (bar(used, "Used space")) },
                        None => (UNKNOWN),
                    } }
                    td.tight { div { (format!("{:.0} % verified", disk.scrub_progress * 100.0)) } (bar(disk.scrub_progress, "Scrub")) }
                    td {
                        @if disk.damage_found == 0 { span.hint { "none found" } }
                        @else { (count(disk.damage_found, "range")) " found, " (number(disk.damage_repaired)) " repaired" }
                    }
                }
            }
        }
    };
    html::table("Disks", &["Log directory", "State", "Used", "Scrub", "Damage"], &rows)
}

fn network(views: &[NodeView]) -> Markup {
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

fn voters(quorum: &Quorum) -> Markup {
    let late: Vec<_> = problems::late_voters(quorum).collect();
    let mut voters: Vec<_> = quorum.state.current_voters.iter().collect();
    voters.shared_sort_by_key(|voter| voter.replica_id.0);
    let rows = html! {
        @for voter in voters {
            tr {
                td.tight { "Node " (voter.replica_id.0) }
                td {
                    @if voter.replica_id == quorum.leader.replica_id { (html::badge(Tone::Good, "active controller")) }
                    @else if late.contains(&voter.replica_id.0) { (html::badge(Tone::Warn, "down or behind")) }
                    @else { (html::badge(Tone::Plain, "follower")) }
                }
                td.n { (if voter.log_end_offset < 0 { UNKNOWN.into() } else { number(voter.log_end_offset) }) }
                td.n { (number(quorum.leader.log_end_offset.saturating_sub(voter.log_end_offset.max(0)))) }
            }
        }
    };
    html::table("Voters", &["Voter", "State", "#End of its log", "#Records behind"], &rows)
}
