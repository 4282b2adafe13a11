"""Nodes change between an earlier commit and this version, in both directions. `build-earlier` builds that commit."""

import itertools
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness import recipes, restores, settings, tiering
from harness.checks.at_least_once import AtLeastOnce
from harness.checks.chaos import make_topic
from harness.clients import rdkafka
from harness.clients.steady import Steady
from harness.nodes import view
from harness.waiting import until
from harness.wire.markers import UNVERIFIED

pytestmark = [
    pytest.mark.only("ottla", reason="the versions are Ottla's own"),
    pytest.mark.long,
    pytest.mark.heavy,
    # The first test may have to build the earlier commit.
    pytest.mark.timeout(3600),
]

#: The commit of each earlier version.
EARLIER = {"0.1.0": "7c165ea9", "0.2.0": "6bcd44e0"}
NOT_IN_HISTORY = 3
PARTITIONS = 3
PROPERTIES = {
    "offsets.topic.num.partitions": str(PARTITIONS),
    "share.coordinator.state.topic.num.partitions": str(PARTITIONS),
    "transaction.state.log.num.partitions": str(PARTITIONS),
    "group.initial.rebalance.delay.ms": "0",
    "remote.log.manager.task.interval.ms": "500",
    "ottla.remote.backup.interval.ms": "2000",
    # So nodes of each version lead while the cluster is mixed.
    "leader.imbalance.check.interval.seconds": "2",
}


@pytest.fixture(scope="module", params=EARLIER)
def earlier(request) -> str:
    """The path of the earlier binary."""
    commit = EARLIER[request.param]
    built = subprocess.run([settings.ROOT / "build-earlier", commit], stdout=subprocess.PIPE, text=True)
    if built.returncode == NOT_IN_HISTORY:
        pytest.skip(f"not applicable: the history of this checkout lacks the commit {commit}")
    built.check_returncode()
    return built.stdout.strip()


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
    """Waits until each leader has only the bucket for records that are written after this call."""

    def offset(partition: int, timestamp: int) -> int | None:
        leader = cluster.nodes.get(view.partitions(cluster, topic)[partition].leader)
        return leader and tiering.offset(leader, topic, timestamp, partition)

    ends = [until(f"the end of {topic}", lambda: offset(one, tiering.LATEST)) for one in range(partitions)]
    for one, end in enumerate(ends):
        until(f"a new copy of {topic}-{one}", lambda: (offset(one, tiering.EARLIEST_LOCAL) or 0) > end)


def test_loses_nothing_when_cluster_rolls_forth_and_back(earlier, new_cluster, tmp_path):
    cluster = new_cluster("3", overrides=tiering.properties(tmp_path / "store") | PROPERTIES)
    for node in cluster.nodes.values():
        node.binary = (earlier,)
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
            for binary, node in itertools.product((settings.OTTLA_BIN, earlier), cluster.nodes.values()):
                recipes.restart(node, binary)
                until_all_goes_on()
                print(f"node {node.number} runs {binary}: {load.waits()}")
        finally:
            stop.set()
        acknowledged = load.finish()["acknowledged"]
        print(acknowledged, queue.check())

    numbers = {partition: [str(at) for at in range(count)] for partition, count in enumerate(acknowledged)}
    assert rdkafka.values(cluster.bootstrap, "numbers", PARTITIONS) == numbers
    rdkafka.until_stable(cluster.bootstrap, "outcomes", 1)
    assert rdkafka.values(cluster.bootstrap, "outcomes", 1) == {0: transactions.result()}
    for node in cluster.nodes.values():
        assert " ERROR " not in node.log and "is damaged" not in node.log, node.complaints()


def test_keeps_outcomes_when_transactions_begin_in_the_bucket(earlier, new_broker, tmp_path):
    """Version 0.1.0 cannot read the snapshots of producers, and the local log lacks the first records."""
    broker = new_broker(tiering.properties(tmp_path / "store") | UNVERIFIED | restores.BACKUPS)
    history = tiering.History(broker, "outcomes")
    for binary in (earlier, settings.OTTLA_BIN) * 2:
        broker.binary = (str(binary),)
        broker.start()
        if history.written:
            history.check()
        else:
            tiering.create(broker, "outcomes")
        history.mix().check()
        assert broker.terminate() == 0
