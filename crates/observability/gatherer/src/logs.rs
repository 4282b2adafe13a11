//! Asks partition leaders for the next record at each group's offset. Such a query is called a probe, and
//! groups at the same offset share one.

use std::{
    cell::RefCell,
    collections::{HashMap, HashSet},
};

use futures::future::join_all;
use ottla_balancer_manager::CALL_TIMEOUT;
use ottla_client::{Client, Destination};
use ottla_codec::messages::ListTransactionsRequest;
use ottla_diagnosis::{ClusterSnapshot, GroupIndex, LAG_THRESHOLD_MS};
use ottla_report::progress::{MAX_PROBES, NextRecord, ProbeResult};
use ottla_types::NodeId;

use crate::STEP_TIMEOUT;

type Probe<'a> = (&'a str, i32, i64);
type Logs = HashMap<String, HashMap<(i32, i64), ProbeResult>>;

/// Fills `snapshot.logs` by probing all leaders concurrently.
pub(crate) async fn add(client: &Client, snapshot: &mut ClusterSnapshot) {
    let groups = GroupIndex::of(snapshot);
    let logs = RefCell::new(tables_for(&groups));
    join_all(snapshot.reports.keys().map(|leader| ask(client, *leader, &groups, &logs))).await;
    snapshot.logs = logs.into_inner();
}

/// Returns empty tables with enough capacity for all results, because a table that has to grow takes twice
/// the memory.
fn tables_for(groups: &GroupIndex<'_>) -> Logs {
    let mut counts: HashMap<&str, usize> = HashMap::new();
    for (topic, positions) in groups.listed().flat_map(|group| &group.positions) {
        *counts.entry(topic).or_default() += positions.len();
    }
    counts.into_iter().map(|(topic, count)| (topic.to_owned(), HashMap::with_capacity(count))).collect()
}

/// Returns the probes for a leader, including duplicates. They are generated lazily, because a full list
/// would take as much memory as the results.
fn probes<'a>(groups: &GroupIndex<'a>, leader: NodeId) -> impl Iterator<Item = Probe<'a>> {
    // The leader may run out of time before it has handled all probes, so groups with members come first.
    let active = groups.listed().filter(|group| group.members > 0);
    let idle = groups.listed().filter(|group| group.members == 0);
    let positions = active.chain(idle).flat_map(|group| groups.positions(group));
    let led = positions.filter(move |position| position.group_position.leader == leader);
    led.map(|position| (position.topic, position.group_position.partition, position.group_position.offset))
}

/// Takes the probes for the next request, skipping duplicates and those that already have a result.
fn next_batch<'a>(probes: impl Iterator<Item = Probe<'a>>, logs: &Logs) -> Vec<Probe<'a>> {
    let has_answer = |&(topic, partition, offset): &Probe<'_>| {
        logs.get(topic).is_some_and(|table| table.contains_key(&(partition, offset)))
    };
    let mut seen = HashSet::new();
    probes.filter(|probe| !has_answer(probe) && seen.insert(*probe)).take(MAX_PROBES).collect()
}

/// Sends a leader its probes in batches, and stops at the first batch that gets no response.
async fn ask(client: &Client, leader: NodeId, groups: &GroupIndex<'_>, logs: &RefCell<Logs>) {
    let mut probes = probes(groups, leader);
    loop {
        let batch = next_batch(&mut probes, &logs.borrow());
        if batch.is_empty() {
            return;
        }
        let Some(results) = client.probe(leader, &batch, CALL_TIMEOUT).await else { return };
        let mut logs = logs.borrow_mut();
        for (&(topic, partition, offset), log) in batch.iter().zip(results) {
            if let Some((log, table)) = log.zip(logs.get_mut(topic)) {
                table.insert((partition, offset), log);
            }
        }
    }
}

/// Finds the transactional ids of the long-running transactions that block groups.
pub(crate) async fn name_transactions(client: &Client, snapshot: &mut ClusterSnapshot) {
    let producers = snapshot.logs.values().flat_map(HashMap::values).filter_map(|log| match log.next {
        NextRecord::Record { producer, age_ms: None | Some(LAG_THRESHOLD_MS..), .. } => producer,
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
    let requests = snapshot
        .reports
        .keys()
        .map(|id| client.once("listTransactions", Destination::Node(*id), STEP_TIMEOUT, request));
    let listed =
        join_all(requests).await.into_iter().flatten().flat_map(|(_, answer)| answer.transaction_states);
    snapshot.transactions = listed.map(|it| (it.producer_id.0, it.transactional_id.to_string())).collect();
}
