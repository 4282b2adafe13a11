//! Partitions of the coordinators: Kafka's `group-coordinator-metrics`, `transaction-coordinator-metrics` and
//! `share-coordinator-metrics`.

use ottla_coordinator_manager::{Coordinators, HostedCoordinator, ShardState, transactions::Transactions};
use ottla_metrics::{MetricsWriter, RecentTimes};
use ottla_share_state::state::ShareStates;

pub(crate) fn write(
    text: &mut MetricsWriter,
    groups: &Coordinators,
    transactions: &Coordinators<Transactions>,
) {
    write_partitions(text, "group", groups);
    let counts = groups.metrics();
    for (name, help, counter) in [
        ("offset_commit", "Committed offsets", &counts.commits),
        ("offset_deletion", "Offsets that clients have deleted", &counts.deletions),
        ("group_completed_rebalance", "Rebalances of classic groups", &counts.rebalances),
        ("consumer_group_rebalance", "Rebalances of consumer groups", &counts.consumer_rebalances),
        ("streams_group_rebalance", "Rebalances of Streams groups", &counts.streams_rebalances),
        ("share_group_rebalance", "Rebalances of share groups", &counts.share_rebalances),
    ] {
        text.counter(&format!("kafka_server_group_coordinator_metrics_{name}_count"), help)
            .value(counter.get());
    }
    write_times(text, "group", groups.load_times());
    write_times(text, "transaction", transactions.load_times());
}

pub(crate) fn write_share(text: &mut MetricsWriter, states: &Coordinators<ShareStates>) {
    write_partitions(text, "share", states);
    write_times(text, "share", states.load_times());
    let counts = states.metrics();
    text.counter("kafka_server_share_coordinator_metrics_write_total", "Writes of share state")
        .value(counts.writes.get());
    let name = "kafka_server_share_coordinator_metrics_write_latency";
    write_recent(text, name, "Milliseconds to write share state", &counts.write_times);
}

fn write_partitions<C: HostedCoordinator>(
    text: &mut MetricsWriter,
    coordinator: &str,
    shards: &Coordinators<C>,
) {
    let name = format!("kafka_server_{coordinator}_coordinator_metrics_num_partitions");
    let help = format!("Partitions of {} that this broker leads", C::TOPIC);
    let states =
        [("active", ShardState::Active), ("loading", ShardState::Loading), ("failed", ShardState::Failed)];
    text.gauge(&name, &help).by("state", states.map(|(label, state)| (label, shards.partitions_in(state))));
}

fn write_times(text: &mut MetricsWriter, coordinator: &str, times: &RecentTimes) {
    let name = format!("kafka_server_{coordinator}_coordinator_metrics_partition_load_time");
    write_recent(text, &name, "Milliseconds to load a partition", times);
}

/// Writes the average and the maximum of recent times.
pub(crate) fn write_recent(text: &mut MetricsWriter, name: &str, help: &str, times: &RecentTimes) {
    for (kind, value) in ["avg", "max"].into_iter().zip(times.average_and_maximum()) {
        text.gauge(&format!("{name}_{kind}"), help).value(value);
    }
}
