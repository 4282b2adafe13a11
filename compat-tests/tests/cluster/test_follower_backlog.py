"""A follower with a backlog needs few round trips, unless the operator limits its requests."""

import re
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness.checks import metrics
from harness.clients.rdkafka import admin, serves
from harness.nodes.mixed import KAFKA_NEW, NEWEST, OTTLA, named
from harness.nodes.placement import make_topic_at
from harness.nodes.view import until_whole
from harness.ports import free_port
from harness.topics import collect, reassign, settled
from harness.waiting import until
from harness.wire.connection import Connection
from harness.wire.raw import build_batch, produce_v8

TOPIC = "behind"
#: Only one such batch fits into the default of `replica.fetch.max.bytes`.
BATCH = build_batch([b"x" * 600_000])
COUNT = 30


def copy(cluster, partitions: int, batches: int) -> None:
    """Fills a topic on the first broker, and then lets the second one copy it."""
    source, target = cluster.brokers
    make_topic_at(cluster, TOPIC, {index: [source.number] for index in range(partitions)})
    client = admin(cluster.bootstrap)
    until("the leader to serve", lambda: serves(client, TOPIC, partitions))
    with Connection(source) as connection:
        for index in range(partitions):
            for offset in range(batches):
                assert produce_v8(connection, TOPIC, BATCH, index, acks=1) == (0, offset)
    reassign(cluster, TOPIC, {index: [source.number, target.number] for index in range(partitions)})
    file = lambda index: target.data / f"{TOPIC}-{index}" / f"{0:020}.log"
    is_copied = lambda index: file(index).exists() and file(index).stat().st_size == batches * len(BATCH)
    until("the copies", lambda: all(map(is_copied, range(partitions))))


@pytest.mark.only("ottla", reason="Kafka's follower never raises the limit of a partition")
@pytest.mark.parametrize("limit", [None, pytest.param(1 << 20, marks=pytest.mark.long)])
def test_lagging_partition_fills_responses_unless_limited(new_cluster, limit):
    # A long wait keeps the follower from sending further requests after it has caught up.
    overrides = {"replica.fetch.wait.max.ms": "20000", "ottla.memory.bytes": str(1 << 30)}
    # On a busy machine, the records may get old enough to be verified, and the leader then sends only about 1 MiB.
    overrides["ottla.log.verify.interval.ms"] = "3600000"
    cluster = new_cluster("1+2", overrides=overrides | ({"replica.fetch.max.bytes": str(limit)} if limit else {}))
    source, _ = cluster.brokers
    source.overrides["ottla.http.address"] = f"127.0.0.1:{free_port()}"
    source.configure()
    copy(cluster.start(), 1, COUNT)
    fetches = metrics.of(source)[
        metrics.sample("kafka_server_brokertopicmetrics_totalfetchrequests_total", topic=TOPIC)
    ]
    # Three responses have records. Further requests come while the leader does not know the follower yet.
    assert fetches >= COUNT if limit else fetches < COUNT * 2 / 3


@pytest.mark.long
@pytest.mark.only("ottla", reason="the follower is always Ottla")
@pytest.mark.parametrize("leader", [OTTLA, KAFKA_NEW], ids=named)
def test_copies_many_backlogs_byte_for_byte(new_cluster, leader):
    """With this many partitions, the follower fetches some while it appends others."""
    partitions = 40
    cluster = new_cluster("1+2", overrides={"ottla.memory.bytes": str(1 << 30)}, kinds={2: leader}, release=NEWEST)
    copy(cluster.start(), partitions, 4)
    until_whole(cluster, TOPIC, partitions)
    until("equal replicas", lambda: settled(cluster, TOPIC, partitions))
    for replicas in collect(cluster, TOPIC, partitions).values():
        source, target = replicas.values()
        assert source == target


@pytest.mark.long
@pytest.mark.root("each node has its own network namespace")
@pytest.mark.only("ottla", reason="Kafka's send buffer has a fixed size")
@pytest.mark.parametrize("buffer", [None, 100_000])
def test_fills_a_distant_link_unless_the_buffer_is_set(new_cluster, buffer):
    """The configured size is close to Kafka's default. The kernel doubles it."""
    overrides = {"ottla.memory.bytes": str(2 << 30)} | ({"socket.send.buffer.bytes": str(buffer)} if buffer else {})
    cluster = new_cluster("1+2", hosts="ipv4", overrides=overrides).start()
    source, _ = cluster.brokers
    cluster.network.delay(25)
    in_flight = [0]
    with ThreadPoolExecutor(1) as thread:
        copying = thread.submit(copy, cluster, 1, COUNT)
        while not copying.done():
            sockets = subprocess.check_output([*source.prefix, "ss", "-tinH", f"sport = {source.port}"], text=True)
            in_flight += [int(mss) * int(count) for mss, count in re.findall(r" mss:(\d+).* unacked:(\d+)", sockets)]
        copying.result()
    assert 0 < max(in_flight) < 300_000 if buffer else max(in_flight) > 500_000


@pytest.mark.long
@pytest.mark.root("each node has its own network namespace")
def test_acknowledges_writes_beside_a_backlog_on_a_slow_link(new_cluster):
    """Sending 9 MiB over this link takes longer than the producer's timeout, and longer than a follower may lag."""
    cluster = new_cluster("1+2", hosts="ipv4", overrides={"ottla.memory.bytes": str(2 << 30)}).start()
    source, target = cluster.brokers
    make_topic_at(cluster, "live", {0: [source.number, target.number]}, min_insync_replicas="2")
    cluster.network.limit(target.number, 2000)
    with Connection(source) as connection:
        make_topic_at(cluster, TOPIC, {0: [source.number]})
        until("the leader to serve", lambda: serves(admin(cluster.bootstrap), TOPIC, 1))
        for _ in range(COUNT):
            assert produce_v8(connection, TOPIC, BATCH, acks=1)[0] == 0
        reassign(cluster, TOPIC, {0: [source.number, target.number]})
        while sum(file.stat().st_size for file in target.segments(TOPIC)) < 5 * len(BATCH):
            assert produce_v8(connection, "live", build_batch([b"v"]))[0] == 0
