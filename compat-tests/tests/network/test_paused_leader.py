"""A broker that resumes from a pause longer than its session timeout rejects acks=1 until it has current metadata (ADR
0048)."""

import time
from contextlib import ExitStack

import pytest

from harness.clients import rdkafka, writes
from harness.nodes import view
from harness.nodes.cluster import Cluster
from harness.nodes.placement import until_led
from harness.waiting import until
from harness.wire import raw, requests
from harness.wire.connection import Connection

pytestmark = pytest.mark.long

SESSION_SECONDS = 9


def start(new_cluster) -> Cluster:
    """Starts a cluster with one partition, which broker 2 leads."""
    cluster = new_cluster("1+2").start()
    writes.create(cluster, "t", [[2, 3]])
    until("a first write", lambda: writes.accepts(cluster.nodes[2], "t", 0))
    return cluster


def produce(value: bytes):
    return requests.produce(8, "t", raw.build_batch([value]), 0, Acks=1)


def is_acknowledged(connection: Connection) -> bool:
    return requests.only_partition(connection.response(), "t", 0)["ErrorCode"] == 0


@pytest.mark.only("ottla", reason="Kafka acknowledges records until it learns that it was replaced")
def test_loses_no_waiting_record_when_a_leader_wakes(new_cluster):
    cluster = start(new_cluster)
    old = cluster.nodes[2]
    with ExitStack() as stack:
        clients = [stack.enter_context(Connection(old)) for _ in range(20)]
        for client in clients:
            client.ask("ApiVersions", 0)
        old.pause()
        until_led(cluster, "t", 0, 3)
        sent = [(client, f"{at}-{n}".encode()) for at, client in enumerate(clients) for n in range(5)]
        for client, value in sent:
            client.send(produce(value))
        old.resume()
        acknowledged = {value for client, value in sent if is_acknowledged(client)}
    view.until_whole(cluster, "t", 1)
    lost = acknowledged - {record.value() for record in rdkafka.read_all(cluster.bootstrap, "t")}
    assert len(lost) == 0


def test_takes_writes_when_it_wakes_without_a_quorum(new_cluster):
    """No metadata can arrive, so the broker must not wait for it forever."""
    cluster = start(new_cluster)
    leader = cluster.nodes[2]
    cluster.nodes[1].kill()
    leader.pause()
    time.sleep(SESSION_SECONDS + 1)
    leader.resume()
    until("a write with acks=1", lambda: writes.accepts(leader, "t", 0, acks=1))
    # Writes must also continue after the session has expired while the process is running.
    time.sleep(SESSION_SECONDS)
    assert writes.accepts(leader, "t", 0, acks=1)
