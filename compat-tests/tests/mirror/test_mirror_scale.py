"""A mirror with many partitions. `-s` shows how long its cutover takes."""

import time

import pytest

from harness import mirroring
from harness.mirroring import Mirror

pytestmark = [pytest.mark.long, pytest.mark.only("ottla", reason="no release of Kafka has mirrors")]

PARTITIONS = 1000


def test_cuts_over_when_a_topic_has_1000_partitions(pair):
    source, destination = pair()
    topic = mirroring.filled(source, "orders", 2, partitions=PARTITIONS)
    mirroring.commit(source, "readers", topic, 1)
    mirror = Mirror(source, destination).create()
    logs = [mirroring.until_copied(source, destination, topic, partition) for partition in range(PARTITIONS)]

    began = time.monotonic()
    mirror.run("--stop", "--drain")
    print(f"the switch took {time.monotonic() - began:.2f} s")

    assert [mirroring.log_of(destination, topic, partition) for partition in range(PARTITIONS)] == logs
    assert mirroring.committed(destination, "readers", topic) == (1, "")
    assert mirroring.write(destination, topic) == (0, 2)
