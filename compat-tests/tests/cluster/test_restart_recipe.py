"""The manual's recipe for a rolling restart, while groups, a share group, transactions and tiered topics are under
load."""

import itertools
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness import recipes, settings, tiering
from harness.checks.at_least_once import AtLeastOnce
from harness.clients import rdkafka
from harness.clients.steady import Steady
from harness.nodes import view
from harness.topics import make_topic
from harness.waiting import until

pytestmark = [
    pytest.mark.only("ottla", reason="the recipe uses `ottla cluster`"),
    pytest.mark.long,
    pytest.mark.heavy,
    pytest.mark.timeout(600),
]

PARTITIONS = 3
PROPERTIES = {
    "offsets.topic.num.partitions": str(PARTITIONS),
    "share.coordinator.state.topic.num.partitions": str(PARTITIONS),
    "transaction.state.log.num.partitions": str(PARTITIONS),
    "group.initial.rebalance.delay.ms": "0",
    "remote.log.manager.task.interval.ms": "500",
    "ottla.remote.backup.interval.ms": "2000",
    # This makes restarted nodes lead again before the next one stops.
    "leader.imbalance.check.interval.seconds": "2",
}


def transact(bootstrap: str, stop: threading.Event) -> list[str]:
    """Writes transactions that span segments, and aborts every third. Returns the committed values."""
    client = rdkafka.producer(bootstrap, transactional_id="steady")
    rdkafka.repeated(lambda: client.init_transactions(settings.PATIENCE))
    committed = []
    for number in itertools.takewhile(lambda _: not stop.wait(0.1), itertools.count()):
        client.begin_transaction()
        values, reports = [f"{number} {part} ".ljust(1000, "x") for part in range(3)], rdkafka.Deliveries()
        for value in values:
            client.produce("outcomes", value, on_delivery=reports)
            reports.wait(client)
        if number % 3:
            rdkafka.repeated(lambda: client.commit_transaction(settings.PATIENCE))
            committed += values
        else:
            rdkafka.repeated(lambda: client.abort_transaction(settings.PATIENCE))
    return committed


def until_offloading(cluster, topic: str, partitions: int) -> None:
    """Waits until, on each leader, records written after this call exist only in remote storage."""

    def offset(partition: int, timestamp: int) -> int | None:
        leader = cluster.nodes.get(view.partitions(cluster, topic)[partition].leader)
        return leader and tiering.offset(leader, topic, timestamp, partition)

    ends = [until(f"the end of {topic}", lambda: offset(one, tiering.LATEST)) for one in range(partitions)]
    for one, end in enumerate(ends):
        until(f"a new copy of {topic}-{one}", lambda: (offset(one, tiering.EARLIEST_LOCAL) or 0) > end)


def test_loses_nothing_when_cluster_restarts_node_by_node(new_cluster, tmp_path):
    cluster = new_cluster("3", overrides=tiering.properties(tmp_path / "store") | PROPERTIES)
    cluster.start()
    for topic, partitions in (("numbers", PARTITIONS), ("outcomes", 1)):
        make_topic(cluster, topic, partitions, config=tiering.TIERED | {"internal.segment.bytes": "16384"})
    stop = threading.Event()

    with (
        Steady(cluster.bootstrap, "numbers", PARTITIONS, cluster.directory) as load,
        AtLeastOnce(cluster, seed=1) as queue,
        ThreadPoolExecutor() as threads,
    ):
        transactions = threads.submit(transact, cluster.bootstrap, stop)

        def until_all_goes_on() -> None:
            load.until_flowing()
            queue.until_working()
            assert not transactions.done(), transactions.result()
            until_offloading(cluster, "numbers", PARTITIONS)
            until_offloading(cluster, "outcomes", 1)

        try:
            until_all_goes_on()
            for node in cluster.nodes.values():
                recipes.restart(node)
                until_all_goes_on()
                print(f"restart of node {node.number}: {load.waits()}")
        finally:
            stop.set()
        acknowledged = load.finish()["acknowledged"]
        print(acknowledged, queue.check())

    numbers = {partition: [str(at) for at in range(count)] for partition, count in enumerate(acknowledged)}
    assert rdkafka.values(cluster.bootstrap, "numbers", PARTITIONS) == numbers
    rdkafka.until_stable(cluster.bootstrap, "outcomes", 1)
    assert rdkafka.values(cluster.bootstrap, "outcomes", 1) == {0: transactions.result()}
    for node in cluster.nodes.values():
        assert " ERROR " not in node.log and "is corrupt" not in node.log, node.complaints()
