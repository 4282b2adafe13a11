"""A transaction coordinator that does not know of its successor must not end a healthy producer."""

import pytest

from harness.clients import writes
from harness.nodes import view
from harness.waiting import until
from harness.wire import requests
from harness.wire.connection import Connection, Request
from harness.wire.transactional import Client

pytestmark = [
    pytest.mark.only("ottla", reason="a Kafka broker goes on with its old state"),
    pytest.mark.root("each node has its own network namespace"),
]

COORDINATOR_NOT_AVAILABLE = 15
NOT_ENOUGH_REPLICAS = 19
PROPERTIES = {
    "broker.session.timeout.ms": "4000",
    "broker.heartbeat.interval.ms": "300",
    "transaction.state.log.num.partitions": "1",
}


def test_refusals_are_retriable_when_coordinator_is_replaced(new_cluster):
    cluster = new_cluster("1+3", hosts="ipv4", overrides=PROPERTIES).start()
    writes.create(cluster, "__transaction_state", [[2, 3, 4]], {"cleanup.policy": "compact"})
    writes.create(cluster, "t", [[2, 3, 4]])
    old = cluster.nodes[2]
    Client(old, "payer").connection.close()

    old.pause()
    cluster.network.isolate(2)
    until("the next coordinator", lambda: "payer" in view.transactions(cluster.nodes[3]))
    client = Client(cluster.nodes[3], "payer")
    with client.connection:
        assert client.add("t") == 0

    with Connection(old) as connection:
        connection.send(requests.produce(8, "t", client.batch(b"v"), TransactionalId=client.name))
        connection.send(Request("EndTxn", 3, client.producer() | {"Committed": True}))
        old.resume()
        assert requests.only_partition(connection.response(), "t")["ErrorCode"] == NOT_ENOUGH_REPLICAS
        assert connection.response()["ErrorCode"] == COORDINATOR_NOT_AVAILABLE
