"""Kills of leaders at each step of a copy and of an expiry, under load. `tests/durability` has the power cuts."""

from collections import Counter
from contextlib import closing

import pytest

from harness import tiering
from harness.disks import checks
from harness.disks.client import Client
from harness.disks.load import Load
from harness.disks.machines import Machines
from harness.nodes import view
from harness.nodes.cluster import Node
from harness.stores import s3
from harness.stores.proxy import Fault, Request

pytestmark = [
    pytest.mark.only("ottla", reason="the tests have no plug-in for S3"),
    pytest.mark.long,
    pytest.mark.timeout(900),
]

#: The requests at which a leader is killed: the method, and the end of the object's name.
STEPS = [(method, end) for method in ("PUT", "DELETE") for end in (".log", ".indexes", ".rsm-manifest")]


def sender(machines: Machines, request: Request) -> Node:
    """Returns the leader of the partition that an object belongs to."""
    topic_and_id, partition, _ = request.name.split("/")[-3:]
    return machines.nodes[view.partitions(machines, topic_and_id[:-23])[int(partition)].leader]


@pytest.mark.parametrize("layout", ["1", "3"])
def test_loses_nothing_when_killed_in_copy_or_expiry(tmp_path, proxy, unique, layout):
    overrides, figures = tiering.QUICK | s3.properties(proxy.endpoint, unique("kills")), Counter()
    with (
        Machines(tmp_path, layout, overrides=overrides) as machines,
        closing(Client(machines)) as client,
        closing(Load(machines, "kills", seed=1)) as load,
    ):
        machines.boot()
        machines.until_voting(*machines.controllers)
        load.start(client)
        for method, end in STEPS:
            # A hung request reaches the store after the kill. The other one has reached it before.
            for fault in (Fault.HANG, Fault.HOLD_RESPONSE):
                with proxy.faulty(
                    fault, lambda request: request.method == method and request.name.endswith(end)
                ) as hit:
                    load.flow(30)
                    machines.until(f"a {method} of {end}", lambda: hit)
                    machines.kill(sender(machines, hit[0]))
                    machines.boot()
                load.flow(30)
                load.finish()
                assert not checks.anomalies(machines, client, load, False, figures), (method, end, fault)
        assert not checks.queue_anomalies(machines, client, load)
    assert figures["remote records"]
