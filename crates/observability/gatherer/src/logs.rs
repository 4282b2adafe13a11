//! Asks the leaders what waits at the offsets of groups. Groups at the same offset share one probe.

use std::{
    cell::RefCell,
    collections::{HashMap, HashSet},
};

use futures::future::join_all;
use ottla_client::{Client, To};
use ottla_codec::messages::{ListTransactionsRequest, OttlaReportRequest};
use ottla_diagnosis::{Facts, Groups, PATIENCE_MS};
use ottla_report::progress::{Log, MAX_PROBES, Next};
use ottla_types::NodeId;

use crate::{STEP_TIMEOUT, report};

type Probe<'a> = (&'a str, i32, i64);
type Logs = HashMap<String, HashMap<(i32, i64), Log>>;

pub(crate) async fn add(client: &Client, facts: &mut Facts) {
    let probes = probes(facts);
    let logs = RefCell::new(tables_for(probes.values().flatten()));
    join_all(probes.iter().map(|(leader, probes)| ask(client, *leader, probes, &logs))).await;
    facts.logs = logs.into_inner();
}

/// Returns empty tables with room for all answers. A table that grows takes twice the memory.
fn tables_for<'a>(probes: impl Iterator<Item = &'a Probe<'a>>) -> Logs {
    let mut counts: HashMap<&str, usize> = HashMap::new();
    for (topic, ..) in probes {
        *counts.entry(topic).or_default() += 1;
    }
    counts.into_iter().map(|(topic, count)| (topic.to_owned(), HashMap::with_capacity(count))).collect()
}

/// Returns the probes for each leader that has answered before.
fn probes(facts: &Facts) -> HashMap<NodeId, Vec<Probe<'_>>> {
    let groups = Groups::of(facts);
    // A leader's time may not suffice for all, so groups with members come first.
    let (active, idle): (Vec<_>, Vec<_>) = groups.listed().partition(|group| group.members > 0);
    let mut seen = HashSet::new();
    let mut probes: HashMap<_, Vec<_>> = HashMap::new();
    for position in active.into_iter().chain(idle).flat_map(|group| groups.positions(group)) {
        let probe = (position.topic, position.place.partition, position.place.offset);
        if facts.reports.contains_key(&position.place.leader) && seen.insert(probe) {
            probes.entry(position.place.leader).or_default().push(probe);
        }
    }
    probes
}

async fn ask(client: &Client, leader: NodeId, probes: &[Probe<'_>], logs: &RefCell<Logs>) {
    for part in probes.chunks(MAX_PROBES) {
        let probes = serde_json::to_vec(part).unwrap_or_default().into();
        let request = OttlaReportRequest { probes, ..Default::default() };
        let Some(answer) = report(client, To::Node(leader), request).await else { break };
        let mut logs = logs.borrow_mut();
        for (&(topic, partition, offset), log) in part.iter().zip(answer.logs) {
            if let Some((log, table)) = log.zip(logs.get_mut(topic)) {
                table.insert((partition, offset), log);
            }
        }
    }
}

/// Finds the transactional ids of the old transactions at which groups wait.
pub(crate) async fn name_transactions(client: &Client, facts: &mut Facts) {
    let producers = facts.logs.values().flat_map(HashMap::values).filter_map(|log| match log.next {
        Next::Record { producer, age_ms: None | Some(PATIENCE_MS..), .. } => producer,
        _ => None,
    });
    let producers: HashSet<i64> = producers.collect();
    if producers.is_empty() {
        return;
    }
    let request = |_| {
        ListTransactionsRequest::default()
            .with_producer_id_filters(producers.iter().map(|id| (*id).into()).collect())
    };
    let asked =
        facts.reports.keys().map(|id| client.once("listTransactions", To::Node(*id), STEP_TIMEOUT, request));
    let listed =
        join_all(asked).await.into_iter().flatten().flat_map(|(_, answer)| answer.transaction_states);
    facts.transactions = listed.map(|it| (it.producer_id.0, it.transactional_id.to_string())).collect();
}
