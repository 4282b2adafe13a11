"""With `ottla.acks.all.fsync=always`, a retried batch is as durable as a new one."""

import pytest

from harness.clients import writes
from harness.nodes import view
from harness.nodes.cluster import Node
from harness.waiting import until
from harness.wire import raw, requests
from harness.wire.connection import Connection

pytestmark = pytest.mark.only("ottla", reason="Kafka does not sync for an acknowledgement")

NOT_ENOUGH_REPLICAS_AFTER_APPEND = 20
BATCH = raw.build_batch([b"once"], producer_id=7, epoch=0, sequence=0)


def send(node: Node) -> dict:
    with Connection(node) as connection:
        return requests.only_partition(connection.ask(*requests.produce(8, "t", BATCH, 0, Acks=-1)), "t", 0)


def test_refuses_a_duplicate_until_all_followers_confirm_it(new_cluster):
    overrides = {"ottla.acks.all.fsync": "always", "broker.session.timeout.ms": "3600000"}
    cluster = new_cluster("1+3", overrides=overrides).start()
    old, new, silent = cluster.brokers
    writes.create(cluster, "t", [[old.number, new.number, silent.number]])
    until("the batch", lambda: send(old)["ErrorCode"] == 0)
    # The fetch of this record tells the followers that the batch is committed.
    until("a later record", lambda: writes.accepts(old, "t", 0))

    silent.pause()
    old.kill()
    until("the new leader", lambda: view.partitions_by(new, "t")[0].leader == new.number)
    assert send(new)["ErrorCode"] == NOT_ENOUGH_REPLICAS_AFTER_APPEND
    silent.resume()
    until("the acknowledgement", lambda: send(new)["ErrorCode"] == 0)
    assert send(new)["BaseOffset"] == 0
