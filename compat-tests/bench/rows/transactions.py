"""Benchmarks of transactions."""

from bench.run import Run

#: The arguments of a load that commits transactions of 100 records over 3 partitions.
_SALES = dict(topic="sales", partitions=3, records=100, size=1024)


def commits(run: Run) -> None:
    """Measures transactions from their begin to the end of the commit."""
    count = run.scaled(1000)
    with run.single() as node:
        node.load("partitions", topic="sales", partitions=3)
        node.warm_up(lambda: node.load("transactions", count=count, **_SALES))
        for pause, name in ((0, "one after the other"), (20, "after pauses of 20 ms")):
            result = node.load("transactions", count=count, pause=pause, **_SALES)
            for quantile in ("p50", "p99"):
                run.record(f"transactions {name}, begin to commit {quantile}, ms", result[f"commit_{quantile}"])
            run.record(f"transactions {name}: CPU each, us", result["cpu"] / count * 1e6)


def idle_ids(run: Run) -> None:
    """Measures idle transactional ids: their memory, and a restart."""
    count = run.scaled(10_000)
    with run.single() as node:
        node.load("partitions", topic="sales", partitions=3)
        node.load("transactions", count=1, **_SALES)
        memory = node.rss()
        node.load("transactional-ids", count=count)
        run.record("idle transactional ids: RSS each, KB", (node.rss() - memory) / count / 1e3)
        with node.restarted("sales") as restart:
            took = restart["first_ack_ms"] + node.load("transactional-ids", count=0)["listed_ms"]
            run.record(f"kill -9, restart with {count} transactional ids until all are loaded, ms", took)
