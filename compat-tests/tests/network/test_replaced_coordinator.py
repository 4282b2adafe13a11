"""A transaction coordinator that is unaware of its successor must neither fail a healthy producer, nor confirm a
transaction that it does not know."""

import socket
from contextlib import suppress

import pytest

from harness.clients import writes
from harness.nodes import view
from harness.waiting import until
from harness.wire import requests
from harness.wire.connection import Connection, Request
from harness.wire.transactional import Client

pytestmark = [
    pytest.mark.only("ottla", reason="a Kafka broker continues with its old state"),
    pytest.mark.root("each node has its own network namespace"),
]

COORDINATOR_NOT_AVAILABLE, NOT_COORDINATOR = 15, 16
NOT_ENOUGH_REPLICAS = 19
PROPERTIES = {
    "broker.session.timeout.ms": "4000",
    "broker.heartbeat.interval.ms": "300",
    "transaction.state.log.num.partitions": "1",
}


def start(new_cluster):
    """Starts a cluster. Returns it with the coordinator, which also leads the topic `t`."""
    cluster = new_cluster("1+3", hosts="ipv4", overrides=PROPERTIES).start()
    writes.create(cluster, "__transaction_state", [[2, 3, 4]], {"cleanup.policy": "compact"})
    writes.create(cluster, "t", [[2, 3, 4]])
    return cluster, cluster.nodes[2]


def replace(cluster, old):
    """Pauses the coordinator, and keeps it from learning of its successor, which is returned."""
    old.pause()
    cluster.network.isolate(old.number)
    until("the next coordinator", lambda: "payer" in view.transactions(cluster.nodes[3]))
    return cluster.nodes[3]


def test_refusals_are_retriable_when_coordinator_is_replaced(new_cluster):
    cluster, old = start(new_cluster)
    Client(old, "payer").connection.close()
    client = Client(replace(cluster, old), "payer")
    with client.connection:
        assert client.add("t") == 0

    with Connection(old) as connection:
        connection.send(requests.produce(8, "t", client.batch(b"v"), TransactionalId=client.name))
        connection.send(Request("EndTxn", 3, client.producer() | {"Committed": True}))
        old.resume()
        assert requests.only_partition(connection.response(), "t")["ErrorCode"] == NOT_ENOUGH_REPLICAS
        assert connection.response()["ErrorCode"] == COORDINATOR_NOT_AVAILABLE


@pytest.mark.long
def test_replaced_coordinator_confirms_no_later_commit(new_cluster):
    """Before `transaction.version` 2, both transactions have one epoch, so the second commit looks like a retry."""
    cluster, old = start(new_cluster)
    client = Client(old, "payer")
    with client.connection:
        assert (client.add("t"), client.end(commit=True)) == (0, 0)
    until("the end of the transaction", lambda: view.transactions(old) == {"payer": "CompleteCommit"})
    with Connection(replace(cluster, old)) as client.connection:
        assert client.add("t") == 0

    with Connection(old) as connection:
        connection.send(Request("EndTxn", 3, client.producer() | {"Committed": True}))
        old.resume()
        # Its write cannot be replicated. It may notice its isolation first, and then closes the connections of clients.
        with suppress(ConnectionResetError):
            is_closed = not connection.socket.recv(1, socket.MSG_PEEK)
            assert is_closed or connection.response()["ErrorCode"] in (COORDINATOR_NOT_AVAILABLE, NOT_COORDINATOR)
