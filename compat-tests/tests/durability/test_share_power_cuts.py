"""The stored acknowledgements of a share group never outlive the records that they refer to."""

import pytest

from harness.wire import requests
from harness.wire.connection import Connection
from harness.wire.groups import Client
from harness.wire.raw import build_batch
from harness.wire.share import ShareGroup, ack, delivered

pytestmark = [
    pytest.mark.only("ottla", reason="Kafka syncs neither records nor acknowledgements"),
    pytest.mark.root("mounts file systems on loop devices"),
]


def test_keeps_accepted_records_when_produced_with_acks_1(new_machines):
    """Otherwise new records would get the offsets of accepted ones, and the group would skip them."""
    machines = new_machines("1", "xfs")
    node = machines.nodes[1]
    shares = ShareGroup(Client(node), "workers")
    jobs, unread = shares.prepare(shares.client.create("jobs", 1)), shares.client.create("unread", 1)
    with Connection(node) as connection:
        for topic in (jobs, unread):
            shares.write(topic)
            request = requests.produce(8, topic, build_batch([b"unsynced"] * 4), Acks=1)
            assert requests.only_partition(connection.ask(*request), topic)["ErrorCode"] == 0
    with shares.session(jobs, "a") as session:
        assert (session.take(5), session.acknowledge(ack(0, 4))) == (delivered(0, 4), 0)
        machines.cut_power(node)
    machines.boot()

    assert shares.write(unread) == 1, "the cut has not taken the unsynced records of the control"
    assert shares.write(jobs) == 5
    with shares.session(jobs, "b") as session:
        assert session.take() == {5: 1}
