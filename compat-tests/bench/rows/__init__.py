"""The registry of benchmarks. Each group of result rows is a function that takes a `Run`, starts brokers and records
values."""

from functools import partial

from bench.rows import (
    clients,
    cloud,
    cluster,
    compaction,
    dev,
    groups,
    mirrors,
    network,
    node,
    partitions,
    perf_tools,
    queues,
    schemas,
    security,
    sessions,
    syncs,
    tiered,
    transactions,
)

GROUPS = {
    "start": node.start,
    "fixture": dev.fixture,
    "idle": node.idle,
    "throughput": node.throughput,
    "first-read": node.first_read,
    "latency": node.latency,
    "perf-tools": perf_tools.with_defaults,
    "many-groups": clients.many_groups,
    "rolls": node.rolls,
    "partitions": partitions.thousand,
    "many-partitions": partitions.hundred_thousand,
    "transactions": transactions.commits,
    "transactional-ids": transactions.idle_ids,
    "rebalances": groups.rebalances,
    "large-group": groups.large_group,
    "share-consumers": queues.share_consumers,
    "failing-jobs": queues.failing_jobs,
    "compaction": compaction.compaction,
    "tiered": tiered.copies_and_reads,
    "tiered-s3": tiered.s3_over_tls,
    "tiered-replica": tiered.new_replica,
    "mirror-cost": mirrors.cost,
    "mirror-distant": mirrors.distant,
    "mirror-cutover": mirrors.cutover,
    "cluster": cluster.three_nodes,
    "cluster-partitions": cluster.many_partitions,
    "cloud-mix": cloud.mix,
    "cloud-failover": syncs.failover,
    "cloud-first-read": partial(node.first_read, cloud=True),
    "cloud-syncs": syncs.one_node,
    "cloud-perf-tools": partial(perf_tools.with_defaults, cloud=True),
    "cloud-small-producers": clients.small_producers,
    "cloud-always": cluster.always,
    "idle-partitions": sessions.idle_partitions,
    "network": network.outages,
    "tls": security.tls,
    "idle-tls": security.idle_tls,
    "acls": security.many_acls,
    "hostile": security.hostile_connections,
    "registry-off": schemas.off,
    "registry": schemas.lookups,
    "registry-checks": schemas.checks,
}

#: The groups of each table in results.md.
SUITES = {
    "node": [
        "start",
        "fixture",
        "idle",
        "throughput",
        "first-read",
        "latency",
        "perf-tools",
        "many-groups",
        "partitions",
    ],
    "cloud-node": ["cloud-perf-tools", "cloud-small-producers", "cloud-syncs", "cloud-first-read"],
    "cluster": ["cluster"],
    "cloud": ["cloud-mix"],
    "cloud-always": ["cloud-always"],
    "partitions": ["cluster-partitions", "cloud-failover", "idle-partitions"],
    "network": ["network"],
    "transactions": ["transactions", "transactional-ids"],
    "groups": ["rebalances", "large-group"],
    "queues": ["share-consumers", "failing-jobs"],
    "compaction": ["compaction"],
    "tiered": ["tiered", "tiered-s3", "tiered-replica"],
    "mirrors": ["mirror-cost", "mirror-distant", "mirror-cutover"],
    "security": ["tls", "idle-tls", "acls", "hostile"],
}
#: The suites that the manual and the README quote. They must all be published at the same commit, which is practical
#: only because they take less than two hours together.
MAIN_SUITES = ("node", "cloud-node", "cluster", "cloud")
#: The suites that need a certain version of Kafka.
KAFKA_VERSIONS = {"tiered": tiered.KAFKA_VERSION}
