"""Benchmarks of one node with many partitions."""

import time

from bench import system
from bench.run import Run


def thousand(run: Run) -> None:
    """Measures the creation of 1000 partitions, and a restart after they got records."""
    count = 1000
    with run.single() as node:
        created = node.load("partitions", topic="many", partitions=count)
        run.record(f"create {count} partitions to the first ack on the last, ms", created["created_ms"])
        node.load("produce", topic="many", partitions=count, size=1024, count=count * run.scaled(1000), acks=1)
        with node.restarted("many") as restart:
            # A broker may open the first partition early, so the last one is measured, too.
            last = node.load("probe", topic="many", partition=count - 1)
            name = f"kill -9, restart with {count} partitions"
            run.record(f"{name} to the first ack, ms", restart["first_ack_ms"])
            run.record(f"{name}: the last one after, ms", restart["first_ack_ms"] + last["acked_ms"])
            run.record(f"{name}: CPU, s", system.cpu(restart["pid"]))


def hundred_thousand(run: Run) -> None:
    """Measures 100,000 partitions: their creation and memory, retention checks, and a restart."""
    # One request creates at most 10,000 metadata records in Kafka, so there are several topics.
    topics, each = [f"many-{number}" for number in range(20)], run.scaled(5000)
    count = len(topics) * each
    with run.single({"log.retention.check.interval.ms": "1000", "log.initial.task.delay.ms": "1000"}) as node:
        memory = node.rss()
        took = sum(node.load("partitions", topic=topic, partitions=each)["created_ms"] for topic in topics)
        run.record(f"create {count} partitions to the first ack on the last of each topic, ms", took)
        run.record(f"RSS per partition of {count} empty ones, KB", (node.rss() - memory) / count / 1e3)
        time.sleep(run.scaled(5))
        run.record(f"idle with {count} partitions, retention interval 1 s: CPU, %", node.idle_percent(run.scaled(20)))
        with node.restarted("probe") as restart:
            took = restart["first_ack_ms"] + node.load("probe", topic=topics[-1], partition=each - 1)["acked_ms"]
            run.record(f"kill -9, restart with {count} partitions to an ack on the last, ms", took)
