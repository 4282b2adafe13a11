"""Benchmarks of one node with many clients that each do little."""

from bench.run import Run


def small_producers(run: Run) -> None:
    """Measures 2000 producers on a cloud disk. Together they send 5000 records per second to 200 partitions."""
    crowd = dict(topic="many", partitions=200, producers=2000, rate=5000)
    name = "one node: 2000 producers, 200 partitions, 5000/s x 100 B acks=all"
    with run.single(cloud=True) as node:
        node.load("partitions", topic="many", partitions=crowd["partitions"])
        # The client does not retry, so each partition must already accept records.
        node.load("produce", topic="many", partitions=crowd["partitions"], size=100, count=1000, acks="all")
        node.warm_up(lambda: node.load("small-producers", seconds=run.scaled(5), warm=0, **crowd))
        run.settle(node)
        result = node.load("small-producers", seconds=run.scaled(20), warm=run.scaled(2), **crowd)
        run.record_latency(name, result, ("p50", "p99"))
        run.record(f"{name}: CPU per record, us", result["cpu"] / result["records"] * 1e6)


def many_groups(run: Run) -> None:
    """Measures 100 consumer groups that each read all records of one topic as they arrive."""
    groups, rate = 100, 25
    load = dict(topic="shared", partitions=4, groups=groups, rate=rate, size=1024, acks="all", warm=0)
    name = f"{groups} groups on one topic, {rate}/s x 1 KiB"
    with run.single() as node:
        node.load("partitions", topic="shared", partitions=load["partitions"])
        node.warm_up(lambda: node.load("latency", seconds=run.scaled(5), **load))
        run.settle(node)
        result = node.load("latency", seconds=run.scaled(20), **load)
        assert result["arrivals"] == groups * result["records"], "a group has not received all records"
        run.record_end_to_end(name, result, ("p50", "p99"))
        run.record(f"{name}: CPU per record and group, us", result["cpu"] / result["arrivals"] * 1e6)
