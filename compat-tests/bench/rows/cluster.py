"""Benchmarks of three nodes with replication factor 3. CPU time and memory are the sums of all nodes."""

import os
import time

from bench.run import Brokers, Run
from harness.nodes import view
from harness.nodes.cluster import Cluster
from harness.waiting import until

#: The maximum time in seconds until three nodes with 10,000 partitions are in sync again. Kafka needs minutes.
_PATIENCE = 1200


def three_nodes(run: Run) -> None:
    """Measures a producer with acks=all at full speed and at fixed rates, and then the idle nodes."""
    with run.three() as (nodes, cluster):
        _warm_up(run, nodes, cluster)
        _create(nodes, cluster, "full", 3)
        result = nodes.load("produce", topic="full", partitions=3, size=1024, acks="all", count=run.scaled(1_000_000))
        run.record_throughput("three nodes, RF 3 acks=all 1 KiB", result)
        # Kafka can also handle the lower rate easily.
        for rate in (200, 500):
            result = nodes.load("latency", topic=f"paced-{rate}", **run.paced(rate, 20))
            name = f"three nodes, RF 3 acks=all {rate}/s x 1 KiB"
            run.record_latency(name, result)
            run.record(f"{name}: CPU per record, us", result["cpu"] / result["records"] * 1e6)
        run.record("three nodes idle: CPU, %", nodes.idle_percent(run.scaled(20)))


def replication(run: Run) -> None:
    """Measures acks=all with 1 and with 100 partitions. Each row is measured twice."""
    names = {1: "RF 3 acks=all, 1 partition", 100: "RF 3 acks=all, 100 partitions"}
    with run.three() as (nodes, cluster):
        for count in names:
            _create(nodes, cluster, f"over-{count}", count)
        _warm_up(run, nodes, cluster)
        # Latencies come first, so that the disk has nothing left to write from other loads.
        for count in [*names] * 2:
            # Kafka falls behind at 200 records per second on two slow processors.
            result = nodes.load("latency", topic=f"over-{count}", partitions=count, **run.paced(50, 10))
            name = f"{names[count]}, 50/s x 1 KiB"
            run.record_latency(name, result, ("p50", "p99"))
            run.record(f"{name}: CPU per record, us", result["cpu"] / result["records"] * 1e6)
        # Kafka gets faster during the first three loads of each kind.
        for turn, count in enumerate([*names] * (5 if run.is_kafka else 2), -6 if run.is_kafka else 0):
            records = dict(partitions=count, size=1024, acks="all", count=run.scaled(300_000))
            result = nodes.load("produce", topic=f"over-{count}", **records)
            if turn >= 0:
                run.record_throughput(f"{names[count]}, 1 KiB", result)
            os.sync()


def _create(nodes: Brokers, cluster: Cluster, topic: str, count: int) -> None:
    nodes.load("partitions", topic=topic, partitions=count, replication=3)
    view.until_whole(cluster, topic, count)


def _warm_up(run: Run, nodes: Brokers, cluster: Cluster) -> None:
    """Lets the JVMs compile the code for large and for small requests."""
    _create(nodes, cluster, "warm", 3)
    nodes.load("produce", topic="warm", partitions=3, size=1024, acks="all", count=run.scaled(600_000))
    if run.is_kafka:
        # A JVM compiles a method after 15,000 calls, whatever the scale is. Its compilers then work for a while.
        nodes.load("latency", topic="warm", partitions=3, size=1024, rate=300, acks="all", seconds=80, warm=1)
        until("the JVMs to compile their code", lambda: nodes.idle_percent(2) < 30, _PATIENCE)
    # The nodes share one disk. Its next sync would stall the controllers, and slow down the measured load.
    os.sync()


def many_partitions(run: Run) -> None:
    """Measures 10,000 partitions: their creation and cost, the loss of the active controller, and a restart."""
    # One request creates at most 10,000 metadata records in Kafka, so there are two topics.
    topics, each = ["many-0", "many-1"], run.scaled(5000)
    count = len(topics) * each

    def until_whole() -> None:
        for topic in topics:
            view.until_whole(cluster, topic, each, _PATIENCE)

    with run.three() as (nodes, cluster):
        _create(nodes, cluster, "first", 1)
        memory, used, name = nodes.rss(), nodes.cpu(), f"three nodes: create {count} partitions, RF 3"
        took = sum(nodes.load("partitions", topic=t, partitions=each, replication=3)["created_ms"] for t in topics)
        run.record(f"{name}, to the first ack on the last of two topics, ms", took)
        until_whole()
        run.record(f"{name}: CPU, s", nodes.cpu() - used)
        grown = nodes.rss() - memory
        run.record(f"three nodes: RSS per replica of {count} empty partitions, KB", grown / (3 * count) / 1e3)
        run.record(f"three nodes idle with {count} partitions: CPU, %", nodes.idle_percent(run.scaled(20)))
        _kill_controller(run, cluster, topics, f"active controller killed with {count} partitions")
        cluster.start(_PATIENCE)
        until_whole()
        for node in cluster.brokers:
            node.kill()
        began = time.monotonic()
        cluster.start(_PATIENCE)
        nodes.load("probe", topic=topics[-1], partition=each - 1)
        took = (time.monotonic() - began) * 1e3
        run.record(f"kill -9 of all three, start with {count} partitions to an ack on the last, ms", took)


def _kill_controller(run: Run, cluster: Cluster, topics: list[str], name: str) -> None:
    lost, began = view.active_controller(cluster), time.monotonic()
    cluster.nodes[lost].kill()
    run.record(f"{name}: metadata changes again after, ms", view.metadata_outage(cluster, lost, began, "after") * 1e3)

    def moved(topic: str) -> bool:
        leaders = {partition.leader for partition in view.partitions(cluster, topic, but=(lost,)).values()}
        return bool(leaders) and not leaders & {-1, lost}

    for topic in topics:
        until("other leaders", lambda: moved(topic), 120)
    run.record(f"{name}: every one has another leader after, ms", (time.monotonic() - began) * 1e3)
