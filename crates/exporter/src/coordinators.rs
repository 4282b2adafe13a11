//! Partitions of the group and transaction coordinators: Kafka's `group-coordinator-metrics` and
//! `transaction-coordinator-metrics`.

use ottla_coordinator::{Coordinators, ShardState, transactions::Transactions};
use ottla_metrics::{Labels, RecentTimes, Text};

pub(crate) fn write(text: &mut Text, groups: &Coordinators, transactions: &Coordinators<Transactions>) {
    let name = "kafka_server_group_coordinator_metrics_num_partitions";
    let mut partitions = text.gauge(name, "Partitions of __consumer_offsets that this broker leads");
    for (label, state) in
        [("active", ShardState::Active), ("loading", ShardState::Loading), ("failed", ShardState::Failed)]
    {
        partitions.sample(&Labels::new(&[("state", &label)]), groups.partitions_in(state));
    }
    let counts = groups.counts();
    for (name, help, counter) in [
        ("offset_commit", "Committed offsets", &counts.commits),
        ("offset_deletion", "Offsets that clients have deleted", &counts.deletions),
        ("group_completed_rebalance", "Rebalances of classic groups", &counts.rebalances),
        ("consumer_group_rebalance", "Rebalances of consumer groups", &counts.consumer_rebalances),
        ("streams_group_rebalance", "Rebalances of Streams groups", &counts.streams_rebalances),
    ] {
        text.counter(&format!("kafka_server_group_coordinator_metrics_{name}_count"), help)
            .value(counter.get());
    }
    write_times(text, "group", groups.load_times());
    write_times(text, "transaction", transactions.load_times());
}

fn write_times(text: &mut Text, coordinator: &str, times: &RecentTimes) {
    for (kind, value) in ["avg", "max"].into_iter().zip(times.average_and_maximum()) {
        let name = format!("kafka_server_{coordinator}_coordinator_metrics_partition_load_time_{kind}");
        text.gauge(&name, "Milliseconds to load a partition").value(value);
    }
}
